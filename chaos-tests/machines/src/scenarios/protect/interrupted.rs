//! No stop of `stead protect` is a dead end: the same command goes on, also with an edited site.toml, and `stead unprotect` goes back.

use super::cases::Case;
use super::{PROTECT, Scene, check_leftovers};
use crate::laptop::HOST;
use crate::terminal::WEBHOOK;
use crate::world::World;
use anyhow::ensure;

/// No ssh connection works until the last job has ended.
const LOSE_SSH: &str = "rule='ipproto tcp dport 22 prohibit'; ip rule add $rule; pkill -x ssh || true; ! wait $!; ip rule delete $rule";
/// It comes a moment after the beginning of the step.
const CTRL_C: &str = "sleep 1.5; kill -INT -- -$! || true; ! wait $!";
/// That step first waits for a healthy mesh.
const UNTIL_DRILL: &str = "until stead incidents | grep -q 'drill of' || ! kill -0 $!; do sleep 0.1; done; ";
const CRONTAB: &str = "/etc/cron.d/dump";
const DUMP: &str = "/usr/local/bin/stead if-holder -- sh -c 'echo rows | gzip > /var/tmp/dump.gz'";

/// Each step gets Ctrl-C, and then site.toml is edited. Before that, each step that uses ssh loses its connections.
pub(crate) fn interrupt(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    scene.undo_after(world, &[1, 2])?;
    for step in 1..=7 {
        if step <= 3 {
            scene.end_step(step, "a lost connection", LOSE_SSH)?;
        }
        let delay = if step == 7 { UNTIL_DRILL } else { "" };
        scene.end_step(step, "Ctrl-C", &format!("{delay}{CTRL_C}"))?;
        if step > 1 {
            scene.expect_edit(step - 1)?;
        }
        scene.edit(step)?;
    }
    let said = scene.laptop.try_to_enter(&format!("{PROTECT} --notify {WEBHOOK}"))?.text;
    ensure!(said.contains("a drill has passed"), "`protect` has not finished");
    ensure!(said.contains("followed both times"), "the drill has left the database out");
    ensure!(said.contains("Yes: no check found"), "`stead away` does not say yes");
    scene.expect_edit(7)?;
    scene.lose_first_server(world)
}

/// The steps that [`interrupt`] does not undo.
pub(crate) fn undo(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    Scene::boot(world, case)?.undo_after(world, &[3, 4, 5, 6, 7])
}

impl Scene {
    /// Each round begins with web1 alone, and an empty standby.
    fn undo_after(&mut self, world: &mut World, steps: &[u8]) -> anyhow::Result<()> {
        self.web1.run("mkdir -p /etc/cron.d")?;
        self.web1.write(CRONTAB, &format!("0 3 1 1 * root {DUMP}\n"))?;
        for step in steps {
            self.end_step(*step, "Ctrl-C", CTRL_C)?;
            let said = self.laptop.enter("stead unprotect --keep web1 --yes")?;
            ensure!(said.contains(CRONTAB), "`unprotect` does not name the cron job");
            self.web1.run(&format!("rm -f /var/tmp/dump.gz; {DUMP}; zgrep rows /var/tmp/dump.gz"))?;
            check_leftovers(&self.web1, &said)?;
            ensure!(self.visitor.wait_until_served()? == "web1");
            self.visitor.report(&format!("while step {step} was undone"));
            self.visitor.check_writes(self.case.site, &self.web1)?;
            self.laptop.shell.run(&format!(
                "rm -rf site.toml .config/stead; printf 'server 10.90.1.2\\nupdate delete _stead.{HOST} TXT\\nsend\\n' | nsupdate -k dns.token"
            ))?;
            if *step > 1 {
                world.machine("web2")?.lose_power()?;
                self.laptop.shell.run("ssh-keygen -R web2")?;
                self.case.add_standby(world, &self.laptop, "web2")?;
            }
        }
        self.web1.run(&format!("rm {CRONTAB} /usr/local/bin/stead")).map(drop)
    }

    /// Changes a value that each version of the site has.
    fn edit(&self, step: u8) -> anyhow::Result<()> {
        if step == 1 {
            return self.laptop.edit_site("[charter]\n", "[charter]\ndemote_after = '1001s'\n");
        }
        self.laptop.edit_site(&format!("'100{}s'", step - 1), &format!("'100{step}s'"))
    }

    fn expect_edit(&self, step: u8) -> anyhow::Result<()> {
        let site = self.laptop.shell.run("stead site show")?;
        ensure!(site.contains(&format!("100{step}s")), "the edit after step {step} is ignored");
        Ok(())
    }

    /// Runs `protect` as a job, and `script` when that has reached `step`.
    fn end_step(&mut self, step: u8, cause: &str, script: &str) -> anyhow::Result<()> {
        let said = self.laptop.shell.run(&format!(
            "rm -f log; set -m; {PROTECT} --yes > log 2>&1 &
            until grep -qs 'Step {step} of' log || ! kill -0 $!; do sleep 0.1; done
            {script}; cat log"
        ))?;
        print!("{said}");
        ensure!(
            said.contains(&format!("Step {step} of")) && !said.contains("a drill has passed"),
            "{cause} has not ended step {step}"
        );
        ensure!(said.contains("Run the same command again"), "after {cause}, it does not say how to go on");
        ensure!(self.visitor.wait_until_served()? == "web1", "after {cause}, the site is not back on web1");
        self.visitor.report(&format!("until {cause} in step {step}"));
        Ok(())
    }
}
