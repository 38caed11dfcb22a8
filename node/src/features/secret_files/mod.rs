//! Looks whether this server has the token and password files that the site names.
//!
//! The result is one of the status's parts, which every release can send and `stead doctor` shows. Most of these files are
//! first read in an emergency, which is too late to learn that one is missing.

use crate::features::Context;
use std::time::Duration;

use stead_proto::admin::FallbackSeen;
use stead_proto::id::NodeId;
use stead_proto::state::State;
use tokio::sync::watch;

/// The name of the part. It is listed once for each missing file.
pub const PART: &str = "secret file";

const EVERY: Duration = Duration::from_secs(60);
/// While a file is missing, the operator is probably about to copy it.
const AGAIN_AFTER: Duration = Duration::from_millis(500);

pub(crate) async fn run(mut context: Context, missing: watch::Sender<Vec<FallbackSeen>>) {
    loop {
        let (me, state) = (context.me, context.states.borrow_and_update().clone());
        let found = tokio::task::spawn_blocking(move || look(&state, me)).await.unwrap_or_default();
        let pause = if found.is_empty() { EVERY } else { AGAIN_AFTER };
        missing.send_replace(found);
        context.pause(Some(pause)).await;
    }
}

fn look(state: &State, me: NodeId) -> Vec<FallbackSeen> {
    let Some(member) = state.members.get(&me) else { return Vec::new() };
    let is_missing = |path: &&str| !std::fs::metadata(path).is_ok_and(|file| file.len() > 0);
    let part = |part: &str, remedy| FallbackSeen {
        part: part.into(),
        rung: "none".into(),
        best: false,
        cost: String::new(),
        remedy,
    };
    let missing =
        |path| part(PART, format!("{path} is missing, and the site needs it. Copy it there, with mode 600"));
    let spare = |path| {
        part(
            "token protection",
            format!("{path} is not needed here, and an intruder could use it. Delete it"),
        )
    };
    let needed = state.site.files_needed_on(&member.name, member.role);
    let unneeded = state
        .site
        .token_files()
        .into_iter()
        .filter(|path| state.site.tokens.is_some() && !needed.contains(path));
    needed
        .iter()
        .copied()
        .filter(is_missing)
        .map(missing)
        .chain(unneeded.filter(|path| !is_missing(path)).map(spare))
        .collect()
}
