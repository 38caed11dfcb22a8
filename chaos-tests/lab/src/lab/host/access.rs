//! The access checks: a lockout, an sshd that admits everybody, and a port that nobody has named.

use std::time::{Duration, Instant};

use anyhow::ensure;
use stead_proto::admin::Status;
use stead_proto::features::access::LoginResult;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;

use super::inbox::Inbox;
use super::{HostLab, WITHIN, succeeded};

const ADMIT_EVERYBODY: &str = "printf '%s\n' 'AuthorizedKeysCommand /bin/echo %t %k' 'AuthorizedKeysCommandUser nobody' \
    >> /etc/ssh/sshd_config.lab; kill -HUP $(cat /run/sshd.pid)";

/// Returns each fault with the time until the operator was notified.
pub fn play(lab: &mut HostLab) -> anyhow::Result<Vec<(&'static str, Duration)>> {
    let install =
        format!("echo '{}' >> ~/.ssh/authorized_keys", succeeded(lab.stead("nodes --login-keys")?)?.trim());
    (0..3).try_for_each(|i| lab.on(i, &install).map(drop))?;
    // sshd has started after the first check of host keys, and the next one is minutes away.
    for i in 0..3 {
        let listed = lab.on(i, "ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub | cut -d ' ' -f 2")?;
        let (node, key) = (lab.mesh.stage.player(i)?.id, listed.trim().parse()?);
        lab.mesh.stage.order(i, Act::AcceptHostKey { node, key })?;
    }
    lab.until("the keys are found, and are no change", |status| {
        status.own.integrity.as_ref().is_some_and(|seen| (seen.login_keys, seen.count) == (3, 0))
    })?;
    let mut inbox = Inbox::open(lab)?;
    inbox.subscribe(lab)?;
    lab.mesh.stage.change_site(|site| site.watch.login = Some("root".into()))?;
    lab.until("all servers log in to each other", |status| logins(status) == [LoginResult::Works; 2])?;

    let mut times = Vec::new();
    let mut notified = |lab: &mut HostLab, fault, begun: Instant, text: &str| {
        inbox.until(lab, text)?;
        times.push((fault, begun.elapsed()));
        let status = lab.stead("status")?;
        ensure!(status.code == Some(3) && status.text.contains(text), "{}", status.text);
        anyhow::Ok(())
    };
    let begun = Instant::now();
    lab.on(1, "sed -i /stead-/d ~/.ssh/authorized_keys")?;
    notified(lab, "the keys are deleted", begun, "b refuses the other servers' keys for root")?;
    lab.on(1, &install)?;
    lab.until("the lockout ends", |status| {
        !is_open(status, |kind| matches!(kind, IncidentKind::LoginFails(_)))
    })?;

    let begun = Instant::now();
    lab.serve(2, "exec /usr/sbin/sshd -D -f /dev/null -p 2222 -o PidFile=none")?;
    notified(lab, "a second sshd listens", begun, "port 2222 of c (sshd) is open")?;

    let begun = Instant::now();
    lab.on(0, ADMIT_EVERYBODY)?;
    notified(lab, "sshd accepts any key", begun, "a lets a random key log in as root")?;
    lab.mesh.stage.until("another server serves", WITHIN, |stage| stage.holder().filter(|i| *i != 0))?;
    let report = lab.stead("report")?.text;
    ensure!(report.contains("| wrong key accepted | none |") && report.contains("| ok | 2222 |"), "{report}");

    succeeded(lab.apply("[firewall]")?)?;
    lab.until("the firewall closes the port", |status| {
        !is_open(status, |kind| matches!(kind, IncidentKind::OpenPorts(_)))
    })?;
    Ok(times)
}

fn logins(status: &Status) -> Vec<LoginResult> {
    status.own.access.iter().flat_map(|seen| seen.logins.values().copied()).collect()
}

fn is_open(status: &Status, is_meant: fn(&IncidentKind) -> bool) -> bool {
    status
        .state
        .incidents
        .iter()
        .any(|incident| incident.closed_unix_ms.is_none() && is_meant(&incident.matter))
}
