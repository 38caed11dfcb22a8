//! A planned move loses nothing, or does not happen.

use super::{DEPLOY, HOLDER};
use crate::laptop::Laptop;
use crate::sites::NOTES_WITH_REDIS;
use crate::world::World;
use anyhow::ensure;

const MOVE_BACK: &str = "stead move www --to web1";
const SECTIONS: &str = "[service.redis]
run = 'holder'
unit = 'redis-server.service'

[service.worker]
run = 'holder'
unit = 'worker.service'

[files.queue]
on = ['web1', 'web2']
redis = '/var/lib/redis'
service = 'redis'

[files.main]
on = ['web1', 'web2']
sqlite = '/srv/notes/storage/main.db'
";
/// It takes longer to stop than a lost holder's jobs may, and then still needs Redis.
const WORKER: &str = "[Service]
ExecStart=/bin/sleep infinity
ExecStop=/bin/sh -c 'sleep 7; redis-cli incr stops'
";
/// With this option for tests, Redis needs 12 s to save 100 keys.
const FILL: &str = "for n in $(seq 99); do echo set order$n paid; done | redis-cli; redis-cli config set rdb-key-save-delay 120000";
const IMPATIENT_UNIT: &str = "cd /etc/systemd/system; mkdir redis-server.service.d
printf '[Service]\\nTimeoutStopSec=3\\n' > redis-server.service.d/timeout.conf; systemctl daemon-reload";
/// As the kernel does when memory runs out.
const KILL_DURING_SAVE: &str = "redis-cli config set rdb-key-save-delay 120000
systemd-run sh -c 'until ls /var/lib/redis/temp-*; do sleep 0.1; done; systemctl kill --signal KILL redis-server'";
const LOCK: &str = "systemd-run --unit lock --uid www-data sh -c \"(echo 'begin immediate;'; sleep 600) | sqlite3 /srv/notes/storage/main.db\"";
const WRITE: &str =
    "runuser -u www-data -- sqlite3 -cmd '.timeout 5000' /srv/notes/storage/main.db 'create table last (a)'";

pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let (laptop, mut visitor) = NOTES_WITH_REDIS.boot(world)?;
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
    for server in [&web1, &web2] {
        server.write("/etc/systemd/system/worker.service", WORKER)?;
        server.run(IMPATIENT_UNIT)?;
    }
    web1.run("redis-cli set first 1; redis-cli save")?;
    web2.run("systemctl stop redis-server; find /var/lib/redis -mindepth 1 -delete")?;
    laptop.write_site()?;
    laptop.extend_site(SECTIONS)?;
    laptop.enter(DEPLOY)?;
    laptop.wait_for("stead status && ssh web1 systemctl is-active worker")?;

    println!("a worker and Redis take their time to stop");
    web1.run(FILL)?;
    laptop.enter("stead move www --to web2")?;
    laptop.wait_for("[ $(ssh web2 redis-cli dbsize) = 101 ] && stead status")?;
    laptop.wait_for("ssh web1 systemctl show redis-server | grep -x TimeoutStopUSec=3s")?;

    println!("Redis is killed while it saves");
    web2.run(KILL_DURING_SAVE)?;
    stays_on_web2(&laptop, MOVE_BACK, "ended without saving")?;
    laptop.wait_for("stead status")?;

    println!("Redis ends without a dump");
    web2.run("redis-cli config set save ''")?;
    stays_on_web2(&laptop, MOVE_BACK, "ended without saving")?;
    web2.run("echo 'save \"\"' >> /etc/redis/redis.conf")?;
    laptop.wait_for("{ stead status || true; } | grep 'web2 would stop Redis without saving'")?;
    stays_on_web2(&laptop, MOVE_BACK, "the holder cannot read queue")?;
    web2.run("echo 'save 3600 1' >> /etc/redis/redis.conf")?;
    laptop.wait_for("stead status")?;

    println!("the standby cannot take the last changes");
    web1.run(LOCK)?;
    web2.run(WRITE)?;
    for command in [MOVE_BACK, "stead drain web2"] {
        stays_on_web2(&laptop, command, "web1 cannot store main")?;
    }
    web1.run("systemctl stop lock")?;
    laptop.wait_for("stead status")?;

    println!("only the holder's Redis has its log turned on");
    web2.run("redis-cli config set appendonly yes; redis-cli config rewrite")?;
    print!("{}", laptop.wait_for("{ stead status || true; } | grep 'web1 would start Redis with old data'")?);
    stays_on_web2(&laptop, MOVE_BACK, "web1 cannot store queue")?;
    web1.run("echo appendonly yes >> /etc/redis/redis.conf")?;
    laptop.wait_for("stead status")?;

    println!("the holder's Redis leaves an old log behind");
    web2.run("redis-cli config set appendonly no; redis-cli config rewrite")?;
    laptop.wait_for("{ stead status || true; } | grep 'web2 would start Redis with old data'")?;
    stays_on_web2(&laptop, MOVE_BACK, "the holder cannot read queue")?;
    web2.run("redis-cli config set appendonly yes; redis-cli config rewrite")?;
    laptop.wait_for("stead status")?;
    laptop.enter("stead drain web2")?;
    visitor.wait_until_served()?;
    web1.run("runuser -u www-data -- sqlite3 /srv/notes/storage/main.db 'select * from last'")?;
    laptop.wait_for("[ $(ssh web1 redis-cli dbsize) = 101 ]").map(drop)
}

fn stays_on_web2(laptop: &Laptop, command: &str, reason: &str) -> anyhow::Result<()> {
    let screen = laptop.try_to_enter(command)?;
    ensure!(screen.exit_code == Some(1) && screen.text.contains(reason), "`{command}` goes ahead");
    ensure!(laptop.status(HOLDER)? == "web2", "`{command}` has moved the site");
    laptop.wait_for("[ $(ssh web2 redis-cli dbsize) = 101 ] && ssh web2 systemctl is-active worker").map(drop)
}
