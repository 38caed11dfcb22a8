//! What an operator gets wrong on his first day must not harm the running site.

use super::{DEPLOY, HEALTH, SERVERS};
use crate::laptop::Laptop;
use crate::sites::SHOP;
use crate::world::World;
use anyhow::ensure;

pub(super) const CERTIFICATE: &str = "[certificate.www]
names = ['www.example.org']
reload = { unit = 'nginx.service' }
ca = 'https://ca.example.org:14000/dir'
ca_root_file = '/etc/ssl/ca-root.pem'
";
const RIGHT_URL: &str = "http://127.0.0.1:80/";
const OTHER_RIGHT_URL: &str = "http://127.0.0.1:80/health";
const WRONG_URL: &str = "http://127.0.0.1:8080/";

pub(super) fn late_token(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = SHOP.boot(world)?;
    laptop.write_site()?;
    laptop.extend_site(CERTIFICATE)?;
    laptop.shell.run(
        "mv dns.token /tmp; for server in web1 web2; do scp ca/root.pem $server:/etc/ssl/ca-root.pem; done",
    )?;
    let screen = laptop.enter(DEPLOY)?;
    ensure!(
        screen.contains("dns.token") && !screen.contains("UDP"),
        "deploy does not name the missing token as the next step"
    );
    laptop.check_firewalls(&SERVERS)?;
    for command in ["stead status", "stead doctor"] {
        let screen = laptop.try_to_enter(command)?;
        ensure!(
            screen.exit_code == Some(3) && screen.text.contains("dns.token"),
            "`{command}` does not ask for the token"
        );
    }

    laptop.shell.run("mv /tmp/dns.token .")?;
    laptop.enter("stead apply site.toml")?;
    laptop
        .shell
        .run("for server in web1 web2; do [ $(ssh $server stat -c %a /etc/stead/dns.token) = 600 ]; done")?;
    laptop.shell.run("ssh tiny test ! -e /etc/stead/dns.token")?;
    laptop.wait_for("ssh web1 test -s /etc/stead/certificates/www/fullchain.pem")?;
    laptop.wait_for_status(HEALTH, "ok")?;
    laptop.wait_for("stead doctor")?;
    visitor.check_undisturbed("during the deployment", "web1")
}

pub(super) fn wrong_check(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = SHOP.boot(world)?;
    let nginx = || {
        laptop
            .shell
            .run("for server in web1 web2; do ssh $server systemctl show --property MainPID nginx; done")
    };
    let nginx_before = nginx()?;
    laptop.write_site()?;
    for (command, corrected) in [(DEPLOY, RIGHT_URL), ("stead apply site.toml", OTHER_RIGHT_URL)] {
        laptop.edit_site(RIGHT_URL, WRONG_URL)?;
        let screen = laptop.try_to_enter(command)?;
        ensure!(
            screen.exit_code != Some(0) && screen.text.contains("8080"),
            "`{command}` does not refuse the wrong check"
        );
        laptop.edit_site(WRONG_URL, corrected)?;
        laptop.enter(command)?;
        visitor.check_undisturbed(&format!("during `{command}`"), "web1")?;
    }
    ensure!(nginx()? == nginx_before, "nginx was restarted");
    laptop.enter("stead status").map(drop)
}

/// `apply --check --live` with the real name server and CA: first with the right token, then with one that they do not know.
pub(super) fn live_check(world: &mut World) -> anyhow::Result<()> {
    const CHECK: &str = "stead apply site.toml --check --live";
    let laptop = Laptop::boot(world)?;
    laptop.write_site()?;
    laptop.extend_site("[certificate.www]\nnames = ['www.example.org']\nca = 'https://ca.example.org:14000/dir'\nca_root_file = '/etc/ssl/root.pem'\n")?;
    laptop.shell.run("cp ca/root.pem .")?;
    let said = laptop.enter(CHECK)?;
    ensure!(said.contains("DNS for www.example.org: passed") && said.contains("certificate www: passed"));
    let left = laptop
        .shell
        .run("dig +short @10.90.1.2 _stead-test.www.example.org TXT _acme-challenge.www.example.org TXT")?;
    ensure!(left.is_empty(), "these records are left: {left}");
    laptop.shell.run("tsig-keygen stead > dns.token")?;
    let screen = laptop.try_to_enter(CHECK)?;
    ensure!(
        screen.exit_code == Some(3) && screen.text.matches("FAILED").count() == 2,
        "a wrong token has passed"
    );
    Ok(())
}
