//! An upgrade from an older release, one server after the other, with a visitor all the time.
//!
//! In each mixed state orders are given, some of which have to be refused, the holder's host is lost, a server floods, and a server that
//! was away takes a snapshot. After each step all servers have the same state, byte for byte.

mod build;

pub use build::build;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use stead::demo::stage::Cast;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Family, Place, now};
use stead_proto::admin::Answer;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::command::Outcome;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::roster::{OperatorRole, Role};
use stead_proto::state::State;
use stead_proto::time::Span;

use crate::failover::{Rehearsal, Scenario};
use crate::flood::flooder::{Order, Way};

/// Three servers and a witness.
const NODES: u8 = 4;
const WITNESS: usize = 3;
/// How long a server runs the new release until it agrees to write what the old one cannot read.
const AFTER: &str = "[mesh_version]\nafter = \"20s\"\n";
const PATIENCE: Duration = Duration::from_secs(60);
/// A flood that its node still reports is looked into again and again.
const QUIET: Span = Span::from_ms(2_000);
/// The longest that visitors may wait for a planned restart, or for a lost host: a lease of 350 ms, and a loaded machine.
const OUTAGE_MAX: Span = Span::from_ms(1_000);
/// Texts of this size push the log of a server that is away out of the others' stores.
const LARGE_BYTES: usize = 200_000;
const LARGE_ORDERS: usize = 180;

/// What an upgrade came to.
#[derive(Clone, Copy, Debug, Default)]
pub struct Walked {
    /// Orders that were carried out, and that were refused.
    pub orders: (usize, usize),
    /// Hosts that were lost, and the longest time without service of each kind.
    pub takeovers: usize,
    /// The longest time for which visitors waited.
    pub outage: Span,
    /// Snapshots that a server took from one of the other release.
    pub snapshots: usize,
}

/// A mesh of which each server runs one of two releases.
pub struct Walk {
    rehearsal: Rehearsal,
    old: PathBuf,
    new: PathBuf,
    /// Who runs the new one.
    upgraded: BTreeSet<usize>,
    walked: Walked,
}

impl Walk {
    /// Raises a mesh of the old release.
    ///
    /// # Errors
    /// What did not come about, with the nodes' logs.
    pub fn begin(old: &Path, new: &Path, directory: &Path) -> anyhow::Result<Self> {
        let cast = Cast {
            nodes: NODES,
            lease_ms: 350,
            program: old.into(),
            directory: directory.into(),
            gate: None,
            family: Family::Ip4,
            // The flood here is to be told and held down: a server that was isolated would take no part any more.
            judges: false,
        };
        let rehearsal = Rehearsal::begin(&cast)?;
        let (upgraded, walked) = (BTreeSet::new(), Walked::default());
        let mut walk = Self { rehearsal, old: old.into(), new: new.into(), upgraded, walked };
        let witness = walk.id(WITNESS)?;
        walk.order(Act::SetRole { node: witness, role: Role::Witness })?;
        Ok(walk)
    }

    /// Upgrades all servers, then waits until the mesh version has risen.
    ///
    /// # Errors
    /// What did not come about, with the nodes' logs.
    pub fn upgrade(&mut self, tell: &mut dyn FnMut(&str)) -> anyhow::Result<Walked> {
        self.live()?;
        tell("all servers run the old release");
        for (i, upgraded) in (0..usize::from(NODES)).rev().zip(1..) {
            self.run(i, true)?;
            self.live()?;
            #[cfg(feature = "next")]
            self.add_to_site(false)?;
            tell(&format!("{upgraded} of {NODES} servers run the new release"));
            if upgraded == 2 {
                // Back again, as long as the version has not risen.
                self.run(i, false)?;
                self.live()?;
                self.run(i, true)?;
                tell("one went back to the old release, and came again");
                self.snapshots()?;
                tell("servers of each release took a snapshot of the other");
            }
        }
        let newest = |version| version == MeshVersion::NEWEST;
        self.rehearsal.stage().until("the mesh version has risen", PATIENCE, |stage| {
            (0..stage.players.len())
                .all(|i| stage.status(i).is_ok_and(|status| newest(status.state.version)))
                .then_some(())
        })?;
        self.live()?;
        #[cfg(feature = "next")]
        self.add_to_site(true)?;
        tell(&format!("the mesh writes version {}", MeshVersion::NEWEST));
        let verdict = self.rehearsal.verdict()?;
        ensure!(verdict.is_clean(), "two servers answered at once: {verdict:?}");
        Ok(self.walked)
    }

