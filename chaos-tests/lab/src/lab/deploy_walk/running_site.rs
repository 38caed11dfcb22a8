//! Deploys onto a site that has visitors, with the mistakes of a first day: a wrong health check, and no token.

use std::fs;
use std::path::Path;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use stead_deploy::lab::LabHost;
use stead_deploy::lab::visitor::{Outcome, Route, Visitor};
use stead_proto::dns::Records;

use super::domain::Workstation;
use crate::name_servers::HOST;

/// web2, which is neither named first nor preferred.
const SERVING: LabHost = LabHost::Node(1);
const VISIT_EVERY: Duration = Duration::from_millis(20);
const VISIT_WITHIN: Duration = Duration::from_secs(10);
const RIGHT_URL: &str = "http://127.0.0.1:80/";
const WRONG_URL: &str = "http://127.0.0.1:8080/";

/// Fails unless every request of a visitor is answered by the server that served the site before.
///
/// # Errors
/// If a step fails or times out. Includes the hosts' logs.
pub fn running_site_walk(program: &Path, directory: &Path) -> anyhow::Result<()> {
    let workstation = Workstation::start(program, directory)?;
    let Workstation { hosts, dns, .. } = &workstation;
    point_name_to_serving(&workstation)?;
    let site = fs::read_to_string(directory.join("site.toml"))?;
    // A busy test machine must not pass for a failing server.
    let site = site
        .replace("[service.web]\n", "[service.web]\ntimeout = '5s'\n")
        .replace("[endpoint.www]\n", "[endpoint.www]\nprefer = ['web1']\nlease = '2s'\n");
    let write_site = |url| fs::write(directory.join("site.toml"), site.replace(RIGHT_URL, url));
    let apply = |more: &[&str], code| {
        workstation.calls(&[&["apply", "site.toml", "--ssh", &hosts.ssh], more].concat(), code)
    };
    let route = Route::to((hosts.lab.ip4(SERVING), 80).into());
    let visitor =
        Visitor::start(&hosts.lab, Route { interval: VISIT_EVERY, timeout: VISIT_WITHIN, ..route })?;

    write_site(WRONG_URL)?;
    ensure!(workstation.deploys(1)?.contains("The health check of web fails on web1 and web2"));
    hosts.on("web1", "test ! -e /etc/stead && ! ls /usr/local/bin/stead*")?;

    write_site(RIGHT_URL)?;
    let said = workstation.deploys(0)?;
    let step = "\n- /etc/stead/dns.token is missing on web1 and web2.";
    ensure!(said.contains(step) && said.contains("the firewall is on") && !said.contains("UDP"), "{said}");
    for command in ["status", "doctor"] {
        ensure!(workstation.calls(&[command], 3)?.contains("/etc/stead/dns.token is missing"));
    }

    fs::copy(&dns.token_file, directory.join("dns.token"))?;
    apply(&[], 0)?;
    fs::write(directory.join("dns.token"), "another")?;
    ensure!(apply(&[], 1)?.contains("differs from dns.token"));
    workstation.check_tokens(&["web1", "web2"], &["tiny"])?;
    workstation.until_named(&[0, 1])?;

    write_site(WRONG_URL)?;
    ensure!(apply(&["--check"], 0)?.contains("would refuse this file"));
    ensure!(apply(&["--yes"], 1)?.contains("The health check of web fails on web1 and web2"));
    write_site("http://127.0.0.1:80/health")?;
    let without_ssh = workstation.calls(&["apply", "site.toml", "--ssh", "false"], 0)?;
    ensure!(without_ssh.contains("The health check of web was not checked on web1 and web2"));

    let visits = visitor.stop()?.visits;
    let served = Outcome::Ok { status: 200, served_by: Some("web2".into()) };
    let sent = Vec::from_iter(visits.iter().filter(|visit| visit.outcome != Outcome::NotSent));
    let disturbed = Vec::from_iter(sent.iter().filter(|visit| visit.outcome != served));
    ensure!(
        !sent.is_empty() && disturbed.is_empty(),
        "{} of {} requests were disturbed, first {:?}\n{}",
        disturbed.len(),
        sent.len(),
        disturbed.first(),
        hosts.logs()
    );
    Ok(())
}

fn point_name_to_serving(Workstation { hosts, dns, .. }: &Workstation) -> anyhow::Result<()> {
    let addresses = [hosts.lab.ip4(SERVING).into()].into();
    let written = hosts.lab.namespace(LabHost::Visitor)?.run(|| {
        let mut service = stead_node::dns::open(dns, HOST)?;
        let found = service.read()?;
        service.replace(&found, &Records { addresses, ttl_s: dns.ttl_s, ..found.clone() })
    })?;
    written.map_err(|failure| anyhow!("cannot write the site's record: {failure}"))
}
