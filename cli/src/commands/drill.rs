//! `stead drill`: moves an endpoint to the next node and back, for real, and says what visitors noticed.
//!
//! **Invariant.** It begins only if the way back is sure, and once it has begun it ends with the order that brings the
//! endpoint back, whatever came of the way there, and also when it is interrupted or its terminal is closed. If this machine
//! dies instead, the incident has the command that does it.

use super::shared::change::{order, until_within};
use super::shared::session::{Interruption, Session, ms};
use crate::agreement::{Agreement, Answers};
use crate::arg_values::time;
use crate::exit::{Exit, Failure};
use crate::json::{Document, Health};
use crate::output::note;
use crate::visits::Visits;
use crate::words::now_unix_ms;
use crate::{progress, view};
use clap::Args;
use serde::Serialize;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use stead_node::dns::Authorities;
use stead_proto::dns::Dns;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::Matter;
use stead_proto::order::{self, Act};
use stead_proto::site::Driver;

/// How long new visitors may take to reach a server where a DNS service or a provider routes them.
const ROUTED_WITHIN: Duration = Duration::from_secs(60);
/// How often a visitor without a cache asks the name servers.
const RESOLVE_EVERY: Duration = Duration::from_millis(200);

/// Test failover for real: move an endpoint away and back
///
/// Needs the role caretaker or admin.
#[derive(Debug, Args)]
#[command(after_long_help = "\
It moves the endpoint to the next server for a moment, and then back. Meanwhile it connects to the site every 20 ms from this
machine, and reports how long visitors waited. An incident records the result. If the mesh has a problem, if the endpoint is being
moved already, or if it could not return, the command is refused and moves nothing. Ctrl-C ends it early, and moves the endpoint back
first.

Exit codes: 0 if the endpoint moved there and back; 3 if that took too long, or visitors waited longer than --within; 1 if it was
refused. So you can run it regularly, with cron for example:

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
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Drill {
    /// Which endpoint.
    endpoint: String,
    /// Where it is at home.
    from: String,
    /// Where it was moved.
    to: String,
    /// Until the other one served, from the order on; `null` if it never did.
    there_ms: Option<u64>,
    /// Until it was served at home again; `null` if that did not come about.
    back_ms: Option<u64>,
    /// How long a visitor from here would have waited at most; `null` if the address cannot be reached from here.
    visitors_waited_ms: Option<u64>,
    /// The same, until the end of the drill, for one whose resolver keeps answers for their TTL; `null` without `dns`.
    cached_visitors_waited_ms: Option<u64>,
    /// Whether a DNS service or a provider routes its visitors: the times above are until new ones reach the server.
    routed: bool,
    /// For how long nobody served it, as the node saw that saw most of it.
    unserved_ms: Option<u64>,
    /// Whether it went there and back, within the time that was allowed.
    passed: bool,
    /// Whether it was cut short from outside; it is moved back all the same.
    interrupted: bool,
    /// The number of its incident.
    incident: Option<u64>,
}

impl Document for Drill {
    const KIND: &'static str = "drill";
}

