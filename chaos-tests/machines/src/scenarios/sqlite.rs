//! A site that writes to SQLite moves again and again, and loses nothing.

use super::{DEPLOY, HOLDER};
use crate::laptop::Laptop;
use crate::sites::NOTES;
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;

const MOVES: usize = 50;
const APPLICATION: &str = "[service.notes]\ncheck = { http = 'http://127.0.0.1:8000/' }\n";
/// Writes without a pause, and keeps what was acknowledged.
const WRITER: &str = r#"for number in $(seq 100000); do
    status=$(curl --silent --cacert ca/trusted.pem --connect-timeout 1 --max-time 15 --output /dev/null --write-out '%{http_code}' \
        --data "text=fast-$number" https://www.example.org/order)
    [ "$status" = 302 ] && echo "fast-$number" >> acknowledged || sleep 0.1
done"#;

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = NOTES.boot(world)?;
    laptop.write_site()?;
    laptop.edit_site(r#"services = ["web"]"#, r#"services = ["web", "notes"]"#)?;
    laptop.extend_site(APPLICATION)?;
    laptop.extend_site(&format!("[files.uploads]\non = ['web1', 'web2']\npath = '{}'\n", NOTES.uploads))?;
    for name in ["main", "cache", "queue", "cable"] {
        laptop.extend_site(&format!(
            "[files.{name}]\non = ['web1', 'web2']\nsqlite = '/srv/notes/storage/{name}.db'\n"
        ))?;
    }
    laptop.enter(DEPLOY)?;
    laptop.wait_for("stead status")?;
    laptop.shell.write("writer.sh", WRITER)?;
    laptop.shell.run("systemd-run --unit writer --working-directory /root bash writer.sh")?;
    visitor.check_undisturbed("during the deployment", "web1")?;
    move_often(&laptop, &mut visitor, MOVES)?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead drill www")?;
    check(world, &laptop, &mut visitor, "during a drill")?;

    laptop.shell.run("ssh web1 systemctl kill --signal KILL notes")?;
    laptop.wait_for_status(HOLDER, "web2")?;
    laptop.shell.run("ssh web1 systemctl start notes")?;
    check(world, &laptop, &mut visitor, "after the application has died")?;
    world.machine("web2")?.reboot()?;
    check(world, &laptop, &mut visitor, "during a reboot of the holder")?;

    println!("the application now runs only on the holder");
    laptop.edit_site(APPLICATION, &format!("{APPLICATION}run = 'holder'\nunit = 'notes'\n"))?;
    laptop.enter("stead apply site.toml --yes")?;
    laptop.wait_for("! ssh web2 systemctl is-active notes && stead status")?;
    visitor.check_undisturbed("while the standby is stopped", "web1")?;
    move_often(&laptop, &mut visitor, 4)?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead drill www")?;
    check(world, &laptop, &mut visitor, "during a drill")?;
    laptop.try_to_enter("stead away 3w --rdap off")?;
    world.machine("web1")?.lose_power()?;
    visitor.wait_until_served()?;
    visitor.report("after a loss of power");
    Ok(())
}

/// Begins and ends at web1, if `moves` is even.
fn move_often(laptop: &Laptop, visitor: &mut Visitor, moves: usize) -> anyhow::Result<()> {
    for to in ["web2", "web1"].into_iter().cycle().take(moves) {
        laptop.shell.run(&format!("stead move www --to {to}"))?;
        let answering = visitor.wait_until_served()?;
        ensure!(answering == to, "{answering} answers instead of {to}");
    }
    visitor.report(&format!("during {moves} moves"));
    Ok(())
}

/// Fails unless the holder has every acknowledged note in all four databases, and nothing was set aside.
fn check(world: &mut World, laptop: &Laptop, visitor: &mut Visitor, during: &str) -> anyhow::Result<()> {
    visitor.wait_until_served()?;
    visitor.report(during);
    laptop
        .shell
        .run("! for server in web1 web2; do ssh $server ls /srv/notes/storage; done | grep lost >&2")?;
    laptop.wait_for("stead status")?;
    let holder = world.machine(&visitor.wait_until_served()?)?.shell()?;
    visitor.check_writes(&NOTES, &holder)?;
    let (acknowledged, stored) = (laptop.shell.run("cat acknowledged")?, holder.run(NOTES.list_writes)?);
    let stored = std::collections::BTreeSet::from_iter(stored.lines());
    let lost = Vec::from_iter(acknowledged.lines().filter(|text| !stored.contains(text)));
    println!("{} of the fast writer's {} notes are lost", lost.len(), acknowledged.lines().count());
    ensure!(lost.is_empty(), "acknowledged notes are lost: {lost:?}");
    Ok(())
}
