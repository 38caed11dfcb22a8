//! Samples of moves that are forced or called off.

use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::report::upkeep::{CalledOff, UpkeepSeen};
use stead_proto::state::State;

use crate::parts::{CLUSTER, genesis, name};
use crate::sample::Samples;

pub(crate) fn add(samples: &mut Samples) {
    let one = CalledOff { order: 70_000, why: "why".into() };
    samples.add("upkeep::CalledOff", one.clone(), LIMIT);
    let called_off = [(name("www"), one)].into();
    samples.add("upkeep::UpkeepSeen::called_off", UpkeepSeen { called_off, ..UpkeepSeen::default() }, LIMIT);
    let forced_moves = [(name("www"), 70_000)].into();
    samples.add(
        "state::State::forced_moves",
        State { forced_moves, ..State::begin(CLUSTER, &genesis()) },
        LIMIT,
    );
}
