//! A server with 512 MiB and no swap runs the shop, its database, and all that stead does for them.

use super::HOLDER;
use super::data::{PRIMARY, wait_until_protected};
use super::emulation::deploy_under_emulation;
use crate::image::{Image, SERVER};
use crate::laptop::{HOST, Laptop};
use crate::sites::{SHOP, Site};
use crate::virtual_machine;
use crate::world::World;
use anyhow::ensure;

pub(super) const SITE: Site = SHOP.on(Image::with(
    "small",
    "nginx postgresql python3-django python3-psycopg2 gunicorn sqlite3 restic linux-image-cloud-amd64 ifupdown",
));
const DATA: &str = "
[database.main]
on = ['web1', 'web2']
unit = 'postgresql@15-main.service'

[files.uploads]
on = ['web1', 'web2']
path = '/srv/shop/uploads'

[files.notes]
on = ['web1', 'web2']
sqlite = '/srv/notes/notes.db'

[backup.main]
to = ['web2']

[backup.uploads]
to = ['web2']

[backup.notes]
to = ['web2']
";
const FILL: &str = "cd /srv/shop/uploads; head -c 20M /dev/urandom | runuser -u www-data -- split --bytes 10K - photo
    runuser -u www-data -- sqlite3 /srv/notes/notes.db \
        'pragma journal_mode = wal; create table notes as select randomblob(1000) from generate_series(1, 20000)'";
const MEMORY: &str = r"free --mebi; ps -e -o rss,comm --sort -rss | grep stead; grep oom_kill /proc/vmstat";

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let laptop = Laptop::boot(world)?;
    for name in ["web1", "web2"] {
        SITE.add_server(world, &laptop, name)?.run("install -d -o www-data -g www-data /srv/notes")?;
    }
    world.add("tiny", &SERVER)?;
    world.machine("web1")?.shell()?.run(FILL)?;
    let small = world.machine("web2")?;
    small.begin_shutdown()?;
    small.wait_until_off()?;
    virtual_machine::boot(small)?;
    laptop.wait_for("ssh -o ConnectTimeout=10 web2 systemctl is-active shop postgresql@15-main")?;

    laptop.write_site()?;
    deploy_under_emulation(&laptop)?;
    laptop.shell.run("umask 077; openssl rand -hex 32 > backup.password")?;
    laptop.extend_site(DATA)?;
    laptop.enter("stead apply site.toml")?;
    laptop.wait_for_status(PRIMARY, "web1")?;
    laptop.enter("stead database replace main --on web2")?;
    for server in ["web1", "web2"] {
        laptop.shell.run(&format!("ssh {server} '{}'", SITE.use_relay))?;
    }
    // Each login takes the emulated server seconds of processor time. A series of them would starve the copies, which run at low priority.
    wait_until_protected(&laptop)?;
    laptop.wait_for("[ $(ssh web2 ls /srv/shop/uploads | wc -l) = 2048 ]")?;
    for backup in ["main", "uploads", "notes"] {
        laptop.wait_for(&format!("stead backup run {backup} --prove"))?;
    }

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    laptop.wait_for_status(HOLDER, "web2")?;
    laptop.wait_for(&format!(
        "curl --silent --max-time 20 --cacert ca/trusted.pem --connect-to {HOST}:443:web2:443 https://{HOST}/ | grep '{}'",
        SITE.title
    ))?;
    let memory = laptop.shell.run(&format!("ssh web2 '{MEMORY}'"))?;
    println!("{memory}");
    ensure!(memory.contains("oom_kill 0"), "the kernel has killed a process for lack of memory");
    Ok(())
}
