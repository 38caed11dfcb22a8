//! `stead protect` puts one running server on two, without a change of the operator's files. Then that server loses power.

pub(super) mod browsers;
pub(super) mod busy;
pub(super) mod cases;
pub(super) mod certbot;
pub(super) mod closed;
pub(super) mod defaults;
pub(super) mod docker_run;
pub(super) mod floating;
pub(super) mod grown;
pub(super) mod guides;
pub(super) mod hostile;
pub(super) mod interrupted;
pub(super) mod large;
pub(super) mod life;
pub(super) mod manual;
pub(super) mod power_cuts;
mod provider;
pub(super) mod rehearsed;
pub(super) mod restored;
pub(super) mod speed;
pub(super) mod stopped_standby;
pub(super) mod story;
pub(super) mod unattended;

use super::{HOLDER, SERVERS};
use crate::host::until;
use crate::image::SERVER;
use crate::laptop::{Laptop, PATIENCE_SECONDS};
use crate::machine::Shell;
use crate::program::{is_installation, readme_commands};
use crate::sites::NOTES;
use crate::terminal::WEBHOOK;
use crate::visitor::Visitor;
use crate::world::World;
use anyhow::{bail, ensure};
use cases::Case;
use std::time::{Duration, Instant};

const PROTECT: &str =
    "stead protect root@web1 --standby root@web2 --witness root@tiny --dns rfc2136 --dns-server 10.90.1.2";
const DNS_SERVICE: &str = "rfc2136 --dns-server 10.90.1.2";
const AWAY: &str = "stead away 3w --rdap off";
/// A busy application may take this long by itself.
const SLOW_PAGE: Duration = Duration::from_secs(2);
const WAIT_MAX: Duration = Duration::from_secs(30);
const TOOK_MAX: Duration = Duration::from_secs(600);
/// `browse PATH OPTION…` requests a page with the user's cookies.
const BROWSE: &str =
    r#"browse() { curl -sS --cacert ca/trusted.pem -b cookies -c cookies "https://www.example.org/$@"; }"#;

struct Scene {
    case: &'static Case,
    laptop: Laptop,
    visitor: Visitor,
    web1: Shell,
    checksums: String,
}

pub(super) fn play(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    let is_fast = scene.protect()?;
    scene.lose_first_server(world)?;
    scene.unprotect(world)?;
    // Only the shipped program is held to limits on time.
    let is_shipped = matches!(world.program, crate::program::Program::Shipped { .. });
    ensure!(
        is_fast || !is_shipped,
        "`protect` took over {TOOK_MAX:?}, or the visitor waited over {WAIT_MAX:?}"
    );
    Ok(())
}

/// The same without the limits on time, and without the return of the first server.
pub(super) fn follow_readme(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::BLOG)?;
    scene.protect()?;
    scene.laptop.check_firewalls(&SERVERS)?;
    scene.lose_first_server(world)
}

/// The first server is lost for good. A new machine takes its place, and then the other one is lost.
pub(super) fn replace(world: &mut World, case: &'static Case) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    scene.laptop.enter(PROTECT)?;
    scene.lose_first_server(world)?;
    scene.laptop.shell.run("ssh-keygen -R web1")?;
    let web1 = case.add_standby(world, &scene.laptop, "web1")?;
    // One is the holder, and the other is the site's home.
    cases::remove_what_is_not_the_site(&world.machine("web2")?.shell()?)?;
    web1.run(&format!("{}; apt-get update", cases::MOVE_REPOSITORY))?;
    scene.laptop.enter("stead protect root@web2 --standby root@web1 --replace")?;
    scene.visitor.wait_until_served()?;
    scene.visitor.report("while web1 was replaced");
    println!("web2 loses power");
    world.machine("web2")?.lose_power()?;
    ensure!(scene.visitor.wait_until_served()? == "web1");
    scene.visitor.report("after the second loss");
    case.expect_in_redis(&web1, "saved")?;
    scene.visitor.check_writes(case.site, &web1)
}

