//! `stead sync` brings a release to the standby, whole or not at all, and a rebuilt server gets it without the operator.

use super::data::{DATABASE, PRIMARY, protect_data, wait_until_protected};
use super::{DEPLOY, HOLDER};
use crate::host::until;
use crate::laptop::{Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::sites::{SHOP, Site};
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::ensure;
use std::time::Instant;

const RELEASE: &str = "[release]
paths = ['/srv/shop', '/etc/nginx', '/etc/ssl/www.pem', '/etc/ssl/www.key']
packages = ['nginx', 'gunicorn', 'restic']
units = ['shop', 'nginx']
";
const INSTALL_RESTIC: &str = "apt-get update; apt-get install --yes restic";
const SECRET: &str = "correct-horse-battery";
/// Prints all that a sync may change on a server.
const CHECKSUM: &str = "{ find /srv/shop /etc/systemd/system/shop.service -name '.stead-*' -prune -o -printf '%p %y %m %u %l\\n' -type f -exec sha256sum {} + | sort
    docker run --rm --network none worker /bin/sh -c 'read -r version < /version; echo $version' || true; } | sha256sum";
const IN_BACKGROUND: &str =
    "rm -f sync.code; (set +e; stead sync --from web1 --yes; echo $? > sync.code) > sync.log 2>&1 &";
/// Has no function but to show which version a server has.
const BUILD_IMAGE: &str =
    "mkdir -p /root/image/bin; cp /bin/busybox /root/image/bin/sh; echo $VERSION > /root/image/version
    tar -C /root/image -c . | docker import - worker";

struct Shop {
    laptop: Laptop,
    visitor: Visitor,
    web1: Shell,
    web2: Shell,
}

pub(super) fn sync(world: &mut World) -> anyhow::Result<()> {
    let mut shop = Shop::protect(world, &super::jobs::SITE)?;
    shop.add_release()?;
    shop.deploy_second_version()?;
    shop.deploy_what_fails_elsewhere(world)?;
    shop.deploy_too_much()?;
    shop.visitor.check_undisturbed("during the syncs that failed", "web1")?;

    println!("the third version is deployed to the standby");
    shop.laptop.enter("stead sync")?;
    wait_until_protected(&shop.laptop)?;
    shop.web2.run("touch /srv/shop/added.py")?;
    shop.expect_refusal("ls /srv/shop/added.py")?;
    shop.web2.run("echo '# 3' >> /srv/shop/urls.py; systemctl restart shop")?;
    ensure!(shop.laptop.try_to_enter("stead sync --dry-run")?.text.contains("newer    /srv/shop/urls.py"));
    shop.expect_refusal("grep '# 3' /srv/shop/urls.py")?;
    until("the standby is a source", PATIENCE_SECONDS, || shop.laptop.enter("stead sync --from web2"))?;
    ensure!(shop.web1.run(CHECKSUM)? == shop.web2.run(CHECKSUM)?, "web1 has not got the release of web2");
    let server = shop.visitor.wait_until_served()?;
    shop.visitor.report("during the sync to the holder");
    ensure!(server == "web2", "the site is served by {server}");

    println!("the holder's code changes without a sync: that is reported, and not copied");
    let clean = shop.web1.run(CHECKSUM)?;
    shop.web2.run("echo 'import os' > /srv/shop/backdoor.py")?;
    // The incident waits for as long as a deployment may take.
    for (command, words) in
        [("status", ": /srv/shop/backdoor.py"), ("incidents --json", ". web2 has changed")]
    {
        let line =
            format!("{{ stead {command} || true; }} | grep -F 'web1 has another release than web2{words}'");
        print!("{}", shop.laptop.wait_for(&line)?);
    }
    ensure!(
        shop.laptop.try_to_enter("stead status")?.exit_code == Some(3) && shop.web1.run(CHECKSUM)? == clean
    );
    shop.laptop.wait_for_status(HOLDER, "web2")
}

