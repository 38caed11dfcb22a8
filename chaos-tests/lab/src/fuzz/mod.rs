//! One fuzz [`Target`] for each parser of untrusted bytes. A parser may reject an input, but must not fail
//! otherwise.
//!
//! `tests/fuzz` replays the corpus and mutates it ([`mutation`]).
//!
//! **Invariant.** A target depends only on its input, and panics only on a bug in the parser.

pub mod corpus;
pub mod mutation;

mod files;
mod mesh;
mod proofs;
mod wire;

/// One kind of input.
#[derive(Clone, Copy, Debug)]
pub struct Target {
    /// Also the name of the corpus file.
    pub name: &'static str,
    /// Returns whether the input was accepted.
    pub read: fn(&[u8]) -> bool,
}

const fn target(name: &'static str, read: fn(&[u8]) -> bool) -> Target {
    Target { name, read }
}

pub const TARGETS: [Target; 15] = [
    target("agent", files::agent),
    target("answer", wire::answer),
    target("bundle", files::bundle),
    target("certificate", |der| stead_node::features::certificates::Leaf::parse(der).is_some()),
    target("command", mesh::command),
    target("context", files::context),
    target("conviction", proofs::conviction),
    target("election", proofs::election),
    target("genesis", mesh::genesis),
    target("message", wire::message),
    target("order", mesh::order),
    target("raft", wire::raft),
    target("report", wire::report),
    target("request", wire::request),
    target("site", files::site),
];
