//! The short form of `stead status`: is the site up, could another server take over, what would that lose, and how old is the backup.
//!
//! **Invariant.** `up`, `could take over` and `nothing` are said only of what the servers have reported.

use super::mesh::{NO_ENDPOINTS, advice, headline, not_checked};
use super::paint::{Paint, Tone};
use crate::json::{
    Backup, BackupState, DatabaseState, Endpoint, EndpointState, Files, FilesState, Finding, Mesh, PageState,
    RoutingState, ServiceState, Takeover,
};
use crate::words::{ago, list, span};
use std::collections::{BTreeMap, BTreeSet};

pub(crate) fn overview(mesh: &Mesh, takeovers: &[Takeover], paint: Paint, now_unix_ms: u64) -> String {
    if mesh.findings.iter().any(Finding::is_of_unfinished_protect) {
        return during_protect(mesh, paint);
    }
    let mut text = headline(mesh, paint);
    if !mesh.endpoints.is_empty() {
        let sites = mesh.endpoints.iter().map(|endpoint| site(mesh, endpoint, paint));
        let standbys = takeovers.iter().map(|takeover| standby(takeover, paint));
        text.push('\n');
        text.push_str(&rows("site", sites.collect()));
        text.push_str(&rows("standby", standbys.collect()));
        text.push_str(&rows("would lose", losses(mesh)));
        text.push_str(&rows("backup", backups(&mesh.backups, now_unix_ms)));
    } else if mesh.cluster.is_some() {
        text.push_str(NO_ENDPOINTS);
    }
    text.push_str(&advice(&mesh.advice));
    text.push_str(&not_checked(mesh, |finding| finding.text.clone()));
    text + "\n`stead status --all` shows more.\n"
}

/// The mesh has only a part of the site so far, so it cannot tell what a takeover would lose.
fn during_protect(mesh: &Mesh, paint: Paint) -> String {
    let sites = mesh.endpoints.iter().map(|endpoint| site(mesh, endpoint, paint));
    let findings = mesh.findings.iter().filter(|finding| finding.matters_during_protect());
    let mut text = headline(mesh, paint);
    text.push('\n');
    text.push_str(&rows("site", sites.collect()));
    text.push_str(&advice(&Vec::from_iter(findings.map(Finding::line))));
    text + "\n`stead status --all` shows more.\n"
}

fn rows(label: &str, lines: Vec<String>) -> String {
    let labels = std::iter::once(label).chain(std::iter::repeat(""));
    labels.zip(lines).map(|(label, line)| format!("{label:<12}{line}\n")).collect()
}

fn site(mesh: &Mesh, endpoint: &Endpoint, paint: Paint) -> String {
    let holder = endpoint.holder.as_deref().unwrap_or("no server");
    let (tone, word, place) = match endpoint.state {
        EndpointState::Served => match trouble_of_holder(mesh, endpoint, holder) {
            None => (Tone::Good, "up", format!(" on {holder}")),
            Some(trouble) => (Tone::Bad, "failing", format!(" on {holder}: {trouble}")),
        },
        EndpointState::HoldingPage => (Tone::Bad, "down", format!(": {holder} shows the error page")),
        EndpointState::Vacant => (Tone::Bad, "down", ": no server serves it".into()),
        EndpointState::Contested => (Tone::Bad, "contested", format!(" between {}", list(&endpoint.serving))),
        EndpointState::Unsure => (Tone::Warn, "perhaps down", ": the voters confirm no server".into()),
    };
    format!("{} ({}) is {}{place}", endpoint.name, endpoint.address, paint.word(tone, word))
}

