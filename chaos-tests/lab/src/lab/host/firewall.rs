//! The firewall against wrong rules, other programs, a dead agent, and somebody who guesses passwords.

use socket2::{Domain, Socket, Type};
use std::net::{IpAddr, Ipv6Addr, SocketAddr, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead_deploy::lab::LabHost;
use stead_proto::features::firewall::FirewallTrial;
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;

use super::{ATTACKER, HostLab, WITHIN, succeeded};
use crate::lab::bad_input::restrictions::Restriction;

const OPERATOR: LabHost = LabHost::Visitor;
/// A port on which something listens, and that no rule opens.
const PRIVATE: u16 = 6_379;

/// The content of `allow`. `OWN` is the operator's address, and `OWN6` his IPv6 address, which he does not use.
const WRONG_RULES: [&str; 20] = [
    "",
    "'80'",
    "'ssh'",
    "'2222', '80'",
    "'22/udp', '80'",
    "'23-79', '80'",
    "'ssh', '80/udp'",
    "'ssh', '8080'",
    "'shh', '80'",
    "'80-22'",
    "'0-65535'",
    "'any'",
    "'ssh from OWN/8', '80'",
    "'ssh from 0.0.0.0/0', '80'",
    "'ssh from me.example.org', '80'",
    "'ssh from 203.0.113.0/24', '80'",
    "'ssh from 127.0.0.1', '80'",
    "'ssh from OWN6', '80'",
    "'ssh from 10.83.0.0/25', '80'",
    "'any from 192.168.0.0/16', '80', '443 from OWN'",
];

/// Applies each wrong rule set. Returns how many were refused by the parser, and how many after a look at the servers.
pub fn wrong_rules(lab: &HostLab) -> anyhow::Result<[usize; 2]> {
    let (own, own6) =
        (lab.mesh.stage.lab.ip4(OPERATOR).to_string(), lab.mesh.stage.lab.ip6(OPERATOR).to_string());
    let mut by_parser = 0;
    for rules in WRONG_RULES {
        let said = lab
            .apply(&format!("[firewall]\nallow = [{}]", rules.replace("OWN6", &own6).replace("OWN", &own)))?;
        let is_by_parser = said.text.contains("firewall.allow");
        ensure!(
            said.code != Some(0) && (is_by_parser || said.text.contains("would lock you out")),
            "{rules}: {said:?}"
        );
        ensure!(lab.connects(OPERATOR, lab.address(0, 22)?)?, "{rules}");
        by_parser += usize::from(is_by_parser);
    }
    Ok([by_parser, WRONG_RULES.len() - by_parser])
}

/// Rules that look right and are not: the operator's SSH connections leave by another address than his commands.
pub fn failed_trial(lab: &HostLab) -> anyhow::Result<()> {
    let (own, other) = (lab.mesh.stage.lab.ip4(OPERATOR), IpAddr::from([10, 83, 0, 201]));
    lab.mesh.stage.lab.add_address(OPERATOR, other)?;
    let chain = "add table ip vpn; add chain ip vpn out { type nat hook postrouting priority 100; }";
    lab.at(OPERATOR, &format!("nft '{chain}; add rule ip vpn out tcp dport 22 snat to {other}'"))?;
    let said = lab.apply(&format!("[firewall]\nallow = ['ssh from {own}', '80']"))?;
    ensure!(said.code != Some(0) && said.text.contains("cannot connect to SSH on a, b and c"), "{said:?}");
    lab.at(OPERATOR, &format!("{} true", lab.ssh("key", "root", 0)?))?;
    lab.at(OPERATOR, "nft delete table ip vpn").map(drop)
}

/// Begins a trial that closes everything, and kills an agent. Returns for how long its SSH port was closed.
pub fn abandoned_trial(lab: &mut HostLab, lasts: Duration) -> anyhow::Result<Duration> {
    let firewall = Firewall { allow: Vec::new(), ban: false };
    let trial = FirewallTrial { firewall, lasts_ms: u32::try_from(lasts.as_millis())? };
    lab.mesh.commit(0, &Act::TryFirewall(Some(trial)))?;
    lab.mesh.until_status(0, "the trial has begun", |status| status.own.firewall.as_ref()?.trial)?;
    let (begun, ssh) = (Instant::now(), lab.address(0, 22)?);
    lab.mesh.stage.kill_agent(0)?;
    ensure!(!lab.connects(OPERATOR, ssh)? && lab.connects(LabHost::Node(1), ssh)?);
    while !lab.connects(OPERATOR, ssh)? {
        ensure!(begun.elapsed() < lasts + Duration::from_secs(5), "the trial does not end");
    }
    let closed_for = begun.elapsed();
    lab.mesh.stage.start_agent(0)?;
    lab.mesh.until_joined(&[0])?;
    ensure!(lab.connects(OPERATOR, ssh)?, "the trial has begun again");
    Ok(closed_for)
}

/// A server without `nft` fails the trial, and the message names it. The lab must run `bad_input_node`.
pub fn missing_nft(lab: &mut HostLab) -> anyhow::Result<()> {
    lab.mesh.handicap(1, &[Restriction::NoNft])?;
    lab.mesh.stage.kill_agent(1)?;
    lab.mesh.stage.start_agent(1)?;
    lab.mesh.until_joined(&[0, 1, 2])?;
    let said = lab.apply("[firewall]")?;
    ensure!(said.code != Some(0) && said.text.contains("b cannot apply the rules"), "{said:?}");
    ensure!(
        said.text.contains("nftables") && lab.mesh.stage.status(0)?.state.site.firewall.is_none(),
        "{said:?}"
    );
    Ok(())
}

/// Applies the suggested rules, and checks what passes.
pub fn suggested_rules(lab: &HostLab) -> anyhow::Result<()> {
    let _listener = listen(lab)?;
    let server = lab.mesh.stage.lab.namespace(LabHost::Node(0))?;
    let other =
        "add table inet mine; add chain inet mine in { type filter hook input priority 0; policy drop; }";
    lab.at(LabHost::Node(0), &format!("nft '{other}; add rule inet mine in accept'"))?;
    // Docker publishes a port in this way. This one leads to a port that the rules open.
    let chain = "add table ip docker; add chain ip docker in { type nat hook prerouting priority -100; }";
    let (published, ssh) = (lab.address(0, 8_080)?, lab.address(0, 22)?);
    lab.at(LabHost::Node(0), &format!("nft '{chain}; add rule ip docker in tcp dport 8080 dnat to {ssh}'"))?;
    ensure!(lab.connects(OPERATOR, published)?);
    let suggested = succeeded(lab.stead("firewall suggest")?)?;
    ensure!(suggested.contains("no earlier login is known"), "{suggested}");
    let suggested =
        suggested.replace("\"ssh\"", &format!("\"ssh from {}\"", lab.mesh.stage.lab.ip4(OPERATOR)));
    let applied = succeeded(lab.apply(&suggested)?)?;
    ensure!(applied.contains("a also has the nftables table inet mine"), "{applied}");
    lab.at(LabHost::Node(0), "nft delete table inet mine")?;
    let ip6 = IpAddr::from(lab.mesh.stage.lab.ip6(LabHost::Node(0)));
    let site = SocketAddr::new(lab.mesh.stage.address, 80);
    for (to, is_open) in [
        (site, true),
        (published, false),
        (lab.address(0, 22)?, true),
        ((ip6, 22).into(), false),
        (lab.address(0, PRIVATE)?, false),
        ((ip6, PRIVATE).into(), false),
    ] {
        ensure!(lab.connects(OPERATOR, to)? == is_open, "{to}\n{suggested}");
    }
    lab.at(LabHost::Node(0), "nft delete table ip docker")?;
    // A large answer over UDP arrives, but only after a question.
    let bind = || UdpSocket::bind("0.0.0.0:5300");
    let (asker, answerer) = (server.run(bind)??, lab.mesh.stage.lab.namespace(ATTACKER)?.run(bind)??);
    asker.set_read_timeout(Some(Duration::from_millis(500)))?;
    let is_answered = || {
        answerer.send_to(&[0; 4_000], lab.address(0, 5_300)?)?;
        anyhow::Ok(asker.recv(&mut [0; 4_000]).is_ok())
    };
    ensure!(!is_answered()?);
    asker.send_to(b"?", (lab.mesh.stage.lab.ip4(ATTACKER), 5_300))?;
    ensure!(is_answered()?);
    Ok(())
}

/// The name of each disturbance, and until when afterwards a closed port could be reached. Needs a firewall.
pub fn disturbances(lab: &mut HostLab) -> anyhow::Result<Vec<(&'static str, Option<Duration>)>> {
    const TABLE: &str = "$(nft list tables | grep -o 'inet stead_firewall.*')";
    let (_listener, mut results) = (listen(lab)?, Vec::new());
    for (name, script) in [
        ("`nft flush ruleset`", "nft flush ruleset".into()),
        ("the table is deleted", format!("nft delete table {TABLE}")),
        ("a rule is inserted", format!("nft insert rule {TABLE} confirmed accept")),
        ("the table is made dormant", format!("nft add table {TABLE} '{{ flags dormant; }}'")),
    ] {
        lab.at(LabHost::Node(0), &script)?;
        results.push((name, open_until(lab)?));
    }
    let kind = IncidentKind::Firewall(lab.mesh.stage.player(0)?.id);
    lab.until("there is an incident", |status| status.state.incidents.open(&kind).is_some())?;
    lab.mesh.stage.kill_agent(0)?;
    results.push(("the agent is killed", open_until(lab)?));
    lab.at(LabHost::Node(0), "nft flush ruleset")?;
    // Like a reboot without peers: only the saved rules can help.
    lab.mesh.stage.lab.cut(LabHost::Node(1), LabHost::Node(0))?;
    lab.mesh.stage.lab.cut(LabHost::Node(2), LabHost::Node(0))?;
    lab.mesh.stage.start_agent(0)?;
    results.push(("the agent starts without rules and peers", open_until(lab)?));
    lab.mesh.stage.lab.heal_all()?;
    lab.mesh.until_joined(&[0, 1, 2])?;
    Ok(results)
}

/// The attacker, the operator and a peer each fail twelve times, spread over two servers.
pub fn guessed_passwords(lab: &mut HostLab) -> anyhow::Result<()> {
    succeeded(lab.apply("[firewall]")?)?;
    for place in [OPERATOR, LabHost::Node(2), ATTACKER] {
        let [first, second] = [lab.ssh("/dev/null", "admin", 0)?, lab.ssh("/dev/null", "oracle", 1)?];
        lab.at(place, &format!("for n in 1 2 3 4 5 6; do {first} true & {second} true & done; wait"))?;
    }
    lab.until("every server has banned an address", |status| {
        status.own.firewall.as_ref().is_some_and(|seen| seen.banned > 0)
    })?;
    let (ssh, site) = (lab.address(2, 22)?, SocketAddr::new(lab.mesh.stage.address, 80));
    ensure!(!lab.connects(ATTACKER, ssh)? && lab.connects(ATTACKER, site)?);
    ensure!(lab.connects(OPERATOR, ssh)? && lab.connects(LabHost::Node(2), lab.address(0, 22)?)?);
    let shown = succeeded(lab.stead("firewall show")?)?;
    ensure!(
        shown.ends_with(&format!("Banned for failed logins: {}\n", lab.mesh.stage.lab.ip4(ATTACKER))),
        "{shown}"
    );
    succeeded(lab.apply("")?)?;
    lab.until("the firewall is gone", |status| status.own.firewall.is_none())?;
    ensure!(!lab.at(LabHost::Node(0), "nft list tables")?.contains("stead_firewall"));
    Ok(())
}

fn listen(lab: &HostLab) -> anyhow::Result<Socket> {
    let open = || Socket::new(Domain::IPV6, Type::STREAM, None);
    let listener = lab.mesh.stage.lab.namespace(LabHost::Node(0))?.run(open)??;
    // A child of another test may still have a copy of the last one.
    listener.set_reuse_port(true)?;
    listener.bind(&SocketAddr::from((Ipv6Addr::UNSPECIFIED, PRIVATE)).into())?;
    // The probes are never accepted.
    listener.listen(4_096)?;
    Ok(listener)
}

/// Connects every 10 ms until nothing has passed for three seconds. Returns the time of the last success.
fn open_until(lab: &HostLab) -> anyhow::Result<Option<Duration>> {
    const EVERY: Duration = Duration::from_millis(10);
    let (to, begun, mut last) = (lab.address(0, PRIVATE)?, Instant::now(), None);
    let probe = || {
        while begun.elapsed() < last.unwrap_or_default() + Duration::from_secs(3) {
            if TcpStream::connect_timeout(&to, EVERY).is_ok() {
                last = Some(begun.elapsed()).filter(|open| *open < WITHIN);
                last?;
                std::thread::sleep(EVERY); // the interval of the probes
            }
        }
        Some(last)
    };
    lab.mesh.stage.lab.namespace(ATTACKER)?.run(probe)?.context("the port stays open")
}
