//! `stead away`: what could need the operator during an absence, and the command that begins one.
//!
//! **Invariant.** The answer is yes only if every server was checked.

#[cfg(test)]
mod tests;

use super::shared::change::{finish, order};
use super::shared::inspections;
use super::shared::session::{Global, Session, on_runtime, state};
use crate::agreement::Agreement;
use crate::ask::ask_each;
use crate::client::aliases;
use crate::exit::{Exit, Failure};
use crate::features::{pages, release};
use crate::findings::{self, Evidence, PlannedAbsence, Until};
use crate::json::{Document, Finding, FindingKind, Severity};
use crate::output::{Outcome, Output};
use crate::render::{Paint, tone};
use crate::words::{day, now_unix_ms};
use crate::{progress, view};
use clap::Args;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;
use std::time::Duration;
use stead_node::rdap::{self, Registration};
use stead_proto::admin::{Answer, Request};
use stead_proto::dns::is_within;
use stead_proto::features::absence::Absence;
use stead_proto::id::NodeId;
use stead_proto::limits::{ABSENCE_MS_MAX, DAY_MS};
use stead_proto::order::Act;
use stead_proto::report::inspection::Inspection;
use stead_proto::state::State;

/// Servers ask their providers.
const FORECAST_WITHIN: Duration = Duration::from_secs(20);

/// Check whether the site can run without you for some time
#[derive(Debug, Args)]
#[command(after_long_help = "\
It lists what could need you in that time, the most urgent first, each with its fix, and ends with yes or no. The exit code is 0
for yes and 3 for no. By itself it changes nothing. After a deployment, it waits until that has followed and is rehearsed.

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
    #[allow(rustdoc::broken_intra_doc_links, reason = "it is help")]
    /// Say yes although a server has data that site.toml does not cover; `waive` under [away] does that for one item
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
pub(super) struct Away {
    /// Whether no finding blocks.
    pub(super) ready: bool,
    /// The end of the absence.
    until_unix_ms: u64,
    /// Whether an absence has begun that lasts at least so long.
    started: bool,
    /// The most urgent first.
    findings: Vec<Item>,
}

/// A finding, with the fields that only `away` has.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Item {
    #[serde(flatten)]
    finding: Finding,
    /// Its kind, or `status` for all that degrades the mesh.
    check: &'static str,
    /// Whether it makes the answer no.
    blocks: bool,
    /// What to do.
    fix: String,
}

impl Item {
    fn of(mut finding: Finding, now_unix_ms: u64) -> Self {
        let mut check = finding.kind.as_str();
        if finding.severity.fails_status() || finding.kind == FindingKind::Setup {
            check = "status";
            finding.due_unix_ms = Some(now_unix_ms);
        }
        let fix = finding.remedy.clone().unwrap_or_else(|| "See `stead status --all`.".into());
        Self { check, blocks: finding.severity.fails_away(), fix, finding }
    }
}

impl Document for Away {
    const KIND: &'static str = "away";
}

impl AwayArgs {
    /// Only the question, with the default options.
    pub(super) fn asking_about(time: &str) -> Result<Self, Failure> {
        let time = Some(until(time).map_err(Failure::Usage)?);
        Ok(Self {
            time,
            start: false,
            end: false,
            allow_uncovered_data: false,
            rdap: rdap::REGISTRIES_URL.into(),
        })
    }
}

impl Outcome for Away {
    fn text(&self, paint: Paint) -> String {
        render(self, paint)
    }

    fn exit(&self) -> Exit {
        if self.ready { Exit::Ok } else { Exit::Degraded }
    }
}

pub(super) fn run(args: &AwayArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    if let Some(until) = &args.time
        && !args.start
        && let Some(step) = Session::step_of_protect(global)
    {
        let findings = vec![Item::of(findings::protect_is_running(&step), now_unix_ms())];
        return output.finish(&Away { ready: false, until_unix_ms: until.unix_ms, started: false, findings });
    }
    on_runtime(Session::open(global, *output)?, async |session| ask(session, args).await)
}

