//! The queue from the event loop to the worker, which may be slow.
//!
//! **Invariant.** This queue never blocks the event loop. Tasks that the core issues only once (such as
//! joining, a holding page or a write to the store) always arrive, in their newest form. Tasks that it
//! repeats may be dropped, and a dropped proposal is reported to it. The backlog holds at most one task per
//! kind and subject.

use std::collections::VecDeque;
use std::time::Duration;

use stead_proto::mesh::Task;
use tokio::sync::mpsc::Sender;
use tokio::sync::mpsc::error::TrySendError;

/// How soon a full queue is tried again.
pub(crate) const RETRY_AFTER: Duration = Duration::from_millis(20);

/// The worker's channel, and the backlog that did not fit.
#[derive(Debug)]
pub(crate) struct TaskQueue {
    queue: Sender<Task>,
    waiting: VecDeque<Task>,
}

impl TaskQueue {
    pub(crate) const fn new(queue: Sender<Task>) -> Self {
        Self { queue, waiting: VecDeque::new() }
    }

    /// Whether there is a backlog for [`TaskQueue::retry`].
    pub(crate) fn waits(&self) -> bool {
        !self.waiting.is_empty()
    }

    /// Queues a task. If it is a proposal and was dropped, returns its proposal.
    pub(crate) fn give(&mut self, task: Task) -> Option<u64> {
        self.retry();
        let task = match self.waits() {
            false => match self.queue.try_send(task) {
                Ok(()) | Err(TrySendError::Closed(_)) => return None,
                Err(TrySendError::Full(task)) => task,
            },
            true => task,
        };
        tracing::warn!("tasks of the agent are delayed, because the system is slow");
        match task {
            Task::Propose { proposal, .. } => return Some(proposal),
            // Safe to drop: the core issues these repeatedly.
            Task::Check(_)
            | Task::CheckAccess(_)
            | Task::FetchPage(_)
            | Task::FindDeployment { .. }
            | Task::Swap { .. }
            | Task::AppendHistory(_)
            | Task::RememberCertificate { .. }
            | Task::DatabasePeers(_)
            | Task::Insist { .. }
            | Task::ReloadState
            | Task::Campaign { .. }
            | Task::SetMembership { .. }
            | Task::AcceptTerm { .. } => {}
            decisive @ (Task::Join
            | Task::Withdraw
            | Task::Rejoin(_)
            | Task::HoldingPage { .. }
            | Task::StoreMemories(_)
            | Task::StoreIsolations(_)
            | Task::Distrust(_)
            | Task::RejectAsLeaders(_)
            | Task::Fence(_)
            | Task::Ban(_)
            | Task::Jobs(_)
            | Task::SendLastChanges(_)
            | Task::Write(_)
            | Task::Notify(_)) => {
                self.waiting.retain(|older| !replaces(&decisive, older));
                self.waiting.push_back(decisive);
            }
        }
        None
    }

    /// Sends the backlog in order.
    pub(crate) fn retry(&mut self) {
        while let Some(task) = self.waiting.pop_front() {
            match self.queue.try_send(task) {
                Ok(()) | Err(TrySendError::Closed(_)) => {}
                Err(TrySendError::Full(task)) => return self.waiting.push_front(task),
            }
        }
    }
}

/// Whether `newer` supersedes `older`.
fn replaces(newer: &Task, older: &Task) -> bool {
    match (newer, older) {
        (Task::HoldingPage { endpoint: newer, .. }, Task::HoldingPage { endpoint: older, .. }) => {
            newer == older
        }
        (Task::Notify(newer), Task::Notify(older)) => newer.to == older.to,
        (Task::Fence(newer), Task::Fence(older)) => newer.node == older.node,
        (Task::Distrust(newer), Task::Distrust(older)) => newer == older,
        _ => std::mem::discriminant(newer) == std::mem::discriminant(older),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::memory::Memories;
    use tokio::sync::mpsc::channel;

    fn propose(proposal: u64) -> Task {
        let command = stead_proto::command::Command::Note {
            matter: stead_proto::incident::IncidentKind::Voters,
            text: String::new(),
            closes: true,
            unix_ms: 0,
            remark: None,
        };
        Task::Propose { proposal, command: Box::new(command) }
    }

    #[test]
    fn a_full_queue_keeps_one_time_tasks_and_reports_dropped_proposals() {
        let (sender, mut receiver) = channel(1);
        let mut task_queue = TaskQueue::new(sender);
        assert_eq!(task_queue.give(propose(1)), None);
        assert_eq!(task_queue.give(propose(2)), Some(2));
        for _ in 0..1_000 {
            for task in
                [Task::StoreMemories(Memories::default()), Task::Join, Task::Campaign { highest_term: 0 }]
            {
                assert_eq!(task_queue.give(task), None);
            }
        }
        assert_eq!(task_queue.waiting.len(), 2);
        assert_eq!(task_queue.give(propose(3)), Some(3), "a proposal must not overtake the backlog");

        let mut arrived = Vec::new();
        while let Ok(task) = receiver.try_recv() {
            arrived.push(task);
            task_queue.retry();
        }
        assert!(
            matches!(arrived[..], [Task::Propose { proposal: 1, .. }, Task::StoreMemories(_), Task::Join]),
            "{arrived:?}"
        );
        assert!(!task_queue.waits());
    }

    #[test]
    fn a_waiting_fence_is_replaced_only_by_one_for_the_same_node() {
        let fence = |node| {
            Task::Fence(stead_proto::features::fence::FenceOrder {
                has_tokens: false,
                node: stead_proto::id::NodeId(node),
                epoch: 1,
                command: Vec::new(),
                steps: Vec::new(),
                name: "a".parse().unwrap(),
                addresses: [].into(),
            })
        };
        assert!(replaces(&fence(1), &fence(1)));
        assert!(!replaces(&fence(2), &fence(1)));
    }
}
