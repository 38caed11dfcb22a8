//! The names behind `cargo sim` and `cargo lab`, and the program that has each.
//!
//! **Invariant.** This package has no dependencies, so a name builds only the program that it needs.

use std::env;
use std::path::Path;
use std::process::Command;

/// A program of the workspace.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Program {
    pub package: &'static str,
    pub binary: &'static str,
    /// The Cargo profile that it is built with, unless the user names another.
    pub profile: &'static str,
    /// Whether it takes the tool's name as its first argument.
    pub has_subcommands: bool,
}

/// A simulation, scenario or benchmark.
#[derive(Clone, Copy, Debug)]
pub struct Tool {
    pub name: &'static str,
    pub program: Program,
    pub about: &'static str,
}

const SIM: Program =
    Program { package: "stead-sim", binary: "sim", profile: "release", has_subcommands: true };
const VOPR: Program = Program { package: "stead-vopr", binary: "vopr", ..SIM };
const LAB: Program = Program { package: "stead-lab", binary: "lab", ..SIM };
const UNDER_TEST: Program = Program { binary: "stead_under_test", has_subcommands: false, ..LAB };
/// It only starts other programs, and builds the one under test itself.
const MACHINES: Program =
    Program { package: "stead-machines", binary: "machines", profile: "dev", has_subcommands: false };

#[rustfmt::skip]
const SIM_TOOLS: &[Tool] = &[
    Tool { name: "cores", program: SIM, about: "simulate the decisions of many meshes, with faults and hostile servers" },
    Tool { name: "detectors", program: SIM, about: "count false alarms and delays of the flood detectors" },
    Tool { name: "known_bugs", program: VOPR, about: "plant each known bug, and find it" },
    Tool { name: "lease_search", program: SIM, about: "search random schedules for two holders" },
    Tool { name: "three-weeks", program: SIM, about: "simulate three weeks of faults without the operator" },
    Tool { name: "trials", program: SIM, about: "test the isolation quorum with lying servers" },
    Tool { name: "vopr", program: VOPR, about: "simulate whole agents on faulty disks, clocks and links" },
];

#[rustfmt::skip]
const LAB_TOOLS: &[Tool] = &[
    Tool { name: "bad_input_node", program: UNDER_TEST, about: "the same as stead_under_test" },
    Tool { name: "break-in", program: LAB, about: "break into a server, with a firewall and without one" },
    Tool { name: "chaos", program: LAB, about: "inject random, overlapping faults" },
    Tool { name: "commits", program: LAB, about: "compare the time of a durable write with etcd" },
    Tool { name: "data", program: LAB, about: "inject faults into a database, and check every acknowledged commit" },
    Tool { name: "deploy-walk", program: LAB, about: "deploy over SSH, and interrupt each step" },
    Tool { name: "distances", program: LAB, about: "measure takeovers, files and databases between distant servers" },
    Tool { name: "failover", program: LAB, about: "measure how long visitors wait" },
    Tool { name: "figures", program: LAB, about: "run the benchmarks that have charts, and draw those" },
    Tool { name: "flood", program: LAB, about: "measure how soon a flood is throttled" },
    Tool { name: "forwarding", program: LAB, about: "measure what forwarding costs and gains" },
    Tool { name: "growth", program: LAB, about: "measure what a mesh costs as it grows" },
    Tool { name: "hostile", program: LAB, about: "measure how soon a server with malware is isolated" },
    Tool { name: "idle_cost", program: LAB, about: "measure memory, CPU and traffic of idle agents" },
    Tool { name: "machines", program: MACHINES, about: "run the shipped program on whole Debian machines" },
    Tool { name: "profiles", program: LAB, about: "count false alarms with real sockets" },
    Tool { name: "rivals", program: LAB, about: "compare takeovers with keepalived" },
    Tool { name: "sensors", program: LAB, about: "show which sensor sees which SYNs, and at what cost" },
    Tool { name: "soak", program: LAB, about: "check that resource use stays flat" },
    Tool { name: "stead_under_test", program: UNDER_TEST, about: "run `stead` as the lab's tests build it" },
    Tool { name: "three-weeks", program: LAB, about: "run the faults of three weeks in one hour" },
    Tool { name: "upgrade-walk", program: LAB, about: "upgrade a mesh from an older release" },
];

/// The tools of `cargo sim` or `cargo lab`. Any other alias has none.
#[must_use]
pub fn tools(alias: &str) -> &'static [Tool] {
    match alias {
        "sim" => SIM_TOOLS,
        "lab" => LAB_TOOLS,
        _ => &[],
    }
}

/// Finds a tool by its name, in which `-` and `_` are the same.
#[must_use]
pub fn find(alias: &str, name: &str) -> Option<&'static Tool> {
    tools(alias).iter().find(|tool| tool.name.replace('_', "-") == name.replace('_', "-"))
}

/// The root of the repository.
#[must_use]
pub fn repository() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is two levels deep")
}

/// A command without the variables in which cargo describes the running package. Build scripts watch them, so a cargo that
/// inherited them would compile its dependencies again.
#[must_use]
pub fn outside_cargo(program: &str) -> Command {
    let mut command = Command::new(program);
    for (name, _) in env::vars_os() {
        if ["CARGO_PKG_", "CARGO_MANIFEST_"].iter().any(|prefix| name.to_string_lossy().starts_with(prefix)) {
            command.env_remove(name);
        }
    }
    command
}
