//! Faults in a row hit a protected Compose site while a visitor writes. Nobody logs in, and `stead` only reads.
//!
//! Under each fault, the site must take writes again. After it, the mesh must be whole, and the site at its home, unless that keeps failing.
//! `STEAD_SEED` draws the faults, and `STEAD_FAULTS` says how many.

use super::super::{HOLDER, SERVERS};
use super::{AWAY, PROTECT, Scene, cases};
use crate::host::until;
use crate::machine::Machine;
use crate::visitor::{Habit, Visitor, check_stored};
use crate::world::World;
use anyhow::{Context as _, ensure};
use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher};
use std::ops::Range;
use std::thread::sleep;
use std::time::{Duration, Instant};

const FAULTS: usize = 25;
/// The wait for a late copy, and a takeover.
const SERVES_WITHIN_SECONDS: u64 = 300;
const WHOLE_WITHIN_SECONDS: u64 = 600;
/// Each look takes processor time from the servers.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// A fault lasts for so long at least, so that the mesh notices it.
const LASTS: Duration = Duration::from_secs(8);
/// Longer than the time after which a lost standby loses its vote. The witness must keep its own.
const WITNESS_IS_AWAY: Duration = Duration::from_secs(50);

const CUT_OFF: &str = "ip saddr 10.90.0.0/16 drop; ip daddr 10.90.0.0/16 drop";
const CUT_DATABASE: &str = "udp sport 7834 drop; udp dport 7834 drop";
const REMOVE_CUT: &str = "nft delete table ip fault";

/// At the beginning of a fault.
#[derive(Clone, Copy, Debug)]
enum Role {
    Holder,
    Standby,
    Witness,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    PowerCut(Role),
    Reboot(Role),
    CutOff(Role),
    AgentKilled(Role),
    AgentStalls(Role),
    /// The main process of this container on the holder.
    Crash(&'static str),
    /// The primary has to drop its copy, and is lost before that is back.
    PowerCutWhileAlone,
    /// The witness is away for a while, the holder is lost, and the witness returns.
    WitnessAndHolder,
    /// The standby is lost, and then the witness.
    StandbyAndWitness,
}

/// Each run of [`FAULTS`] has all of them.
const ALL: [Fault; 18] = [
    Fault::PowerCut(Role::Holder),
    Fault::PowerCut(Role::Standby),
    Fault::PowerCut(Role::Witness),
    Fault::Reboot(Role::Holder),
    Fault::Reboot(Role::Standby),
    Fault::Reboot(Role::Witness),
    Fault::CutOff(Role::Holder),
    Fault::CutOff(Role::Standby),
    Fault::AgentKilled(Role::Holder),
    Fault::AgentKilled(Role::Standby),
    Fault::AgentStalls(Role::Holder),
    Fault::AgentStalls(Role::Witness),
    Fault::Crash("blog-wordpress-1"),
    Fault::Crash("blog-nginx-1"),
    Fault::Crash("blog-db-1"),
    Fault::PowerCutWhileAlone,
    Fault::WitnessAndHolder,
    Fault::StandbyAndWitness,
];

struct Absence<'a> {
    world: &'a mut World,
    scene: Scene,
    /// When the mesh was last whole.
    holder: String,
    /// The times in which the primary had no copy, and after which it was lost.
    unprotected: Vec<Range<Instant>>,
}

pub(crate) fn play(world: &mut World) -> anyhow::Result<()> {
    let mut scene = Scene::boot(world, &cases::COMPOSE_BLOG)?;
    scene.laptop.enter(PROTECT)?;
    // The site may end on the standby, where `stead away` would name the lab's own packages.
    world.machine("web2")?.shell()?.run("rm -r /srv/packages")?;
    scene.laptop.edit_site("home = \"web1\"", "home = \"web1\"\nhome_after = \"10s\"")?;
    scene.laptop.enter("stead apply site.toml --yes")?;
    scene.visitor = Visitor::with_habit(&scene.laptop, scene.case.site, Habit::Impatient);
    let mut absence = Absence { world, scene, holder: String::new(), unprotected: Vec::new() };
    absence.wait_until_whole()?;

    let faults = draw(number_in("STEAD_SEED", 0)?, number_in("STEAD_FAULTS", FAULTS)?);
    for (number, fault) in (1..).zip(faults) {
        absence.suffer(fault).with_context(|| format!("fault {number}: {fault:?}"))?;
    }
    absence.check_writes()?;
    absence.scene.laptop.wait_for(AWAY).map(drop)
}

fn number_in(variable: &str, default: usize) -> anyhow::Result<usize> {
    let Ok(text) = std::env::var(variable) else { return Ok(default) };
    text.parse().with_context(|| format!("{variable} needs a number"))
}

/// None comes again before all have come.
fn draw(seed: usize, count: usize) -> Vec<Fault> {
    let shuffled = |round: usize| {
        let mut all = Vec::from_iter(ALL.into_iter().enumerate());
        all.sort_by_key(|(place, _)| {
            BuildHasherDefault::<DefaultHasher>::new().hash_one((seed, round, *place))
        });
        all.into_iter().map(|(_, fault)| fault)
    };
    (0..).flat_map(shuffled).take(count).collect()
}

