//! A protected site with a floating IP: a revoked token is reported, and no way back leaves the domain at an address that nobody has.

use super::provider::{self, FLOATING_IP};
use super::{AWAY, PROTECT, Scene, cases};
use crate::laptop::HOST;
use crate::terminal::WEBHOOK;
use crate::world::World;
use anyhow::ensure;

const TOKEN_FILE: &str = "/etc/stead/floating-ip.token";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::SHOP_BEHIND_NGINX)?;
    let protect = format!("{PROTECT} {}", provider::start(&scene.laptop)?);
    scene.undo_without_quorum(&protect)?;
    scene.laptop.enter(&format!("{protect} --notify {WEBHOOK}"))?;
    scene.revoke_token()?;
    let said = scene.laptop.enter("stead unprotect")?;
    ensure!(said.contains(FLOATING_IP), "`unprotect` does not name the floating IP");
    ensure!(scene.visitor.wait_until_served()? == "web1");
    scene.visitor.check_writes(scene.case.site, &scene.web1)
}

impl Scene {
    /// The domain points to the floating IP from the first step on.
    fn undo_without_quorum(&mut self, protect: &str) -> anyhow::Result<()> {
        let laptop = &self.laptop;
        print!(
            "{}",
            laptop.shell.run(&format!(
                "set -m; {protect} --yes --no-rehearsal > log 2>&1 &
            until grep -qs 'Step 2 of' log || ! kill -0 $!; do sleep 0.1; done
            kill -INT -- -$!; ! wait $!; cat log"
            ))?
        );
        laptop.wait_for(&format!("[ \"$(dig +short {HOST})\" = {FLOATING_IP} ]"))?;
        laptop.shell.run("ssh web2 systemctl stop stead; ssh tiny systemctl stop stead")?;
        let said = laptop.enter("stead unprotect --keep web1 --yes")?;
        ensure!(said.contains("may point to the floating IP"), "`unprotect` does not name the floating IP");
        ensure!(self.visitor.wait_until_served()? == "web1");
        self.visitor.report("until step 1 was undone");
        laptop.shell.run(&format!(
            "rm -rf site.toml .config/stead
            printf 'server 10.90.1.2\\nupdate delete _stead.{HOST} TXT\\nupdate delete {HOST} A\\nupdate add {HOST} 60 A 10.90.2.2\\nsend\\n' |
                nsupdate -k dns.token"
        ))?;
        self.web1.run(&format!("ip address flush to {FLOATING_IP}")).map(drop)
    }

    fn revoke_token(&mut self) -> anyhow::Result<()> {
        let laptop = &self.laptop;
        laptop.shell.run(&format!("ssh tiny 'echo revoked > {TOKEN_FILE}'"))?;
        print!("{}", laptop.wait_for("{ stead status || true; } | grep 'only its domain could move'")?);
        ensure!(laptop.try_to_enter(AWAY)?.exit_code != Some(0), "`stead away` says yes without a token");
        ensure!(self.visitor.wait_until_served()? == "web1");
        laptop.shell.run(&format!("ssh tiny 'cat > {TOKEN_FILE}' < floating-ip.token"))?;
        laptop.wait_for(&format!("[ \"$(dig +short {HOST})\" = {FLOATING_IP} ]"))?;
        print!("{}", laptop.wait_for(AWAY)?);
        Ok(())
    }
}
