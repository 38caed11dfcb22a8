//! Times a protected site whose servers are 20 ms apart, beside its twin without stead.
//!
//! The table shows a missed goal. The scenario fails only for a lost write or a needless takeover, because times depend on the host.

mod crowd;
mod idle;
mod table;

use super::cases::{self, Case};
use super::{HOLDER, Scene};
use crate::distance::put_servers_apart;
use crate::laptop::Laptop;
use crate::visitor::{Answer, check_stored};
use crate::world::World;
use anyhow::ensure;
use crowd::{Crowd, Outage};
use std::time::Duration;
use table::{Table, median};

const ROUND_TRIP_MS: u32 = 20;
const PAGES: usize = 60;
/// The holder before and after each move. The power cuts then go the other way.
const MOVES: [[&str; 2]; 3] = [["web1", "web2"], ["web2", "web1"], ["web1", "web2"]];
const TWIN: &str = "twin";
/// That worker of the other scenarios is never idle.
const REMOVE_TICKS: &str = "systemctl disable --now ticks; rm /etc/systemd/system/ticks.service";
/// A process may end meanwhile.
const ONE_BUSY_CORE: &str =
    "for process in $(ps -e -o pid=); do taskset --all-tasks --pid 1 $process > /dev/null 2>&1 || true; done
    systemd-run timeout 60 sha256sum /dev/zero";

/// A site, and a script that defines `prepare`, and `applications` with start, stop or restart.
pub(crate) struct Speed(&'static Case, &'static str);

pub(crate) const OF_COMPOSE: Speed = Speed(&cases::COMPOSE_BLOG, include_str!("compose.sh"));
pub(crate) const OF_NATIVE: Speed = Speed(&cases::SHOP_BEHIND_NGINX, include_str!("native.sh"));

struct Run<'a> {
    world: &'a mut World,
    laptop: &'a Laptop,
    script: &'a str,
    crowd: Crowd<'a>,
    table: Table,
}

pub(crate) fn play(world: &mut World, Speed(case, script): &Speed) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, case)?;
    put_servers_apart(Duration::from_millis(ROUND_TRIP_MS.into()))?;
    scene.web1.run(&format!("{REMOVE_TICKS}\n{script}\nprepare"))?;
    case.add_first_server(world, &scene.laptop, TWIN)?.run(&format!("{script}\nprepare"))?;
    scene.protect()?;
    drop(scene.visitor);
    let laptop = &scene.laptop;
    // Each server is the holder in turn.
    cases::remove_what_is_not_the_site(&world.machine("web2")?.shell()?)?;
    laptop.edit_site("home = \"web1\"", "")?;
    laptop.enter("stead apply site.toml --yes")?;
    let mut run =
        Run { world, laptop, script, crowd: Crowd::new(&laptop.shell, case.site), table: Table::new() };
    let (start, restarts) = run.start_and_restart_twin()?;
    idle::measure(run.world, &mut run.table)?;
    run.time_pages()?;
    run.world.machine(TWIN)?.lose_power()?;
    run.time_moves(&restarts)?;
    run.time_power_cuts(start)?;
    run.restart_on_a_busy_core()?;
    run.table.print();
    let acknowledged = Vec::from_iter(run.crowd.acknowledged.iter().map(String::as_str));
    check_stored(&acknowledged, case.site, &run.world.machine("web1")?.shell()?)
}

