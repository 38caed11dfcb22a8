//! A rolling upgrade from an older release, observed by a visitor.
//!
//! Mixed meshes are tested with valid and invalid commands, the loss of the holder, a flood and snapshot
//! transfers. After each step all servers must have byte-identical states.

mod build;

pub use build::build;

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs;
use std::net::SocketAddrV4;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, bail, ensure};
use stead::demo::lab_mesh::LabMeshSpec;
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Family, LabHost, now};
use stead_proto::admin::Answer;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::command::Outcome;
use stead_proto::id::NodeId;
use stead_proto::order::Act;
use stead_proto::roster::{OperatorRole, Role};
use stead_proto::state::State;
use stead_proto::time::Span;

use crate::failover::{FailoverLab, Scenario};
use crate::flood::flooder::{Order, Way};

/// Three servers and a witness.
const NODES: u8 = 4;
const WITNESS: usize = 3;
/// How long a server runs the new release until it agrees to write what the old one cannot read.
const AFTER: &str = "[mesh_version]\nafter = \"20s\"\n";
const TIMEOUT: Duration = Duration::from_secs(60);
/// Cases reopen while a node still reports its flood, so wait this long without any.
const QUIET: Span = Span::from_ms(2_000);
/// The longest that visitors may wait for a planned restart, or for a lost host: a lease of 350 ms, and a loaded machine.
const OUTAGE_MAX: Span = Span::from_ms(1_000);
/// Commands of this size make the peers purge the log entries that a stopped server needs.
const LARGE_BYTES: usize = 200_000;
const LARGE_ORDERS: usize = 180;

#[derive(Clone, Copy, Debug, Default)]
pub struct Walked {
    /// Commands applied, and commands rejected.
    pub orders: (usize, usize),
    /// Takeovers after the loss of a host.
    pub takeovers: usize,
    /// The longest time for which visitors waited.
    pub outage: Span,
    /// Snapshots transferred between releases.
    pub snapshots: usize,
}

/// A mesh in which each server runs one of two releases.
pub struct Walk {
    rehearsal: FailoverLab,
    old: PathBuf,
    new: PathBuf,
    /// The servers that run the new release.
    upgraded: BTreeSet<usize>,
    walked: Walked,
}

impl Walk {
    /// Starts a mesh with the old release.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
    pub fn begin(old: &Path, new: &Path, directory: &Path) -> anyhow::Result<Self> {
        let cast = LabMeshSpec {
            nodes: NODES,
            lease_ms: 350,
            program: old.into(),
            directory: directory.into(),
            gate: None,
            family: Family::Ip4,
            // Only report and throttle the flood: an isolated server would leave the mesh.
            judges: false,
        };
        let rehearsal = FailoverLab::begin(&cast)?;
        let (upgraded, walked) = (BTreeSet::new(), Walked::default());
        let mut walk = Self { rehearsal, old: old.into(), new: new.into(), upgraded, walked };
        let witness = walk.id(WITNESS)?;
        walk.order(Act::SetRole { node: witness, role: Role::Witness })?;
        Ok(walk)
    }

