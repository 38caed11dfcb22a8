//! `stead drill`: moves an endpoint to its successor and back, and measures how long visitors wait.
//!
//! **Invariant.** A drill starts only if the endpoint can return. Once started, it always submits the move
//! back: also after a failed takeover, an interrupt or a closed terminal. If this machine dies, the incident
//! shows the command to run.

use super::shared::change::{order, until_within};
use super::shared::moves::{self, Move};
use super::shared::session::{Interruption, Session, ms};
use crate::agreement::{Agreement, Answers};
use crate::arg_values::time;
use crate::exit::{Exit, Failure};
use crate::features::{database, jobs, pages};
use crate::json::{DatabaseState, Document, Health, Verdict};
use crate::output::{Outcome, note};
use crate::render::Paint;
use crate::stored_text::drill::{CUT_SHORT, DATABASE_STAYED, HAS_RETURNED, JOB_FAILED, TOO_SLOW, WRONG_PAGE};
use crate::visits::OutageProbe;
use crate::words::{now_unix_ms, span};
use crate::{progress, view};
use clap::Args;
use serde::Serialize;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use stead_node::dns::NameServers;
use stead_proto::dns::Dns;
use stead_proto::features::database::{FAILBACK_AFTER, Stage};
use stead_proto::features::files::handover;
use stead_proto::features::placement;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::order::{self, Act};
use stead_proto::report::serves;
use stead_proto::roster::Member;
use stead_proto::site::Driver;
use stead_proto::state::State;

/// How long new visitors may take to reach a server where a DNS service or a provider routes them.
const ROUTED_WITHIN: Duration = Duration::from_secs(60);
/// How often a visitor without a cache asks the name servers.
const RESOLVE_EVERY: Duration = Duration::from_millis(200);
/// How long that visitor may take to find the original holder again.
const RESOLVED_WITHIN: Duration = Duration::from_secs(5);
/// How long a database may take to follow, and to have a synchronous copy again.
const PROTECTED_WITHIN: Duration = Duration::from_secs(120);

/// Test failover for real: move an endpoint away and back
///
/// Needs the caretaker or admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
It moves the endpoint to the next server for a moment, and then back. Meanwhile it connects to the site every 20 ms from this
machine, and reports how long visitors waited. An incident records the result. If the mesh has a problem, if the endpoint is being
moved already, or if it could not return, the command is refused and moves nothing. Ctrl-C ends it early, and moves the endpoint back
first. A database that follows the endpoint must move too, and be protected again each time; that ends its sessions. The site's
pages must work on the other server as they did before. Each job must start on both servers, and stop on both in good order.

Exit codes: 0 if the endpoint moved there and back; 3 if that took too long, a page or a job failed, or visitors waited longer than
--within; 1 if it was refused. So you can run it regularly, with cron for example:

  MAILTO=me@example.org
  30 4 * * 1  stead drill www --within 1s --context /etc/stead/operator/mesh.toml > /dev/null

With systemd, use a service with `Type=oneshot` and `ExecStart=/usr/local/bin/stead drill www --within 1s`, and a timer of the same
name with `OnCalendar=Mon 04:30`.

Examples:
  stead drill www
  stead drill www --stay 30s --json | jq .visitors_waited_ms")]
pub(super) struct DrillArgs {
    /// The endpoint
    endpoint: Name,
    /// How long the other server serves it
    #[arg(long, value_name = "TIME", default_value = "3s", value_parser = time)]
    stay: Duration,
    /// The longest time that visitors may wait
    #[arg(long, value_name = "TIME", value_parser = time)]
    within: Option<Duration>,
}

