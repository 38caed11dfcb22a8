//! The thread that owns the core, its queues, and the worker for effects that take time.

pub(super) mod event_queue;
pub(super) mod promise_log;
pub(super) mod realtime;
pub(super) mod run;
pub(super) mod task_queue;
pub(super) mod worker;
