//! What an agent keeps in its store: the replicated state and its own facts.

pub(super) mod history;
pub(super) mod machine;
pub(super) mod overrides;
pub(super) mod persist;
pub(super) mod replica;
