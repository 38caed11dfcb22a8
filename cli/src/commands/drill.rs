//! `stead drill`: moves an endpoint to the next node and back, for real, and says what visitors noticed.
//!
//! **Invariant.** It begins only if the way back is sure, and once it has begun it ends with the order that brings the
//! endpoint back, whatever came of the way there, and also when it is interrupted or its terminal is closed. If this machine
//! dies instead, the incident has the command that does it.

use super::orders::{order, until_within};
use super::session::{Interruption, Session};
use crate::agreement::{Agreement, Answers};
use crate::args::DrillArgs;
use crate::exit::{Exit, Failure};
use crate::json::Drill;
use crate::output::note;
use crate::view::{self, Drilled};
use crate::visits::Visits;
use crate::words::now_unix_ms;
use crate::{progress, render};
use std::time::{Duration, Instant};
use stead_node::dns::Authorities;
use stead_proto::dns::Dns;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::Matter;
use stead_proto::order::{self, Act};

/// How long new visitors may take to reach a server where a DNS service or a provider routes them.
const ROUTED_WITHIN: Duration = Duration::from_secs(60);
/// How often a visitor without a cache asks the name servers.
const RESOLVE_EVERY: Duration = Duration::from_millis(200);

pub(super) async fn run(session: &Session, args: &DrillArgs) -> Result<Exit, Failure> {
    session.orderer()?;
    let (endpoint, answers) = (&args.endpoint, session.ask().await);
    let Drilled { from, to, at, domain, routed } = view::drilled(&Agreement::of(&answers), endpoint)?;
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
        there_ms = served(session, endpoint, to.0, within).await.then(|| ms(begun.elapsed()));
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
        Ok(served(session, endpoint, from.0, within).await.then(|| ms(begun.elapsed())))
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
    let over = order::Drill::Over(render::drill(&told).trim_end().into());
    order(session, Act::Drill { endpoint: endpoint.clone(), step: over }, &answers, String::new()).await?;
    session.output.document(&told, render::drill)?;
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
async fn served(session: &Session, endpoint: &Name, node: NodeId, within: Duration) -> bool {
    let serves = |agreement: &Agreement<'_>| {
        let holding = agreement.holding(endpoint);
        holding.agreed && holding.serving == [node].into() && view::routes_to(agreement, endpoint, node)
    };
    let what = format!("waiting until the other server serves {endpoint}");
    until_within(session, within, &what, serves).await
}

fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

fn incident(answers: &Answers, endpoint: &Name) -> Option<u64> {
    let agreement = Agreement::of(answers);
    Some(agreement.state()?.incidents.open(&Matter::Drill(endpoint.clone()))?.id)
}