impl Absence<'_> {
    fn suffer(&mut self, fault: Fault) -> anyhow::Result<()> {
        self.scene.visitor.take_outage();
        self.begin(fault)?;
        sleep(LASTS);
        let server = self.wait_until_served()?;
        let outage = self.scene.visitor.take_outage();

        let ended_at = Instant::now();
        self.end(fault)?;
        self.wait_until_whole()?;
        self.wait_until_served()?;
        let repair = self.scene.visitor.take_outage();
        println!(
            "{fault:?}: down for {outage:.1?}, then served by {server}; whole {:.0?} after its end, and down for {repair:.1?} meanwhile",
            ended_at.elapsed()
        );
        Ok(())
    }

    fn begin(&mut self, fault: Fault) -> anyhow::Result<()> {
        match fault {
            Fault::PowerCut(role) => self.machine(role)?.lose_power(),
            Fault::Reboot(role) => self.machine(role)?.reboot(),
            Fault::CutOff(role) => self.cut(role, CUT_OFF),
            Fault::AgentKilled(role) => self.signal_agent(role, "KILL"),
            Fault::AgentStalls(role) => self.signal_agent(role, "STOP"),
            Fault::Crash(container) => self.run(
                Role::Holder,
                &format!("kill -KILL $(docker inspect --format '{{{{.State.Pid}}}}' {container})"),
            ),
            Fault::PowerCutWhileAlone => {
                let began_at = Instant::now();
                self.cut(Role::Holder, CUT_DATABASE)?;
                self.scene.laptop.wait_for_status("/databases/0/state", "unprotected")?;
                self.wait_until_served()?;
                self.machine(Role::Holder)?.lose_power()?;
                self.unprotected.push(began_at..Instant::now() + LOOK_EVERY);
                Ok(())
            }
            Fault::WitnessAndHolder => {
                self.machine(Role::Witness)?.lose_power()?;
                sleep(WITNESS_IS_AWAY);
                self.machine(Role::Holder)?.lose_power()?;
                self.machine(Role::Witness)?.boot()
            }
            Fault::StandbyAndWitness => {
                self.machine(Role::Standby)?.lose_power()?;
                self.scene.laptop.wait_for_status("/voters", "1")?;
                self.machine(Role::Witness)?.lose_power()
            }
        }
    }

    fn end(&mut self, fault: Fault) -> anyhow::Result<()> {
        if let Fault::CutOff(role) = fault {
            self.run(role, REMOVE_CUT)?;
        }
        if let Fault::AgentStalls(role) = fault {
            self.signal_agent(role, "CONT")?;
        }
        for server in SERVERS {
            let machine = self.world.machine(server)?;
            if machine.shell().is_err() {
                machine.boot()?;
            }
        }
        Ok(())
    }

    fn machine(&mut self, role: Role) -> anyhow::Result<&mut Machine> {
        self.world.machine(match role {
            Role::Holder => &self.holder,
            Role::Standby if self.holder == "web1" => "web2",
            Role::Standby => "web1",
            Role::Witness => "tiny",
        })
    }

    fn run(&mut self, role: Role, script: &str) -> anyhow::Result<()> {
        self.machine(role)?.shell()?.run(script).map(drop)
    }

    fn signal_agent(&mut self, role: Role, signal: &str) -> anyhow::Result<()> {
        self.run(role, &format!("systemctl kill --kill-whom main --signal {signal} stead"))
    }

    fn cut(&mut self, role: Role, rules: &str) -> anyhow::Result<()> {
        let chain = |hook| format!("chain {hook} {{ type filter hook {hook} priority -400; {rules}; }}");
        self.run(
            role,
            &format!("nft 'table ip fault {{ {}; {}; }}'", chain("prerouting"), chain("postrouting")),
        )
    }

    fn wait_until_served(&mut self) -> anyhow::Result<String> {
        until("the site takes writes", SERVES_WITHIN_SECONDS, || self.scene.visitor.wait_until_served())
    }

    fn wait_until_whole(&mut self) -> anyhow::Result<()> {
        let laptop = &self.scene.laptop;
        self.holder = until("the mesh is whole", WHOLE_WITHIN_SECONDS, || {
            sleep(LOOK_EVERY);
            let status = laptop.shell.run("stead status --json")?;
            ensure!(!status.contains("It tries to return"), "the site is not at home yet");
            laptop.status(HOLDER)
        })?;
        Ok(())
    }

    fn check_writes(&mut self) -> anyhow::Result<()> {
        let holder = self.machine(Role::Holder)?.shell()?;
        let was_protected = |at: &Instant| !self.unprotected.iter().any(|time| time.contains(at));
        let protected = self.scene.visitor.acknowledged().filter(|(_, at)| was_protected(at));
        let texts = Vec::from_iter(protected.map(|(text, _)| text));
        check_stored(&texts, self.scene.case.site, &holder)
    }
}
