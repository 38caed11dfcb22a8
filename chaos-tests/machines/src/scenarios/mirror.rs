//! A mirror with stores that stead does not know. Each opens after every move and every power cut.

use super::{DEPLOY, HOLDER};
use crate::image::Image;
use crate::laptop::{self, Laptop};
use crate::sites::FORGE;
use crate::world::World;
use anyhow::{Context as _, ensure};

/// It proves the backup.
const WITNESS: Image = Image::with("sqlite", "sqlite3");
pub(super) const IMAGES: &[Image] = &[laptop::IMAGE, FORGE.image, WITNESS];
const SECTIONS: &str = "[service.gitea]
run = 'holder'
unit = 'gitea.service'
check = { http = 'http://127.0.0.1:3000/api/healthz' }
timeout = '3s'

[service.stores]
run = 'holder'
unit = 'stores.service'

[service.contribute]
run = 'holder'
unit = 'contribute.service'

[files.forge]
on = ['web1', 'web2']
mirror = '/srv/forge'
exclude = ['cache']
";
/// Git accepts the repositories, the hook of the protected branch refuses a push, and the index finds a new issue.
const CHECK_FORGE: &str = r#"cd "$(mktemp -d)"; git='git -c safe.directory=* -c user.name=a -c user.email=a@example.org'; set -f
for name in code empty; do $git -C /srv/forge/gitea/data/gitea-repositories/me/$name.git fsck --no-dangling; done
$git clone -q http://me:a-long-password@127.0.0.1:3000/me/code.git .; $git commit -q --allow-empty -m more
{ $git push origin HEAD:stable 2>&1 || true; } | grep 'protected branch'
word=w$(date +%s%N); api repos/me/code/issues --json "{\"title\": \"$word\"}"
timeout 60 sh -c "until api 'repos/me/code/issues?q=$word' | grep -q $word; do sleep 0.2; done""#;
/// The commit and the issue that web1 or web2 has acknowledged last.
const HAS_CONTRIBUTION: &str =
    r#"api "repos/me/code/contents/$name"; api 'repos/me/code/issues?limit=50' | grep "$name""#;
const LOG_PAUSES: &str = r"mkdir /etc/systemd/system/stead.service.d; cd $_
printf '[Service]\nEnvironment=STEAD_LOG=info,openraft=off,stead_node::features::files::mirror::capture=debug' > log.conf";
const PAUSES_US: &str =
    r"journalctl --boot --unit stead --output cat | grep -oP 'paused the jobs.*took_us=\K[0-9]+' || true";
const LOG: &str = "cat /var/lib/forge/written";

/// With `STEAD_TEST_LONG`, twenty moves and twenty power cuts. Then a backup.
pub(super) fn play(world: &mut World) -> anyhow::Result<()> {
    let laptop = boot(world)?;
    let mut pauses_us: Vec<u64> = Vec::new();
    for round in 1..=if stead_test_needs::is_long_run() { 20 } else { 2 } {
        let [from, to] = holder_and_standby(&laptop)?;
        println!("move {round}");
        laptop.enter(&format!("stead move www --to {to}"))?;
        wait_until_open(world, &laptop, to)?;
        let lost_s = lost_s(world, from, to)?;
        ensure!(lost_s.is_none(), "a move has lost {lost_s:?} s of writes");
        let name = world.machine(from)?.shell()?.run("tail -n 1 /var/lib/forge/contributed")?;
        world.machine(to)?.shell()?.run(&format!("name={}; {HAS_CONTRIBUTION}", name.trim()))?;
        laptop.wait_for("stead status")?;
        let logged = world.machine(to)?.shell()?.run(PAUSES_US)?;
        pauses_us.extend(logged.lines().flat_map(str::parse::<u64>));
        cut_power(world, &laptop, round)?;
    }
    pauses_us.sort_unstable();
    let [median, longest] =
        [pauses_us.get(pauses_us.len() / 2), pauses_us.last()].map(|us| us.unwrap_or(&0) / 1_000);
    println!("{} pauses: {median} ms in the median, and {longest} ms at most", pauses_us.len());
    back_up(&laptop)
}

