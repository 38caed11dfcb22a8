//! Types the first pages of the manual word for word: the Quickstart, and what to do when something is wrong.

use super::cases::{self, Case};
use super::{DNS_SERVICE, HOLDER, Scene};
use crate::guide::only_block;
use crate::picture;
use crate::terminal::WEBHOOK;
use crate::world::World;
use anyhow::{bail, ensure};

const QUICKSTART: &str = "docs/quickstart.md";
const WRONG: &str = "docs/something-is-wrong.md";
const TOPIC: &str = "https://ntfy.sh/YOUR-SECRET-TOPIC";
const ADD_KEY: &str =
    "ssh-keygen -q -t ed25519 -N '' -f new; ssh web1 'cat >> .ssh/authorized_keys' < new.pub";
const DEGRADED: i32 = 3;

/// `settings` is the file of the site's nginx.
pub(crate) fn play(world: &mut World, case: &'static Case, settings: &str) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    let protected = scene.follow_quickstart(settings)?;
    cases::remove_what_is_not_the_site(&world.machine("web2")?.shell()?)?;
    scene.go_back_a_release(settings)?;
    scene.lose_power_and_return(world, &protected)?;
    scene.replace_after_break_in(world)
}

impl Scene {
    /// Returns the command `stead protect` and its screen.
    fn follow_quickstart(&mut self, settings: &str) -> anyhow::Result<String> {
        self.type_section(QUICKSTART, "1. See what you would lose today")?;
        let protect = only_block(QUICKSTART, "3. Protect the site")?.concat();
        let protect = protect.replace("cloudflare", DNS_SERVICE).replace(TOPIC, WEBHOOK);
        let screen = self.laptop.enter(&protect)?;
        self.type_section(QUICKSTART, "4. Look at it")?;
        self.laptop.shell.run(&format!("ssh web1 'echo \"# A mistake.\" >> {settings}'"))?;
        self.type_section(QUICKSTART, "5. Deploy as before")?;
        self.laptop.shell.run(&format!("ssh web2 grep mistake {settings}"))?;
        self.type_section(QUICKSTART, "6. Before you leave")?;
        self.laptop.enter("stead away --end")?;
        Ok(format!("$ {protect}\n{screen}"))
    }

    fn go_back_a_release(&mut self, settings: &str) -> anyhow::Result<()> {
        self.laptop.enter("stead services")?;
        self.type_section(WRONG, "The site is down")?;
        for server in ["web1", "web2"] {
            self.laptop.shell.run(&format!("ssh {server} '! grep mistake {settings}'"))?;
        }
        self.laptop.wait_for("stead rehearse")?;
        if self.laptop.status(HOLDER)? != "web1" {
            self.laptop.wait_for("stead move www --to web1")?;
        }
        self.laptop.wait_for_status("/databases/0/state", "protected")?;
        self.laptop.wait_for("stead status").map(drop)
    }

    fn lose_power_and_return(&mut self, world: &mut World, protected: &str) -> anyhow::Result<()> {
        self.laptop.shell.run(": > requests")?;
        println!("web1 loses power");
        world.machine("web1")?.lose_power()?;
        ensure!(self.visitor.wait_until_served()? == "web2");
        let request = self.laptop.wait_for("grep -q '^POST ' requests; cat requests")?;
        ensure!(
            request.contains("It was down for") || request.contains("the site is down now"),
            "the notification does not tell of the outage: {request}"
        );
        world.keep_file("protect.svg", &picture::draw(protected, &request)?)?;
        for line in only_block(WRONG, "First, look")? {
            let screen = self.laptop.try_to_enter(&line)?;
            ensure!(
                matches!(screen.exit_code, Some(0 | DEGRADED)) && screen.text.contains("web2"),
                "`{line}` has failed"
            );
        }
        ensure!(self.laptop.try_to_enter("stead why www")?.text.contains("web1"));
        world.machine("web1")?.boot()?;
        self.laptop.wait_for("stead status")?;
        self.type_section(WRONG, "The site has moved")?;
        ensure!(self.visitor.wait_until_served()? == "web1");
        self.laptop.wait_for_status("/databases/0/state", "protected")
    }

    fn replace_after_break_in(&mut self, world: &mut World) -> anyhow::Result<()> {
        let (laptop, lines) = (&self.laptop, only_block(WRONG, "A server may be broken into")?);
        let [accept, isolate] = lines.as_slice() else { bail!("the page has other commands: {lines:?}") };
        laptop.shell.run(ADD_KEY)?;
        laptop.wait_for("{ stead inspect web1 || true; } | grep authorized_keys")?;
        laptop.enter(accept)?;
        laptop.wait_for("stead status")?;
        laptop.enter(isolate)?;
        laptop.wait_for_status(HOLDER, "web2")?;
        world.machine("web1")?.lose_power()?;
        self.visitor.wait_until_served()?;
        let lines = only_block(WRONG, "A server is lost")?;
        let [forget_key, replace] = lines.as_slice() else { bail!("the page has other commands: {lines:?}") };
        laptop.enter(forget_key)?;
        let web1 = self.case.add_standby(world, laptop, "web1")?;
        // It is the site's home, so it is looked at too.
        web1.run(&format!("{}; apt-get update", cases::MOVE_REPOSITORY))?;
        laptop.enter(replace)?;
        println!("web2 loses power");
        world.machine("web2")?.lose_power()?;
        ensure!(self.visitor.wait_until_served()? == "web1");
        self.visitor.check_writes(self.case.site, &web1)
    }

    fn type_section(&self, page: &str, heading: &str) -> anyhow::Result<()> {
        only_block(page, heading)?.iter().try_for_each(|line| self.laptop.enter(line).map(drop))
    }
}
