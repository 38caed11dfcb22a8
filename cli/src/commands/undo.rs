//! `stead undo`: shows what one server has changed in shared files and takes it back, and tells how to restore the databases.

use super::shared::change::confirm;
use super::shared::lookup::no_such_node;
use super::shared::session::{Session, settled_state};
use crate::agreement::{Agreement, Answers};
use crate::arg_values::{moment, weeks_or_ms};
use crate::ask::ask_each;
use crate::exit::{Exit, Failure};
use crate::features::files::command::carry_out;
use crate::json::Document;
use crate::output::note;
use crate::progress;
use crate::words::{date, list, now_unix_ms, terminal_safe};
use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::admin::{Answer, Request};
use stead_proto::features::files::brake::FilesOrder;
use stead_proto::features::files::undo::{Deed, Undo};
use stead_proto::id::{Name, NodeId};
use stead_proto::state::State;

/// Take back what a server has changed in shared files
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Shows the files that the other servers have received from this one since that time, and asks. Then added files are removed, and changed and
deleted ones come back. That includes visitors' uploads to that server. A file that somebody else has changed afterwards stays. What the
undo replaces goes to the trash.

Databases are not changed. For each, it prints the command that restores the last state before that time.

Examples:
  stead undo web2 --since 1d --dry-run       # only show
  stead undo web2 --since '2027-03-01 14:05'
  stead undo '#2' --since 3w                 # a server that has been removed or rebuilt")]
pub(crate) struct UndoArgs {
    /// The server's name, or # and its ID
    server: String,
    /// A time before the break-in, in UTC unless it ends with an offset; or how long ago, such as 6h or 2d
    #[arg(long, value_name = "TIME", value_parser = since)]
    since: u64,
    /// Show the changes, and take nothing back
    #[arg(long, visible_alias = "check")]
    dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

/// `undo`: a server's changes.
#[derive(Debug, Serialize)]
struct Changes {
    node: String,
    since_unix_ms: u64,
    directories: Vec<Directory>,
    databases: Vec<Database>,
    /// What is not known, or still to do.
    advice: Vec<String>,
    /// Whether the changes of files were taken back; `null` if that was not tried.
    carried_out: Option<bool>,
}

#[derive(Debug, Serialize)]
struct Directory {
    name: Name,
    /// The number of files that are `added`, `changed`, `deleted`, `superseded` or `irreversible`, on the server that has most.
    counts: BTreeMap<&'static str, u32>,
    /// The first paths, each with one of those words.
    files: BTreeMap<String, &'static str>,
    #[serde(skip)]
    has_work: bool,
}

#[derive(Debug, Serialize)]
struct Database {
    name: Name,
    /// The command that restores it; `null` if no backup of that time is known.
    restore: Option<String>,
    /// The time of the state that this restores, at the latest.
    unix_ms: Option<u64>,
    /// Whether stead has looked for that state. For SQLite, only the command does so.
    #[serde(rename = "checked")]
    is_checked: bool,
}

impl Document for Changes {
    const KIND: &'static str = "undo";
}

fn since(text: &str) -> Result<u64, String> {
    let unix_ms =
        weeks_or_ms(text.trim()).map(|ms| now_unix_ms().saturating_sub(ms)).or_else(|| moment(text).ok());
    unix_ms.ok_or_else(|| "write how long ago, such as 6h or 2d, or a time such as '2027-03-01 14:05'".into())
}

pub(crate) async fn run(session: &Session, args: &UndoArgs) -> Result<Exit, Failure> {
    if args.since > now_unix_ms() {
        return Err(Failure::Usage(
            "--since is in the future. Add your offset from UTC, such as +01:00".into(),
        ));
    }
    if !args.dry_run {
        session.submitter()?;
    }
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let undo = Undo { node: node_of(state, &args.server)?, since_unix_ms: args.since };
    let (mut changes, is_complete) =
        progress::during("asking the other servers", survey(session, &answers, state, undo)).await;
    let names =
        Vec::from_iter(changes.directories.iter().filter(|one| one.has_work).map(|one| one.name.clone()));
    if args.dry_run || names.is_empty() {
        session.output.document(&changes, Changes::render)?;
    } else {
        note(changes.render().trim_end());
        confirm(&format!("These changes of {} will be taken back on all servers.", changes.node), args.yes)
            .await?;
        let mut is_done = true;
        for name in &names {
            is_done &=
                carry_out(session, &session.ask().await, name, FilesOrder::Undo(undo)).await?.carried_out
                    == Some(true);
        }
        changes.carried_out = Some(is_done);
        let names = list(&Vec::from_iter(names.iter().map(Name::as_str)));
        let result =
            if is_done { "are undone" } else { "are not yet undone on every server. See `stead status`" };
        session
            .output
            .document(&changes, |changes| format!("the changes of {} in {names} {result}\n", changes.node))?;
    }
    Ok(if is_complete && changes.carried_out != Some(false) { Exit::Ok } else { Exit::Degraded })
}

fn node_of(state: &State, server: &str) -> Result<NodeId, Failure> {
    if let Some(id) = server.strip_prefix('#').and_then(|id| id.parse().ok()) {
        return Ok(NodeId(id));
    }
    let name: Name = server.parse().map_err(|_| {
        Failure::Usage(format!("{server:?} is neither a server's name nor an ID such as '#2'"))
    })?;
    Ok(state.member_named(name.as_str()).ok_or_else(|| no_such_node(state, &name))?.id)
}

/// Also returns whether every server has answered.
async fn survey(session: &Session, answers: &Answers, state: &State, undo: Undo) -> (Changes, bool) {
    let (node, mut silent, mut senders) = (state.name_of(undo.node), BTreeSet::new(), BTreeSet::new());
    let mut ask = async |mut servers: BTreeSet<NodeId>, request| {
        servers.remove(&undo.node);
        let mut found =
            ask_each(&session.access, answers, servers.iter().copied(), &request, session.order_within())
                .await;
        found.retain(|_, answer| matches!(answer, Answer::Undo(_) | Answer::Snapshots(_)));
        silent.extend(servers.into_iter().filter(|server| !found.contains_key(server)));
        found.into_values()
    };
    let (mut directories, mut databases) = (Vec::new(), Vec::new());
    for (name, spec) in &state.site.files {
        if spec.writer().is_some() {
            let restore = format!("stead files restore {name} --at '{}'", date(undo.since_unix_ms));
            let unix_ms = Some(undo.since_unix_ms);
            databases.push(Database {
                name: name.clone(),
                restore: Some(restore),
                unix_ms,
                is_checked: false,
            });
            continue;
        }
        let mut directory = Directory {
            name: name.clone(),
            counts: BTreeMap::new(),
            files: BTreeMap::new(),
            has_work: false,
        };
        for answer in ask(state.files_servers(name), Request::Undo(name.clone(), undo)).await {
            let Answer::Undo(preview) = answer else { continue };
            for (deed, count) in preview.counts {
                let most = directory.counts.entry(word(deed)).or_default();
                (*most, directory.has_work) = (count.max(*most), directory.has_work || deed.is_undone());
            }
            directory.files.extend(preview.listed.iter().map(|(path, deed)| (path.to_string(), word(*deed))));
            senders.extend(preview.senders);
        }
        directories.push(directory);
    }
    for name in state.site.databases.keys() {
        let mut states = Vec::new();
        for (backup, spec) in state.site.backups.iter().filter(|(_, spec)| spec.of == *name) {
            let restore =
                |option: String| format!("stead backup restore {backup} {option} --output {backup}.sql");
            for answer in ask(state.backup_servers(backup), Request::Snapshots(backup.clone())).await {
                let Answer::Snapshots(all) = answer else { continue };
                let Some(last) = all.iter().rfind(|snapshot| snapshot.unix_ms <= undo.since_unix_ms) else {
                    continue;
                };
                states.push((last.unix_ms, restore(format!("--snapshot {}", terminal_safe(&last.id)))));
                if now_unix_ms().saturating_sub(undo.since_unix_ms) < u64::from(spec.point_in_time_ms) {
                    states
                        .push((undo.since_unix_ms, restore(format!("--at '{}'", date(undo.since_unix_ms)))));
                }
            }
        }
        let (unix_ms, restore) = states.into_iter().max().unzip();
        databases.push(Database { name: name.clone(), restore, unix_ms, is_checked: true });
    }
    let unasked = silent
        .iter()
        .map(|server| format!("Cannot ask {}, so what it has is not shown.", state.name_of(*server)));
    let former = senders.iter().filter(|sender| **sender != undo.node && !state.members.contains_key(sender));
    let former = former.map(|sender| {
        format!("A former server has changed files in that time too. Name it as '#{}'.", sender.0)
    });
    let is_trusted = state.members.contains_key(&undo.node)
        && !state.is_isolated(undo.node)
        && !state.is_quarantined(undo.node);
    let trusted = is_trusted.then(|| {
        format!("{node} can go on changing files. After a break-in, run `stead isolate {node}` first.")
    });
    let advice = unasked.chain(former).chain(trusted).collect();
    (
        Changes {
            node,
            since_unix_ms: undo.since_unix_ms,
            directories,
            databases,
            advice,
            carried_out: None,
        },
        silent.is_empty(),
    )
}

const fn word(deed: Deed) -> &'static str {
    match deed {
        Deed::Added => "added",
        Deed::Changed => "changed",
        Deed::Deleted => "deleted",
        Deed::Superseded => "superseded",
        Deed::Irreversible => "irreversible",
    }
}