/// `drill`: an endpoint was moved and moved back.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub(super) struct Drill {
    /// The endpoint's name.
    endpoint: String,
    /// The original holder.
    from: String,
    /// The temporary holder.
    to: String,
    /// The time from the command until `to` served; `null` if it never did.
    there_ms: Option<u64>,
    /// The time until `from` served again; `null` if it never did.
    back_ms: Option<u64>,
    /// The longest wait of a visitor on this machine; `null` if this machine cannot reach the address.
    visitors_waited_ms: Option<u64>,
    /// The same for a visitor whose resolver caches for the TTL, up to the end of the drill; `null` without
    /// `dns`.
    cached_visitors_waited_ms: Option<u64>,
    /// Whether a DNS service or a provider routes visitors. The times then last until new visitors reach the
    /// server.
    routed: bool,
    /// The longest outage that any node recorded.
    unserved_ms: Option<u64>,
    /// The databases that had to follow.
    databases: Vec<String>,
    /// Whether each of them was protected again on both servers.
    databases_followed: bool,
    /// How many pages were fetched on `to`.
    pages: usize,
    /// What was wrong with one of them.
    page_problem: Option<String>,
    /// The jobs that did not start, failed, or had to be killed: a clause for each.
    job_problems: Vec<String>,
    /// Why the holder has called a move off.
    called_off: Option<String>,
    /// Whether a holder was lost or overloaded before it had sent its last changes.
    cut_short: bool,
    /// Whether visitors waited longer than `--within`.
    too_slow: bool,
    /// Whether both moves succeeded within the time limit, and the pages and jobs worked.
    passed: bool,
    /// Whether a signal ended the drill early. The endpoint is still moved back.
    interrupted: bool,
    /// The number of its incident.
    incident: Option<u64>,
}

impl Document for Drill {
    const KIND: &'static str = "drill";
}

impl Outcome for Drill {
    fn text(&self, _: Paint) -> String {
        render(self)
    }

    fn exit(&self) -> Exit {
        if self.passed { Exit::Ok } else { Exit::Degraded }
    }
}

impl DrillArgs {
    /// With the default options.
    pub(super) const fn of(endpoint: Name) -> Self {
        Self { endpoint, stay: Duration::from_secs(3), within: None }
    }
}

