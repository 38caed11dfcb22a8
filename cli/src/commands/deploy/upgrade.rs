//! `stead deploy --upgrade`: a rolling upgrade.
//!
//! **Invariant.** One server at a time; holders come last, and are drained first unless they keep their endpoints
//! during a restart. The upgrade continues only when that server is healthy again.
//! Otherwise the server is rolled back and the upgrade stops.

use super::program::{digests, hash};
use super::server::Server;
use super::upgrader::{Vouching, ask_majority};
use crate::agreement::{Agreement, Answers};
use crate::commands::shared::change::{ask_until, holds_nothing, is_free, until_within};
use crate::commands::shared::moves::{DECIDED_WITHIN, Move};
use crate::commands::shared::session::Session;
use crate::exit::Failure;
use crate::output::note;
use crate::progress;
use crate::words::now_unix_ms;
use std::time::Duration;
use stead_deploy::servers::steps::{self, File};
use stead_deploy::servers::{PROGRAM_NEW, UNIT_TEXT};
use stead_proto::id::NodeId;
use stead_proto::inventory::serves;
use stead_proto::mesh::survives_restart;
use stead_proto::order::Act;
use tokio::time::{Instant, sleep};

/// How long a server may take to become healthy after its restart.
const HEALTHY_WITHIN: Duration = Duration::from_secs(30);
/// How long it must then stay healthy.
const HEALTHY_FOR: Duration = Duration::from_secs(2);
/// After this many restarts, the upgrade of a server has failed.
const RESTARTS_MAX: u64 = 3;
const DRAIN_WITHIN: Duration = Duration::from_secs(20);
const ORDER_WITHIN: Duration = Duration::from_secs(10);
const POLL_EVERY: Duration = Duration::from_millis(200);

/// Refuses what no wait would mend.
pub(super) fn check(servers: &[Server]) -> Result<(), Failure> {
    let outdated = || servers.iter().filter(|server| server.is_outdated());
    if let Some(stopped) = outdated().find(|server| !server.survey.runs_stead()) {
        return Err(Failure::Failed(format!(
            "no agent runs on {}: start it first (`stead deploy` without --upgrade)",
            stopped.target.name
        )));
    }
    if let Some(packaged) = outdated().find(|server| server.survey.fact("program").is_empty()) {
        return Err(Failure::Failed(format!(
            "stead on {} was installed from a package. Upgrade it there with `apt install ./stead.deb`",
            packaged.target.name
        )));
    }
    Ok(())
}

pub(super) async fn run(
    servers: &mut [Server],
    session: &Session,
    vouching: Vouching,
) -> Result<(), Failure> {
    let digests = digests(servers.iter().map(|server| &*server.program));
    let mut left: Vec<&mut Server> = servers.iter_mut().filter(|server| server.is_outdated()).collect();
    let mut announced = false;
    while !left.is_empty() {
        let answers = ask_majority(session).await?;
        let agreement = Agreement::of(&answers);
        if let Some(unknown) = left.iter().find(|server| id(&agreement, server).is_none()) {
            return Err(Failure::Usage(format!(
                "the mesh has no server {}: `stead nodes` lists the names; write NAME=DESTINATION",
                unknown.target.name
            )));
        }
        if vouching == Vouching::Announce && !std::mem::replace(&mut announced, true) {
            order(session, Act::ExpectFiles(digests.clone())).await?;
        }
        let idle = left
            .iter()
            .position(|server| id(&agreement, server).is_some_and(|id| holds_nothing(&agreement, id)));
        let server = left.remove(idle.unwrap_or(0));
        upgrade_server(server, session, &answers).await?;
    }
    Ok(())
}

