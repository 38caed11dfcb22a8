//! Samples of an endpoint's patience and home, and of what goes with them.

use stead_proto::features::database::relay::Access;
use stead_proto::features::placement::Moves;
use stead_proto::features::placement::spec::{Home, Patience, Placement};
use stead_proto::id::NodeId;
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX as LIMIT;
use stead_proto::site::{MembershipPolicy, Site};
use stead_proto::state::State;

use crate::parts::{CLUSTER, genesis, name};
use crate::sample::Samples;

pub(crate) fn add(samples: &mut Samples) {
    let home = Home { server: name("a"), after_ms: 600_000 };
    samples.add("placement::Home", home.clone(), LIMIT);
    samples.add("placement::Patience::Auto", Patience::Auto, LIMIT);
    samples.add("placement::Patience::Ms", Patience::Ms(20_000), LIMIT);
    let placement = Placement { patience: Some(Patience::Auto), starts_once: true, home: Some(home) };
    samples.add("placement::Placement", placement.clone(), LIMIT);
    samples.add(
        "site::Site::placement",
        Site { placement: [(name("www"), placement)].into(), ..Site::default() },
        LIMIT,
    );
    let moves = Moves { price_ms: Some(12_000), ordered_to: Some(NodeId(300)) };
    samples.add("placement::Moves", moves, LIMIT);
    samples.add(
        "state::State::moves",
        State { moves: [(name("www"), moves)].into(), ..State::begin(CLUSTER, &genesis()) },
        LIMIT,
    );
    samples.add(
        "site::Charter::last_server",
        MembershipPolicy { last_server: true, ..MembershipPolicy::default() },
        LIMIT,
    );
    samples.add(
        "relay::Access::only_from",
        Access { only_from: Some(NodeId(300)), ..Access::default() },
        LIMIT,
    );
}
