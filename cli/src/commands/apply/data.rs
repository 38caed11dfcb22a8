//! What `stead apply` says about the site's data.

use crate::agreement::Answers;
use crate::ask::ask_each;
use crate::commands::shared::session::Session;
use crate::progress;
use crate::site_file::SiteFile;
use crate::words::{list, size, span, terminal_safe};
use stead_node::dns::Findings;
use stead_proto::admin::{Answer, Request};
use stead_proto::features::database::Survey;
use stead_proto::features::database::spec::Engine;
use stead_proto::features::files::spec::FilesKind;
use stead_proto::id::Name;
use stead_proto::state::State;

/// 100 Mbit/s.
const COPY_BYTES_PER_MS: u64 = 12_500;
/// What a copy's replication slot may hold.
const LOG_BYTES_MAX: u64 = 4 << 30;

/// What happens to the databases, directories and backups that the file adds or removes.
pub(super) fn notes(state: &State, file: &SiteFile) -> Vec<String> {
    let (old, new) = (&state.site.databases, &file.site.databases);
    let added = new.iter().filter(|(name, _)| !old.contains_key(*name)).filter_map(|(name, spec)| {
        let (first, others) = spec.on.split_first()?;
        let restart = if spec.engine() == Engine::MariaDb { "with one restart" } else { "without a restart" };
        if spec.installation.bridged().is_some() {
            return Some(format!("The database on {first} is adopted as {name}, {restart}, once its container runs with stead's override. See docs/containers.md."));
        }
        Some(format!(
            "The database on {first} is adopted as {name}, {restart}: it gets settings and accounts for replication. It is \
             copied to {}, where no data is overwritten unasked. Open UDP port 7834 between the servers. Once `stead status --all` shows \
             the database, point the application to 127.0.0.1:{}.",
            list(&Vec::from_iter(others.iter().map(Name::as_str))),
            spec.port
        ))
    });
    let removed = old.iter().filter(|(name, _)| !new.contains_key(*name)).map(|(name, spec)| {
        format!(
            "Database {name} is released: port {} closes, and the copies stop following. No data is deleted.",
            spec.port
        )
    });
    let backups = file.site.backups.iter().filter(|(name, _)| !state.site.backups.contains_key(*name)).map(|(name, spec)| {
        format!(
            "Backup {name} needs restic and the file {} on {}. Keep that password elsewhere too: without it, no backup can be \
             read. `stead backup run {name} --prove` tests it all.",
            spec.password_file,
            list(&Vec::from_iter(spec.servers.iter().map(Name::as_str)))
        )
    });
    let ended = state.site.backups.keys().filter(|name| !file.site.backups.contains_key(*name));
    let ended = ended.map(|name| format!("Backup {name} is no longer made. Its snapshots stay."));
    let files = file.site.files.iter().filter(|(name, _)| !state.site.files.contains_key(*name)).filter_map(|(_, spec)| {
        let (path, servers) = (&spec.path, list(&Vec::from_iter(spec.on.iter().map(Name::as_str))));
        Some(match &spec.kind {
            FilesKind::Directory => format!(
                "{path} must exist on {servers}, and belong to the application's user. Each gets the files of the others. If two have \
                 different files of one name, both versions stay."
            ),
            FilesKind::Mirror(mirror) => format!(
                "{path} must exist on {servers}. It is taken from the server that holds {} now, and other files there go to the trash. \
                 If the holder is lost, about the last {} s of changes are missing; more with large files that keep changing.",
                mirror.endpoint,
                spec.every_ms / 1_000
            ),
            FilesKind::Redis { endpoint, .. } => format!(
                "What Redis saves in {path} is taken from {}, which should hold {endpoint} now. Other data there is set aside. \
                 If the holder is lost, so are the last seconds of its changes.",
                spec.on.first()?
            ),
            FilesKind::Sqlite { endpoint } => format!(
                "{path} is taken from {}, which should hold {endpoint} now. A different database on another server is set aside. \
                 Install sqlite3 on {servers}. If the holder of {endpoint} is lost, the last {} s of changes may be set aside too.",
                spec.on.first()?,
                spec.every_ms / 1_000
            ),
        })
    });
    added.chain(removed).chain(files).chain(backups).chain(ended).collect()
}

