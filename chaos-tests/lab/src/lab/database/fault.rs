//! The faults of the database lab, and one run with some of them.

use std::time::{Duration, Instant};

use clap::ValueEnum;
use rustix::process::Signal;
use stead_deploy::lab::impairment::Impairment;
use stead_proto::features::database::spec::Engine;
use stead_proto::order::Act;

use super::checker::Checker;
use super::engine::{Dialect, dialect};
use super::{DatabaseLab, Part};
use stead_sim::rng::Rng;

/// Longer than the database's patience, so that the mesh must act.
const LASTS: Duration = Duration::from_secs(3);
const RESTORE: &str = "rm -rf database; cp -a image database";
const FILL: &str = "for size in 64M 1M 4K; do while fallocate -l $size $(mktemp /run/database/filler.XXXXXX); do :; done; done";

/// Each strikes the primary's server, unless it names the copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Fault {
    ServerDies,
    DatabaseDies,
    PostmasterDies,
    BackendDies,
    AgentDies,
    RelayDies,
    ServerPauses,
    DatabasePauses,
    AgentPauses,
    ServerIsCutOff,
    LinkIsCut,
    LinkIsCutOneWay,
    PacketsAreLost,
    CopyDies,
    CopyPauses,
    /// The copy's server starts from an image of its database that is some seconds old.
    CopyIsRestored,
    /// A planned switchover.
    EndpointMoves,
    /// The same as [`Self::CopyIsRestored`] for the primary.
    ServerIsRestored,
    PowerIsCut,
    CopyLosesPower,
    /// Both servers lose their power.
    Blackout,
    DiskIsFull,
    CopyDiskIsFull,
    /// The copy's disk stalls most of the time.
    CopyDiskIsSlow,
    /// The primary's time of day jumps an hour ahead, and the copy's an hour back.
    ClocksStep,
    /// The database dies while a report on the copy holds up an `ALTER TABLE` there.
    ReportBlocksCopy,
    /// The operator runs `FLUSH PRIVILEGES` and `ANALYZE TABLE` on MariaDB's copy.
    CopyIsMaintained,
    /// The operator stops or pauses the copy's replication.
    CopyIsHalted,
}

/// When a second fault strikes.
#[derive(Clone, Copy, Debug)]
pub enum Second {
    /// So long after the first: during a takeover, or while a copy leaves.
    After(Duration),
    /// So long after the repair of the first: during a rewind or a new copy, or while a copy joins.
    AfterRepair(Duration),
}

/// Injects the faults, repairs them, and waits until the database is protected again. Returns the longest time
/// without an acknowledged write.
pub fn play(
    lab: &mut DatabaseLab,
    checker: &Checker,
    faults: &[Fault],
    second: Second,
) -> anyhow::Result<Duration> {
    let mut servers = lab.until_protected()?;
    let [primary, copy] = servers;
    let restored = [(Fault::CopyIsRestored, copy), (Fault::ServerIsRestored, primary)];
    let restored = Vec::from_iter(restored.into_iter().filter(|(fault, _)| faults.contains(fault)));
    for (_, server) in &restored {
        lab.server(*server)?.while_off("rm -rf image; cp -a database image")?;
        // The mesh may not have noticed the restart yet.
        let booted = Instant::now();
        lab.until("its client writes", |_| Ok(checker.first_write(&[*server], booted)))?;
        lab.until_protected()?;
    }
    lab.move_to(primary)?;
    let ready = Instant::now();
    checker.until_all_write(lab)?;
    if !restored.is_empty() {
        // The mesh learns of a copy's progress with the primary's next reports.
        lab.until("the image is old", |_| Ok(checker.first_write(&[0, 1, 2], ready + LASTS / 2)))?;
    }
    let begun = Instant::now();
    let (together, gap) = match second {
        Second::After(gap) => (faults.len().max(1), gap),
        Second::AfterRepair(gap) => (1, gap),
    };
    for (place, group) in faults.chunks(together).enumerate() {
        if place > 0 {
            std::thread::sleep(gap);
            // An image belongs to the server that it was made of.
            if restored.is_empty() && lab.primary().is_ok_and(|now| now != primary) {
                servers.reverse();
            }
        }
        for (place, fault) in group.iter().enumerate() {
            std::thread::sleep(if place > 0 { gap } else { Duration::ZERO });
            fault.inject(lab, servers)?;
        }
        // One fault must be survived without a repair. Two may cost the majority, or the last copy.
        let (struck, is_single) =
            (Instant::now(), place == 0 && matches!(group, [fault] if fault.is_survived()));
        lab.until("a write succeeds during the fault", |_| {
            let is_over = !is_single || checker.first_write(&[0, 1, 2], struck + LASTS / 2).is_some();
            Ok((is_over && struck.elapsed() >= LASTS).then_some(()))
        })?;
        if place == 0 && matches!(group, [fault] if fault.strikes_copy()) {
            try_promised_takeover(lab, checker, servers)?;
        }
        repair(lab)?;
    }
    // After many faults in a row, a keeper pauses for up to two minutes.
    lab.until_protected().or_else(|_| lab.until_protected())?;
    let repaired = Instant::now();
    lab.until("a write succeeds after the repair", |_| Ok(checker.first_write(&[0, 1, 2], repaired)))?;
    Ok(checker.longest_pause(&[0, 1, 2], begun))
}

