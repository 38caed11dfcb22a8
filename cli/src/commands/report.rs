//! `stead report`: the page for who comes back.

use super::session::{Session, state};
use crate::agreement::Agreement;
use crate::args::{ReportArgs, Since};
use crate::ask::{Link, roster};
use crate::exit::{Exit, Failure};
use crate::output::{note, text};
use crate::report::{self, Period};
use crate::words::{harmless, now_unix_ms};
use crate::{file, progress};
use std::collections::BTreeMap;
use std::io::{self, IsTerminal};
use std::time::Duration;
use stead_proto::admin::{Answer, Request};
use stead_proto::history::{Series, Stretch};
use stead_proto::id::{Name, NodeId};
use tokio::task::JoinSet;

/// How long one node may take to tell its history: five weeks of it over a bad line.
const TELL_WITHIN: Duration = Duration::from_secs(10);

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
    let believed = answers
        .iter()
        .filter(|(id, heard)| heard.answer.is_ok() && heard.via.is_none() && !state.is_isolated(**id));
    let observers = believed.map(|(id, _)| *id).collect();
    let seen =
        progress::during("reading the histories", histories(session, observers, &answers, since)).await;
    if seen.is_empty() {
        note("stead: no server sent its history, so this report has no timeline");
    }
    let name_of = |node: NodeId| harmless(&state.name_of(node));
    let observers = seen.keys().map(|node| name_of(*node)).collect();
    let course = report::course(&seen, name_of);
    let told = report::account(&agreement, state, course, observers, period);
    let Some(path) = &args.output else {
        let form = if args.html { report::page } else { report::markdown };
        session.output.document(&told, form)?;
        return Ok(exit);
    };
    let written = match (session.output.is_json(), args.html || path.extension().is_some_and(|e| e == "html"))
    {
        (true, _) => format!("{:#}\n", crate::json::Document::to_json(&told)),
        (false, true) => report::page(&told),
        (false, false) => report::markdown(&told),
    };
    file::replace(path, written.as_bytes())
        .map_err(|error| Failure::Failed(format!("{}: cannot be written: {error}", path.display())))?;
    text(&format!("{}\n", path.display()))?;
    Ok(exit)
}

/// What these nodes saw, of which none was cut off; on a server, through the socket, that is what its own agent did.
async fn histories(
    session: &Session,
    nodes: Vec<NodeId>,
    answers: &crate::agreement::Answers,
    since_unix_ms: u64,
) -> BTreeMap<NodeId, Series> {
    let mut tasks = JoinSet::new();
    for node in nodes {
        let (way, members) = (session.way.clone(), roster(answers));
        tasks.spawn(async move {
            let asked = async {
                let link = Link::to_node(&way, node, &members, TELL_WITHIN).await?;
                let answer = link.ask(&Request::History(since_unix_ms), TELL_WITHIN).await;
                link.close().await;
                answer
            };
            (node, tokio::time::timeout(TELL_WITHIN, asked).await)
        });
    }
    let mut seen = BTreeMap::new();
    while let Some(done) = tasks.join_next().await {
        if let Ok((node, Ok(Ok(Answer::History(series))))) = done {
            seen.insert(node, series);
        }
    }
    seen
}

/// For how long nobody served an endpoint since then, as the node saw that saw most of it.
pub(super) async fn unserved_ms(
    session: &Session,
    answers: &crate::agreement::Answers,
    endpoint: &Name,
    since_unix_ms: u64,
) -> Option<u64> {
    let nodes = answers.keys().copied().collect();
    let seen = histories(session, nodes, answers, since_unix_ms).await;
    let unserved = |series: &Series| {
        let of =
            |stretch: &Stretch| u64::from(stretch.unserved_ms.get(endpoint).copied().unwrap_or_default());
        series.stretches.iter().map(of).sum()
    };
    seen.values().map(unserved).max()
}
