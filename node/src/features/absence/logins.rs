//! Tells the core when an operator has last logged in. That answers an incident, and ends a silence.

use std::time::Duration;

use stead_proto::features::integrity::logins::Session;
use stead_proto::id::NodeId;
use stead_proto::mesh::Observation;
use stead_proto::state::State;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use crate::features::Context;
use crate::host::sshd_journal::{self, Accepted};

const LOOK_EVERY: Duration = Duration::from_secs(15);

pub(crate) async fn run(mut context: Context) {
    let mut published = None;
    loop {
        // The first look comes late, because most incidents are over in seconds.
        context.state_where(State::awaits_answer).await;
        sleep(LOOK_EVERY).await;
        if !context.state().awaits_answer() {
            continue;
        }
        let logins = spawn_blocking(sshd_journal::accepted).await.unwrap_or_default();
        let last = last_of_operator(&context.state(), context.me, logins);
        if let Some(unix_ms) = last.filter(|_| last != published) {
            published = last;
            context.publish(Observation::Login(unix_ms)).await;
        }
    }
}

/// The other servers log in too, as a check.
fn last_of_operator(state: &State, me: NodeId, logins: Vec<Accepted>) -> Option<u64> {
    let baseline = state.baselines.of.get(&me)?;
    let mut last = None;
    for Accepted { user, from, key, unix_ms } in logins {
        let is_of_server = state.members.values().any(|member| member.has_address(from));
        if !is_of_server && baseline.is_of_operator(&Session { user, key, unix_ms: unix_ms..=unix_ms }) {
            last = last.max(Some(unix_ms));
        }
    }
    last
}