pub(super) async fn run(session: &Session, args: &DrillArgs) -> Result<Exit, Failure> {
    session.orderer()?;
    let (endpoint, answers) = (&args.endpoint, session.ask().await);
    let Drilled { from, to, at, domain, routed } = drilled(&Agreement::of(&answers), endpoint)?;
    let within = if routed { session.timeout().unwrap_or(ROUTED_WITHIN) } else { session.order_within() };
    let (visits, cached_visits) = match (at, &domain) {
        (Some(at), _) => (Visits::begin(at).await, None),
        (None, Some(domain)) => progress::during("asking the name servers", visit(domain)).await.unzip(),
        (None, None) => (None, None),
    };
    let begun_unix_ms = now_unix_ms();
    let lost = |why: String| {
        Failure::Unknown(format!(
            "{endpoint} may still be at {}: `stead move {endpoint} --to {}` brings it back ({why})",
            to.1, from.1
        ))
    };
    let mut interruption = Interruption::instead_of_the_end(session)?;
    let begun = Instant::now();
    let sent = step(session, endpoint, order::Drill::There(to.0), &answers).await;
    sent.map_err(|failure| if let Failure::Unknown(why) = failure { lost(why) } else { failure })?;
    let mut there_ms = None;
    let stay = async {
        there_ms = is_served_within(session, endpoint, to.0, within).await.then(|| ms(begun.elapsed()));
        if there_ms.is_some() {
            let what = format!("{} serves {endpoint} for a while", to.1);
            progress::during(&what, tokio::time::sleep(args.stay)).await;
        }
    };
    let interrupted = tokio::select! {
        () = stay => false,
        () = interruption.comes() => true,
    };
    if interrupted {
        note(&format!("stead: interrupted: {endpoint} goes back to {} first", from.1));
    }
    let begun = Instant::now();
    let back = async {
        step(session, endpoint, order::Drill::Back(from.0), &answers).await?;
        Ok(is_served_within(session, endpoint, from.0, within).await.then(|| ms(begun.elapsed())))
    };
    let back_ms = tokio::select! {
        back = back => back.map_err(|failure: Failure| lost(failure.to_string()))?,
        () = interruption.comes() => return Err(lost("interrupted on the way back".into())),
    };
    if cached_visits.is_some() {
        // The visitor has to ask the name servers once more to find the way back.
        tokio::time::sleep(3 * RESOLVE_EVERY).await;
    }
    let end = async |visits: Option<Visits>| Some(visits?.end().await);
    let (waited, cached_waited) = tokio::join!(end(visits), end(cached_visits));
    // By name, or without a visitor, the limit is on the time until new visitors reach the server.
    let longest =
        at.and(waited).or_else(|| there_ms.max(back_ms).filter(|_| routed).map(Duration::from_millis));
    let answers = session.ask_again().await;
    let told = Drill {
        endpoint: endpoint.to_string(),
        from: from.1,
        to: to.1,
        there_ms,
        back_ms,
        visitors_waited_ms: waited.map(ms),
        cached_visitors_waited_ms: cached_waited.map(ms),
        routed,
        unserved_ms: super::report::unserved_ms(session, &answers, endpoint, begun_unix_ms).await,
        passed: !interrupted && there_ms.is_some() && back_ms.is_some() && longest <= args.within.or(longest),
        interrupted,
        incident: incident(&answers, endpoint),
    };
    let over = order::Drill::Over(render(&told).trim_end().into());
    order(session, Act::Drill { endpoint: endpoint.clone(), step: over }, &answers, String::new()).await?;
    session.output.document(&told, render)?;
    Ok(if told.passed { Exit::Ok } else { Exit::Degraded })
}

/// A visitor whose resolver keeps nothing, and one whose resolver keeps each answer for the whole TTL.
async fn visit((dns, host, port): &(Dns, String, u16)) -> Option<(Visits, Visits)> {
    let (ttl, dns) = (Duration::from_secs(dns.ttl_s.into()), dns.clone());
    let authorities = tokio::task::spawn_blocking(move || Authorities::find(&dns)).await.ok()?.ok()?;
    let fresh = Visits::by_name(authorities.clone(), host, *port, RESOLVE_EVERY).await?;
    Some((fresh, Visits::by_name(authorities, host, *port, ttl).await?))
}

async fn step(
    session: &Session,
    endpoint: &Name,
    step: order::Drill,
    answers: &Answers,
) -> Result<(), Failure> {
    order(session, Act::Drill { endpoint: endpoint.clone(), step }, answers, String::new()).await.map(drop)
}

/// Whether `node` comes to serve it in time.
async fn is_served_within(session: &Session, endpoint: &Name, node: NodeId, within: Duration) -> bool {
    let serves = |agreement: &Agreement<'_>| {
        let holding = agreement.holding(endpoint);
        holding.agreed && holding.serving == [node].into() && view::routes_to(agreement, endpoint, node)
    };
    let what = format!("waiting until the other server serves {endpoint}");
    until_within(session, within, &what, serves).await
}