impl Run<'_> {
    /// Returns the seconds of a start, and the outages of restarts.
    fn start_and_restart_twin(&mut self) -> anyhow::Result<(f64, Vec<Outage>)> {
        let twin = self.world.machine(TWIN)?.shell()?;
        let applications = |verb: &str| twin.run(&format!("{}\napplications {verb}", self.script)).map(drop);
        let (mut starts, mut restarts) = (Vec::new(), Vec::new());
        for _ in MOVES {
            applications("stop")?;
            starts.push(self.crowd.outage(TWIN, || applications("start"))?.seconds);
            restarts.push(self.crowd.outage(TWIN, || applications("restart"))?);
        }
        self.crowd.acknowledged.clear();
        Ok((median(starts), restarts))
    }

    /// In turn, so that all have the same load.
    fn time_pages(&mut self) -> anyhow::Result<()> {
        let (mut reads, mut writes, mut forwarded) = (Vec::new(), Vec::new(), Vec::new());
        for _ in 0..PAGES {
            reads.push([self.crowd.read("web1")?, self.crowd.read(TWIN)?]);
            writes.push([self.crowd.write("web1")?.0, self.crowd.write(TWIN)?.0]);
            forwarded.push([self.crowd.read("web2")?, self.crowd.read("web1")?]);
        }
        let mut add = |work, pairs: &[[Answer; 2]], time: fn(&Answer) -> Duration, goal: fn(f64) -> f64| {
            let ms = |answer| time(answer).as_secs_f64() * 1e3;
            let with = median(pairs.iter().map(|[with, _]| ms(with)));
            let peer = median(pairs.iter().map(|[_, peer]| ms(peer)));
            self.table.add(work, "ms", [with, peer], Some(goal(peer)));
        };
        let one_round_trip_more = |peer| peer * 1.05 + f64::from(ROUND_TRIP_MS);
        add("a page that reads", &reads, |it| it.page, |peer| peer * 1.05);
        add("a page that writes", &writes, |it| it.page, one_round_trip_more);
        add("a page through the standby", &forwarded, |it| it.page, one_round_trip_more);
        add("a new connection through the standby", &forwarded, |it| it.handshakes, one_round_trip_more);
        Ok(())
    }

    fn time_moves(&mut self, restarts: &[Outage]) -> anyhow::Result<()> {
        let mut moves = Vec::new();
        for [_, next] in MOVES {
            self.wait_until_protected()?;
            moves.push(
                self.crowd
                    .outage(next, || self.laptop.enter(&format!("stead move www --to {next}")).map(drop))?,
            );
        }
        let both = [moves.as_slice(), restarts];
        let [moved, restarted] = both.map(|all| median(all.iter().map(|it| it.seconds)));
        self.table.add("a planned move, beside a restart", "s", [moved, restarted], Some(restarted + 1.0));
        let failed = both.map(|all| median(all.iter().map(|it| it.failed_writes.into())));
        self.table.add("the same", "failed writes", failed, Some(0.0));
        Ok(())
    }

    fn time_power_cuts(&mut self, start: f64) -> anyhow::Result<()> {
        let mut seconds = Vec::new();
        for [next, holder] in MOVES {
            self.wait_until_protected()?;
            ensure!(self.laptop.status(HOLDER)? == holder, "the site has moved by itself");
            println!("{holder} loses power");
            seconds.push(self.crowd.outage(next, || self.world.machine(holder)?.lose_power())?.seconds);
            self.world.machine(holder)?.boot()?;
        }
        self.table.add("a loss of power, beside a start", "s", [median(seconds), start], Some(start + 4.0));
        Ok(())
    }

    fn restart_on_a_busy_core(&mut self) -> anyhow::Result<()> {
        self.wait_until_protected()?;
        println!("all applications restart on one busy core");
        let epoch = || self.laptop.status("/endpoints/0/epoch");
        let before = epoch()?;
        self.laptop
            .shell
            .write("busy.sh", &format!("{ONE_BUSY_CORE}\n{}\napplications restart", self.script))?;
        self.crowd.outage("web1", || self.laptop.shell.run("ssh web1 bash -e < busy.sh").map(drop))?;
        self.wait_until_protected()?;
        ensure!(epoch()? == before, "the restart has caused a takeover");
        self.table.add("all applications restart on one busy core", "takeovers", [0.0; 2], Some(0.0));
        Ok(())
    }

    fn wait_until_protected(&self) -> anyhow::Result<()> {
        self.laptop.wait_for_status("/databases/0/state", "protected")?;
        self.laptop.wait_for("stead status").map(drop)
    }
}