/// Why the visitors of an endpoint that has a holder may still get errors.
fn trouble_of_holder(mesh: &Mesh, endpoint: &Endpoint, holder: &str) -> Option<String> {
    for service in mesh.services.iter().filter(|service| endpoint.services.contains(&service.name)) {
        let on_holder = service.nodes.iter().find(|at| at.node == holder);
        if on_holder.is_none_or(|at| at.state != ServiceState::Healthy) {
            return Some(format!("{} is not healthy", service.name));
        }
    }
    let mut pages = mesh.pages.iter().filter(|page| page.endpoint == endpoint.name && page.node == holder);
    if let Some(page) = pages.find(|page| matches!(page.state, PageState::Fails | PageState::Unreachable)) {
        return Some(format!("{} {}", page.url, page.problem.as_deref().unwrap_or("does not work")));
    }
    let is_routed = endpoint.routing.as_ref().is_none_or(|routing| routing.state == RoutingState::Active);
    (!is_routed).then(|| "visitors may still be sent to another server".into())
}

fn standby(Takeover { endpoint, by, cold }: &Takeover, paint: Paint) -> String {
    match by {
        None => format!("{} could take over {endpoint} now", paint.word(Tone::Bad, "no server")),
        Some(server) if *cold => {
            format!("{server} could take over {endpoint}, after it has started the application")
        }
        Some(server) => format!("{server} could take over {endpoint}"),
    }
}

/// What a takeover would lose. Data with the same loss shares a line.
fn losses(mesh: &Mesh) -> Vec<String> {
    let mut by_loss: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    for database in &mesh.databases {
        let is_protected = database.state == DatabaseState::Protected;
        let loss = if is_protected { "nothing" } else { "an unknown part" };
        by_loss.entry(loss.into()).or_default().push(&database.name);
    }
    let names: BTreeSet<&str> = mesh.files.iter().map(|files| files.name.as_str()).collect();
    for name in names {
        let copies: Vec<&Files> = mesh.files.iter().filter(|files| files.name == name).collect();
        by_loss.entry(loss_of_files(&copies)).or_default().push(name);
    }
    if by_loss.is_empty() {
        return vec!["all data on the lost server: the site names no database or directory".into()];
    }
    by_loss.iter().map(|(loss, names)| format!("of {}: {loss}", list(names))).collect()
}

/// `copies` has one entry for each server that shares them.
fn loss_of_files(copies: &[&Files]) -> String {
    let behind_ms: Option<Vec<u32>> =
        copies.iter().map(|files| files.behind_ms.filter(|_| files.state == FilesState::Ok)).collect();
    let Some(behind_ms) = behind_ms.filter(|all| all.len() > 1).and_then(|all| all.into_iter().max()) else {
        return "an unknown part".into();
    };
    let time = span(u64::from(behind_ms).next_multiple_of(1_000).max(1_000));
    let mut loss = format!("about the last {time}");
    if copies.iter().any(|files| files.waiting > 0) {
        loss.push_str(", and the changes that are still being copied");
    }
    if copies.iter().any(|files| files.skipped > 0) {
        loss.push_str(", and what is not copied");
    }
    loss
}