    /// Upgrades all servers, then waits until the mesh version has risen.
    ///
    /// # Errors
    /// If a step fails or times out. Includes the nodes' logs.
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
                // A downgrade must work until the mesh version rises.
                self.run(i, false)?;
                self.live()?;
                self.run(i, true)?;
                tell("one server was downgraded and upgraded again");
                self.snapshots()?;
                tell("each release installed a snapshot from the other");
            }
        }
        let newest = |version| version == MeshVersion::NEWEST;
        self.rehearsal.stage().until("the mesh version has risen", TIMEOUT, |stage| {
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

    /// Applies a site with a field of the next release. It must be accepted only when all servers can read
    /// it.
    #[cfg(feature = "next")]
    fn add_to_site(&mut self, is_taken: bool) -> anyhow::Result<()> {
        let mut state = self.led()?;
        state.site.next = "next".into();
        let act = Act::Apply { base: state.site_version, site: Box::new(state.site), text: String::new() };
        let stage = self.rehearsal.stage();
        let leader = stage.leader().context("there is no leader")?;
        let answer = stage.order(leader, act)?;
        let was_taken = matches!(answer, Answer::Committed { outcome: Outcome::Site(_), .. });
        ensure!(was_taken == is_taken, "unexpected reply to a site of the next release: {answer:?}");
        Ok(())
    }

    /// Runs the checks for the current mix of releases.
    fn live(&mut self) -> anyhow::Result<()> {
        self.orders()?;
        let run = self.rehearsal.play(Scenario::HostLostFollowing)?;
        self.walked.takeovers += 1;
        self.noticed(run.outage.max(run.aftershock))?;
        self.flood()?;
        // With `judges: false` a flood opens cases but causes no isolation.
        let mut quiet_since = now();
        self.rehearsal.stage().until("all cases about the flood are closed", TIMEOUT, |stage| {
            let is_quiet = |i| stage.status(i).is_ok_and(|status| status.cases.is_empty());
            if !(0..stage.players.len()).all(is_quiet) {
                quiet_since = now();
            }
            (now().since(quiet_since) > QUIET).then_some(())
        })?;
        self.rehearsal.until_healthy()
    }

    /// Submits valid commands, and invalid ones that each server must reject identically.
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
            ensure!(is_refused, "{act:?} was not rejected: {answer:?}");
            self.walked.orders.1 += 1;
        }
        Ok(())
    }

    /// Floods from the witness with TCP sockets for a second. This is throttled and reported, but does not
    /// prove a compromise.
    fn flood(&mut self) -> anyhow::Result<()> {
        let stage = self.rehearsal.stage();
        let place = stage.player(WITNESS)?.place;
        let to = SocketAddrV4::new(stage.lab.ip4(LabHost::Visitor), 9);
        let from = stage.lab.ip4(place);
        let order = Order { way: Way::Tcp, from, to, per_s: Some(1_000), lasts_ms: 1_000 };
        let log = stage.player(WITNESS)?.directory().join("flood.log");
        let program = std::env::current_exe().context("this program")?;
        let mut flood = Process::start(stage.lab.namespace(place)?, &order.argv(&program), &[], &log)?;
        let ended = flood.wait(TIMEOUT)?;
        ensure!(ended.success(), "the flooder failed: {}", flood.log_tail());
        Ok(())
    }

    /// Stops a server until it needs a snapshot from a leader with the other release. Tests both directions.
    fn snapshots(&mut self) -> anyhow::Result<()> {
        for away in [0, 2] {
            self.elect_other_release(away)?;
            self.rehearsal.stage().agent(away)?.terminate()?;
            self.rehearsal.stage().agent(away)?.wait(TIMEOUT)?;
            for n in 0..LARGE_ORDERS {
                let state = self.led()?;
                let text = format!("# {n}\n{}", "#".repeat(LARGE_BYTES));
                self.order(Act::Apply { base: state.site_version, site: Box::new(state.site), text })?;
            }
            self.rehearsal.stage().start_agent(away)?;
            self.rehearsal.until_healthy()?;
            // On a busy machine, another server may have been elected meanwhile.
            let senders: Vec<usize> = (0..usize::from(NODES)).filter(|i| self.differ(*i, away)).collect();
            let sent = senders.into_iter().map(|i| self.snapshot_of(i)).collect::<Result<Vec<_>, _>>()?;
            let taken = self.snapshot_of(away)?;
            ensure!(sent.contains(&taken), "server {away} has {taken:?}, and the other release {sent:?}");
            self.walked.snapshots += 1;
        }
        Ok(())
    }

    /// Restarts the leader until its release differs from that of server `i`.
    fn elect_other_release(&mut self, i: usize) -> anyhow::Result<()> {
        for _ in 0..20 {
            let leader = self.rehearsal.stage().until("a server leads", TIMEOUT, |stage| stage.leader())?;
            if self.differ(leader, i) {
                return Ok(());
            }
            let stage = self.rehearsal.stage();
            stage.agent(leader)?.terminate()?;
            stage.agent(leader)?.wait(TIMEOUT)?;
            stage.start_agent(leader)?;
            self.rehearsal.until_healthy()?;
        }
        bail!("no server of the other release became leader")
    }

    /// Whether two servers run different releases.
    fn differ(&self, one: usize, other: usize) -> bool {
        self.upgraded.contains(&one) != self.upgraded.contains(&other)
    }

    /// The name of a server's latest snapshot. A transfer keeps the name.
    fn snapshot_of(&mut self, i: usize) -> anyhow::Result<OsString> {
        let directory = self.rehearsal.stage().player(i)?.directory().join("data/snapshots");
        let mut files = fs::read_dir(&directory).with_context(|| directory.display().to_string())?;
        Ok(files.next().context("the server has no snapshot")??.file_name())
    }

    /// Restarts server `i` with the given release, as `stead deploy` does.
    fn run(&mut self, i: usize, new: bool) -> anyhow::Result<()> {
        let program = if new { &self.new } else { &self.old };
        if new {
            self.upgraded.insert(i)
        } else {
            self.upgraded.remove(&i)
        };
        let stage = self.rehearsal.stage();
        stage.agent(i)?.terminate()?;
        stage.agent(i)?.wait(TIMEOUT)?;
        let file = stage.player(i)?.directory().join("agent.toml");
        let text = fs::read_to_string(&file)?.replace(AFTER, "");
        fs::write(&file, if new { text + AFTER } else { text })?;
        stage.replace_program(i, program)?;
        stage.start_agent(i)?;
        self.rehearsal.until_healthy()
    }

    fn noticed(&mut self, outage: Span) -> anyhow::Result<()> {
        self.walked.outage = self.walked.outage.max(outage);
        ensure!(outage <= OUTAGE_MAX, "visitors waited {outage}");
        Ok(())
    }

    /// Submits a command that must succeed.
    fn order(&mut self, act: Act) -> anyhow::Result<()> {
        let name = act.as_str();
        let answer = self.ask(act)?;
        let is_done = matches!(&answer, Answer::Committed { outcome: Outcome::Done | Outcome::Site(_), .. });
        ensure!(is_done, "{name} failed: {answer:?}\n{}", self.rehearsal.stage().logs());
        self.walked.orders.0 += 1;
        Ok(())
    }

    /// The leader's state, which is the most recent.
    fn led(&mut self) -> anyhow::Result<State> {
        let stage = self.rehearsal.stage();
        stage.until("a leader answers", TIMEOUT, |stage| Some(stage.status(stage.leader()?).ok()?.state))
    }

    fn ask(&mut self, act: Act) -> anyhow::Result<Answer> {
        let stage = self.rehearsal.stage();
        stage.until("the leader accepts the command", TIMEOUT, |stage| {
            let leader = stage.leader()?;
            let answer = stage.operator_handle().order_once(leader, act.clone()).ok()?;
            let is_taken = !matches!(answer, Answer::Unavailable { unknown: false, .. });
            is_taken.then_some(answer)
        })
    }

    fn id(&mut self, i: usize) -> anyhow::Result<NodeId> {
        self.rehearsal.stage().player(i).map(|player| player.id).map_err(|error| anyhow!("{error}"))
    }
}
