//! `stead report`: fetches the nodes' histories for [`crate::report`].

use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::ask::ask_each;
use crate::exit::{Exit, Failure};
use crate::output::{note, text};
use crate::report::{self, Period};
use crate::words::{midnight, now_unix_ms, terminal_safe};
use crate::{file, progress};
use clap::Args;
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;
use stead_proto::admin::{Answer, Request};
use stead_proto::history::{Bucket, Series};
use stead_proto::id::{Name, NodeId};

/// Timeout for one node's history: five weeks of data over a slow connection.
const HISTORY_WITHIN: Duration = Duration::from_secs(10);

/// Write a report of the last weeks: incidents, outages, what to do
#[derive(Debug, Args)]
#[command(after_long_help = "\
The report shows incidents, which server served when, connections from and to each server, the evidence for isolations, and what you
have to do. The HTML page is one file without external resources. Agents keep data for five weeks: the last hour in steps of ten
seconds, the last day in steps of two minutes, the rest in steps of half an hour.

Examples:
  stead report                                # the last 30 days, as Markdown
  stead report --since 3w -o report.html
  stead report --since 2026-11-01 --html > report.html
  stead report --since 24h --json | jq '.endpoints[] | {name, unserved_ms}'")]
pub(super) struct ReportArgs {
    /// The start: a time ago, such as 12h, 7d or 3w, or a day, such as 2026-11-01 (UTC)
    #[arg(long, value_name = "TIME", default_value = "30d", value_parser = since)]
    since: Since,
    /// Write HTML
    #[arg(long, conflicts_with = "md")]
    html: bool,
    /// Write Markdown (the default)
    #[arg(long)]
    md: bool,
    /// Write to this file; as HTML if its name ends in .html
    #[arg(short, long, value_name = "FILE", conflicts_with = "md")]
    output: Option<PathBuf>,
}

/// The start of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Since {
    /// Milliseconds before now.
    Ago(u64),
    /// Midnight UTC, in Unix milliseconds.
    Day(u64),
}

fn since(text: &str) -> Result<Since, String> {
    if let Some(unix_ms) = midnight(text) {
        return Ok(Since::Day(unix_ms));
    }
    let ms = crate::arg_values::weeks_or_ms(text).filter(|ms| (60_000..=366 * 86_400_000).contains(ms));
    ms.map(Since::Ago).ok_or_else(|| {
        "write a time from 1m to 366d, such as 12h, 7d or 3w, or a day, such as 2026-11-01".into()
    })
}

pub(super) async fn run(session: &Session, args: &ReportArgs) -> Result<Exit, Failure> {
    if args.html && args.output.is_none() && !session.output.is_json() && io::stdout().is_terminal() {
        return Err(Failure::Usage("write HTML to a file: add -o report.html, or leave --html out".into()));
    }
    let until = now_unix_ms();
    let since = match args.since {
        Since::Ago(ms) => until.saturating_sub(ms),
        Since::Day(unix_ms) if unix_ms >= until => {
            return Err(Failure::Usage("--since: this day is in the future".into()));
        }
        Since::Day(unix_ms) => unix_ms,
    };
    let period = Period { since, until };
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let trusted = answers
        .iter()
        .filter(|(id, heard)| heard.answer.is_ok() && heard.via.is_none() && !state.is_isolated(**id));
    let observers = trusted.map(|(id, _)| *id).collect();
    let seen =
        progress::during("reading the histories", histories(session, observers, &answers, since)).await;
    if seen.is_empty() {
        note("stead: no server sent its history, so this report has no timeline");
    }
    let name_of = |node: NodeId| terminal_safe(&state.name_of(node));
    let observers = seen.keys().map(|node| name_of(*node)).collect();
    let course = report::course(&seen, name_of);
    let document = report::account(&agreement, state, course, observers, period);
    let Some(path) = &args.output else {
        let form = if args.html { report::page } else { report::markdown };
        session.output.document(&document, form)?;
        return Ok(exit);
    };
    let written = match (
        session.output.is_json(),
        args.html || path.extension().is_some_and(|extension| extension == "html"),
    ) {
        (true, _) => format!("{:#}\n", crate::json::Document::to_json(&document)),
        (false, true) => report::page(&document),
        (false, false) => report::markdown(&document),
    };
    file::replace(path, written.as_bytes())
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))?;
    text(&format!("{}\n", path.display()))?;
    Ok(exit)
}

/// Fetches the histories of these nodes. Through the local socket, only the local agent's history is
/// available.
async fn histories(
    session: &Session,
    nodes: Vec<NodeId>,
    answers: &crate::agreement::Answers,
    since_unix_ms: u64,
) -> BTreeMap<NodeId, Series> {
    let all =
        ask_each(&session.access, answers, nodes, &Request::History(since_unix_ms), HISTORY_WITHIN).await;
    let series =
        |(node, answer)| if let Answer::History(series) = answer { Some((node, series)) } else { None };
    all.into_iter().filter_map(series).collect()
}

/// The total outage of an endpoint since `since_unix_ms`: the maximum over all nodes' histories.
pub(super) async fn unserved_ms(
    session: &Session,
    answers: &crate::agreement::Answers,
    endpoint: &Name,
    since_unix_ms: u64,
) -> Option<u64> {
    let nodes = answers.keys().copied().collect();
    let seen = histories(session, nodes, answers, since_unix_ms).await;
    let unserved = |series: &Series| {
        let of = |stretch: &Bucket| u64::from(stretch.unserved_ms.get(endpoint).copied().unwrap_or_default());
        series.stretches.iter().map(of).sum()
    };
    seen.values().map(unserved).max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_begins_some_time_ago_or_with_a_day() {
        assert_eq!(since("3w"), Ok(Since::Ago(1_814_400_000)));
        assert_eq!(since("12h"), Ok(Since::Ago(43_200_000)));
        assert_eq!(since("2027-01-15"), Ok(Since::Day(1_799_971_200_000)));
        for bad in [
            "",
            "3",
            "w",
            "0d",
            "400d",
            "2027-02-30",
            "2027-13-01",
            "yesterday",
            "-3d",
            "99999999999999999999w",
        ] {
            assert!(since(bad).is_err(), "{bad}");
        }
    }
}
