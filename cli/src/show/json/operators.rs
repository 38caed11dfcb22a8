//! What `stead operator` prints.

use serde::Serialize;

/// `operator list`: who may command the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Operators {
    /// The operators, by name.
    pub operators: Vec<Operator>,
}

/// One person.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Operator {
    /// What people call him.
    pub name: String,
    /// What he may do: `admin`, `caretaker` or `viewer`.
    pub role: &'static str,
    /// His public key.
    pub key: String,
    /// Whether it is the one that asks.
    pub you: bool,
    /// When he ordered something last, in milliseconds since 1970; null if he never did.
    pub ordered_unix_ms: Option<u64>,
}

/// `operator key` and `operator passphrase`: a key of an operator, on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct OperatorKey {
    /// Where it is.
    pub file: String,
    /// Its public half.
    pub key: String,
    /// Whether it has a passphrase.
    pub passphrase: bool,
}
