//! Which server can go on alone, whether it has everything, and what the operator must do afterwards.

use crate::agreement::Agreement;
use crate::commands::shared::lookup::no_such_node;
use crate::exit::Failure;
use crate::view;
use crate::words::list;
use stead_proto::features::database::Stage;
use stead_proto::id::Name;
use stead_proto::roster::Member;
use stead_proto::routing::Progress;
use stead_proto::state::State;

/// Fails unless the server could take over everything now.
pub(super) fn choose<'s>(
    agreement: &Agreement<'_>,
    state: &'s State,
    named: Option<&Name>,
) -> Result<&'s Member, Failure> {
    let holder = || state.members.get(&agreement.holding(state.site.endpoints.keys().next()?).holder?);
    let kept = match named {
        Some(name) => state.member_named(name.as_str()).ok_or_else(|| no_such_node(state, name))?,
        None => holder().ok_or_else(|| {
            Failure::Usage("no server serves the site. Choose one with --keep SERVER".into())
        })?,
    };
    let report = agreement.recent_report_of(kept.id);
    let mut reasons =
        Vec::from_iter(state.site.endpoints.values().flat_map(|spec| view::unfit(agreement, kept, spec)));
    for name in state.site.databases.keys() {
        let seen = report.and_then(|report| report.database(name)).zip(state.databases.get(name));
        if !seen.is_some_and(|(seen, record)| seen.stage == Stage::Primary || seen.can_take_over(record)) {
            reasons.push(format!("has no current copy of the database {name}"));
        }
    }
    for name in state.site.files.keys() {
        if report.and_then(|report| report.files.get(name)).is_none_or(|seen| seen.is_held) {
            reasons.push(format!("has no good copy of {name}"));
        }
    }
    if reasons.is_empty() && report.is_some() {
        return Ok(kept);
    }
    let why = if reasons.is_empty() { "does not answer".into() } else { reasons.join("; it ") };
    Err(Failure::Failed(format!("{} cannot serve the site alone: it {why}. Nothing was changed.", kept.name)))
}

/// The first thing that has not arrived at the server.
pub(super) fn lacks(agreement: &Agreement<'_>, kept: &Member) -> Option<String> {
    let server = &kept.name;
    let (Some(state), Some(report)) = (agreement.state(), agreement.recent_report_of(kept.id)) else {
        return Some(format!("{server} does not answer"));
    };
    let endpoints = state.site.endpoints.iter().filter(|(name, spec)| {
        let is_routed = !spec.driver.is_routed()
            || report
                .routing
                .iter()
                .any(|seen| seen.endpoint == **name && matches!(seen.progress, Progress::Active { .. }));
        agreement.holding(name).serving != [kept.id].into() || !is_routed
    });
    let databases = state
        .site
        .databases
        .keys()
        .filter(|name| report.database(name).is_none_or(|seen| seen.stage != Stage::Primary));
    let files = state.site.files.keys().filter(|name| {
        let servers =
            state.files_servers(name).into_iter().filter(|node| agreement.status_of(*node).is_some());
        report
            .files
            .get(name)
            .is_none_or(|seen| seen.is_held || seen.waiting > 0 || !seen.has_all(servers.count()))
    });
    let first = endpoints.map(|(name, _)| name).chain(databases).chain(files).next();
    first.map(|name| format!("{name} has not arrived at {server}; `stead status` says why"))
}

/// The most urgent first.
pub(super) fn next_steps(state: &State, kept: &Member) -> Vec<String> {
    let (site, server, mut steps) = (&state.site, &kept.name, Vec::new());
    if site.firewall.is_some() {
        steps.push(format!("Set up a firewall on {server}. It has none without stead."));
    }
    for name in site.certificates.keys() {
        steps.push(format!("Renew the certificate {name} by other means, such as certbot. Its files stay, but nothing renews them."));
    }
    for (name, spec) in &site.backups {
        steps.push(format!(
            "Replace the backup {name}. Its snapshots stay in {}, and need the password of {}.",
            spec.directory, spec.password_file
        ));
    }
    for (name, spec) in &site.databases {
        if let Some(bridged) = spec.installation.bridged() {
            steps.push(format!(
                "Delete {} on {server}. It may have earlier data of the database {name}.",
                bridged.directory()
            ));
            continue;
        }
        steps.push(format!(
            "Point the application to the own port of the database {name}. Until then systemd passes port {port} on; afterwards run \
             `systemctl disable --now database-port-{port}.socket`.",
            port = spec.port
        ));
    }
    let others = state.members.values().filter(|member| member.id != kept.id && member.role.serves());
    let others = Vec::from_iter(others.map(|member| member.name.as_str()));
    if !others.is_empty() {
        steps.push(format!(
            "Stop the application on {}, or delete the machine. Its data is no longer kept current.",
            list(&others)
        ));
    }
    for (_, host) in site.endpoints.values().flat_map(|spec| spec.domains()) {
        steps.push(format!("Delete the TXT record of _stead.{host}."));
    }
    if let Some(user) = &site.watch.login {
        steps.push(format!("Delete stead's lines from the authorized_keys of {user}."));
    }
    steps.push("Revoke the tokens that stead had, and delete the mesh's directory in ~/.config/stead on this machine.".into());
    steps
}
