//! The electorate of a single-node mesh.

use std::collections::{BTreeMap, BTreeSet};

use stead_node::consensus::Electors;
use stead_proto::id::{NodeId, PublicKey};
use stead_proto::sign::SecretKey;

#[derive(Debug)]
pub(crate) struct Alone;

impl Electors for Alone {
    fn keys(&self) -> BTreeMap<NodeId, PublicKey> {
        [(NodeId(1), secret().public())].into()
    }

    fn voters(&self) -> BTreeSet<NodeId> {
        [NodeId(1)].into()
    }
}

pub(crate) fn secret() -> SecretKey {
    SecretKey::from_seed(&[1; 32].into())
}
