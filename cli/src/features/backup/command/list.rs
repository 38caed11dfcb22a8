//! `stead backup list`.

use crate::agreement::Agreement;
use crate::ask::ask_each;
use crate::commands::shared::lookup::backup_named;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::features::backup::json::{Backup, Snapshot};
use crate::features::backup::{text, view};
use crate::json::Document;
use crate::render::{self, Paint, Table};
use crate::words::{date, now_unix_ms, size};
use crate::{output, progress};
use clap::Args;
use serde::Serialize;
use stead_proto::admin::{Answer, Request};
use stead_proto::id::Name;

/// List the backups, or the snapshots of one
#[derive(Debug, Args)]
#[command(after_long_help = "\
Each server makes its own snapshots. PROVEN is the age of the last one that it has restored. SIZE is before compression.

Examples:
  stead backup list
  stead backup list main --json | jq '.snapshots[-1]'")]
pub(crate) struct ListArgs {
    /// The backup's name in site.toml: also list its snapshots
    backup: Option<Name>,
}

/// `backup list` and `backup run`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Backups {
    pub(super) backups: Vec<Backup>,
    /// Those of the named backup, the oldest first; or those that the run has made.
    pub(super) snapshots: Vec<Snapshot>,
}

impl Document for Backups {
    const KIND: &'static str = "backups";
}

pub(super) async fn run(session: &Session, args: &ListArgs) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let mut shown = Backups { backups: view::backups(&agreement), snapshots: Vec::new() };
    if let Some(name) = &args.backup {
        backup_named(state, name)?;
        shown.backups.retain(|backup| backup.name == name.as_str());
        let (servers, request) = (state.backup_servers(name), Request::Snapshots(name.clone()));
        let asked =
            ask_each(&session.access, &answers, servers.iter().copied(), &request, session.order_within());
        let lists = progress::during("asking for the snapshots", asked).await;
        for (node, list) in servers.iter().map(|node| (state.name_of(*node), lists.get(node))) {
            if let Some(Answer::Snapshots(list)) = list {
                shown.snapshots.extend(list.iter().map(|snapshot| view::snapshot(&node, snapshot)));
            } else {
                output::note(&format!("stead: cannot ask {node}, so its snapshots are not listed"));
            }
        }
        shown.snapshots.sort_by_key(|snapshot| snapshot.unix_ms);
    }
    session.output.document(&shown, |shown| shown.render(session.output.paint))?;
    Ok(exit)
}

impl Backups {
    pub(super) fn render(&self, paint: Paint) -> String {
        if self.backups.is_empty() {
            return "The site has no backups. Add [backup.NAME] to site.toml: see docs/backups.md.\n".into();
        }
        let mut table = Table::new(["snapshot", "time", "size", "stored on", "dumped from"]);
        for one in &self.snapshots {
            table.row([
                one.id.clone(),
                date(one.unix_ms),
                size(one.bytes),
                one.node.clone(),
                one.from.clone(),
            ]);
        }
        let snapshots = if self.snapshots.is_empty() { String::new() } else { table.render(paint) + "\n" };
        let problems = Vec::from_iter(self.backups.iter().filter_map(|backup| backup.problem.clone()));
        let restorable = |backup: &Backup| {
            let ([first, last], Backup { name, node, .. }) = (backup.restorable_unix_ms?, backup);
            // Only whole seconds are shown.
            let [first, last] = [first.saturating_add(999).min(last), last].map(date);
            Some(format!("\n{node} can restore {name} to any moment from {first} to {last}.\n"))
        };
        let restorable = String::from_iter(self.backups.iter().filter_map(restorable));
        snapshots
            + &text::table(&self.backups, paint, now_unix_ms())
            + &restorable
            + &render::advice(&problems)
    }
}