/// 100,000 files and 2 GB. The holder loses power while the standby fetches them.
pub(super) fn sync_large(world: &mut World) -> anyhow::Result<()> {
    let Shop { laptop, mut visitor, web1, web2 } = Shop::protect(world, &SHOP)?;
    web1.run(INSTALL_RESTIC)?;
    laptop.extend_site(RELEASE)?;
    laptop.enter("stead apply site.toml")?;
    web1.run(
        "mkdir /srv/shop/vendor; cd /srv/shop/vendor; head -c 1800M /dev/urandom > model.bin
        for package in $(seq 1000); do mkdir $package; head -c 200K /dev/urandom | split --bytes 2K - $package/file-; done",
    )?;
    laptop.shell.run(IN_BACKGROUND)?;
    until("web2 fetches", 3 * PATIENCE_SECONDS, || {
        web2.run("[ $(ls -U /var/lib/stead/release/blobs | wc -l) -gt 5000 ]")
    })?;
    visitor.check_undisturbed("while web1 stored its release", "web1")?;
    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    expect_failure(&laptop, "web1 does not send it")?;
    web2.run("! ls /srv/shop/vendor")?;
    world.machine("web1")?.boot()?;
    laptop.wait_for("stead move www --to web1")?;
    laptop.wait_for_status(PRIMARY, "web1")?;
    laptop.wait_for_status(DATABASE, "protected")?;
    visitor.wait_until_served()?;
    visitor.report("during the loss of power");

    let (web1, begun) = (world.machine("web1")?.shell()?, Instant::now());
    laptop.shell.run(IN_BACKGROUND)?;
    let code = until("the sync ends", 5 * PATIENCE_SECONDS, || laptop.shell.run("cat sync.code"))?;
    println!("{}the sync took {} s", laptop.shell.run("cat sync.log")?, begun.elapsed().as_secs());
    ensure!(code.trim() == "0" && web1.run(CHECKSUM)? == web2.run(CHECKSUM)?, "web2 has not got the release");
    let begun = Instant::now();
    laptop.enter("stead sync --dry-run")?;
    println!("a comparison took {} ms", begun.elapsed().as_millis());
    print!(
        "{}",
        web2.run("grep -E 'VmHWM|RssAnon' /proc/$(systemctl show --value --property MainPID stead)/status")?
    );
    visitor.check_undisturbed("during the sync", "web1")
}

/// The provider is a command that saves the user data. Its image has stead, nftables and the site's large packages, and nothing of the site.
pub(super) fn rebuild(world: &mut World) -> anyhow::Result<()> {
    let Shop { laptop, mut visitor, web1, web2 } = Shop::protect(world, &SHOP)?;
    let tiny = world.machine("tiny")?.shell()?;
    tiny.run("mkdir /etc/stead/for-new; printf '#!/bin/sh\\ncp \"$4\" /var/tmp/user-data\\n' > /usr/local/bin/rent; chmod +x /usr/local/bin/rent")?;
    laptop.shell.run("scp -p dns.token tiny:/etc/stead/for-new/")?;
    web2.run(INSTALL_RESTIC)?;
    web1.run(INSTALL_RESTIC)?;
    laptop.extend_site(RELEASE)?;
    laptop.extend_site("[rebuild]\nby = 'tiny'\nexec = ['/usr/local/bin/rent']\nafter = '1m'\nsecrets = '/etc/stead/for-new'\n")?;
    laptop.enter("stead apply site.toml")?;
    ensure!(
        laptop
            .try_to_enter("stead away 3w --rdap off")?
            .text
            .contains("A rebuilt server would get no release")
    );
    sync_without_web2(&laptop, &web2)?;
    let approved = web1.run(CHECKSUM)?;
    laptop.try_to_enter("stead away 3w --rdap off --start")?;
    web1.run("echo 'import os' > /srv/shop/backdoor.py")?;
    let unit = web2.run("systemctl cat stead")?;

    println!("web2 loses power for good");
    world.machine("web2")?.lose_power()?;
    let user_data =
        until("the builder rents a machine", PATIENCE_SECONDS, || tiny.run("cat /var/tmp/user-data"))?;
    let new = world.add("web2", &SHOP.image)?;
    let root = world.machine("web2")?.root.clone();
    world.program.copy_to(&root)?;
    new.write("/etc/systemd/system/stead.service", &unit)?;
    new.write("user-data", &user_data)?;
    new.run("apt-get update; apt-get install --yes nftables; systemctl daemon-reload; sh user-data")?;
    until("the rebuild ends", 2 * PATIENCE_SECONDS, || {
        laptop.shell.run("stead incidents --json | grep 'the new web2 is ready'")
    })?;
    ensure!(new.run(CHECKSUM)? == approved, "the new server has not got the approved release");
    ensure_no_alarm(&laptop, "web2")?;
    web1.run("rm /srv/shop/backdoor.py")?;
    wait_until_protected(&laptop)?;
    visitor.wait_until_served()?;
    visitor.report("during the rebuild");

    println!("web1 loses power");
    world.machine("web1")?.lose_power()?;
    let server = visitor.wait_until_served()?;
    ensure!(server == "web2", "the site is served by {server}");
    visitor.check_writes(&SHOP, &new)
}

