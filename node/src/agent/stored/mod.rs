//! The agent's stored data: the replicated state and local metadata.

pub(super) mod history;
pub(super) mod machine;
pub(super) mod overrides;
pub(super) mod persist;
pub(super) mod replica;