async fn ask(session: &Session, args: &AwayArgs) -> Result<Exit, Failure> {
    if !args.end {
        return session.output.finish(&check(session, args).await?);
    }
    session.submitter()?;
    let answers = session.ask().await;
    if state(&Agreement::of(&answers))?.0.absence.is_none() {
        return Err(Failure::Failed("nothing to do: no absence has begun".into()));
    }
    finish(session, &order(session, Act::Away(None), &answers, "the absence has ended".into()).await?)
}

/// Also begins the absence, with `--start`.
pub(super) async fn check(session: &Session, args: &AwayArgs) -> Result<Away, Failure> {
    let until = args.time.as_ref().ok_or_else(|| Failure::Usage("say how long, such as 3w".into()))?;
    if args.start {
        session.submitter()?;
    }
    pages::wait_until_checked(session).await;
    // The servers' reports, which are read next, then have these results too.
    let comparisons = release::settling::compare_when_settled(session).await;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let answering = state.trusted().filter(|node| agreement.status_of(*node).is_some());
    let asked = ask_each(&session.access, &answers, answering, &Request::Forecast, FORECAST_WITHIN);
    let site = state.site.clone();
    let aliases = tokio::task::spawn_blocking(move || aliases::left_behind(&site));
    let asked = async { tokio::join!(asked, registrations(state, &args.rdap), aliases) };
    let (forecasts, registrations, aliases) =
        progress::during("checking disks, tokens, certificates and domains", asked).await;
    let forecast = |(node, answer)| if let Answer::Forecast(it) = answer { Some((node, *it)) } else { None };
    let inspections = inspections::of_all(session, &answers).await;
    if args.start {
        order(session, Act::Away(Some(until.unix_ms)), &answers, String::new()).await?;
    }
    // `3w` ends a little later each time that it is typed.
    let lasts = |absence: &Absence| absence.until_unix_ms.saturating_add(DAY_MS / 2) >= until.unix_ms;
    let absence = PlannedAbsence {
        now_unix_ms: now_unix_ms(),
        until: until.clone(),
        is_started: args.start || (state.is_absence_declared() && state.absence.as_ref().is_some_and(lasts)),
        allows_uncovered_data: args.allow_uncovered_data,
        forecasts: forecasts.into_iter().filter_map(forecast).collect(),
        comparisons,
        registrations,
        aliases: aliases.map_err(|error| Failure::Failed(format!("cannot look up the aliases: {error}")))?,
    };
    Ok(judge(&agreement, inspections, absence))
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

pub(super) fn judge(
    agreement: &Agreement<'_>,
    inspections: BTreeMap<NodeId, Inspection>,
    absence: PlannedAbsence,
) -> Away {
    let (now_unix_ms, until_unix_ms, started) =
        (absence.now_unix_ms, absence.until.unix_ms, absence.is_started);
    let evidence = Evidence { inspections, absence: Some(absence) };
    let mut findings = findings::all(agreement, &view::mesh(agreement), &evidence);
    // A fallback level says the same as the first, and the second ends in a moment.
    findings.retain(|finding| !matches!(finding.kind, FindingKind::LeaseGate | FindingKind::Behind));
    if findings.iter().any(Finding::is_of_unfinished_protect) {
        findings.retain(Finding::matters_during_protect);
    }
    let mut items = Vec::from_iter(findings.into_iter().map(|finding| Item::of(finding, now_unix_ms)));
    items.sort_by_key(|item| (!item.blocks, item.finding.due_unix_ms.unwrap_or(u64::MAX)));
    Away { ready: !items.iter().any(|item| item.blocks), until_unix_ms, started, findings: items }
}

fn render(away: &Away, paint: Paint) -> String {
    let (blocking, others): (Vec<_>, Vec<_>) = away.findings.iter().partition(|item| item.blocks);
    let (unchecked, advice): (Vec<_>, Vec<_>) =
        others.into_iter().partition(|item| item.finding.severity == Severity::Unchecked);
    let mut text = String::new();
    for (heading, items) in
        [("Fix before you leave", &blocking), ("Not checked", &unchecked), ("Worth doing", &advice)]
    {
        if !items.is_empty() {
            let lines: String =
                items.iter().map(|item| format!("- {}\n    {}\n", item.finding.text, item.fix)).collect();
            let _ = writeln!(text, "{heading}:\n{lines}");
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
