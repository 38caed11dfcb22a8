//! `stead away`: what could need the operator during an absence, and the command that begins one.
//!
//! **Invariant.** The answer is yes only if every server was checked.

mod expiries;
pub(crate) mod facts;
mod preparation;
#[cfg(test)]
mod tests;

use super::shared::change::{finish, order};
use super::shared::inspections;
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::ask::ask_each;
use crate::exit::{Exit, Failure};
use crate::features::{pages, release};
use crate::json::Document;
use crate::progress;
use crate::render::{Paint, tone};
use crate::words::{day, now_unix_ms};
use clap::Args;
use facts::{Facts, Finding, Until};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;
use stead_node::rdap::{self, Registration};
use stead_proto::admin::{Answer, Request};
use stead_proto::dns::is_within;
use stead_proto::limits::{ABSENCE_MS_MAX, DAY_MS};
use stead_proto::order::Act;
use stead_proto::state::State;

/// Servers ask their providers.
const FORECAST_WITHIN: Duration = Duration::from_secs(20);

/// Check whether the site can run without you for some time
#[derive(Debug, Args)]
#[command(after_long_help = "\
It lists what could need you in that time, the most urgent first, each with its fix, and ends with yes or no. The exit code is 0
for yes and 3 for no. By itself it changes nothing.

With --start, which needs the admin role, the mesh may do more until you are back: rebuild servers as [rebuild] allows, fence
as [fence] allows even after its `until`, and demote a server if only its system files change.

Examples:
  stead away 3w
  stead away 3w --start
  stead away --end                        # if you are back early
  stead away 2027-03-01 --json | jq -r '.findings[] | select(.blocks) | .fix'")]
pub(super) struct AwayArgs {
    /// How long, up to 90 days, such as 3w or 10d; or the day of your return, such as 2027-03-01 (UTC)
    #[arg(value_parser = until, required_unless_present = "end")]
    time: Option<Until>,
    /// Also begin the absence
    #[arg(long)]
    start: bool,
    /// End the absence now
    #[arg(long, conflicts_with_all = ["time", "start"])]
    end: bool,
    /// Say yes although a database runs that site.toml does not name
    #[arg(long)]
    allow_uncovered_data: bool,
    /// The list of registries that tell when a domain expires; `off` asks none
    #[arg(long, value_name = "URL", default_value = rdap::REGISTRIES_URL)]
    rdap: String,
}

fn until(text: &str) -> Result<Until, String> {
    let (now, typed) = (now_unix_ms(), text.trim().to_ascii_lowercase());
    let end_of_day = crate::words::midnight(&typed).map(|midnight| midnight + DAY_MS - 1);
    let unix_ms = end_of_day.or_else(|| now.checked_add(crate::arg_values::weeks_or_ms(&typed)?));
    let unix_ms = unix_ms.filter(|unix_ms| (now + 60_000..=now + ABSENCE_MS_MAX).contains(unix_ms));
    let advice =
        "write a time from 1m to 90d, such as 3w or 10d, or a day within 90 days, such as 2027-03-01";
    unix_ms.map(|unix_ms| Until { unix_ms, typed: typed.replace(' ', "") }).ok_or_else(|| advice.into())
}

/// `away`: whether the site can be left alone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Away {
    /// Whether no finding blocks.
    ready: bool,
    /// The end of the absence.
    until_unix_ms: u64,
    /// Whether an absence has begun that lasts at least so long.
    started: bool,
    /// The most urgent first.
    findings: Vec<Finding>,
}

impl Document for Away {
    const KIND: &'static str = "away";
}

