//! The same ordinary acts on a protected server and on its twin without stead. Then faults that last, which must still move the site.
//!
//! A wait beyond its goal is printed as missed, because a busy host alone can cause that. Only one far beyond it fails the scenario.
//!
//! Each number in `STEAD_SEED` draws a sequence of acts, and `STEAD_ACTS` has words of which their names must have one.

pub(crate) mod deployments;

use super::cases::{self, Case};
use super::{HOLDER, Scene};
use crate::host::until;
use crate::laptop::PATIENCE_SECONDS;
use crate::machine::Shell;
use crate::visitor::{Habit, Visitor};
use crate::world::World;
use anyhow::{Context as _, ensure};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

/// How much longer visitors should wait at most than without stead.
const EXTRA_GOAL: Duration = Duration::from_secs(1);
/// A wait that exceeds its goal by more is a failure.
const BEYOND_GOAL_MAX: Duration = Duration::from_secs(10);
/// Requests to a container that is gone can hang. Then the checks fail only by their timeouts, and the proxy stops only by force.
const HANG_OF_CONTAINER: Duration = Duration::from_secs(10);
/// What a real server needs for its firmware and kernel. These machines have neither.
const BOOT_OF_KERNEL: Duration = Duration::from_secs(15);
const BETWEEN_LOSSES: Duration = Duration::from_secs(60);
/// Each seed draws so small a share of the acts. The seeds 0 to 2 together have all of them, and so do 3 to 5.
const SHARES: usize = 3;
const SEEDS: &str = "0 1 2";
/// For so long, stead takes a fault for a result of the last login.
const AFTER_LOGIN: Duration = Duration::from_secs(60);
const TWIN: &str = "twin";

pub(crate) struct Life {
    case: &'static Case,
    /// The script with the commands that the acts need.
    commands: &'static str,
    /// How long requests hang after `break_app`.
    hang: Duration,
}

pub(crate) const OF_UNIT: Life =
    Life { case: &cases::SHOP_BEHIND_NGINX, commands: include_str!("shop.sh"), hang: Duration::ZERO };
pub(crate) const OF_PHP: Life =
    Life { case: &cases::BLOG, commands: include_str!("blog.sh"), hang: Duration::ZERO };
pub(crate) const OF_COMPOSE: Life =
    Life { case: &cases::COMPOSE_BLOG, commands: include_str!("compose.sh"), hang: HANG_OF_CONTAINER };
pub(crate) const OF_SHARED_PROXY: Life =
    Life { case: &cases::SHARED_PROXY, commands: include_str!("proxy.sh"), hang: HANG_OF_CONTAINER };

struct Day {
    scene: Scene,
    /// Defines all acts.
    script: String,
    /// What a planned move costs visitors.
    price: Duration,
    misses: Vec<Miss>,
    /// Acts that have ended differently on the twin.
    differences: Vec<String>,
}

/// A wait that was longer than its goal.
struct Miss {
    line: String,
    beyond_goal: Duration,
}

impl Miss {
    fn of(line: String, waited: Duration, goal: Duration) -> Option<Self> {
        println!("{line}");
        waited.checked_sub(goal).map(|beyond_goal| Self { line, beyond_goal })
    }
}

pub(crate) fn play(world: &mut World, &Life { case, commands, hang }: &Life) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    let script = [commands, include_str!("acts.sh")].concat();
    scene.web1.run(&format!("{script}\nprepare"))?;
    scene.protect()?;
    scene.laptop.edit_site("home = \"web1\"", "home = \"web1\"\nhome_after = \"10s\"")?;
    scene.laptop.enter("stead apply site.toml --yes")?;
    let price = measure_price(&mut scene)?;
    let mut day = Day { scene, script, price, misses: Vec::new(), differences: Vec::new() };
    let mut of_twin = day.compare_with_twin(world)?;
    day.reboot_and_come_home(world, &mut of_twin)?;
    drop(of_twin);
    world.machine(TWIN)?.lose_power()?;
    day.lose_the_others(world)?;
    day.lose_the_holder(world)?;
    day.break_for_good(world)?;
    let mut failures = day.differences;
    for Miss { line, beyond_goal } in day.misses {
        println!("missed: {line}");
        let hang = if line.starts_with("break_app") { hang } else { Duration::ZERO };
        if beyond_goal > BEYOND_GOAL_MAX + hang {
            failures.push(line);
        }
    }
    ensure!(failures.is_empty(), "far worse than without stead:\n{}", failures.join("\n"));
    Ok(())
}

