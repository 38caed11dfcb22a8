//! Visitors arrive at the laptop, which stands for a tunnel's provider. The connector is `ssh -R`, and only one can have the port.

use super::{DEPLOY, HOLDER};
use crate::sites::SHOP;
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;

const PROVIDER: &str = r#"
    printf 'GatewayPorts yes\nClientAliveInterval 1\nClientAliveCountMax 3\n' > /etc/ssh/sshd_config.d/tunnel.conf
    systemctl restart ssh
    printf '%s\n' 'server 10.90.1.2' 'delete www.example.org' 'add www.example.org 60 A 10.90.1.2' send | nsupdate -k dns.token
    for server in web1 web2; do scp .ssh/id_ed25519 $server:/etc/tunnel.key; done"#;
const CONNECTOR: &str = "[Service]
ExecStart=ssh -N -i /etc/tunnel.key -o StrictHostKeyChecking=no -o ExitOnForwardFailure=yes -R 443:127.0.0.1:443 10.90.1.2
[Install]
WantedBy=multi-user.target
";
const SITE: &str = "[service.web]
check = { http = 'http://127.0.0.1:80/', host = 'www.example.org', expect = [200, 399] }

[service.connector]
run = 'holder'
unit = 'connector'

[endpoint.www]
host = 'www.example.org'
ports = [443]
services = ['web']
tunnel = 'connector'
";

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let (laptop, direct) = SHOP.boot(world)?;
    drop(direct);
    laptop.shell.run(PROVIDER)?;
    for server in ["web1", "web2"] {
        world.machine(server)?.shell()?.write("/etc/systemd/system/connector.service", CONNECTOR)?;
    }
    laptop.shell.run("ssh web1 systemctl enable --now connector")?;
    let mut visitor = Visitor::start(&laptop, &SHOP);
    visitor.wait_until_served()?;
    visitor.report("until the tunnel was up");
    laptop.shell.write("site.toml", SITE)?;
    laptop.enter(DEPLOY)?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead status")?;
    visitor.check_undisturbed("during the deployment", "web1")?;
    laptop.enter("stead drill www")?;
    laptop.wait_for("stead status")?;
    ensure!(visitor.wait_until_served()? == "web1", "the drill has not brought the site back");
    visitor.report("during the drill");
    let said = laptop.try_to_enter("stead away 3w --rdap off")?.text;
    ensure!(said.contains("The tunnel of www was not checked"), "away does not name the tunnel");

    println!("the connector of web1 can no longer log in");
    laptop.shell.run("ssh web1 'mv /etc/tunnel.key /etc/away; systemctl restart connector'")?;
    laptop.wait_for_status(HOLDER, "web2")?;
    ensure!(visitor.wait_until_served()? == "web2", "the site has not moved");
    visitor.report("while the connector failed");
    laptop.shell.run("ssh web1 mv /etc/away /etc/tunnel.key; ssh web1 systemctl restart stead")?;
    laptop.wait_for("stead status")?;

    println!("web2 loses power");
    world.machine("web2")?.lose_power()?;
    ensure!(visitor.wait_until_served()? == "web1", "the site has not moved back");
    visitor.report("after the loss of power");
    Ok(())
}