/// The brake, `restore`, findings, and a standby that cannot copy.
pub(super) fn mistakes(world: &mut World) -> anyhow::Result<()> {
    let laptop = boot(world)?;
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
    let is_told = |text: &str| {
        laptop.wait_for(&format!(
            "{{ stead status || true; stead away 3w --rdap off || true; }} 2>&1 | grep -F '{text}'"
        ))
    };
    let has_pictures = |count: u32| {
        laptop.wait_for(&format!(
            "for on in web1 web2; do [ $(ssh $on ls /srv/forge/pictures | wc -l) = {count} ]; done"
        ))
    };

    println!("a mount point and a setuid program");
    web1.run("cd /srv/forge; mkdir disk; mount -t tmpfs none disk; install -m 4755 /bin/true su")?;
    print!("{}", is_told("(a mount point), \"su\" (its setuid")?);
    web1.run("cd /srv/forge; umount disk; rm -r disk su")?;

    println!("a link to a directory that nothing copies");
    web1.run("mkdir /srv/elsewhere; ln -s ../elsewhere /srv/forge/more")?;
    print!("{}", is_told("\"more\" (the directory to which")?);
    web1.run("rm /srv/forge/more")?;

    println!("the standby has a crontab in the mirror");
    web2.run("ln -s /srv/forge/crontab /etc/forge.cron")?;
    print!("{}", is_told("root takes orders")?);
    ensure!(laptop.try_to_enter("stead move www --to web2")?.exit_code == Some(1));
    web2.run("rm /etc/forge.cron")?;

    println!("the standby's cron runs a script of the mirror as root");
    web2.run("mkdir -p /etc/cron.d; echo '@yearly root cd /srv/forge && sh tidy' > /etc/cron.d/forge")?;
    print!("{}", is_told("cron runs \"/srv/forge/tidy\" as root")?);
    web2.run("echo '@yearly root cd /srv/forge && tar cf /root/forge.tar .' > /etc/cron.d/forge")?;

    println!("a mass deletion is rejected");
    web1.run("mkdir /srv/new; cd /srv/new; head -c 50M /dev/urandom | split -b 100k; touch -d 2020-01-01 *; mv /srv/new /srv/forge/pictures")?;
    has_pictures(512)?;
    web1.run("rm /srv/forge/pictures/*")?;
    print!("{}", is_told("lost many files")?);
    laptop.enter("stead files reject forge")?;
    has_pictures(512)?;
    wait_for_both_copies(&laptop)?;

    println!("it is accepted, and the state before is restored");
    let [holder, _] = holder_and_standby(&laptop)?;
    laptop.shell.run(&format!("ssh {holder} 'rm /srv/forge/pictures/*'"))?;
    is_told("lost many files")?;
    laptop.shell.run("sleep 1; date -u '+%F %T' > before")?;
    laptop.enter("stead files accept forge --yes")?;
    has_pictures(0)?;
    laptop.enter("stead files restore forge --at \"$(cat before)\" --yes")?;
    has_pictures(512)?;
    wait_until_open(world, &laptop, holder_and_standby(&laptop)?[0])
}

/// A script among the data is reported, and is gone when the application starts on the other server.
pub(super) fn web_shell(world: &mut World) -> anyhow::Result<()> {
    let laptop = boot(world)?;
    let (web1, web2) = (world.machine("web1")?.shell()?, world.machine("web2")?.shell()?);
    web1.run("echo '<?php phpinfo();' | runuser -u forge tee /srv/forge/gitea/data/avatars/me.php")?;
    print!("{}", laptop.wait_for("{ stead status || true; } | grep 'web2 has a new script'")?);
    laptop.wait_for("stead incidents | grep forge")?;

    laptop.enter("stead isolate web1 --reason 'web shell'")?;
    wait_until_open(world, &laptop, "web2")?;

    let kept = "find /var/lib/stead/files/forge/scripts -name me.php ! -newer /run/stead-jobs/www/guarded";
    web2.run(&format!("test ! -e /srv/forge/gitea/data/avatars/me.php; {kept} | grep ."))?;
    print!("{}", laptop.wait_for("{ stead status || true; } | grep 'has taken new scripts out'")?);
    Ok(())
}

