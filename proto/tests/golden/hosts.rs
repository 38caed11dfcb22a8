//! Samples of firewalls, baselines, inspections and access checks.

use stead_proto::features::access::{AccessSeen, LoginResult};
use stead_proto::features::firewall::spec::{Firewall, FirewallRule};
use stead_proto::features::firewall::{FirewallSeen, FirewallTrial};
use stead_proto::features::integrity::baseline::{Baseline, ChangeKind, FileChange, IntegritySeen, Item};
use stead_proto::features::integrity::comparison::Baselines;
use stead_proto::features::integrity::spec::IntegrityPolicy;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::Report;
use stead_proto::report::inspection::{Gap, Inspection, Listener, Login};
use stead_proto::site::guard::Prefix;
use stead_proto::site::{Ports, Site, Watch};
use stead_proto::state::State;

use crate::parts::{CLUSTER, UNIX_MS, genesis};
use crate::reports;
use crate::sample::{Samples, every};

fn network() -> Prefix {
    Prefix::around([192, 0, 2, 0].into(), 24)
}

fn item() -> Item {
    Item { digest: [7; 32], version: "1 amd64".into() }
}

pub(crate) fn trial() -> FirewallTrial {
    let allow = vec![FirewallRule { ports: Ports::tcp(22), from: Some(network()) }];
    FirewallTrial { firewall: Firewall { allow, ban: true }, lasts_ms: 70_000 }
}

pub(crate) fn seen() -> IntegritySeen {
    let change = FileChange {
        name: "/etc/a".into(),
        kind: ChangeKind::Changed,
        now: Some(item()),
        unix_ms: UNIX_MS,
        grants_access: true,
    };
    let updates = vec![("package b".into(), Some(item())), ("/etc/c".into(), None)];
    IntegritySeen {
        revision: 70_000,
        changes: vec![change],
        count: 300,
        updates,
        has_more: true,
        login_keys: 300,
    }
}

pub(crate) fn inspection() -> Inspection {
    Inspection {
        asked_from: Some(network().address),
        listeners: vec![Listener {
            is_udp: true,
            at: (network().address, 300).into(),
            program: "/bin/a".into(),
        }],
        logins: vec![Login { user: "me".into(), from: Some(network().address), unix_ms: UNIX_MS }],
        changes: Some(seen().changes),
        other_firewalls: vec!["ufw".into()],
        banned: vec![network()],
        scheduled: Vec::new(),
        gaps: Vec::new(),
    }
}

pub(crate) fn add(samples: &mut Samples) {
    let gaps = every!(Gap: MoreOpen("a".into()); Unchecked("b".into()); RefusesVisitors("c".into()); MoreClosed("d".into()););
    samples.add_all("inspection::Gap", gaps, LIMIT);
    let with_gaps = Inspection { gaps: vec![Gap::MoreOpen("a".into())], ..inspection() };
    samples.add("inspection::Inspection::gaps", with_gaps, LIMIT);
    let policy = IntegrityPolicy { enabled: false, watch: vec!["/a".into()], ignore: vec!["/b".into()] };
    let baseline =
        Baseline { revision: 70_000, is_complete: true, items: [("/etc/a".into(), item())].into() };
    let baselines = Baselines {
        of: [(NodeId(300), baseline.clone().into())].into(),
        deployed: vec![[8; 32]],
        announced: [(NodeId(300), UNIX_MS)].into(),
    };
    let firewall = FirewallSeen {
        trial: Some(70_000),
        problem: Some("no nft".into()),
        was_restored: true,
        failed_logins: vec![(network(), 300)],
        banned: 2,
    };
    samples.add("firewall::Firewall", trial().firewall, LIMIT);
    samples.add("firewall::FirewallRule", trial().firewall.allow[0], LIMIT);
    samples.add_all("firewall::Ports", every!(Ports: Tcp(22, 300); Udp(23, 301); Any;), LIMIT);
    samples.add("integrity::IntegrityPolicy", policy.clone(), LIMIT);
    samples.add("host::FirewallTrial", trial(), LIMIT);
    samples.add("host::FirewallSeen", firewall.clone(), LIMIT);
    samples.add("host::Inspection", inspection(), LIMIT);
    samples.add("host::Listener", inspection().listeners.remove(0), LIMIT);
    samples.add("host::Login", inspection().logins.remove(0), LIMIT);
    samples.add("baseline::Item", item(), LIMIT);
    samples.add("baseline::Baseline", baseline, LIMIT);
    samples.add("baseline::FileChange", seen().changes.remove(0), LIMIT);
    samples.add_all(
        "baseline::ChangeKind",
        every!(ChangeKind: Added; Changed; Removed; DiffersFromPeer;),
        LIMIT,
    );
    samples.add("baseline::IntegritySeen", seen(), LIMIT);
    samples.add("comparison::Baselines", baselines.clone(), LIMIT);
    let site = Site { firewall: Some(trial().firewall), integrity: policy, ..Site::default() };
    samples.add("site::Site::firewall", site, LIMIT);
    let state = State { trial: Some((70_000, trial())), baselines, ..State::begin(CLUSTER, &genesis()) };
    samples.add("state::State::baselines", state, LIMIT);
    let report =
        Report { firewall: Some(firewall.into()), integrity: Some(seen().into()), ..reports::full() };
    samples.add("report::Report::integrity", report, LIMIT);
    let access = AccessSeen {
        listening: Some(vec![(300, "a".into())]),
        open: [(NodeId(300), vec![301])].into(),
        logins: [(NodeId(300), LoginResult::NoShell)].into(),
    };
    samples.add("access::AccessSeen", access.clone(), LIMIT);
    samples.add_all(
        "access::LoginResult",
        every!(LoginResult: Works; KeyRefused; NoShell; WrongKeyAccepted;),
        LIMIT,
    );
    samples.add("report::Report::access", Report { access: Some(access.into()), ..reports::full() }, LIMIT);
    let watch = Watch { ssh_port: 300, login: Some("me".into()), ports: vec![Ports::tcp(301)] };
    samples.add("site::Watch::login", watch, LIMIT);
}