impl Scene {
    fn boot(world: &mut World, case: &'static Case) -> anyhow::Result<Self> {
        let laptop = Laptop::boot(world)?;
        let web1 = case.add_first_server(world, &laptop, "web1")?;
        if case.ticks.is_empty() {
            web1.run(include_str!("../../sites/ticks.sh"))?;
        }
        cases::trust_ca(&laptop, &web1)?;
        super::outages::listen_for_notifications(&laptop)?;
        case.add_standby(world, &laptop, "web2")?;
        world.add("tiny", &SERVER)?;
        laptop.wait_for("curl --silent --fail --cacert ca/trusted.pem https://www.example.org/")?;
        let mut visitor = Visitor::start(&laptop, case.site);
        visitor.check_undisturbed("before stead", "web1")?;
        laptop.shell.run(&[BROWSE, case.site.session[0], case.site.session[1]].join("\n"))?;
        case.put_in_redis(&web1, "before", "save")?;
        let checksums = web1.run(&format!("sha256sum {}", case.own_files))?;
        Ok(Self { case, laptop, visitor, web1, checksums })
    }

    /// Types the README's block "Deploy it", with the laptop's DNS service. Returns whether that was fast enough.
    fn protect(&mut self) -> anyhow::Result<bool> {
        // The installation has run on the host, and the laptop has its result.
        let lines = Vec::from_iter(readme_commands()?.into_iter().filter(|line| !is_installation(line)));
        let [check, protect] = lines.as_slice() else { bail!("the README has other commands: {lines:?}") };
        // The terminal names the recipient when it is asked.
        let protect = protect.split(" --notify").next().unwrap_or_default();
        ensure!(protect.replace("cloudflare", DNS_SERVICE) == PROTECT, "the README has another command");
        self.laptop.enter(check)?;
        let begun = Instant::now();
        let screen = self.laptop.try_to_enter(PROTECT)?;
        ensure!(screen.text.contains("a drill has passed"), "`protect` has not finished");
        ensure!(screen.exit_code == Some(0), "`stead away` does not say yes");
        self.laptop.enter("stead notify --test")?;
        self.web1
            .run(&format!("! grep -ral {WEBHOOK} /var/lib/stead && grep {WEBHOOK} /etc/stead/notify.url"))?;
        let (took, server) = (begun.elapsed(), self.visitor.wait_until_served()?);
        self.visitor.report("during `stead protect`");
        let waits = Vec::from_iter(self.visitor.waits().into_iter().filter(|wait| *wait >= SLOW_PAGE));
        println!("it took {} s, and the visitor waited for {waits:.1?}", took.as_secs());
        ensure!(server == "web1", "the site is served by {server}");
        Ok(took <= TOOK_MAX && waits.iter().all(|wait| *wait <= WAIT_MAX))
    }

    fn lose_first_server(&mut self, world: &mut World) -> anyhow::Result<()> {
        let (Case { site, own_files, packed, .. }, web2) = (self.case, world.machine("web2")?.shell()?);
        ensure!(
            self.web1.run(&format!("sha256sum {own_files}"))? == self.checksums,
            "a file of the operator's has changed"
        );
        self.laptop.wait_for("stead status")?;
        self.web1.run(&format!(
            "cd {}; setpriv --reuid $(stat -c %u .) --regid $(stat -c %g .) --clear-groups touch photo",
            site.uploads
        ))?;
        until("the upload is copied", PATIENCE_SECONDS, || web2.run(&format!("ls {}/photo", site.uploads)))?;
        self.case.expect_in_redis(&self.web1, "before")?;
        self.case.put_in_redis(&self.web1, "saved", "save")?;
        if !self.case.redis.is_empty() {
            let find = "grep -qas saved /var/lib/valkey/dump.rdb /var/lib/docker/volumes/*/_data/dump.rdb";
            until("the data of Redis is copied", PATIENCE_SECONDS, || web2.run(find))?;
        }
        if !packed.1.is_empty() {
            let running = web2.run("docker ps --format '{{.Names}}'")?;
            ensure!(running.lines().all(|name| name.ends_with("-db-1")), "the standby runs {running}");
            // A container of another network reaches the address, and gets no answer.
            let port = if site.list_writes.contains("psql") { 6432 } else { 3306 };
            // MariaDB speaks first, and PostgreSQL answers this request for TLS.
            let stranger = format!(
                "timeout 5 bash -c 'exec 3<> /dev/tcp/10.213.213.1/{port}; printf \"\\0\\0\\0\\10\\4\\322\\26\\57\" >&3; head -c 1 <&3' | wc -c"
            );
            let inside = |network: &str| {
                self.web1.run(&format!(
                    "id=$(docker run --detach --rm --network {network} --entrypoint /usr/bin/sh $(docker images --quiet | tail -n 1) -c 'while :; do :; done'); trap 'docker kill $id > /dev/null' EXIT
                    {{ nsenter --net --target $(docker inspect --format '{{{{.State.Pid}}}}' $id) {stranger}; }} || true"
                ))
            };
            let answers = [inside("bridge")?, inside("$(docker network ls --quiet --filter label=stead)")?];
            ensure!(
                answers == ["0\n", "1\n"],
                "a stranger and the project have got {answers:?} bytes from the database"
            );
        }

        println!("web1 loses power");
        world.machine("web1")?.lose_power()?;
        let server = self.visitor.wait_until_served()?;
        self.visitor.report("after the loss of power");
        ensure!(server == "web2", "the site is served by {server}");
        self.laptop.wait_for(&[BROWSE, site.session[1]].join("\n"))?;
        self.case.expect_in_redis(&web2, "saved")?;
        // SQLite may lose its last seconds.
        if site.title == NOTES.title { Ok(()) } else { self.visitor.check_writes(site, &web2) }
    }

