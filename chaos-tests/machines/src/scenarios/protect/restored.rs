//! All servers and the operator's files are lost. `stead restore` brings the site back from its place, as it was before a web shell.

use super::cases::{Case, MOVE_REPOSITORY};
use super::{BROWSE, PROTECT, Scene};
use crate::host::until;
use crate::image::Image;
use crate::laptop::{HOST, Laptop, PATIENCE_SECONDS};
use crate::world::World;
use anyhow::ensure;
use std::time::Instant;

/// A provider of S3.
pub(crate) const CLOUD: Image = Image::with("cloud", "restic").and_from_conda("minio-server");
const KEY: &str = "AWS_ACCESS_KEY_ID=owner AWS_SECRET_ACCESS_KEY=a-long-secret";
const MAKE_SFTP_KEY: &str = "ssh-keygen -q -t ed25519 -N '' -f offsite.key; cat offsite.key.pub";
const START_S3: &str = "mkdir -p /srv/s3/backups
    systemd-run -E MINIO_ROOT_USER=owner -E MINIO_ROOT_PASSWORD=a-long-secret -E MINIO_UPDATE=off -E HOME=/root /opt/conda/bin/minio server /srv/s3
    curl --silent --fail --retry 30 --retry-delay 1 --retry-all-errors http://127.0.0.1:9000/minio/health/ready";

/// Boots that provider, and saves its key. Returns the place.
pub(super) fn add_place(world: &mut World, laptop: &Laptop) -> anyhow::Result<String> {
    world.add("cloud", &CLOUD)?.run(START_S3)?;
    laptop.shell.run(&format!("(umask 077; printf '%s\\n' {KEY} > offsite.key)"))?;
    Ok(format!("s3:http://{}:9000/backups", world.machine("cloud")?.address()))
}

/// The same for an account with SFTP.
fn add_account(world: &mut World, laptop: &Laptop) -> anyhow::Result<String> {
    let key = laptop.shell.run(MAKE_SFTP_KEY)?;
    world.add("cloud", &CLOUD)?.run(&format!(
        "useradd --create-home --home-dir /srv/box --password '*' box; mkdir /srv/box/.ssh; echo '{key}' > /srv/box/.ssh/authorized_keys"
    ))?;
    Ok(format!("sftp:box@{}:/srv/box/backups", world.machine("cloud")?.address()))
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Place {
    S3,
    Sftp,
}

pub(crate) fn play(world: &mut World, case: &'static Case, kind: Place) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    let (laptop, site) = (&scene.laptop, case.site);
    let place = if kind == Place::S3 { add_place(world, laptop)? } else { add_account(world, laptop)? };
    let said = laptop.enter(&format!("{PROTECT} --offsite {place}"))?;
    let password =
        said.lines().find_map(|line| line.trim().strip_prefix("export RESTIC_PASSWORD=")).unwrap_or_default();
    let upload = |name: &str| {
        let script = format!(
            "cd {}; setpriv --reuid $(stat -c %u .) --regid $(stat -c %g .) --clear-groups touch {name}",
            site.uploads
        );
        scene.web1.run(&script)?;
        laptop.wait_for(&format!("ssh web2 ls {}/{name}", site.uploads))?;
        laptop.enter("stead backup run offsite")
    };
    let written = scene.web1.run(site.list_writes)?;
    upload("photo")?;
    let before = laptop.shell.run("date --utc '+%F %T'")?;
    upload("shell.php")?;

    println!("all servers lose power, and the laptop its files");
    for server in ["web1", "web2", "tiny"] {
        world.machine(server)?.lose_power()?;
    }
    laptop.shell.run("rm -r .config/stead site.toml *.password dns.token offsite.key*")?;
    if kind == Place::Sftp {
        let key = laptop.shell.run(MAKE_SFTP_KEY)?;
        world.machine("cloud")?.shell()?.run(&format!("echo '{key}' > /srv/box/.ssh/authorized_keys"))?;
    }
    let new = case.add_standby(world, laptop, "new")?;
    new.run(MOVE_REPOSITORY)?;
    let restore = |password: &str, more: &str| {
        format!("RESTIC_PASSWORD={password} {KEY} stead restore root@new --from {place} {more}")
    };
    ensure!(laptop.try_to_enter(&restore("wrong", ""))?.text.contains("wrong password"));
    laptop.enter(&restore(password, "--list"))?;
    if kind == Place::Sftp {
        println!("a run for the newest set is interrupted once it has unpacked the web shell");
        let first = restore(password, "--yes");
        laptop.shell.run(&format!(
            "systemd-run --unit first --same-dir --setenv HOME=/root -p KillSignal=SIGINT env {first}"
        ))?;
        until("it has", PATIENCE_SECONDS, || new.run(&format!("ls {}/shell.php", site.uploads)))?;
        laptop.shell.run("systemctl stop first")?;
    }
    let begun = Instant::now();
    laptop.enter(&restore(password, &format!("--at '{}'", before.trim())))?;
    println!("the restore took {} s", begun.elapsed().as_secs());
    ensure!(laptop.shell.run(&format!("dig +short {HOST}"))?.trim() == world.machine("new")?.address());
    ensure!(scene.visitor.wait_until_served()? == "new");
    new.run(&format!("cd {}; test -e photo -a ! -e shell.php", site.uploads))?;
    ensure!(new.run(&format!("sha256sum {}", case.own_files))? == scene.checksums);
    let stored = new.run(site.list_writes)?;
    ensure!(
        written.lines().all(|text| stored.lines().any(|line| line == text)),
        "earlier writes are missing"
    );
    laptop.shell.run(&[BROWSE, site.session[1]].join("\n"))?;
    ensure!(laptop.try_to_enter(&restore(password, ""))?.text.contains("is not empty"));
    world.machine("new")?.reboot()?;
    ensure!(scene.visitor.wait_until_served()? == "new");

    println!("it is protected again");
    laptop
        .shell
        .run("ssh-keygen -R web2; ssh-keygen -R tiny; install -m 600 /etc/bind/stead.key dns.token")?;
    case.add_standby(world, laptop, "web2")?;
    world.add("tiny", &crate::image::SERVER)?;
    laptop.enter(&PROTECT.replace("web1", "new")).map(drop)
}
