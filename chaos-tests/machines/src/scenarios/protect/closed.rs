//! The first server admits only the operator's machines, and no passwords. A stranger must get nothing from the standby either.

use super::{Scene, cases};
use crate::host::until;
use crate::image::SERVER;
use crate::laptop::PATIENCE_SECONDS;
use crate::machine::Shell;
use crate::world::World;
use anyhow::ensure;

/// The laptop and the three servers are 10.90.1.2 to 10.90.4.2.
const CLOSE: &str = "apt-get update; apt-get install --yes nftables
nft 'add table inet own; add chain inet own input { type filter hook input priority 0; }
    add rule inet own input iif != lo tcp dport { 22, 80, 443 } meta nfproto ipv6 drop
    add rule inet own input iif != lo tcp dport { 22, 80, 443 } ip saddr != 10.90.1.0-10.90.4.255 drop'
echo 'PasswordAuthentication no' > /etc/ssh/sshd_config.d/own.conf; systemctl restart ssh
useradd --create-home --shell /bin/bash --expiredate 2020-01-01 --password '$6$hash' bob
useradd --create-home --shell /bin/bash ann
runuser -u ann -- sh -ec 'cd ~ann; mkdir -m 700 .ssh; ssh-keygen -q -t ed25519 -N \"\" -f .ssh/lost; cp .ssh/lost.pub .ssh/authorized_keys'";

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::NOTES)?;
    let stranger = world.add("stranger", &SERVER)?;
    scene.web1.run(CLOSE)?;
    scene.protect()?;
    let web2 = world.machine("web2")?.shell()?;
    let address = world.machine("web2")?.address();
    expect_closed(&stranger, &address)?;
    web2.run("sshd -T -C user=bob,host=a,addr=10.90.1.2 | grep -x 'passwordauthentication no'")?;
    web2.run("getent shadow bob | grep :18262:")?;

    println!("the operator revokes a key");
    web2.run("test -s ~ann/.ssh/authorized_keys")?;
    scene.laptop.shell.run("ssh web1 'truncate --size 0 ~ann/.ssh/authorized_keys'")?;
    until("the standby has lost it too", PATIENCE_SECONDS, || {
        web2.run("test ! -s ~ann/.ssh/authorized_keys")
    })?;

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    ensure!(scene.visitor.wait_until_served()? == "web2");
    expect_closed(&stranger, &address)
}

fn expect_closed(stranger: &Shell, address: &str) -> anyhow::Result<()> {
    for port in [22, 80, 443] {
        let connected = stranger.run(&format!("timeout 3 bash -c '< /dev/tcp/{address}/{port}'"));
        ensure!(connected.is_err(), "a stranger reaches port {port} of the standby");
    }
    Ok(())
}