pub(super) async fn run(session: &Session, args: &DrillArgs) -> Result<Drill, Failure> {
    session.submitter()?;
    pages::wait_until_checked(session).await;
    let (endpoint, answers) = (&args.endpoint, session.ask().await);
    let DrillPlan { from, to, at, domain, routed, pauses, databases } =
        plan(&Agreement::of(&answers), endpoint)?;
    let pages_on = |node| pages::drill::seen_on(&Agreement::of(&answers), endpoint, node);
    let (pages_before, mut page_problem) = (pages_on(from.0), None);
    let within =
        if routed || pauses { session.timeout().unwrap_or(ROUTED_WITHIN) } else { session.order_within() };
    let (visits, cached_visits) = match (at, &domain) {
        (Some(at), _) => (OutageProbe::begin(at).await, None),
        (None, Some(domain)) => progress::during("asking the name servers", visit(domain)).await.unzip(),
        (None, None) => (None, None),
    };
    let begun_unix_ms = now_unix_ms();
    let lost = |why: String| {
        Failure::Unknown(format!(
            "{endpoint} may still be on {}. Move it back with `stead move {endpoint} --to {}` ({why})",
            to.1, from.1
        ))
    };
    let mut interruption = Interruption::catch_signals(session)?;
    let begun = Instant::now();
    let sent = step(session, endpoint, order::Drill::There(to.0), &answers).await;
    let index =
        sent.map_err(|failure| if let Failure::Unknown(why) = failure { lost(why) } else { failure })?;
    let interrupted_note = format!("stead: interrupted: moving {endpoint} back to {} first", from.1);
    let mut arriving = Box::pin(arrive(session, (endpoint, &to), &databases, index, (begun, within)));
    let mut arrival = interruption.unless_received(&mut arriving).await;
    let mut interrupted = arrival.is_none();
    if interrupted {
        note(&interrupted_note);
        // A database that is on its way cannot turn round, and the mesh would drop the order to move back.
        if !databases.is_empty() {
            arrival = interruption.unless_received(&mut arriving).await;
        }
    }
    drop(arriving);
    let Arrival { there_ms, mut databases_followed, mut called_off, mut cut_short } =
        arrival.unwrap_or_default();
    let mut job_problems = Vec::new();
    if there_ms.is_some() && !interrupted {
        let stay = async {
            let arrived = Instant::now();
            if let Some(before) = &pages_before {
                let as_standby = pages_on(to.0).unwrap_or_default();
                page_problem =
                    pages::drill::problem_after_move(session, endpoint, to.0, before, as_standby).await;
            }
            if page_problem.is_none() {
                job_problems = jobs::drill::problems_after_start(session, endpoint, to.0).await;
                let rest = tokio::time::sleep(args.stay.saturating_sub(arrived.elapsed()));
                progress::during(&format!("{} serves {endpoint} for a while", to.1), rest).await;
            }
        };
        if interruption.unless_received(stay).await.is_none() {
            note(&interrupted_note);
            interrupted = true;
        }
    }
    let begun = Instant::now();
    let back = async {
        let index = step(session, endpoint, order::Drill::Back(from.0), &answers).await?;
        let outcome = handover(session, endpoint, from.0, index).await;
        cut_short |= outcome == Some(moves::Outcome::CutShort);
        if let Some(moves::Outcome::CalledOff(why)) = outcome {
            (called_off, databases_followed) = (Some(why), false);
            return Ok(None);
        }
        let back_ms = is_served_within(session, endpoint, from.0, within).await.then(|| ms(begun.elapsed()));
        databases_followed &=
            back_ms.is_some() && !interrupted && are_protected_on(session, &databases, &from.1).await;
        Ok(back_ms)
    };
    let Some(back) = interruption.unless_received(back).await else {
        return Err(lost("interrupted while moving it back".into()));
    };
    let back_ms = back.map_err(|failure: Failure| lost(failure.to_string()))?;
    if let (Some(visits), Some(_)) = (&visits, &cached_visits) {
        // The visitor must resolve the name once more to reach the original holder.
        visits.is_answered_within(RESOLVED_WITHIN).await;
    }
    let end = async |visits: Option<OutageProbe>| Some(visits?.end().await);
    let (waited, cached_waited) = tokio::join!(end(visits), end(cached_visits));
    // The probe only connects, and a forwarder or the error page accepts that at once.
    let paused = there_ms.max(back_ms).filter(|_| pauses).map(Duration::from_millis).unwrap_or_default();
    let [waited, cached_waited] = [waited, cached_waited].map(|waited| Some(waited?.max(paused)));
    // With DNS failover or without a visitor, `--within` limits the time until new visitors reach the server.
    let longest =
        at.and(waited).or_else(|| there_ms.max(back_ms).filter(|_| routed).map(Duration::from_millis));
    let too_slow = longest > args.within.or(longest);
    let has_moved_twice = there_ms.is_some() && back_ms.is_some() && !interrupted;
    if has_moved_twice {
        job_problems.extend(jobs::drill::problems_after_start(session, endpoint, from.0).await);
    }
    let answers = session.ask_again().await;
    if has_moved_twice {
        job_problems.extend(jobs::drill::problems_after_stop(
            &Agreement::of(&answers),
            endpoint,
            [from.0, to.0],
        ));
    }
    let result = Drill {
        endpoint: endpoint.to_string(),
        from: from.1,
        to: to.1,
        there_ms,
        back_ms,
        visitors_waited_ms: waited.map(ms),
        cached_visitors_waited_ms: cached_waited.map(ms),
        routed,
        unserved_ms: super::report::unserved_ms(session, &answers, endpoint, begun_unix_ms).await,
        databases_followed: databases_followed || databases.is_empty(),
        databases,
        pages: pages_before.map_or(0, |seen| seen.pages.len()),
        passed: databases_followed
            && page_problem.is_none()
            && job_problems.is_empty()
            && there_ms.is_some()
            && back_ms.is_some()
            && !too_slow
            && !cut_short,
        too_slow,
        page_problem,
        job_problems,
        called_off,
        cut_short,
        interrupted,
        incident: incident(&answers, endpoint),
    };
    record(session, endpoint, &result, &answers).await?;
    Ok(result)
}

async fn record(
    session: &Session,
    endpoint: &Name,
    result: &Drill,
    answers: &Answers,
) -> Result<(), Failure> {
    let has_prices = Agreement::of(answers).state().is_some_and(|state| state.version >= placement::SINCE);
    if let Some((there_ms, back_ms)) =
        result.there_ms.zip(result.back_ms).filter(|_| has_prices && result.passed)
    {
        let price_ms = there_ms.midpoint(back_ms).try_into().unwrap_or(u32::MAX);
        step(session, endpoint, order::Drill::Price(price_ms), answers).await?;
    }
    step(session, endpoint, order::Drill::Over(render(result).trim_end().into()), answers).await.map(drop)
}

