//! The setup of a trial: hostile nodes, liars, and the faults of honest nodes.
//!
//! **Invariant.** [`Trouble`]s never overlap: a mesh must tolerate all its liars plus one mistake. It must
//! tolerate a convincing stolen key ([`Trouble::StolenKey`]) only with one liar fewer.

use crate::rng::Rng;
use stead_proto::isolation::Probe;

pub const LASTS_MS: u64 = 300_000;

/// A fault that makes an honest node look suspicious.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Trouble {
    /// One external check of an honest node fails for one observer.
    Mistake { observer: u64, subject: u64, probe: Probe },
    /// An attacker with an honest node's key sends one observer a false self-report and shows it another host
    /// key.
    StolenKey { observer: u64, subject: u64 },
    /// The observer is overloaded, knows it, and sees false evidence against the subject.
    Unwell { observer: u64, subject: u64 },
    /// The subject's reports stop, but it answers challenges. One observer has received a false self-report.
    Slow { subject: u64, observer: u64 },
    /// A new release has faulty detectors: every node reports its own flood.
    FaultyDetectors,
    /// An operator scans ports from an honest node, which reports its flood truthfully.
    Scan { subject: u64 },
    /// A host on the same Ethernet impersonates an honest node and drops its reports. All peers see every
    /// kind of forgeable evidence.
    Forged { subject: u64 },
}

/// A fault and its time span, in ms.
#[derive(Clone, Copy, Debug)]
pub struct FaultSpan {
    pub from: u64,
    pub to: u64,
    pub trouble: Trouble,
}

/// A liar's strategy. No liar makes true accusations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Lie {
    /// Sends nothing.
    #[default]
    Mute,
    /// Accuses one honest node repeatedly.
    FalseAccusation,
    /// Accuses all nodes as fast as possible.
    Spam,
    /// Accuses the node that currently looks suspicious.
    Lurk,
    /// Sends each node a different accusation.
    Equivocate,
}

/// One trial.
#[derive(Clone, Debug)]
pub struct Scenario {
    /// Nodes, all of them voters, numbered from 1.
    pub n: u64,
    /// Each liar and its strategy.
    pub liars: Vec<(u64, Lie)>,
    /// The liars that are visibly hostile, and from when, in ms.
    pub hostile: Vec<(u64, u64)>,
    pub leader: u64,
    pub spells: Vec<FaultSpan>,
    /// Messages lost, in ppm.
    pub loss_ppm: u64,
}

impl Scenario {
    /// The scene of a seed, with ⌊(n−1)/2⌋ liars.
    pub fn draw(rng: &mut Rng, n: u64) -> Self {
        let mut nodes: Vec<u64> = (1..=n).collect();
        rng.shuffle(&mut nodes);
        let f = usize::try_from((n - 1) / 2).unwrap_or(1);
        let (bad, honest) = nodes.split_at(f);
        let how = [Lie::Mute, Lie::FalseAccusation, Lie::Spam, Lie::Lurk, Lie::Lurk, Lie::Equivocate];
        let liars: Vec<(u64, Lie)> = bad.iter().map(|node| (*node, rng.pick(&how))).collect();
        let shown = if rng.chance(500_000) { f } else { 1 };
        let hostile: Vec<(u64, u64)> =
            bad.iter().take(shown).map(|node| (*node, rng.between(1_000, 120_000))).collect();
        // A stolen key is tolerated only after a liar has been isolated.
        let spared = n > 3 && hostile.len() < f;
        let first = hostile.iter().map(|(_, from)| *from).max().unwrap_or_default();
        let mut spells = Vec::new();
        let mut at = rng.between(1_000, 20_000);
        let mut coincided = 0;
        while at < LASTS_MS - 60_000 {
            let lasts = rng.between(2_000, 15_000);
            let (observer, subject) = (rng.place(honest.len()), rng.place(honest.len() - 1));
            let subject = (observer + 1 + subject) % honest.len();
            let observer = honest.get(observer).copied().unwrap_or_default();
            let subject = honest.get(subject).copied().unwrap_or_default();
            let probe = rng.pick(&[0_u8, 1, 2]);
            let probe = match probe {
                0 => Probe::HostKey,
                1 => Probe::Ports,
                _ => Probe::Content,
            };
            // Two within a minute would exceed the fault model.
            let coincides = spared && at > first + 40_000 && at > coincided + 61_000;
            let trouble = match rng.below(if coincides { 6 } else { 4 }) {
                0 if rng.chance(500_000) => Trouble::Forged { subject },
                0 => Trouble::Mistake { observer, subject, probe },
                1 => Trouble::Unwell { observer, subject },
                2 => Trouble::Slow { subject, observer },
                3 if lasts.is_multiple_of(2) => Trouble::Scan { subject },
                3 => Trouble::FaultyDetectors,
                _ => {
                    coincided = at + lasts;
                    Trouble::StolenKey { observer, subject }
                }
            };
            spells.push(FaultSpan { from: at, to: at + lasts, trouble });
            at += lasts + rng.between(15_000, 80_000);
        }
        let leader = if rng.chance(500_000) { bad.first() } else { honest.first() };
        let loss_ppm = rng.pick(&[0, 0, 50_000, 300_000]);
        Self { n, liars, hostile, leader: leader.copied().unwrap_or(1), spells, loss_ppm }
    }

    /// The nodes whose flood is recent and was short, at `ms`.
    pub fn scanners(&self, ms: u64) -> impl Iterator<Item = u64> {
        let recent = self.spells.iter().filter(move |spell| (spell.from..spell.to + 10_000).contains(&ms));
        recent.filter_map(
            |spell| if let Trouble::Scan { subject } = spell.trouble { Some(subject) } else { None },
        )
    }

    /// The fault that is active at `ms`.
    #[must_use]
    pub fn trouble(&self, ms: u64) -> Option<Trouble> {
        let spell = self.spells.iter().find(|spell| (spell.from..spell.to).contains(&ms));
        spell.map(|spell| spell.trouble)
    }
}