    /// A site with what only the next release knows: to be taken once all servers read it, and not before.
    #[cfg(feature = "next")]
    fn add_to_site(&mut self, is_taken: bool) -> anyhow::Result<()> {
        let mut state = self.led()?;
        state.site.next = "next".into();
        let act = Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() };
        let stage = self.rehearsal.stage();
        let leader = stage.leader().context("nobody leads")?;
        let answer = stage.order(leader, act)?;
        let was_taken = matches!(answer, Answer::Committed { outcome: Outcome::Site(_), .. });
        ensure!(was_taken == is_taken, "a site of the next release came to {answer:?}");
        Ok(())
    }

    /// What happens in each mixed state.
    fn live(&mut self) -> anyhow::Result<()> {
        self.orders()?;
        let run = self.rehearsal.play(Scenario::HostLostFollowing)?;
        self.walked.takeovers += 1;
        self.noticed(run.outage.max(run.aftershock))?;
        self.flood()?;
        // With `judges: false` a flood is looked into and told, and leads to nothing more.
        let mut quiet_since = now();
        self.rehearsal.stage().until("the flood is over for all", PATIENCE, |stage| {
            let is_quiet = |i| stage.status(i).is_ok_and(|status| status.cases.is_empty());
            if !(0..stage.players.len()).all(is_quiet) {
                quiet_since = now();
            }
            (now().since(quiet_since) > QUIET).then_some(())
        })?;
        self.rehearsal.until_well()
    }

    /// Orders that are carried out, and as many that each server has to refuse in the same words.
    fn orders(&mut self) -> anyhow::Result<()> {
        let (witness, first) = (self.id(WITNESS)?, self.id(0)?);
        let www: stead_proto::id::Name = "www".parse()?;
        let stranger = stead_proto::id::PublicKey([0; 32]);
        for drained in [true, false] {
            self.order(Act::Drain { node: first, drained })?;
        }
        let refused = [
            Act::Move { endpoint: www.clone(), to: witness },
            Act::Move { endpoint: www, to: NodeId(99) },
            Act::Move { endpoint: "none".parse()?, to: first },
            Act::Remove(first),
            Act::Remove(NodeId(99)),
            Act::Rollback { base: 99, to: 1 },
            Act::Isolate { node: NodeId(99), reason: "it is not there".into() },
            Act::TryNotices,
            Act::SetOperator { key: stranger, name: "eve".parse()?, role: OperatorRole::Viewer },
            Act::DismissOperator(stranger),
        ];
        for act in refused {
            let answer = self.ask(act.clone())?;
            let is_refused =
                matches!(answer, Answer::Refused(_) | Answer::Committed { outcome: Outcome::Refused(_), .. });
            ensure!(is_refused, "{act:?} came to {answer:?}");
            self.walked.orders.1 += 1;
        }
        Ok(())
    }

    /// A second of connections to a stranger from the witness: throttled, and told by all, but no proof of malice.
    fn flood(&mut self) -> anyhow::Result<()> {
        let stage = self.rehearsal.stage();
        let place = stage.player(WITNESS)?.place;
        let to = SocketAddrV4::new(stage.lab.ip4(Place::Visitor), 9);
        let from = stage.lab.ip4(place);
        let order = Order { way: Way::Tcp, from, to, per_s: Some(1_000), lasts_ms: 1_000 };
        let log = stage.player(WITNESS)?.directory().join("flood.log");
        let program = std::env::current_exe().context("this program")?;
        let mut flood = Process::start(stage.lab.namespace(place)?, &order.argv(&program), &[], &log)?;
        let ended = flood.wait(PATIENCE)?;
        ensure!(ended.success(), "the flooder: {}", flood.log_tail());
        Ok(())
    }

    /// Sends a server away for so long that the leader, who has the other release, has to send it a snapshot; then the other way round.
    fn snapshots(&mut self) -> anyhow::Result<()> {
        for away in [0, 2] {
            let leader = self.elect_other_release(away)?;
            self.rehearsal.stage().agent(away)?.terminate()?;
            self.rehearsal.stage().agent(away)?.wait(PATIENCE)?;
            for n in 0..LARGE_ORDERS {
                let state = self.led()?;
                let text = format!("# {n}\n{}", "#".repeat(LARGE_BYTES));
                self.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text })?;
            }
            self.rehearsal.stage().start_agent(away)?;
            self.rehearsal.until_well()?;
            let (sent, taken) = (self.snapshot_of(leader)?, self.snapshot_of(away)?);
            ensure!(sent == taken, "server {away} has the snapshot {taken:?}, and the leader {sent:?}");
            self.walked.snapshots += 1;
        }
        Ok(())
    }

    /// Restarts leaders until one leads that has another release than server `i`.
    fn elect_other_release(&mut self, i: usize) -> anyhow::Result<usize> {
        for _ in 0..20 {
            let stage = self.rehearsal.stage();
            let leader = stage.until("a server leads", PATIENCE, |stage| stage.leader())?;
            if self.upgraded.contains(&leader) != self.upgraded.contains(&i) {
                return Ok(leader);
            }
            stage.agent(leader)?.terminate()?;
            stage.agent(leader)?.wait(PATIENCE)?;
            stage.start_agent(leader)?;
            self.rehearsal.until_well()?;
        }
        bail!("no server of the other release came to lead")
    }

    /// The name of a server's latest snapshot, which is that of the server where it was made.
    fn snapshot_of(&mut self, i: usize) -> anyhow::Result<OsString> {
        let directory = self.rehearsal.stage().player(i)?.directory().join("data/snapshots");
        let mut files = fs::read_dir(&directory).with_context(|| directory.display().to_string())?;
        Ok(files.next().context("it has none")??.file_name())
    }

    /// Has server `i` run one of the releases, as `stead deploy` restarts it.
    fn run(&mut self, i: usize, new: bool) -> anyhow::Result<()> {
        let program = if new { &self.new } else { &self.old };
        if new {
            self.upgraded.insert(i)
        } else {
            self.upgraded.remove(&i)
        };
        let stage = self.rehearsal.stage();
        stage.agent(i)?.terminate()?;
        stage.agent(i)?.wait(PATIENCE)?;
        let file = stage.player(i)?.directory().join("agent.toml");
        let text = fs::read_to_string(&file)?.replace(AFTER, "");
        fs::write(&file, if new { text + AFTER } else { text })?;
        stage.replace_program(i, program)?;
        stage.start_agent(i)?;
        self.rehearsal.until_well()
    }

    fn noticed(&mut self, outage: Span) -> anyhow::Result<()> {
        self.walked.outage = self.walked.outage.max(outage);
        ensure!(outage <= OUTAGE_MAX, "visitors waited {outage}");
        Ok(())
    }

    /// An order that has to be carried out.
    fn order(&mut self, act: Act) -> anyhow::Result<()> {
        let name = act.as_str();
        let answer = self.ask(act)?;
        let is_done = matches!(&answer, Answer::Committed { outcome: Outcome::Done | Outcome::Site(_), .. });
        ensure!(is_done, "{name} came to {answer:?}\n{}", self.rehearsal.stage().logs());
        self.walked.orders.0 += 1;
        Ok(())
    }

    /// The state as the leader has it, who knows of every order first.
    fn led(&mut self) -> anyhow::Result<State> {
        let stage = self.rehearsal.stage();
        stage.until("a leader answers", PATIENCE, |stage| Some(stage.status(stage.leader()?).ok()?.state))
    }

    fn ask(&mut self, act: Act) -> anyhow::Result<Answer> {
        let stage = self.rehearsal.stage();
        stage.until("an order is taken", PATIENCE, |stage| {
            let leader = stage.leader()?;
            let answer = stage.order(leader, act.clone()).ok()?;
            let is_taken = !matches!(answer, Answer::Unavailable { unknown: false, .. });
            is_taken.then_some(answer)
        })
    }

    fn id(&mut self, i: usize) -> anyhow::Result<NodeId> {
        self.rehearsal.stage().player(i).map(|player| player.id).map_err(|error| anyhow!("{error}"))
    }
}