impl Day {
    /// Returns the twin's visitor.
    fn compare_with_twin(&mut self, world: &mut World) -> anyhow::Result<Visitor> {
        let (case, laptop) = (self.scene.case, &self.scene.laptop);
        case.add_first_server(world, laptop, TWIN)?.run(&format!("{}\nprepare", self.script))?;
        let mut of_twin = Visitor::of_server(laptop, case.site, TWIN);
        for seed in std::env::var("STEAD_SEED").unwrap_or(SEEDS.into()).split_whitespace() {
            println!("seed {seed}");
            for act in acts(&self.script, seed.parse().context("STEAD_SEED needs numbers")?) {
                // The start of an application alone varies by more than a second here. So the median of three tries decides.
                if let Some(first) = self.try_act(&act, &mut of_twin)? {
                    let (second, third) =
                        (self.try_act(&act, &mut of_twin)?, self.try_act(&act, &mut of_twin)?);
                    let mut tries = [Some(first), second, third];
                    tries.sort_by_key(|miss| miss.as_ref().map(|miss| miss.beyond_goal));
                    let [_, median, _] = tries;
                    self.misses.extend(median);
                }
            }
        }
        self.scene.visitor.check_writes(case.site, &self.scene.web1)?;
        Ok(of_twin)
    }

    fn try_act(&mut self, act: &str, of_twin: &mut Visitor) -> anyhow::Result<Option<Miss>> {
        self.outages(of_twin)?;
        // Both at once, so that they have the same load.
        let logins = [self.log_in("web1", act)?, self.log_in(TWIN, act)?];
        let [with, without] = logins.map(|login| login.wait_with_output());
        let (with, without) = (with?, without?);
        let miss = self.compare_outages(act, of_twin)?;
        if with.status != without.status {
            let said = String::from_utf8_lossy(&with.stderr);
            self.differences.push(format!(
                "{act}: {}, and {} without stead: {}",
                with.status,
                without.status,
                said.trim()
            ));
        }
        ensure!(self.scene.laptop.status(HOLDER)? == "web1", "{act} has moved the site");
        Ok(miss)
    }

    fn compare_outages(&mut self, act: &str, of_twin: &mut Visitor) -> anyhow::Result<Option<Miss>> {
        let [waited, usual] = self.outages(of_twin)?;
        let [with, without] = [waited, usual].map(|outage| outage.as_secs_f64());
        let line = format!("{act}: visitors waited {with:.1} s, and {without:.1} s without stead");
        Ok(Miss::of(line, waited, usual + EXTRA_GOAL))
    }

    /// Since the last call, with and without stead.
    fn outages(&mut self, of_twin: &mut Visitor) -> anyhow::Result<[Duration; 2]> {
        let since = Instant::now();
        self.scene.visitor.wait_until_served_since(since)?;
        of_twin.wait_until_served_since(since).context("without stead")?;
        Ok([self.scene.visitor.take_outage(), of_twin.take_outage()])
    }

