//! Waits for a reason to end the agent: a signal, or a condition that only a new start resolves.

use std::sync::Arc;

use stead_proto::codec::versions::MeshVersion;
use stead_proto::memory::Memory;
use stead_proto::recovery::Part;
use stead_proto::state::State;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{mpsc, watch};

use super::error::AgentError;
use crate::base::config::Config;
use crate::log_events;

/// What a signal asked for.
#[derive(Clone, Copy, Debug)]
pub(super) enum End {
    Stop,
    /// The machine shuts down.
    Shutdown,
    /// The sender starts the next agent at once.
    Restart,
}

pub(super) async fn wait_for_end(
    worker: tokio::task::JoinHandle<Option<Memory>>,
    tasks: &mut tokio::task::JoinSet<()>,
    another_uplink: impl Future<Output = ()>,
    mut recoveries: mpsc::Receiver<Part>,
    outgrown: impl Future<Output = AgentError>,
    config: &Config,
) -> Result<End, AgentError> {
    let mut terminate = signal(SignalKind::terminate()).map_err(AgentError::Threads)?;
    let mut interrupt = signal(SignalKind::interrupt()).map_err(AgentError::Threads)?;
    let mut restart = signal(SignalKind::user_defined2()).map_err(AgentError::Threads)?;
    let mut shutdown = signal(SignalKind::user_defined1()).map_err(AgentError::Threads)?;
    tokio::select! {
        _ = shutdown.recv() => {
            tracing::info!(event = %log_events::AGENT_STOPPED, "the server shuts down");
            return Ok(End::Shutdown);
        }
        _ = restart.recv() => {
            tracing::info!(event = %log_events::AGENT_STOPPED, "asked to restart");
            return Ok(End::Restart);
        }
        _ = terminate.recv() => tracing::info!(event = %log_events::AGENT_STOPPED, "asked to stop"),
        _ = interrupt.recv() => tracing::info!(event = %log_events::AGENT_STOPPED, "interrupted"),
        ended = worker => {
            return Err(match ended {
                Ok(Some(_)) => AgentError::Rejoins,
                Ok(None) | Err(_) => AgentError::Ended("the worker"),
            });
        }
        () = another_uplink => {
            let uplink = config.uplink.clone();
            tracing::info!(uplink, "the network interface has appeared: the agent restarts to use it");
            return Err(AgentError::UplinkAppeared { uplink });
        }
        // The next start reads the recovery from the store.
        Some(_) = recoveries.recv() => return Err(AgentError::Recovers),
        error = outgrown => return Err(error),
        _ = tasks.join_next() => return Err(AgentError::Ended("a task")),
    }
    Ok(End::Stop)
}

/// Completes when the mesh version exceeds what this release reads, which happens after a late downgrade.
pub(super) async fn outgrown(mut states: watch::Receiver<Arc<State>>) -> AgentError {
    let known = MeshVersion::NEWEST;
    let mesh = states.wait_for(|state| state.version > known).await.map(|state| state.version);
    match mesh {
        Ok(mesh) => AgentError::Outgrown { mesh, known },
        Err(_) => std::future::pending().await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;
    use std::time::Duration;
    use stead_proto::genesis::Genesis;
    use stead_proto::id::ClusterId;

    #[tokio::test]
    async fn an_agent_ends_once_the_mesh_writes_what_it_cannot_read() {
        let genesis = Genesis {
            nonce: [0; 16],
            members: Vec::new(),
            operators: BTreeMap::new(),
            site: Default::default(),
        };
        let (sender, states) = watch::channel(Arc::new(State::begin(ClusterId([7; 32]), &genesis)));
        let mut ended = tokio::spawn(outgrown(states));
        let raise = |version| sender.send_modify(|state| Arc::make_mut(state).version = MeshVersion(version));
        raise(MeshVersion::NEWEST.0);
        assert!(tokio::time::timeout(Duration::from_millis(20), &mut ended).await.is_err());
        raise(MeshVersion::NEWEST.0 + 1);
        let error = ended.await.unwrap();
        assert!(matches!(error, AgentError::Outgrown { .. }), "{error}");
    }
}
