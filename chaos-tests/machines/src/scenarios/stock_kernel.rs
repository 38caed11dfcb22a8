//! Debian 12's kernel, 6.1, has no tcx. That is nothing for the operator to do, and the gate must work there.

use super::emulation::deploy_under_emulation;
use super::{HOLDER, SERVERS};
use crate::image::{Image, SERVER};
use crate::laptop::{HOST, Laptop};
use crate::virtual_machine;
use crate::world::World;
use anyhow::ensure;

pub(super) const IMAGE: Image = Image::with("kernel", "nginx linux-image-cloud-amd64 ifupdown");

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let laptop = Laptop::boot(world)?;
    world.add("web1", &IMAGE)?;
    virtual_machine::boot(world.install("web2", &IMAGE)?)?;
    world.add("tiny", &SERVER)?;
    let kernel = laptop.wait_for("ssh -o ConnectTimeout=10 web2 uname -r")?;
    println!("booted web2 with Linux {}", kernel.trim());
    ensure!(kernel.starts_with("6.1."), "this is not the kernel of Debian 12");
    laptop
        .shell
        .run("for server in web1 web2; do ssh $server 'hostname > /var/www/html/index.html'; done")?;

    laptop.write_site()?;
    // This site has no certificate.
    laptop.edit_site("ports = [80, 443]", "ports = [80]")?;
    deploy_under_emulation(&laptop)?;
    laptop.check_firewalls(&SERVERS)?;
    for command in ["stead status", "stead doctor"] {
        // Under emulation, the agent stalls now and then, and says so.
        let screen = laptop.wait_for(&format!("{command} 2>&1"))?;
        println!("$ {command}\n{screen}");
        ensure!(
            !screen.contains("os error") && !screen.contains("bpf_"),
            "`{command}` prints the error of a system call"
        );
    }

    // With its gate closed, web2 passes a visitor on to the holder instead of answering itself.
    let answer_at_web2 = format!("curl --silent --max-time 10 --connect-to {HOST}:80:web2:80 http://{HOST}/");
    laptop.wait_for(&format!("{answer_at_web2} | grep -x web1"))?;
    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    laptop.wait_for_status(HOLDER, "web2")?;
    laptop.wait_for(&format!("{answer_at_web2} | grep -x web2")).map(drop)
}