fn back_up(laptop: &Laptop) -> anyhow::Result<()> {
    println!("a backup while the application writes");
    laptop.shell.run("ssh tiny 'apt-get install --yes restic; umask 077; echo a-long-password > /etc/stead/backup.password'")?;
    laptop.extend_site("[backup.forge]\nto = ['tiny']\n")?;
    laptop.enter("stead apply site.toml --yes")?;
    laptop.enter("stead backup run forge --prove").map(drop)
}

fn boot(world: &mut World) -> anyhow::Result<Laptop> {
    let laptop = Laptop::boot(world)?;
    for name in ["web1", "web2"] {
        FORGE.add_server(world, &laptop, name)?;
        world.machine(name)?.shell()?.run(LOG_PAUSES)?;
    }
    world.add("tiny", &WITNESS)?;
    laptop.write_site()?;
    laptop.edit_site("services = [\"web\"]", "services = [\"web\", \"gitea\"]\nlease = \"3s\"")?;
    laptop.extend_site(SECTIONS)?;
    laptop.enter(DEPLOY)?;
    print!("{}", laptop.wait_for("stead status | grep 'of forge: about'")?);
    Ok(laptop)
}

fn cut_power(world: &mut World, laptop: &Laptop, round: u32) -> anyhow::Result<()> {
    let [from, to] = holder_and_standby(laptop)?;
    let stated = laptop.wait_for("stead status | grep -oP 'of forge: about the last \\K[0-9]+(?= s)'")?;
    let stated_s: f64 = stated.trim().parse()?;
    world.machine(from)?.lose_power()?;
    wait_until_open(world, laptop, to)?;
    world.machine(from)?.boot()?;
    let lost_s = lost_s(world, from, to)?.unwrap_or(0.0);
    println!(
        "power cut {round}: the writes of {lost_s:.1} s are missing, and `stead status` had said {stated_s} s"
    );
    ensure!(lost_s <= stated_s);
    wait_for_both_copies(laptop)?;
    laptop.wait_for("stead status").map(drop)
}

fn wait_for_both_copies(laptop: &Laptop) -> anyhow::Result<()> {
    laptop.wait_for("[ $({ stead status --all || true; } | grep -c '^forge .* ok ') = 2 ]").map(drop)
}

fn holder_and_standby(laptop: &Laptop) -> anyhow::Result<[&'static str; 2]> {
    Ok(if laptop.status(HOLDER)? == "web1" { ["web1", "web2"] } else { ["web2", "web1"] })
}

fn wait_until_open(world: &mut World, laptop: &Laptop, name: &str) -> anyhow::Result<()> {
    let is_written = "[ $(find /var/lib/forge/written /var/lib/forge/contributed -newer /run/stead-jobs/www/guarded | wc -l) = 2 ]";
    laptop.wait_for(&format!("ssh {name} '{is_written}'"))?;
    let server = world.machine(name)?.shell()?;
    let torn = server.run(&format!("{LOG} | grep torn || true"))?;
    ensure!(torn.is_empty(), "the stores on {name} are not of one instant: {torn}");
    server.run(CHECK_FORGE).map(drop)
}

/// From the first to the last write on the old holder that the new one has not found. `None` if there is none.
fn lost_s(world: &mut World, from: &str, to: &str) -> anyhow::Result<Option<f64>> {
    let mut last_run = |name| {
        let log = world.machine(name)?.shell()?.run(LOG)?;
        anyhow::Ok(log.rsplit_once("opened ").context("the stores were never opened")?.1.to_owned())
    };
    let found: u64 = last_run(to)?.lines().next().unwrap_or_default().parse()?;
    let mut times: Vec<f64> = Vec::new();
    for (number, time) in
        last_run(from)?.lines().filter_map(|line| line.strip_prefix("wrote ")?.split_once(' '))
    {
        if number.parse::<u64>()? >= found {
            times.push(time.parse()?);
        }
    }
    Ok(times.first().zip(times.last()).map(|(first, last)| last - first))
}