async fn upgrade_server(server: &mut Server, session: &Session, answers: &Answers) -> Result<(), Failure> {
    let name = server.target.name.clone();
    let agreement = Agreement::of(answers);
    let node =
        id(&agreement, server).ok_or_else(|| Failure::Failed(format!("{name} is no longer in the mesh")))?;
    let drains = !holds_nothing(&agreement, node) && !restarts_in_place(&agreement, node);
    if drains {
        note(&format!(
            "{name}: moving its endpoints away; if this is interrupted, run `stead undrain {name}`"
        ));
        for planned in Move::all_from(&agreement, node)? {
            carry_out(session, &planned).await?;
        }
        drain(session, node, true).await?;
        let what = format!("waiting until {name} holds no endpoint");
        if !until_within(session, DRAIN_WITHIN, &what, |agreement| is_free(agreement, node)).await {
            drain(session, node, false).await?;
            return Err(Failure::Failed(format!(
                "no other server can take over the endpoints of {name}. Nothing was changed on it"
            )));
        }
    }
    let program = server.program.clone();
    let file = File { path: PROGRAM_NEW, bytes: &program.bytes, hash: &program.hash, mode: "755" };
    let put = steps::upgrade(&server.host, &file, &hash(UNIT_TEXT.as_bytes())).await;
    let well = match &put {
        Ok(()) => becomes_healthy(session, node, server).await,
        Err(_) => false,
    };
    if well {
        server.changed.push("program");
        note(&format!("{name}: upgraded"));
        return if drains { drain(session, node, false).await } else { Ok(()) };
    }
    let why = match put {
        Err(error) => error.to_string(),
        Ok(()) => format!(
            "{name} is unhealthy with the new program:\n{}",
            steps::journal(&server.host).await.trim_end()
        ),
    };
    let back = steps::roll_back_binary(&server.host, server.survey.fact("program")).await;
    let back = match back {
        Err(error) => format!("the rollback failed, too: {error}"),
        Ok(()) if becomes_healthy(session, node, server).await => {
            if drains {
                drain(session, node, false).await?;
            }
            format!("{name} runs the old program again, and is healthy")
        }
        Ok(()) => format!("{name} runs the old program again, but is still unhealthy: check that server"),
    };
    Err(Failure::Failed(format!("{why}\n{back}. No other server was touched.")))
}

/// Whether `node` keeps its endpoints during a restart, and another server takes each over if the new program fails.
fn restarts_in_place(agreement: &Agreement<'_>, node: NodeId) -> bool {
    let (Some(state), Some(status)) = (agreement.state(), agreement.status_of(node)) else { return false };
    let mut held =
        state.site.endpoints.iter().filter(|(name, _)| agreement.holding(name).serving.contains(&node));
    held.all(|(_, spec)| {
        let others = state.candidates().into_iter().filter(|other| *other != node);
        survives_restart(state.version, &status.own.gate, spec)
            && others.filter_map(|other| agreement.status_of(other)).any(|other| serves(&other.own, spec))
    })
}

async fn drain(session: &Session, node: NodeId, drained: bool) -> Result<(), Failure> {
    order(session, Act::Drain { node, drained }).await.map(drop)
}

async fn carry_out(session: &Session, planned: &Move) -> Result<(), Failure> {
    let index = order(session, planned.act()).await?;
    let is_decided = |agreement: &Agreement<'_>| planned.outcome(agreement, index).is_some();
    let answers = ask_until(session, DECIDED_WITHIN, "waiting for the move", is_decided).await;
    planned.result_of(answers.and_then(|answers| planned.outcome(&Agreement::of(&answers), index)))
}

/// Returns its log index.
async fn order(session: &Session, act: Act) -> Result<Option<u64>, Failure> {
    let answers = ask_majority(session).await?;
    let ordered = session.submitter()?.submit(act, &answers, now_unix_ms(), ORDER_WITHIN).await;
    ordered.map(|committed| committed.index).map_err(|error| Failure::Failed(error.to_string()))
}

/// Waits until a server is healthy and agrees with the majority for [`HEALTHY_FOR`]. Gives up early on a crash
/// loop.
async fn becomes_healthy(session: &Session, node: NodeId, server: &Server) -> bool {
    let (end, mut since) = (Instant::now() + HEALTHY_WITHIN, None);
    let agrees = |agreement: &Agreement<'_>| {
        let unwell =
            |status: &stead_proto::admin::Status| !status.own.unwell.is_empty() || status.waiting.is_some();
        agreement.quorum
            && agreement.agreeing.contains(&node)
            && agreement.status_of(node).is_some_and(|status| !unwell(status))
    };
    let look = async {
        while Instant::now() < end {
            let answers = session.ask_again().await;
            if !agrees(&Agreement::of(&answers)) {
                since = None;
                if steps::restarts(&server.host).await >= RESTARTS_MAX {
                    return false;
                }
            } else if since.get_or_insert_with(Instant::now).elapsed() >= HEALTHY_FOR {
                return true;
            }
            sleep(POLL_EVERY).await;
        }
        false
    };
    progress::during(&format!("waiting until {} is healthy", server.target.name), look).await
}

fn id(agreement: &Agreement<'_>, server: &Server) -> Option<NodeId> {
    Some(agreement.state()?.member_named(server.target.name.as_str())?.id)
}