pub(super) async fn run(session: &Session, args: &AwayArgs) -> Result<Exit, Failure> {
    if args.start || args.end {
        session.submitter()?;
    }
    if args.time.is_some() {
        pages::wait_until_checked(session).await;
    }
    // The servers' reports, which are read next, then have these results too.
    let comparisons =
        if args.time.is_some() { release::compare_with_holder(session).await } else { BTreeMap::new() };
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let Some(until) = &args.time else {
        if state.absence.is_none() {
            return Err(Failure::Failed("nothing to do: no absence has begun".into()));
        }
        return finish(
            session,
            &order(session, Act::Away(None), &answers, "the absence has ended".into()).await?,
        );
    };
    let answering = state.trusted().filter(|node| agreement.status_of(*node).is_some());
    let asked = ask_each(&session.access, &answers, answering, &Request::Forecast, FORECAST_WITHIN);
    let asked = async { tokio::join!(asked, registrations(state, &args.rdap)) };
    let (forecasts, registrations) =
        progress::during("checking disks, tokens, certificates and domains", asked).await;
    let forecast = |(node, answer)| if let Answer::Forecast(it) = answer { Some((node, *it)) } else { None };
    let inspections = inspections::of_all(session, &answers).await;
    if args.start {
        order(session, Act::Away(Some(until.unix_ms)), &answers, String::new()).await?;
    }
    let away = judge(&Facts {
        agreement: &agreement,
        state,
        forecasts: forecasts.into_iter().filter_map(forecast).collect(),
        inspections,
        comparisons,
        registrations,
        now_unix_ms: now_unix_ms(),
        until,
        allows_uncovered_data: args.allow_uncovered_data,
        // `3w` ends a little later each time that it is typed.
        is_started: args.start
            || state
                .absence
                .as_ref()
                .is_some_and(|absence| absence.until_unix_ms.saturating_add(DAY_MS / 2) >= until.unix_ms),
    });
    session.output.document(&away, |away| render(away, session.output.paint))?;
    Ok(if away.ready { Exit::Ok } else { Exit::Degraded })
}

async fn registrations(
    state: &State,
    registries: &str,
) -> BTreeMap<String, Result<Registration, rdap::Error>> {
    let hosts = state.site.endpoints.values().flat_map(|spec| spec.hosts()).map(String::from);
    let names: BTreeSet<String> = hosts
        .chain(state.site.certificates.values().map(|certificate| certificate.dns.zone.clone()))
        .collect();
    // A name within another one has the same registration.
    let is_inner = |name: &String| names.iter().any(|outer| outer != name && is_within(name, outer));
    let is_asked =
        |name: &&String| registries != "off" && name.parse::<std::net::IpAddr>().is_err() && !is_inner(name);
    let asked = names.iter().filter(is_asked).cloned();
    let ask = |name: String| {
        let registries = registries.to_owned();
        tokio::task::spawn_blocking(move || (name.clone(), rdap::registration(&registries, &name)))
    };
    futures_util::future::join_all(asked.map(ask)).await.into_iter().flatten().collect()
}

fn judge(facts: &Facts<'_>) -> Away {
    let mut findings = [preparation::findings(facts), expiries::findings(facts)].concat();
    findings.sort_by_key(|finding| (!finding.blocks, finding.due_unix_ms.unwrap_or(u64::MAX)));
    findings.dedup();
    let ready = findings.iter().all(|finding| !finding.blocks);
    Away { ready, until_unix_ms: facts.until.unix_ms, started: facts.is_started, findings }
}

fn render(away: &Away, paint: Paint) -> String {
    let (blocking, advice): (Vec<_>, Vec<_>) = away.findings.iter().partition(|finding| finding.blocks);
    let mut text = String::new();
    for (heading, findings) in [("Fix before you leave", &blocking), ("Worth doing", &advice)] {
        if !findings.is_empty() {
            let line = |finding: &&Finding| format!("- {}\n    {}\n", finding.text, finding.fix);
            let _ = writeln!(text, "{heading}:\n{}", String::from_iter(findings.iter().map(line)));
        }
    }
    let until = day(away.until_unix_ms);
    if away.started {
        text.push_str("Your absence has begun. If you are back early, run `stead away --end`.\n");
    }
    let (word, rest) = match blocking.len() {
        0 => (paint.word(tone("ok"), "Yes"), format!("no check found anything that needs you until {until}")),
        1 => (paint.word(tone("down"), "No"), format!("1 problem could need you by {until}")),
        count => (paint.word(tone("down"), "No"), format!("{count} problems could need you by {until}")),
    };
    format!("{text}{word}: {rest}.\n")
}