/// Asks the servers of each new database what they have.
pub(super) async fn survey(session: &Session, answers: &Answers, state: &State, file: &SiteFile) -> Findings {
    let mut findings = Findings::default();
    for (name, spec) in
        file.site.databases.iter().filter(|(name, _)| !state.site.databases.contains_key(*name))
    {
        let id = |node: &Name| state.member_named(node.as_str()).map(|member| member.id);
        let request = Request::Survey(spec.installation.clone());
        let asked = ask_each(
            &session.access,
            answers,
            spec.on.iter().filter_map(id),
            &request,
            session.order_within(),
        );
        let answered = progress::during("measuring the database", asked).await;
        let of = |node: &Name| match id(node).and_then(|id| answered.get(&id)) {
            Some(Answer::Survey(survey)) => Ok(*survey),
            Some(Answer::Unavailable { why, .. }) => Err(terminal_safe(why)),
            Some(_) | None => Err("it cannot be asked from here".into()),
        };
        judge(name, &Vec::from_iter(spec.on.iter().map(|node| (node, of(node)))), &mut findings);
    }
    findings
}

/// The first server has the data.
fn judge(
    name: &Name,
    servers: &[(&Name, Result<Survey, String>)],
    Findings { warnings, notes }: &mut Findings,
) {
    let bytes = servers.first().and_then(|(_, survey)| survey.as_ref().ok()?.bytes).unwrap_or(0);
    for (place, (node, survey)) in servers.iter().enumerate() {
        let survey = match survey {
            Ok(survey) => survey,
            Err(why) => {
                warnings.push(format!("Database {name} was not checked on {node}: {why}."));
                continue;
            }
        };
        match (place, survey.bytes) {
            (0, None | Some(0)) => {
                warnings.push(format!("{node} has no data for database {name}. Name the server that has it first in `on`."));
            }
            (0, Some(_)) => notes.push(format!(
                "Database {name} has {}. Each copy takes about {} at 100 Mbit/s, and the database stays in use meanwhile.",
                size(bytes),
                span((bytes / COPY_BYTES_PER_MS).max(1_000))
            )),
            (_, None) => {}
            (_, Some(other)) => notes.push(format!(
                "{node} has other data{} where its copy belongs. It gets one after `stead database replace {name} --on {node}`.",
                if other > 0 { format!(" ({})", size(other)) } else { String::new() }
            )),
        }
        if place == 0 && survey.has_unlogged_tables {
            warnings.push(format!(
                "Database {name} has unlogged tables, which are empty after a takeover. `alter table NAME set logged` changes that."
            ));
        }
        // A new copy is built beside the old one.
        let needed = bytes.saturating_mul(if place == 0 { 1 } else { 2 }).saturating_add(LOG_BYTES_MAX);
        if bytes > 0 && survey.free_bytes < needed {
            warnings.push(format!(
                "{node} has {} free, and database {name} may need {}.",
                size(survey.free_bytes),
                size(needed)
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_survey_tells_the_size_the_time_and_what_is_in_the_way() {
        let [main, a, b, c] = ["main", "a", "b", "c"].map(|name| name.parse::<Name>().unwrap());
        let has = |bytes, free_gb: u64| {
            Ok(Survey { bytes, free_bytes: free_gb * 1_000_000_000, has_unlogged_tables: free_gb > 1 })
        };
        let mut findings = Findings::default();
        let servers = [
            (&a, has(Some(9_000_000_000), 20)),
            (&b, has(Some(40_000_000), 20)),
            (&c, Err("no docker".into())),
        ];
        judge(&main, &servers, &mut findings);
        judge(&main, &[(&b, has(None, 1)), (&c, has(None, 1))], &mut findings);
        insta::assert_snapshot!([findings.warnings, findings.notes].concat().join("\n"));
    }
}
