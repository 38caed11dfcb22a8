//! This node's part in a rebuild: as the builder it creates the machine, and as the new server it fetches its secrets.
//!
//! **Invariant.** The ticket's key follows from the builder's key and the rebuild, so a restart changes nothing.

mod error;
pub(crate) mod secrets;
pub(crate) mod user_data;

use std::time::Duration;

use error::Error;
use stead_proto::admin::{Answer, Request};
use stead_proto::features::rebuild::spec::ServerSource;
use stead_proto::features::rebuild::{Rebuild, RebuildSeen, RebuildStage};
use stead_proto::id::NodeId;
use stead_proto::mesh::Observation;
use stead_proto::roster::{Member, bounded_text};
use stead_proto::state::State;
use stead_proto::state::ticket::Ticket;

use crate::base::identity::Identity;
use crate::base::replace;
use crate::features::{Context, blocking};
use crate::{log_events, servers, service};

/// The first and the longest pause after a failure.
const PAUSES: [Duration; 2] = [Duration::from_secs(5), Duration::from_secs(300)];
const EXEC_WITHIN: Duration = Duration::from_secs(600);

pub(crate) async fn run(mut context: Context, identity: Identity) {
    let (me, [shortest, longest]) = (context.me, PAUSES);
    let (mut seen, mut pause): (Option<RebuildSeen>, _) = (None, shortest);
    loop {
        let is_active = seen.is_some();
        context.state_where(|state| is_active || task_of(me, state).is_some()).await;
        let state = context.fresh_status().await.state;
        let next = match task_of(me, &state) {
            Some(rebuild)
                if seen.as_ref().is_some_and(|seen| seen.epoch == rebuild.epoch && seen.is_done) =>
            {
                seen.clone()
            }
            Some(rebuild) => Some(advance(&context, &identity, &state, rebuild).await),
            None => None,
        };
        if next != seen {
            context.publish(Observation::Rebuild(next.clone())).await;
            seen = next;
        }
        if let Some(why) = seen.as_ref().and_then(|seen| seen.problem.as_ref()) {
            tracing::warn!(event = %log_events::REBUILD_DELAYED, why, "cannot continue the rebuild; trying again");
            tokio::time::sleep(pause).await;
            pause = longest.min(2 * pause);
        } else {
            // The status may be older than the state that ended the last pause.
            context.pause(Some(Duration::from_secs(1))).await;
            pause = shortest;
        }
    }
}

fn task_of(me: NodeId, state: &State) -> Option<&Rebuild> {
    let as_new_server = state.rebuilds.iter().find(|rebuild| rebuild.stage == RebuildStage::Joined(me));
    as_new_server.or_else(|| state.awaited_rebuild().filter(|_| state.builder() == Some(me)))
}

async fn advance(context: &Context, identity: &Identity, state: &State, rebuild: &Rebuild) -> RebuildSeen {
    let key = Identity::from_seed(identity.derive(&format!("ticket {} {}", state.cluster, rebuild.epoch)));
    let done = match rebuild.stage {
        RebuildStage::Ordered | RebuildStage::Abandoned => Ok(false),
        RebuildStage::Invited(_) => create(context, state, rebuild, &key).await.map(|()| true),
        RebuildStage::Joined(_) => fetch_secrets(context, state).await.map(|()| true),
        RebuildStage::Created { .. } | RebuildStage::Done(_) => Ok(true),
    };
    RebuildSeen {
        epoch: rebuild.epoch,
        ticket: (rebuild.stage == RebuildStage::Ordered).then(|| key.public()),
        is_done: matches!(done, Ok(true)),
        problem: done.err().map(|why| bounded_text(&why.to_string())),
    }
}

async fn create(context: &Context, state: &State, rebuild: &Rebuild, key: &Identity) -> Result<(), Error> {
    let policy = state.site.rebuild.as_ref().ok_or(Error::NoPolicy)?;
    let Member { id: old, name, role, .. } = &rebuild.old;
    let contact = |member: &Member| {
        (
            member.id,
            member.name.clone(),
            member.key,
            member.addresses.iter().map(ToString::to_string).collect(),
        )
    };
    let others = state.members.values().filter(|member| member.id != *old && !state.is_isolated(member.id));
    let ticket = Ticket::new(state.cluster, key.seed(), name.clone(), *role, others.map(contact));
    let script = user_data::script(state, policy, &ticket.text()?);
    let machine = state.machine_name(rebuild);
    match policy.source_for(name) {
        ServerSource::Provider(template) => {
            let (template, machine) = (template.clone(), machine.clone());
            blocking(move || servers::create(&template, &machine, &script)).await?;
        }
        ServerSource::Exec(command) => {
            let file = context.run_dir.join("user-data");
            replace::file(&file, replace::PRIVATE, script.as_bytes()).map_err(Error::at(&file))?;
            let words = ["create".into(), name.to_string(), machine.clone(), file.display().to_string()];
            let ran = service::run_to_end(&[command.as_slice(), &words].concat(), EXEC_WITHIN).await;
            let _ = std::fs::remove_file(&file);
            ran?;
        }
    }
    tracing::warn!(event = %log_events::MACHINE_CREATED, machine, replaces = %name, "created a new server");
    Ok(())
}

async fn fetch_secrets(context: &Context, state: &State) -> Result<(), Error> {
    if state.site.rebuild.as_ref().is_none_or(|policy| policy.secrets.is_none()) {
        return Ok(());
    }
    let builder = state.builder().ok_or(Error::NoBuilder)?;
    let answer = (context.ask)(builder, Request::Secrets).await;
    if let Answer::Unavailable { why, .. } = answer {
        return Err(Error::Unavailable { builder: state.name_of(builder), why });
    }
    let (Answer::Secrets(files), home) = (answer, context.home.clone()) else {
        return Err(Error::Answer);
    };
    blocking(move || secrets::install(&home, &files)).await
}
