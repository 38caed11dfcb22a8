//! How long `stead protect` takes for a site with 2 GB of uploads, beside rsync for the same bytes.

use super::{PROTECT, Scene, cases};
use crate::terminal::WEBHOOK;
use crate::world::World;
use anyhow::ensure;
use std::time::{Duration, Instant};

/// Random bytes, which are as hard to compress as photos.
const ADD_UPLOADS: &str =
    "cd /srv/shop/uploads; openssl enc -aes-128-ctr -pbkdf2 -k seed < /dev/zero 2> /dev/null | head -c 2G |
    runuser -u www-data -- split --bytes 1M --suffix-length 3 - photo- || [ -s photo-dat ]";
const RSYNC: &str = "scp .ssh/id_ed25519 web1:/run/key; ssh web1 \"rsync --archive --fsync --rsh 'ssh -i /run/key -o StrictHostKeyChecking=no \
    -o UserKnownHostsFile=/dev/null' /srv/shop/uploads $(getent ahostsv4 web2 | head -n 1 | cut -d ' ' -f 1):/var/tmp/ && rm /run/key\"";
const CHECKSUM: &str = "cat /srv/shop/uploads/photo-* | cksum";
/// The goal is twice the time of rsync, and this.
const FIXED_TIME: Duration = Duration::from_secs(180);

/// It prints the times, and fails only if the copy is wrong: all servers share this machine's processors.
pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let scene = Scene::boot(world, &cases::LARGE_SHOP)?;
    let (Scene { laptop, web1, .. }, web2) = (&scene, world.machine("web2")?.shell()?);
    web1.run(ADD_UPLOADS)?;
    web2.run("apt-get update; apt-get --yes install rsync")?;
    let begun = Instant::now();
    laptop.shell.run(RSYNC)?;
    let of_rsync = begun.elapsed();
    web2.run("rm -r /var/tmp/uploads")?;

    let begun = Instant::now();
    let with_seconds = "while IFS= read -r line; do echo \"$SECONDS s: $line\"; done";
    laptop
        .enter(&format!("bash -o pipefail -c '{PROTECT} --notify {WEBHOOK} --yes 2>&1 | {with_seconds}'"))?;
    let (took, goal) = (begun.elapsed(), 2 * of_rsync + FIXED_TIME);
    println!("rsync took {of_rsync:.0?}, and `stead protect` {took:.0?}. The goal is {goal:.0?}");
    ensure!(web2.run(CHECKSUM)? == web1.run(CHECKSUM)?, "the standby has other uploads");
    Ok(())
}
