//! Samples of silences, late copies, and notices.

use stead_proto::features::absence::{Absence, Answered, Silence};
use stead_proto::features::database::{LateCopies, PrimaryLoss};
use stead_proto::features::files::FilesSeen;
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::upkeep::UpkeepSeen;
use stead_proto::sentences::Lasted;
use stead_proto::state::State;

use crate::parts::{CLUSTER, UNIX_MS, genesis, name};
use crate::sample::Samples;

pub(crate) fn add(samples: &mut Samples) {
    silences(samples);
    late_copies(samples);
    let seen = FilesSeen { set_aside: Some("has set aside 2 files".into()), ..FilesSeen::default() };
    samples.add("files::FilesSeen::set_aside", seen, LIMIT);
    let seen = UpkeepSeen { skipped_cron: Some("line 3 was due".into()), ..UpkeepSeen::default() };
    samples.add("upkeep::UpkeepSeen::skipped_cron", seen, LIMIT);
}

fn silences(samples: &mut Samples) {
    let silence = Silence { incident: 70_000, since_unix_ms: UNIX_MS };
    samples.add("silence::Silence", silence, LIMIT);
    let absence = Absence {
        index: 70_001,
        by: name("nobody"),
        until_unix_ms: UNIX_MS,
        rebuilds: 1,
        silence: Some(silence),
    };
    samples.add("absence::Absence::silence", absence, LIMIT);
    let answered = Answered { index: 70_000, login_unix_ms: UNIX_MS, rebuilds: 1 };
    samples.add("silence::Answered", answered, LIMIT);
    samples.add("state::State::answered", State { answered, ..State::begin(CLUSTER, &genesis()) }, LIMIT);
    let seen = UpkeepSeen { login_unix_ms: Some(UNIX_MS), ..UpkeepSeen::default() };
    samples.add("upkeep::UpkeepSeen::login_unix_ms", seen, LIMIT);
}

fn late_copies(samples: &mut Samples) {
    let loss = PrimaryLoss {
        since_unix_ms: UNIX_MS,
        announced_unix_ms: UNIX_MS + 1,
        due_unix_ms: Some(UNIX_MS + 2),
    };
    samples.add("late::PrimaryLoss", loss, LIMIT);
    let late = LateCopies {
        complete_unix_ms: [(NodeId(300), UNIX_MS)].into(),
        promoted_unix_ms: UNIX_MS,
        loss: Some(loss),
    };
    samples.add("late::LateCopies", late.clone(), LIMIT);
    let state = State { late_copies: [(name("main"), late)].into(), ..State::begin(CLUSTER, &genesis()) };
    samples.add("state::State::late_copies", state, LIMIT);
    samples.add("sentences::Lasted", Lasted(70_000), LIMIT);
}