/// A server that misses a sync stores no copy, even if it runs the same release.
fn sync_without_web2(laptop: &Laptop, web2: &Shell) -> anyhow::Result<()> {
    laptop.enter("stead sync")?;
    println!("both servers get a change, and web2 misses the sync");
    laptop.shell.run("for server in web1 web2; do ssh $server touch /srv/shop/robots.txt; done")?;
    web2.run("systemctl stop stead")?;
    laptop.wait_for("{ stead sync --yes || true; } > /dev/null; ssh web1 'grep -qa robots.txt -r /var/lib/stead/release/blobs'")?;
    web2.run("systemctl start stead")?;
    laptop
        .wait_for("{ stead away 3w --rdap off || true; } | grep 'not stored the approved release on web2'")?;
    wait_until_protected(laptop)?;
    laptop.enter("stead sync")?;
    ensure!(!laptop.try_to_enter("stead away 3w --rdap off")?.text.contains("rebuilt server"));
    Ok(())
}

impl Shop {
    fn protect(world: &mut World, site: &'static Site) -> anyhow::Result<Self> {
        let (laptop, mut visitor) = site.boot(world)?;
        laptop.write_site()?;
        laptop.enter(DEPLOY)?;
        protect_data(world, &laptop, site)?;
        visitor.wait_until_served()?;
        visitor.report("during the preparation");
        Ok(Self {
            laptop,
            visitor,
            web1: world.machine("web1")?.shell()?,
            web2: world.machine("web2")?.shell()?,
        })
    }

    /// At first it names what even the holder lacks.
    fn add_release(&self) -> anyhow::Result<()> {
        self.laptop.extend_site(&format!("{RELEASE}images = ['worker']\n"))?;
        self.laptop.enter("stead apply site.toml")?;
        let refused = self.laptop.try_to_enter("stead sync")?;
        ensure!(refused.exit_code == Some(1) && refused.text.contains("web1 has no package restic"));
        self.web1.run(&format!("{INSTALL_RESTIC}; VERSION=1; {BUILD_IMAGE}"))?;
        self.sync_and_compare(&["missing  package restic", "missing  image worker"])
    }

    fn deploy_second_version(&mut self) -> anyhow::Result<()> {
        println!("the second version has a secret, an account, another unit and another image");
        self.web1.run(&format!(
            "useradd --system mailer; install -d -m 750 -o mailer /srv/shop/mail; echo PASSWORD={SECRET} > /srv/shop/mail/env
            echo '# 2' >> /srv/shop/urls.py; ln -s urls.py /srv/shop/routes.py
            sed -i 's/--workers 2/--workers 3/' /etc/systemd/system/shop.service; systemctl daemon-reload; VERSION=2; {BUILD_IMAGE}"
        ))?;
        self.web2.run("touch /srv/shop/old.py")?;
        let said = self.laptop.try_to_enter("stead away 3w --rdap off")?.text;
        ensure!(
            said.contains("web2 has another release than web1: image worker differs"),
            "away does not name the release"
        );
        self.laptop.wait_for(
            "{ stead status || true; } | grep 'shop.service was changed\\|changed.*shop.service'",
        )?;
        self.sync_and_compare(&[
            "missing  /srv/shop/mail/",
            "extra    /srv/shop/old.py",
            "will count as yours",
        ])?;
        self.web2
            .run("pgrep -f 'workers 3' && ls /var/lib/stead/release/staging/replaced/srv/shop/old.py")?;
        self.laptop.wait_for("stead status")?;
        ensure_no_alarm(&self.laptop, "web2")?;
        self.laptop.shell.run(&format!(
            "! ssh tiny 'grep -ar {SECRET} /var/lib/stead' && ! ssh web2 journalctl | grep {SECRET} && ! stead sync --dry-run --json | grep {SECRET}"
        ))?;
        self.visitor.check_undisturbed("during two syncs", "web1")
    }