/// How the move to the other server has ended.
#[derive(Default)]
struct Arrival {
    there_ms: Option<u64>,
    databases_followed: bool,
    called_off: Option<String>,
    cut_short: bool,
}

async fn arrive(
    session: &Session,
    (endpoint, to): (&Name, &(NodeId, String)),
    databases: &[String],
    order: Option<u64>,
    (begun, within): (Instant, Duration),
) -> Arrival {
    let outcome = handover(session, endpoint, to.0, order).await;
    let mut arrival = Arrival { cut_short: outcome == Some(moves::Outcome::CutShort), ..Arrival::default() };
    if let Some(moves::Outcome::CalledOff(why)) = outcome {
        arrival.called_off = Some(why);
    } else if is_served_within(session, endpoint, to.0, within).await {
        arrival.there_ms = Some(ms(begun.elapsed()));
        arrival.databases_followed = are_protected_on(session, databases, &to.1).await;
    }
    arrival
}

/// Starts two visitors: one without a DNS cache, and one that caches for the whole TTL.
async fn visit((dns, host, port): &(Dns, String, u16)) -> Option<(OutageProbe, OutageProbe)> {
    let (ttl, dns) = (Duration::from_secs(dns.ttl_s.into()), dns.clone());
    let name_servers = tokio::task::spawn_blocking(move || NameServers::find(&dns)).await.ok()?.ok()?;
    let fresh = OutageProbe::by_name(name_servers.clone(), host, *port, RESOLVE_EVERY).await?;
    Some((fresh, OutageProbe::by_name(name_servers, host, *port, ttl).await?))
}

/// Returns its log index.
async fn step(
    session: &Session,
    endpoint: &Name,
    step: order::Drill,
    answers: &Answers,
) -> Result<Option<u64>, Failure> {
    Ok(order(session, Act::Drill { endpoint: endpoint.clone(), step }, answers, String::new()).await?.index)
}

/// Waits while the holder stops its jobs and sends its last changes.
async fn handover(
    session: &Session,
    endpoint: &Name,
    to: NodeId,
    order: Option<u64>,
) -> Option<moves::Outcome> {
    let answers = session.ask_again().await;
    if Agreement::of(&answers).state()?.site.files.is_empty() {
        return None;
    }
    Move { endpoint: endpoint.clone(), to }.wait(session, order).await
}

async fn is_served_within(session: &Session, endpoint: &Name, node: NodeId, within: Duration) -> bool {
    let is_served = |agreement: &Agreement<'_>| {
        let holding = agreement.holding(endpoint);
        let Some(site) = agreement.state().map(|state| &state.site) else { return false };
        // A cold standby counts as healthy until it holds the endpoint.
        let has_started = site.endpoints.get(endpoint).zip(agreement.recent_report_of(node)).is_some_and(
            |(spec, report)| serves(report, spec) && (report.holds(endpoint) || !site.is_cold(spec)),
        );
        let is_primary = |name| {
            agreement
                .recent_report_of(node)
                .and_then(|report| report.database(name))
                .is_some_and(|seen| seen.stage == Stage::Primary)
        };
        holding.agreed
            && site.direct_databases(endpoint).all(is_primary)
            && holding.serving == [node].into()
            && has_started
            && view::routes_to(agreement, endpoint, node)
    };
    let what = format!("waiting until the other server serves {endpoint}");
    until_within(session, within, &what, is_served).await
}

async fn are_protected_on(session: &Session, databases: &[String], primary: &str) -> bool {
    let are_there = |agreement: &Agreement<'_>| {
        let all = database::view::databases(agreement);
        let mut wanted = all.iter().filter(|database| databases.contains(&database.name));
        wanted.all(|database| {
            database.state == DatabaseState::Protected && database.primary.as_deref() == Some(primary)
        })
    };
    let what = format!("waiting until {} is protected on {primary}", databases.join(", "));
    databases.is_empty() || until_within(session, PROTECTED_WITHIN, &what, are_there).await
}

