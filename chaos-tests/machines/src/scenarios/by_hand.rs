//! The first commands of docs/deploy.md, word for word, against a server that serves a blog.

use super::{HOLDER, SERVERS};
use crate::guide::Guide;
use crate::sites::WORDPRESS;
use crate::world::World;
use anyhow::ensure;

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = WORDPRESS.boot(world)?;
    for line in &Guide::open("docs/deploy.md", "In short")?.next_block()? {
        laptop.enter(line)?;
        if line.contains("# edit it") {
            laptop.name_the_dns_service()?;
        }
    }
    laptop.check_firewalls(&SERVERS)?;
    laptop.enter("stead doctor")?;
    visitor.check_undisturbed("during the deployment", "web1")?;
    visitor.check_writes(&WORDPRESS, &world.machine("web1")?.shell()?)?;
    laptop.wait_for_status(HOLDER, "web1")?;

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    let server = visitor.wait_until_served()?;
    visitor.report("after the loss of power");
    ensure!(server == "web2", "the blog is served by {server}");
    laptop.wait_for_status(HOLDER, "web2")
}