    /// The site has moved four times: twice in the drill, at the loss of power, and back.
    fn check_jobs(&self, servers: [&Shell; 2]) -> anyhow::Result<()> {
        let (Case { ticks, .. }, [holder, _]) = (self.case, servers);
        let turns = until("the job runs on web1 again", PATIENCE_SECONDS, || {
            let mut lines = Vec::new();
            if ticks.is_empty() {
                for server in servers {
                    lines.extend(server.run("tr -d '\\0' < /var/log/ticks")?.lines().map(String::from));
                }
                lines.sort();
            } else {
                lines.extend(holder.run(ticks)?.lines().map(String::from));
            }
            let mut turns =
                Vec::from_iter(lines.iter().filter_map(|line| Some(line.rsplit(' ').next()?.to_owned())));
            turns.dedup();
            ensure!(turns.last().is_some_and(|last| last == "web1"), "it has run on {turns:?}");
            Ok(turns)
        })?;
        println!("the job has run on {turns:?}");
        ensure!(turns.len() <= 5, "the job has run on both servers at once");
        Ok(())
    }

    /// web1 comes back first, and gets the site again.
    fn unprotect(&mut self, world: &mut World) -> anyhow::Result<()> {
        let Case { site, own_files, .. } = self.case;
        world.machine("web1")?.boot()?;
        if site.title != NOTES.title {
            self.laptop.wait_for_status("/databases/0/state", "protected")?;
        }
        let web2 = world.machine("web2")?.shell()?;
        self.case.put_in_redis(&web2, "unsaved", "ping")?;
        self.laptop.wait_for("stead move www --to web1")?;
        self.laptop.wait_for_status(HOLDER, "web1")?;
        self.visitor.wait_until_served()?;
        self.visitor.report("during the return of web1");
        let web1 = world.machine("web1")?.shell()?;
        self.case.expect_in_redis(&web1, "unsaved")?;
        self.check_jobs([&web1, &web2])?;
        self.laptop.wait_for("stead unprotect --check")?;
        let said = self.laptop.enter("stead unprotect")?;
        self.visitor.wait_until_served()?;
        self.visitor.report("during `stead unprotect`");
        world.machine("web1")?.reboot()?;
        let (web1, server) = (world.machine("web1")?.shell()?, self.visitor.wait_until_served()?);
        ensure!(server == "web1" && web1.run(&format!("sha256sum {own_files}"))? == self.checksums);
        check_leftovers(&web1, &said)?;
        let networks = web1.run("docker network ls --quiet --filter label=stead || true")?;
        ensure!(networks.is_empty(), "stead has left the networks {networks}");
        if site.title == NOTES.title { Ok(()) } else { self.visitor.check_writes(site, &web1) }
    }
}

/// `said` is what `stead unprotect` has printed. If a fault has hit a commit, the server has got a new copy of its database and kept the
/// old one. The operator must learn of that.
fn check_leftovers(server: &Shell, said: &str) -> anyhow::Result<()> {
    let left = server.run("pgrep -l stead || true; find /srv /opt /root /etc/systemd -name '*override.yaml' -o -name 'stead*' ! -path '/srv/blog/db/*'")?;
    let search = said.split('`').find(|words| words.starts_with("find ")).unwrap_or("true");
    let copies = server.run(&format!("{search} 2> /dev/null || true"))?;
    let is_named = |path: &str| copies.lines().any(|copy| path.starts_with(copy));
    ensure!(left.lines().all(is_named), "stead has left {left}");
    Ok(())
}