    fn log_in(&self, server: &str, act: &str) -> anyhow::Result<Child> {
        let mut ssh = self.scene.laptop.shell.bounded("ssh");
        ssh.args([server, &format!("set -eo pipefail\n{}\nact_{act}", self.script)]);
        Ok(ssh.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped()).spawn()?)
    }

    fn reboot_and_come_home(&mut self, world: &mut World, of_twin: &mut Visitor) -> anyhow::Result<()> {
        let Scene { laptop, case, .. } = &self.scene;
        laptop.try_to_enter("stead status")?;
        laptop.try_to_enter("stead accept web1")?;
        laptop.wait_for("stead sync --yes")?;
        laptop.wait_for("stead status")?;
        laptop.wait_for("echo exit | ssh -tt web2 | grep 'is served by web1'")?;
        let web2 = world.machine("web2")?.shell()?;
        if !case.packed.1.is_empty() {
            web2.run("docker system prune --all --force")?;
            until("the standby has its containers again", PATIENCE_SECONDS, || {
                web2.run("journalctl --unit stead --grep 'made the missing containers again'")
            })?;
            laptop.wait_for("stead status")?;
        }
        web2.run("touch /run/slow; rm -f /run/crond.reboot")?;
        self.outages(of_twin)?;
        reboot_with_twin(world)?;
        let Scene { laptop, visitor, .. } = &mut self.scene;
        laptop.wait_for("stead incidents --json | grep 'its home web1 is well again'")?;
        ensure!(visitor.wait_until_served()? == "web1");
        web2.run("test -e /run/finished").context("the return has ended a cron job")?;
        laptop.wait_for("stead status")?;
        let miss = self.compare_outages("a reboot and the way home", of_twin)?;
        self.misses.extend(miss);
        Ok(())
    }

    fn lose_the_others(&mut self, world: &mut World) -> anyhow::Result<()> {
        let Scene { laptop, visitor, .. } = &mut self.scene;
        world.machine("web2")?.lose_power()?;
        std::thread::sleep(BETWEEN_LOSSES);
        laptop.try_to_enter("stead status")?;
        world.machine("tiny")?.lose_power()?;
        laptop.wait_for_status("/databases/0/state", "unprotected")?;
        ensure!(visitor.wait_until_served()? == "web1");
        visitor.report("while the two other servers were lost");
        laptop.try_to_enter("stead status")?;
        for server in ["tiny", "web2"] {
            world.machine(server)?.boot()?;
        }
        laptop.wait_for("stead status").map(drop)
    }

    fn lose_the_holder(&mut self, world: &mut World) -> anyhow::Result<()> {
        self.expect_move("a loss of power", "web2", || world.machine("web1")?.lose_power())?;
        world.machine("web1")?.boot()?;
        let Scene { laptop, visitor, .. } = &mut self.scene;
        laptop.wait_for("stead status")?;
        laptop.wait_for_status(HOLDER, "web1")?;
        visitor.wait_until_served()?;
        laptop.wait_for("stead status").map(drop)
    }

    fn break_for_good(&mut self, world: &mut World) -> anyhow::Result<()> {
        let [web1, web2] = [world.machine("web1")?.shell()?, world.machine("web2")?.shell()?];
        std::thread::sleep(AFTER_LOGIN);
        expect_cron_job(&web1, &web2)?;
        self.break_on([&web1, &web2], "break_database", "web2")?;
        expect_cron_job(&web2, &web1)?;
        // The edit keeps the site from going home, and the restart makes web1 forget that its application has failed.
        self.scene.laptop.edit_site("home_after = \"10s\"", "")?;
        self.scene.laptop.enter("stead apply site.toml --yes --allow-failing-checks")?;
        web1.run(&format!("{}\nrepair_database; systemctl restart stead", self.script))?;
        self.scene.laptop.wait_for_status("/databases/0/state", "protected")?;
        self.break_on([&web2, &web1], "break_app", "web1")?;
        self.scene.laptop.try_to_enter("stead incidents")?;
        self.scene.visitor.check_writes(self.scene.case.site, &web1)
    }

    /// Nobody is logged in for this.
    fn break_on(&mut self, [holder, standby]: [&Shell; 2], fault: &str, next: &str) -> anyhow::Result<()> {
        let (script, begun) = (format!("{}\n{fault}", self.script), Instant::now());
        self.expect_move(fault, next, || holder.run(&script).map(drop))?;
        if self
            .misses
            .last()
            .is_some_and(|miss| miss.line.starts_with(fault) && miss.beyond_goal > BEYOND_GOAL_MAX)
        {
            let journal =
                format!("journalctl --since -{}s --output short-precise", begun.elapsed().as_secs() + 1);
            println!("{}{}", holder.run(&journal)?, standby.run(&journal)?);
        }
        Ok(())
    }

    /// Visitors should wait at most for twice the price of a move.
    fn expect_move(
        &mut self,
        fault: &str,
        next: &str,
        cause: impl FnOnce() -> anyhow::Result<()>,
    ) -> anyhow::Result<()> {
        let mut visitor = Visitor::with_habit(&self.scene.laptop, self.scene.case.site, Habit::Impatient);
        visitor.wait_until_served()?;
        visitor.take_longest_wait();
        cause()?;
        until("the site has moved", PATIENCE_SECONDS, || {
            ensure!(visitor.wait_until_served()? == next);
            Ok(())
        })?;
        let waited = visitor.take_longest_wait();
        let line = format!("{fault}: visitors waited {waited:.1?}, and {:.1?} in a planned move", self.price);
        self.misses.extend(Miss::of(line, waited, 2 * self.price));
        Ok(())
    }
}

fn reboot_with_twin(world: &mut World) -> anyhow::Result<()> {
    let servers = ["web1", TWIN];
    servers.iter().try_for_each(|server| world.machine(server)?.begin_shutdown())?;
    servers.iter().try_for_each(|server| world.machine(server)?.wait_until_off())?;
    std::thread::sleep(BOOT_OF_KERNEL);
    // The twin must not wait for the other.
    servers.iter().rev().try_for_each(|server| world.machine(server)?.boot())
}

fn measure_price(Scene { laptop, visitor, .. }: &mut Scene) -> anyhow::Result<Duration> {
    laptop.wait_for("stead status")?;
    visitor.wait_until_served()?;
    visitor.take_longest_wait();
    laptop.enter("stead drill www")?;
    visitor.wait_until_served()?;
    Ok(visitor.take_longest_wait())
}

fn expect_cron_job(holder: &Shell, standby: &Shell) -> anyhow::Result<()> {
    let is_idle = "flock --nonblock /run/report true";
    until("the holder runs the cron job", PATIENCE_SECONDS, || holder.run(&format!("! {is_idle}")))?;
    standby.run(is_idle).map(drop).context("the standby runs the cron job too")
}

fn acts(script: &str, seed: usize) -> Vec<String> {
    let words = std::env::var("STEAD_ACTS").unwrap_or_default();
    let names = script.lines().filter_map(|line| Some(line.strip_prefix("act_")?.split_once("()")?.0));
    let mut all = Vec::from_iter(
        names.filter(|name| words.split(' ').any(|word| name.contains(word))).map(String::from),
    );
    all.sort_by_key(|name| BuildHasherDefault::<DefaultHasher>::new().hash_one((seed / SHARES, name)));
    all.into_iter().skip(seed % SHARES).step_by(SHARES).collect()
}
