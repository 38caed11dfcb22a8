//! What `stead what-if` prints.

use serde::Serialize;

/// `what-if`: how the mesh would stand without some nodes, or with some more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct WhatIf {
    /// Who would be lost.
    pub without: Vec<String>,
    /// Who does not answer now, and counts as lost already.
    pub silent: Vec<String>,
    /// Who would be there in addition, by a made-up name.
    pub added: Vec<Added>,
    /// How it stands.
    pub now: Prospect,
    /// How it would stand at once.
    pub then: Prospect,
    /// How it would stand once the voters have changed as far as the charter permits; `null` if nothing would change.
    pub later: Option<Prospect>,
    /// Whether every endpoint would be served.
    pub served: bool,
    /// The same in sentences.
    pub sentences: Vec<String>,
}

/// One node more.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Added {
    /// What it is called here.
    pub node: String,
    /// `voter`, `witness` or `learner`.
    pub role: &'static str,
}

/// How a mesh stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Prospect {
    /// How many vote.
    pub voters: usize,
    /// How many of them are there.
    pub present: usize,
    /// Whether they can decide anything.
    pub decides: bool,
    /// Who would serve each endpoint.
    pub endpoints: Vec<Served>,
    /// Whether a hostile node could be cut off by the others, whichever it is.
    pub isolates: bool,
    /// How many more may be lost at the same moment, whichever they are.
    pub spare: usize,
}

/// Who would serve an endpoint.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Served {
    /// Which endpoint.
    pub endpoint: String,
    /// Who; `null` if nobody.
    pub by: Option<String>,
    /// Whether the application is well there; if not, visitors get the holding page.
    pub ready: bool,
}
