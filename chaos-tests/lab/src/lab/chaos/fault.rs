//! Injects a fault into a node, keeps it going, and repairs it.

use std::collections::BTreeSet;
use std::thread::JoinHandle;
use std::time::Duration;

use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::impairment::Impairment;
use stead_deploy::lab::{LabHost, now};
use stead_proto::admin::Answer;
use stead_proto::order::Act;
use stead_proto::time::Instant;

use super::disks::Disks;
use super::kind::Kind;
use super::schedule::ScheduledFault;
use crate::benign_fault::clock;
use stead_sim::rng::Rng;

/// Grace period after SIGTERM. Then the agent is killed, as under systemd.
const ENDED_WITHIN: Duration = Duration::from_secs(5);
/// An overloaded agent runs in the last fifth of each slice.
const SLICE_MS: u64 = 100;
const A_DAY_S: u64 = 86_400;

/// Directed pairs that do not reach each other.
pub(super) type Cuts = BTreeSet<(LabHost, LabHost)>;

/// An active fault.
#[derive(Debug)]
pub(super) struct Fault {
    pub(super) strike: ScheduledFault,
    pub(super) node: usize,
    pub(super) began: Instant,
    /// Whether an intermittent fault is on now.
    on: bool,
    /// The thread that waits for the reply to an operator command.
    order: Option<JoinHandle<anyhow::Result<Answer>>>,
}

impl Fault {
    /// Injects the fault into `node`.
    ///
    /// # Errors
    /// If injection fails. This is not a failure of the mesh.
    pub(super) fn begin(
        strike: ScheduledFault,
        node: usize,
        stage: &mut LabMesh,
        disks: &Disks,
    ) -> anyhow::Result<Self> {
        let mut rng = Rng::new(strike.seed);
        let mut fault = Self { strike, node, began: now(), on: true, order: None };
        let player = stage.player(node)?;
        let (place, id, directory) = (player.place, player.id, player.directory().to_owned());
        match strike.kind {
            Kind::AgentKilled => stage.kill_agent(node)?,
            Kind::AgentStopped | Kind::Overloaded => stage.agent(node)?.stop()?,
            Kind::AgentEnded => stage.agent(node)?.terminate()?,
            Kind::HostLost => {
                // Link first, or peers would see its connections close.
                stage.lab.link_down(place)?;
                stage.kill_agent(node)?;
                stage.kill_site(node)?;
            }
            Kind::LinkDown | Kind::LinkFlaps => stage.lab.link_down(place)?,
            Kind::CutOff | Kind::CutOffFromNodes | Kind::Deaf | Kind::Mute | Kind::Estranged => {}
            Kind::Delay | Kind::Jitter | Kind::Loss | Kind::Scrambled => {
                let weather = weather(strike.kind, &mut rng);
                stage.lab.set_impairment(place, weather, move || rng.bits())?;
            }
            Kind::ClockJumps => {
                let seconds = i64::try_from(rng.between(60, A_DAY_S))?;
                clock::jump(&directory, if rng.chance(500_000) { seconds } else { -seconds })?;
            }
            Kind::DiskFull => disks.fill(&player.name)?,
            Kind::SiteDead => stage.kill_site(node)?,
            Kind::SiteHangs => stage.hang_site(node, true)?,
            Kind::AddressDeleted => {
                let address = stage.address;
                for player in &stage.players {
                    stage.lab.delete_address(player.place, address)?;
                }
            }
            Kind::Moved => {
                let (director, act) =
                    (stage.operator_handle(), Act::Move { endpoint: "www".parse()?, to: id });
                let through = rng.place(stage.players.len());
                fault.order = Some(std::thread::spawn(move || director.order_once(through, act)));
            }
            Kind::AllRestart => {
                (0..stage.players.len()).try_for_each(|i| stage.kill_agent(i))?;
                (0..stage.players.len()).try_for_each(|i| stage.start_agent(i))?;
            }
        }
        Ok(fault)
    }

