//! Fuzz targets for certificates. The inputs are signed here, because a fuzzer cannot forge signatures.

use super::mesh;
use super::wire::read;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::codec;
use stead_proto::election::{self, ElectionCertificate, Grant};
use stead_proto::id::NodeId;
use stead_proto::isolation::{Accusation, AccusationVerifier, Certificate, Rules};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;

/// A valid certificate must contain signed votes from a majority.
pub(super) fn election(frame: &[u8]) -> bool {
    if let Some(certificate) = read::<ElectionCertificate>(frame, COMMAND_FRAME_BYTES_MAX) {
        assert!(verify(&certificate).is_none(), "a forged signature was accepted");
        return true;
    }
    let Some(grants) = read::<Vec<Grant>>(frame, COMMAND_FRAME_BYTES_MAX) else { return false };
    let signed = grants.iter().filter_map(|grant| mesh::key(grant.voter.0).sign(mesh::cluster(), grant).ok());
    if let Some(elected) = verify(&ElectionCertificate::of(signed.collect())) {
        let fits = |grant: &&Grant| (grant.term, grant.candidate) == (elected.term, elected.leader);
        let voters: BTreeSet<NodeId> = grants.iter().filter(fits).map(|grant| grant.voter).collect();
        assert!(voters.iter().filter(|voter| mesh::NODES.contains(&voter.0)).count() >= 2, "{elected:?}");
    }
    true
}

fn verify(certificate: &ElectionCertificate) -> Option<election::Elected> {
    let voters: BTreeSet<NodeId> = mesh::NODES.map(NodeId).collect();
    let keys: BTreeMap<_, _> = mesh::NODES.map(|node| (NodeId(node), mesh::key(node).public())).collect();
    let electorate = election::Electorate { keys, memberships: vec![vec![voters]], membership: Some(1) };
    certificate.verify(mesh::cluster(), &electorate).ok()
}

/// A valid isolation certificate must contain accusations from two other nodes.
pub(super) fn conviction(frame: &[u8]) -> bool {
    let state = mesh::state();
    let electorate = state.electorate();
    let isolated = BTreeSet::new();
    let verifier = AccusationVerifier {
        cluster: state.cluster,
        electorate: &electorate,
        isolated: &isolated,
        rules: Rules::SOUND,
    };
    if let Some(certificate) = read::<Certificate>(frame, COMMAND_FRAME_BYTES_MAX) {
        assert!(certificate.verify(&verifier).is_err(), "a forged signature was accepted");
        return true;
    }
    let Ok(said) = codec::decode::<Vec<Accusation>>(frame, COMMAND_FRAME_BYTES_MAX) else { return false };
    let signed = said.iter().filter_map(|one| mesh::key(one.by.0).sign(state.cluster, one).ok());
    if let Ok(verdict) = Certificate::of(signed.collect()).verify(&verifier) {
        let witnesses: BTreeSet<NodeId> = verdict.testimonies.iter().map(|one| one.by).collect();
        assert!(witnesses.len() >= 2 && !witnesses.contains(&verdict.subject.node), "{verdict:?}");
    }
    true
}