/// The databases that move with the endpoint between these servers. The error says why one would stay behind.
fn following(state: &State, endpoint: &Name, from: &Member, to: &Member) -> Result<Vec<String>, String> {
    let moving = state.site.databases.iter().filter(|(_, spec)| {
        spec.endpoint.as_ref() == Some(endpoint) && spec.on.contains(&from.name) && spec.on.contains(&to.name)
    });
    let ready = |name: &Name| match state.databases.get(name) {
        Some(record) if record.primary != from.id => Err(format!(
            "the primary of {name} is on {}, so a drill would not test it. It returns to {} within {}",
            state.name_of(record.primary),
            from.name,
            span(FAILBACK_AFTER.as_ms())
        )),
        Some(record) if record.synced.contains(&to.id) => Ok(name.to_string()),
        Some(_) | None => {
            Err(format!("{} has no synchronous copy of {name}, so a drill would not test it", to.name))
        }
    };
    moving.map(|(name, _)| ready(name)).collect()
}

fn incident(answers: &Answers, endpoint: &Name) -> Option<u64> {
    let agreement = Agreement::of(answers);
    Some(agreement.state()?.incidents.open(&IncidentKind::Drill(endpoint.clone()))?.id)
}

struct DrillPlan {
    from: (NodeId, String),
    to: (NodeId, String),
    /// The address to visit, if the endpoint has a fixed address and a port.
    at: Option<SocketAddr>,
    /// The DNS service, host name and port, if the endpoint has no fixed address.
    domain: Option<(Dns, String, u16)>,
    /// Whether visitors are routed by a DNS service or a provider.
    routed: bool,
    /// Whether nobody serves while the last changes are sent, or the application starts.
    pauses: bool,
    databases: Vec<String>,
}

/// Chooses the two nodes. Fails unless both can serve the endpoint and the mesh is healthy.
fn plan(agreement: &Agreement<'_>, endpoint: &Name) -> Result<DrillPlan, Failure> {
    let refused =
        |why: String| Failure::Failed(format!("{}. Nothing was changed.", why.trim_end_matches('.')));
    let state = agreement.state().ok_or_else(|| refused("no server answers".into()))?;
    let spec = state.site.endpoints.get(endpoint);
    let spec = spec.ok_or_else(|| Failure::Usage(format!("there is no endpoint {endpoint}")))?;
    if let Some(name) =
        state.site.files_written_by(endpoint).next().filter(|_| state.version < handover::SINCE)
    {
        return Err(refused(format!(
            "until all servers are upgraded, each move can set the last changes of {name} aside"
        )));
    }
    let shown = view::mesh(agreement);
    if shown.health != Health::Ok {
        let why = shown.advice.first().cloned().unwrap_or_else(|| "`stead status` shows why".into());
        return Err(refused(format!("cannot run a drill while the mesh is unhealthy: {why}")));
    }
    if let Some(problem) = pages::drill::known_problem(agreement, endpoint) {
        return Err(refused(format!("cannot run a drill while a page is wrong: {problem}")));
    }
    let holding = agreement.holding(endpoint);
    let holder = holding.holder.filter(|_| holding.agreed).and_then(|holder| state.members.get(&holder));
    let holder = holder
        .ok_or_else(|| refused(format!("the voters do not confirm that any server serves {endpoint}")))?;
    let against = view::unfit(agreement, holder, spec);
    if !against.is_empty() {
        let why = against.join("; it ");
        return Err(refused(format!("{} could not take {endpoint} back: it {why}", holder.name)));
    }
    let candidates = view::why(agreement, endpoint).map(|why| why.candidates).unwrap_or_default();
    let next = candidates.iter().find(|candidate| candidate.verdict == Verdict::Next);
    let next = next.and_then(|next| state.member_named(&next.node));
    let next = next.ok_or_else(|| {
        refused(format!(
            "no server could take {endpoint} over from {}: `stead why {endpoint}` shows why",
            holder.name
        ))
    })?;
    // The address behind a name changes with the drill.
    let has_address = !matches!(spec.driver, Driver::Dns(_) | Driver::Tunnel(_));
    let at = spec.ports.first().filter(|_| has_address).map(|port| SocketAddr::new(spec.address, *port));
    let domain = spec.domain().filter(|_| !has_address).zip(spec.ports.first());
    let routed = spec.driver.is_routed();
    Ok(DrillPlan {
        from: (holder.id, holder.name.to_string()),
        to: (next.id, next.name.to_string()),
        at,
        domain: domain.map(|((dns, host), port)| (dns.clone(), host.into(), *port)),
        routed,
        pauses: state.site.is_cold(spec)
            || spec.connector().is_some()
            || state.site.direct_databases(endpoint).next().is_some()
            || state.site.files_written_by(endpoint).next().is_some(),
        databases: following(state, endpoint, holder, next).map_err(refused)?,
    })
}