    /// The links that this fault cuts.
    ///
    /// # Errors
    /// If there is no such node.
    pub(super) fn cuts(&self, stage: &LabMesh) -> anyhow::Result<Cuts> {
        let place = stage.player(self.node)?.place;
        let others: Vec<LabHost> = stage.players.iter().map(|p| p.place).filter(|p| *p != place).collect();
        let stranger = Rng::new(self.strike.seed).place(others.len());
        let out = |to: &[LabHost]| to.iter().map(|to| (place, *to)).collect::<Cuts>();
        let into = |from: &[LabHost]| from.iter().map(|from| (*from, place)).collect::<Cuts>();
        let both = |others: &[LabHost]| out(others).union(&into(others)).copied().collect::<Cuts>();
        Ok(match self.strike.kind {
            Kind::CutOff => both(&[&others[..], &[LabHost::Visitor]].concat()),
            Kind::CutOffFromNodes => both(&others),
            Kind::Deaf => into(&others),
            Kind::Mute => out(&others),
            Kind::Estranged => both(others.get(stranger..=stranger).unwrap_or_default()),
            Kind::AgentKilled
            | Kind::AgentStopped
            | Kind::AgentEnded
            | Kind::Overloaded
            | Kind::HostLost
            | Kind::LinkDown
            | Kind::LinkFlaps
            | Kind::Delay
            | Kind::Jitter
            | Kind::Loss
            | Kind::Scrambled
            | Kind::ClockJumps
            | Kind::DiskFull
            | Kind::SiteDead
            | Kind::SiteHangs
            | Kind::AddressDeleted
            | Kind::Moved
            | Kind::AllRestart => Cuts::new(),
        })
    }

    /// Toggles an intermittent fault when due.
    pub(super) fn tick(&mut self, stage: &mut LabMesh) -> anyhow::Result<()> {
        let since_ms = now().since(self.began).as_ms();
        let (overloaded, flaps) = (self.strike.kind == Kind::Overloaded, self.strike.kind == Kind::LinkFlaps);
        // A link flaps one to three times a second.
        let on = (overloaded && since_ms % SLICE_MS < SLICE_MS * 4 / 5)
            || (flaps && (since_ms / (150 + self.strike.seed % 350)).is_multiple_of(2));
        if !(overloaded || flaps) || on == self.on {
            return Ok(());
        }
        self.on = on;
        let place = stage.player(self.node)?.place;
        match (overloaded, on) {
            (true, true) => stage.agent(self.node)?.stop()?,
            (true, false) => stage.agent(self.node)?.cont()?,
            (false, true) => stage.lab.link_down(place)?,
            (false, false) => stage.lab.link_up(place)?,
        }
        Ok(())
    }

    /// Repairs the fault.
    pub(super) fn end(self, stage: &mut LabMesh, disks: &Disks) -> anyhow::Result<()> {
        let (place, node) = (stage.player(self.node)?.place, self.node);
        match self.strike.kind {
            Kind::AgentKilled => stage.start_agent(node)?,
            Kind::AgentStopped | Kind::Overloaded => stage.agent(node)?.cont()?,
            Kind::AgentEnded => {
                if stage.agent(node)?.wait(ENDED_WITHIN).is_err() {
                    stage.kill_agent(node)?;
                }
                stage.start_agent(node)?;
            }
            Kind::HostLost => {
                stage.lab.link_up(place)?;
                stage.start_site(node)?;
                stage.start_agent(node)?;
            }
            Kind::LinkDown | Kind::LinkFlaps => stage.lab.link_up(place)?,
            Kind::Delay | Kind::Jitter | Kind::Loss | Kind::Scrambled => stage.lab.clear_impairment(place)?,
            Kind::ClockJumps => clock::jump(stage.player(node)?.directory(), 0)?,
            Kind::DiskFull => disks.free(&stage.player(node)?.name)?,
            Kind::SiteDead => stage.start_site(node)?,
            Kind::SiteHangs => stage.hang_site(node, false)?,
            Kind::CutOff
            | Kind::CutOffFromNodes
            | Kind::Deaf
            | Kind::Mute
            | Kind::Estranged
            | Kind::AddressDeleted
            | Kind::Moved
            | Kind::AllRestart => {}
        }
        // Any reply is valid: during faults the mesh may reject a command.
        if let Some(order) = self.order {
            let _answer = order.join().map_err(|_| anyhow::anyhow!("the operator panicked"))?;
        }
        Ok(())
    }
}

/// Poor network conditions that a lease usually survives.
fn weather(kind: Kind, rng: &mut Rng) -> Impairment {
    let mut ms = |low, high| Duration::from_millis(rng.between(low, high));
    let (delay, jitter, little) = (ms(5, 40), ms(10, 60), ms(1, 10));
    let mut ppm = |low, high| u32::try_from(rng.between(low, high)).unwrap_or(u32::MAX);
    let (lost_ppm, doubled_ppm) = (ppm(20_000, 300_000), ppm(100_000, 500_000));
    let fine = Impairment::default();
    if kind == Kind::Delay {
        Impairment { delay, ..fine }
    } else if kind == Kind::Jitter {
        Impairment { jitter, ..fine }
    } else if kind == Kind::Loss {
        Impairment { lost_ppm, ..fine }
    } else {
        Impairment { jitter: little, doubled_ppm, ..fine }
    }
}