impl Changes {
    fn render(&self) -> String {
        let mut lines = vec![format!("Changes by {} since {}", self.node, date(self.since_unix_ms))];
        for Directory { name, counts, files, .. } in &self.directories {
            let numbers = Vec::from_iter(counts.iter().map(|(deed, count)| format!("{count} {deed}")));
            lines.push(format!(
                "\n{name}: {}",
                if numbers.is_empty() { "nothing to undo".into() } else { numbers.join(", ") }
            ));
            lines.extend(files.iter().map(|(path, deed)| format!("  {deed:12} {path}")));
            if [Deed::Superseded, Deed::Irreversible].iter().any(|deed| counts.contains_key(word(*deed))) {
                lines.push("  Superseded files were changed again elsewhere, and irreversible ones have no earlier copy here. Both stay.".into());
            }
        }
        lines.extend(self.databases.iter().map(|Database { name, restore, unix_ms, is_checked }| {
            match restore.as_ref().zip(*unix_ms) {
                Some((restore, unix_ms)) => format!(
                    "\n{name} is a database, and is not changed. For its state of {}{}:\n  {restore}",
                    date(unix_ms),
                    if *is_checked {
                        ""
                    } else {
                        ", if the holder's history reaches back so far (not checked)"
                    }
                ),
                None => format!(
                    "\n{name} is a database, and is not changed. No backup from before that time was found."
                ),
            }
        }));
        lines.extend(self.advice.iter().map(|advice| format!("\n{advice}")));
        lines.join("\n") + "\n"
    }
}