/// One line for all backups, with the times of the oldest.
fn backups(all: &[Backup], now_unix_ms: u64) -> Vec<String> {
    let names: BTreeSet<&str> = all.iter().map(|backup| backup.name.as_str()).collect();
    let (mut lines, mut good, mut made, mut proven) = (Vec::new(), Vec::new(), u64::MAX, Some(u64::MAX));
    for name in names {
        let on_servers = || all.iter().filter(|backup| backup.name == name);
        let Some(newest) = on_servers().filter_map(|backup| Some(backup.newest.as_ref()?.unix_ms)).max()
        else {
            lines.push(format!("of {name}: none is known"));
            continue;
        };
        if on_servers().any(|backup| backup.state == BackupState::Failing) {
            lines.push(format!("of {name}: {}, and it has a problem", ago(newest, now_unix_ms)));
            continue;
        }
        good.push(name);
        made = made.min(newest);
        proven = proven.min(on_servers().filter_map(|backup| backup.proven_unix_ms).max());
    }
    if !good.is_empty() {
        let proof = proven
            .map_or_else(|| "not yet restored".into(), |at| format!("restored {}", ago(at, now_unix_ms)));
        lines.push(format!("of {}: {}, and {proof} as a proof", list(&good), ago(made, now_unix_ms)));
    }
    if lines.is_empty() { vec!["none".into()] } else { lines }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::{Agreement, Answers};
    use crate::json::{Database, FilesKind, Snapshot};
    use crate::sample::{self, NOW_UNIX_MS};
    use crate::view;

    fn shown(answers: &Answers, change: impl Fn(&mut Mesh)) -> String {
        let agreement = Agreement::of(answers);
        let mut mesh = view::mesh(&agreement);
        change(&mut mesh);
        overview(&mesh, &view::takeovers(&agreement), Paint::Plain, NOW_UNIX_MS)
    }

    fn add_data(mesh: &mut Mesh) {
        let (primary, state) = (Some("a".into()), DatabaseState::Protected);
        mesh.databases.push(Database {
            name: "db".into(),
            port: 6432,
            state,
            primary,
            servers: vec![],
            problems: vec![],
        });
        for (name, kind) in [("uploads", FilesKind::Directory), ("queue", FilesKind::Redis)] {
            for node in ["a", "b"] {
                let (name, node, state, behind_ms) =
                    (name.to_owned(), node.to_owned(), FilesState::Ok, Some(1_200));
                let newest = Snapshot {
                    id: String::new(),
                    node: node.clone(),
                    from: "a".into(),
                    unix_ms: NOW_UNIX_MS - 720_000,
                    bytes: 9,
                };
                mesh.backups.push(Backup {
                    name: name.clone(),
                    node: node.clone(),
                    state: BackupState::Ok,
                    step: "idle",
                    step_bytes: 0,
                    count: 1,
                    newest: Some(newest),
                    proven_unix_ms: Some(NOW_UNIX_MS - 10_800_000),
                    restorable_unix_ms: None,
                    problem: None,
                });
                mesh.files.push(Files {
                    name,
                    kind,
                    node,
                    state,
                    count: 1,
                    bytes: 9,
                    skipped: 0,
                    omitted: Vec::new(),
                    waiting: 0,
                    behind_ms,
                    problem: None,
                });
            }
        }
    }

    #[test]
    fn the_overview_of_a_healthy_site_with_data() {
        insta::assert_snapshot!(shown(&sample::healthy(), |mesh| {
            add_data(mesh);
            mesh.findings.clear();
        }));
    }

    #[test]
    fn the_overviews_of_sites_in_trouble() {
        let all =
            [sample::silent(&[2]), sample::silent(&[3]), sample::holding_page(), sample::wrong_standby()];
        insta::assert_snapshot!(all.map(|answers| shown(&answers, |mesh| mesh.findings.clear())).join("\n"));
    }

    #[test]
    fn no_standby_is_promised_if_the_holders_loss_would_take_the_majority_or_the_pages() {
        let by = |answers: &Answers| view::takeovers(&Agreement::of(answers))[0].by.clone();
        assert_eq!(by(&sample::healthy()), Some("b".into()));
        for answers in
            [sample::silent(&[2]), sample::silent(&[3]), sample::wrong_standby(), sample::holding_page()]
        {
            assert_eq!(by(&answers), None);
        }
    }

    #[test]
    fn a_copy_that_has_not_caught_up_has_no_known_loss() {
        let mut mesh = view::mesh(&Agreement::of(&sample::healthy()));
        add_data(&mut mesh);
        let [known, mut unknown] = [mesh.files[0].clone(), mesh.files[1].clone()];
        let without_copy = loss_of_files(&[&known]);
        assert_ne!(loss_of_files(&[&known, &unknown]), without_copy);
        unknown.behind_ms = None;
        assert_eq!(loss_of_files(&[&known, &unknown]), without_copy);
    }
}