/// If `stead what-if` or `stead status` says that the copy could take over, the primary's server dies, and it must.
fn try_promised_takeover(
    lab: &mut DatabaseLab,
    checker: &Checker,
    [primary, copy]: [usize; 2],
) -> anyhow::Result<()> {
    let name = lab.record()?.0.state.name_of(lab.mesh.player(primary)?.id);
    let mut printed = |arguments: &str| lab.stead(arguments).unwrap_or_else(|error| error.to_string());
    let is_promised = printed(&format!("what-if --without {name}")).contains("would be the primary")
        || printed("status --json").contains("\"protected\"");
    if !is_promised {
        return Ok(());
    }
    Fault::ServerDies.inject(lab, [primary, copy])?;
    let died = Instant::now();
    lab.until("the copy takes over, as promised", |_| {
        Ok(checker.first_write(&[copy], died + LASTS / 2).map(drop))
    })
}

impl Fault {
    /// Whether it needs [`super::Disks::Own`].
    #[must_use]
    pub const fn needs_disks(self) -> bool {
        matches!(
            self,
            Self::PowerIsCut
                | Self::CopyLosesPower
                | Self::Blackout
                | Self::DiskIsFull
                | Self::CopyDiskIsFull
                | Self::CopyDiskIsSlow
                | Self::ClocksStep
        )
    }

    /// MariaDB is one process. It also waits for times of day, which the kernel would not see stepped.
    #[must_use]
    pub fn applies_to(self, engine: Engine) -> bool {
        match engine {
            Engine::Postgres => self != Self::CopyIsMaintained,
            Engine::MariaDb => !matches!(self, Self::PostmasterDies | Self::BackendDies | Self::ClocksStep),
        }
    }

    const fn strikes_copy(self) -> bool {
        matches!(
            self,
            Self::CopyDies
                | Self::CopyPauses
                | Self::CopyIsRestored
                | Self::CopyLosesPower
                | Self::CopyDiskIsFull
                | Self::CopyDiskIsSlow
                | Self::CopyIsMaintained
                | Self::CopyIsHalted
        )
    }

    /// Whether writes must go on while it lasts, with either engine.
    const fn is_survived(self) -> bool {
        !matches!(self, Self::PacketsAreLost | Self::Blackout | Self::DiskIsFull)
    }