fn incident(answers: &Answers, endpoint: &Name) -> Option<u64> {
    let agreement = Agreement::of(answers);
    Some(agreement.state()?.incidents.open(&Matter::Drill(endpoint.clone()))?.id)
}

/// A drill that may begin.
struct Drilled {
    from: (NodeId, String),
    to: (NodeId, String),
    /// Where visitors find it, if it has an address and says a port.
    at: Option<SocketAddr>,
    /// The DNS service, the name and the port, if visitors find it by name alone.
    domain: Option<(Dns, String, u16)>,
    /// Whether visitors are routed by a DNS service or a provider.
    routed: bool,
}

/// Refuses whenever the way there or the way back is not sure.
fn drilled(agreement: &Agreement<'_>, endpoint: &Name) -> Result<Drilled, Failure> {
    let refused =
        |why: String| Failure::Failed(format!("{}. Nothing was ordered.", why.trim_end_matches('.')));
    let state = agreement.state().ok_or_else(|| refused("nobody answers".into()))?;
    let spec = state.site.endpoints.get(endpoint);
    let spec = spec.ok_or_else(|| Failure::Usage(format!("there is no endpoint {endpoint}")))?;
    let shown = view::mesh(agreement);
    if shown.health != Health::Ok {
        let why = shown.advice.first().cloned().unwrap_or_else(|| "`stead status` says why".into());
        return Err(refused(format!("the mesh is not well, so this is no time for a drill: {why}")));
    }
    let holding = agreement.holding(endpoint);
    let holder = holding.holder.filter(|_| holding.agreed).and_then(|holder| state.members.get(&holder));
    let holder = holder.ok_or_else(|| refused(format!("nobody serves {endpoint} for sure")))?;
    let against = view::unfit(agreement, holder, spec);
    if !against.is_empty() {
        let why = against.join("; it ");
        return Err(refused(format!("{} could not take {endpoint} back: it {why}", holder.name)));
    }
    let candidates = view::why(agreement, endpoint).map(|why| why.candidates).unwrap_or_default();
    let next = candidates.iter().find(|candidate| candidate.verdict == "next");
    let next = next.and_then(|next| state.member_named(&next.node));
    let next = next.ok_or_else(|| {
        refused(format!(
            "nobody could take {endpoint} over from {}: `stead why {endpoint}` says why",
            holder.name
        ))
    })?;
    // The address behind a name changes with the drill.
    let has_address = !matches!(spec.driver, Driver::Dns(_));
    let at = spec.ports.first().filter(|_| has_address).map(|port| SocketAddr::new(spec.address, *port));
    let domain = spec.domain().filter(|_| !has_address).zip(spec.ports.first());
    let routed = !matches!(spec.driver, Driver::Vip | Driver::Exec(_));
    Ok(Drilled {
        from: (holder.id, holder.name.to_string()),
        to: (next.id, next.name.to_string()),
        at,
        domain: domain.map(|((dns, host), port)| (dns.clone(), host.into(), *port)),
        routed,
    })
}

/// The lines, which are also what the incident says.
fn render(drill: &Drill) -> String {
    let Drill { endpoint, from, to, there_ms, back_ms, visitors_waited_ms, unserved_ms, .. } = drill;
    let mut text = match (there_ms, back_ms) {
        (_, Some(back)) if drill.interrupted => {
            format!("the drill was interrupted; {endpoint} returned to {from} within {back} ms")
        }
        (Some(there), Some(back)) => {
            format!("{endpoint} moved from {from} to {to} in {there} ms, and back in {back} ms")
        }
        (None, Some(_)) => format!("{to} did not take {endpoint} over in time; {from} serves it again"),
        (_, None) => format!("{endpoint} did not return to {from}: run `stead move {endpoint} --to {from}`"),
    };
    if drill.routed {
        text.push_str(", until new visitors reached the server");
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