    /// The code needs a file that the release does not name.
    fn deploy_what_fails_elsewhere(&mut self, world: &mut World) -> anyhow::Result<()> {
        println!("a version works only on web1");
        let before = self.web2.run(CHECKSUM)?;
        self.web1.run(&format!(
            "touch /etc/shop.key; echo 'open(\"/etc/shop.key\")' >> /srv/shop/urls.py; rm -r /srv/shop/mail; VERSION=3; {BUILD_IMAGE}"
        ))?;
        self.laptop.shell.run(IN_BACKGROUND)?;
        expect_failure(&self.laptop, "https://www.example.org/ answers with status 50")?;
        ensure!(self.web2.run(CHECKSUM)? == before, "web2 has not gone back");
        self.visitor.check_undisturbed("during a sync that was undone", "web1")?;

        println!("web2 loses power in the middle of it");
        self.laptop.shell.run(IN_BACKGROUND)?;
        until("web2 has changed", PATIENCE_SECONDS, || self.web2.run("grep shop.key /srv/shop/urls.py"))?;
        world.machine("web2")?.lose_power()?;
        expect_failure(&self.laptop, "it stopped responding")?;
        world.machine("web2")?.boot()?;
        self.web2 = world.machine("web2")?.shell()?;
        self.laptop.wait_for("ssh web2 '! ls /var/lib/stead/release/installation'")?;
        ensure!(self.web2.run(CHECKSUM)? == before, "web2 has half a release");
        self.web1.run("sed -i /shop.key/d /srv/shop/urls.py")?;
        self.visitor.wait_until_served()?;
        // Commits have waited for the lost copy.
        self.visitor.report("while web2 was without power");
        Ok(())
    }

    fn deploy_too_much(&self) -> anyhow::Result<()> {
        println!("the disk of web2 has no room for a version");
        self.web2.run("mkdir /srv/shop/static; mount -t tmpfs -o size=1100M,nr_inodes=100k,mode=755 none /srv/shop/static")?;
        let before = self.web2.run(CHECKSUM)?;
        self.web1.run("mkdir /srv/shop/static; head -c 100M /dev/zero > /srv/shop/static/film")?;
        self.laptop.shell.run(IN_BACKGROUND)?;
        expect_failure(&self.laptop, "/srv/shop/static/film: less than 1 GiB")?;
        ensure!(self.web2.run(CHECKSUM)? == before, "web2 has half a release");
        self.web1.run("truncate --size 1M /srv/shop/static/film")?;
        self.laptop.enter("stead sync")?;
        self.web2.run("cp /srv/shop/static/film /root/; umount --lazy /srv/shop/static").map(drop)
    }

    /// `is_kept` succeeds on web2 while that has its newer work.
    fn expect_refusal(&self, is_kept: &str) -> anyhow::Result<()> {
        let refused = self.laptop.try_to_enter("stead sync --yes")?;
        ensure!(refused.exit_code == Some(1) && refused.text.contains("--from web2"), "--yes was enough");
        self.web2.run(is_kept).map(drop)
    }

    fn sync_and_compare(&self, words: &[&str]) -> anyhow::Result<()> {
        let begun = Instant::now();
        let said = self.laptop.enter("stead sync")?;
        println!("the sync took {} s", begun.elapsed().as_secs());
        for word in words.iter().chain(&["web2 has installed the release, and its pages work"]) {
            ensure!(said.contains(word), "sync does not say `{word}`");
        }
        ensure!(self.web1.run(CHECKSUM)? == self.web2.run(CHECKSUM)?, "web2 has not got the release");
        self.laptop.enter("stead sync --dry-run").map(drop)
    }
}

fn expect_failure(laptop: &Laptop, words: &str) -> anyhow::Result<()> {
    let (code, said) = (laptop.wait_for("cat sync.code")?, laptop.shell.run("cat sync.log")?);
    print!("{said}");
    ensure!(
        code.trim() == "1" && said.contains(words),
        "the sync should fail with `{words}`, and has the exit code {code}"
    );
    Ok(())
}

fn ensure_no_alarm(laptop: &Laptop, server: &str) -> anyhow::Result<()> {
    let incidents = laptop.shell.run("stead incidents --json")?;
    ensure!(!incidents.contains(&format!("system files changed on {server}")), "{incidents}");
    Ok(())
}