/// This text is also stored in the incident.
fn render(drill: &Drill) -> String {
    let Drill { endpoint, from, to, there_ms, back_ms, visitors_waited_ms, unserved_ms, .. } = drill;
    let mut text = match (there_ms, back_ms) {
        (_, Some(back)) if drill.interrupted => {
            format!("the drill was interrupted; {endpoint} returned to {from} within {back} ms")
        }
        (Some(there), Some(back)) => {
            format!("{endpoint} moved from {from} to {to} in {there} ms{HAS_RETURNED}{back} ms")
        }
        (None, Some(_)) => format!("{to} did not take {endpoint} over in time; {from} serves it again"),
        (_, None) => format!("{endpoint} did not return to {from}: run `stead move {endpoint} --to {from}`"),
    };
    if drill.routed && back_ms.is_some() {
        text.push_str(", until new visitors reached the server");
    }
    if drill.too_slow {
        text.push_str(&format!("; {TOO_SLOW}"));
    }
    if let Some(why) = &drill.called_off {
        text.push_str(&format!("; the move was called off: {why}"));
    }
    if drill.cut_short {
        text.push_str(&format!("; {CUT_SHORT}, so its last changes may be missing: see `stead status`"));
    }
    if !drill.job_problems.is_empty() {
        text.push_str(&format!("; {JOB_FAILED}: {}", drill.job_problems.join("; ")));
    }
    if let Some(problem) = &drill.page_problem {
        text.push_str(&format!("; {WRONG_PAGE} on {to}: {problem}"));
    }
    match (drill.databases.join(", "), drill.databases_followed) {
        // After an interrupt, nobody has waited for them.
        (names, _) if names.is_empty() || drill.interrupted => {}
        (names, true) => text.push_str(&format!("; database {names} followed both times")),
        (names, false) => text.push_str(&format!("; database {names} {DATABASE_STAYED}: see `stead status`")),
    }
    match visitors_waited_ms {
        Some(waited) => text.push_str(&format!("; visitors from this machine waited at most {waited} ms")),
        None => text.push_str("; this machine cannot reach its address"),
    }
    if let Some(waited) = drill.cached_visitors_waited_ms {
        text.push_str(&format!(", or {waited} ms if their resolver kept the old address"));
    }
    if let Some(unserved) = unserved_ms {
        text.push_str(&format!("; according to the servers, it was not served for {unserved} ms"));
    }
    text.push_str(".\n");
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::stored_text::drill::has_worked;

    #[test]
    fn the_stored_result_of_a_drill_that_was_too_slow_called_off_or_cut_short_is_no_success() {
        let good = Drill { there_ms: Some(900), back_ms: Some(900), ..Drill::default() };
        let slow = Drill { too_slow: true, ..good.clone() };
        let called_off = Drill { there_ms: None, called_off: Some("why".into()), ..good.clone() };
        let cut_short = Drill { cut_short: true, ..good.clone() };
        let all = [good, slow, called_off, cut_short];
        assert_eq!(all.map(|drill| has_worked(&render(&drill))), [true, false, false, false]);
    }

    #[test]
    fn a_drill_in_which_a_unit_was_killed_names_it_and_is_no_success() {
        let job_problems = vec!["on web2, supervisor.service did not stop in time, and was killed".into()];
        let text =
            render(&Drill { there_ms: Some(900), back_ms: Some(900), job_problems, ..Drill::default() });
        assert!(text.contains("supervisor.service") && !has_worked(&text), "{text}");
    }
}
