//! `stead site`: shows the versions of the site, and rolls back to one.

use super::shared::change::{finish, order};
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::render::{Paint, Table};
use crate::site_file::write;
use crate::words::{ago, now_unix_ms};
use clap::Subcommand;
use serde::Serialize;
use stead_proto::order::Act;
use stead_proto::state as proto;

/// Show the site file that is in use, or go back to an earlier one
#[derive(Debug, Subcommand)]
#[command(after_long_help = "\
Examples:
  stead site show > site.toml
  stead site history")]
pub(super) enum SiteCommand {
    /// Print the newest version of the site file, or an earlier one
    #[command(after_long_help = "\
Examples:
  stead site show > site.toml
  stead site show 3")]
    Show {
        /// The version [default: the newest]
        version: Option<u64>,
    },
    /// List the stored versions
    #[command(after_long_help = "\
Examples:
  stead site history
  stead site history --json | jq '.versions[0].text' -r")]
    History,
    /// Go back to an earlier version (needs the admin role)
    #[command(after_long_help = "\
Examples:
  stead site rollback        # to the version before the newest
  stead site rollback 3")]
    Rollback {
        /// The version [default: the one before the newest]
        version: Option<u64>,
        /// Do not ask if firewall rules stay untested
        #[arg(long)]
        yes: bool,
    },
}

/// `site show`: one version of the site.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct SiteVersion {
    /// The version number.
    version: u64,
    /// Whether it is the newest.
    newest: bool,
    /// The operator who applied it.
    by: String,
    /// When it was applied; `null` for the first version.
    unix_ms: Option<u64>,
    /// The file as it was applied, or generated text if no file is stored.
    text: String,
}

impl Document for SiteVersion {
    const KIND: &'static str = "site";
}

/// `site history`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct SiteHistory {
    /// The newest first.
    versions: Vec<SiteVersion>,
}

impl Document for SiteHistory {
    const KIND: &'static str = "site-history";
}

pub(super) async fn run(session: &Session, command: &SiteCommand) -> Result<Exit, Failure> {
    match *command {
        SiteCommand::Show { version } => show(session, version).await,
        SiteCommand::History => history(session).await,
        SiteCommand::Rollback { version, yes } => rollback(session, version, yes).await,
    }
}

async fn show(session: &Session, version: Option<u64>) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let (state, exit) = state(&Agreement::of(&answers))?;
    let version = version.unwrap_or(state.site_version);
    let found = state.site_history.iter().find(|kept| kept.version == version);
    let found = found.ok_or_else(|| no_such_version(version))?;
    let shown = shown(found, state.site_version);
    session.output.document(&shown, |shown| render_version(shown, now_unix_ms()))?;
    Ok(exit)
}

async fn history(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let (state, exit) = state(&Agreement::of(&answers))?;
    let versions = state.site_history.iter().rev().map(|kept| shown(kept, state.site_version)).collect();
    let history = SiteHistory { versions };
    let paint = session.output.paint;
    session.output.document(&history, |all| render_history(&all.versions, paint, now_unix_ms()))?;
    Ok(exit)
}

async fn rollback(session: &Session, to: Option<u64>, yes: bool) -> Result<Exit, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let (base, to) = {
        let (state, _) = state(&Agreement::of(&answers))?;
        let to = to.unwrap_or(state.site_version.saturating_sub(1));
        if to == state.site_version {
            return Err(Failure::Usage(format!("version {to} is the newest already")));
        }
        let earlier =
            state.site_history.iter().find(|kept| kept.version == to).ok_or_else(|| no_such_version(to))?;
        crate::features::firewall::trial::run(session, &answers, state, &earlier.site, yes).await?;
        (state.site_version, to)
    };
    let done =
        order(session, Act::Rollback { base, to }, &answers, format!("rolled back to version {to}")).await?;
    finish(session, &done)
}

fn shown(kept: &proto::SiteVersion, newest: u64) -> SiteVersion {
    SiteVersion {
        version: kept.version,
        newest: kept.version == newest,
        by: kept.by.clone(),
        unix_ms: Some(kept.unix_ms).filter(|ms| *ms > 0),
        text: if kept.text.is_empty() { write(&kept.site) } else { kept.text.clone() },
    }
}

fn no_such_version(version: u64) -> Failure {
    Failure::Usage(format!("version {version} is not stored; `stead site history` lists all versions"))
}

/// The file, with its version and author in a leading comment.
fn render_version(version: &SiteVersion, now_unix_ms: u64) -> String {
    let when = version.unix_ms.map(|ms| format!(", {}", ago(ms, now_unix_ms))).unwrap_or_default();
    let newest = if version.newest { ", the newest" } else { "" };
    let end = if version.text.ends_with('\n') || version.text.is_empty() { "" } else { "\n" };
    format!("# version {}{newest}, by {}{when}\n{}{end}", version.version, version.by, version.text)
}

fn render_history(versions: &[SiteVersion], paint: Paint, now_unix_ms: u64) -> String {
    let mut table = Table::new(["version", "by", "when", ""]);
    for version in versions {
        table.row([
            version.version.to_string(),
            version.by.clone(),
            version.unix_ms.map(|ms| ago(ms, now_unix_ms)).unwrap_or_default(),
            if version.newest { "the newest".into() } else { String::new() },
        ]);
    }
    table.render(paint)
}