    fn inject(self, lab: &mut DatabaseLab, [primary, copy]: [usize; 2]) -> anyhow::Result<()> {
        let (here, there) = (lab.mesh.player(primary)?.place, lab.mesh.player(copy)?.place);
        match self {
            Self::ServerDies | Self::CopyDies => {
                let server = if self == Self::CopyDies { copy } else { primary };
                lab.mesh.set_partitioned(server, true)?;
                lab.server(server)?.kill()?;
            }
            Self::DatabaseDies => lab.server(primary)?.signal(Part::Database, Signal::KILL),
            Self::PostmasterDies => lab.server(primary)?.signal(Part::Postmaster, Signal::KILL),
            Self::BackendDies => lab.server(primary)?.signal(Part::Backend, Signal::KILL),
            Self::AgentDies => lab.server(primary)?.signal(Part::Agent, Signal::KILL),
            Self::RelayDies => lab.server(primary)?.signal(Part::Relay, Signal::KILL),
            Self::ServerPauses => lab.server(primary)?.signal(Part::All, Signal::STOP),
            Self::DatabasePauses => lab.server(primary)?.signal(Part::Database, Signal::STOP),
            Self::AgentPauses => lab.server(primary)?.signal(Part::Agent, Signal::STOP),
            Self::CopyPauses => lab.server(copy)?.signal(Part::Database, Signal::STOP),
            Self::CopyIsRestored => lab.server(copy)?.while_off(RESTORE)?,
            Self::ServerIsRestored => lab.server(primary)?.while_off(RESTORE)?,
            Self::PowerIsCut | Self::CopyLosesPower => {
                let server = if self == Self::PowerIsCut { primary } else { copy };
                lab.mesh.set_partitioned(server, true)?;
                lab.server(server)?.cut_power()?;
            }
            Self::Blackout => [Self::CopyLosesPower, Self::PowerIsCut]
                .iter()
                .try_for_each(|fault| fault.inject(lab, [primary, copy]))?,
            // An earlier fault may have stopped the server.
            Self::DiskIsFull => drop(lab.server(primary)?.shell_as("root", FILL)),
            Self::CopyDiskIsFull => drop(lab.server(copy)?.shell_as("root", FILL)),
            Self::CopyDiskIsSlow => lab.server(copy)?.slow_disk_down(),
            Self::ClocksStep => {
                lab.server(primary)?.set_clock(3_600)?;
                lab.server(copy)?.set_clock(-3_600)?;
            }
            Self::ReportBlocksCopy => {
                let Dialect { client, report, .. } = dialect(&lab.installation);
                drop(lab.server(copy)?.shell(&format!("{client} '{report}' > /dev/null 2>&1 & sleep 0.3")));
                let alter = "alter table entries alter client set default 0";
                drop(lab.server(primary)?.shell(&format!("timeout 1 {client} '{alter}'")));
                Self::DatabaseDies.inject(lab, [primary, copy])?;
            }
            Self::CopyIsMaintained => drop(lab.sql(copy, "flush privileges; analyze table entries")),
            Self::CopyIsHalted => drop(lab.sql(copy, dialect(&lab.installation).halt)),
            Self::ServerIsCutOff => lab.mesh.set_partitioned(primary, true)?,
            Self::LinkIsCut => lab.mesh.lab.partition(&[&[here], &[there]])?,
            Self::LinkIsCutOneWay => lab.mesh.lab.cut(there, here)?,
            Self::PacketsAreLost => {
                let (impairment, mut rng) =
                    (Impairment { lost_ppm: 300_000, ..Impairment::default() }, Rng::new(1));
                lab.mesh.lab.set_impairment(here, impairment, move || rng.bits())?;
            }
            Self::EndpointMoves => {
                let act = Act::Move { endpoint: "www".parse()?, to: lab.mesh.player(copy)?.id };
                // An earlier fault may have stopped the mesh.
                let _refused = lab.mesh.operator_handle().order_once(2, act);
            }
        }
        Ok(())
    }
}

fn repair(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    lab.mesh.lab.heal_all()?;
    for (server, node) in lab.servers.iter_mut().zip(&lab.mesh.players) {
        lab.mesh.lab.clear_impairment(node.place)?;
        server.signal(Part::All, Signal::CONT);
        server.set_clock(0)?;
        server.boot()?;
    }
    (0..2).try_for_each(|i| {
        if lab.engine == Engine::Postgres {
            // That fails on a primary, and a copy that has restarted is not paused.
            drop(lab.sql(i, "select pg_wal_replay_resume()"));
        }
        lab.until("the disk has room", |lab| {
            lab.server(i)?.shell_as("root", "rm -f /run/database/filler.*").map(|_| Some(()))
        })
    })
}
