//! A directory's part in a planned move: the holder waits until its successor has taken all files.

use std::thread;
use std::time::Duration;

use stead_proto::features::files::handover::{CALL_OFF_SINCE, Handover, Obstacle};
use tokio::runtime::Runtime;

use super::job::Job;
use super::messages::{Answer, Cursor, Question, Taken};

const ASK_EVERY: Duration = Duration::from_millis(50);

/// The handovers that are under way, and not among those that are `done`.
pub(super) fn due(job: &Job, done: &[Handover]) -> Vec<Handover> {
    let is_on = job.context.states.borrow().version >= CALL_OFF_SINCE;
    job.orders
        .handovers
        .borrow()
        .values()
        .filter(|handover| is_on && !done.contains(handover))
        .copied()
        .collect()
}

/// Waits until the successor has this server's changes up to `end`. The core sets the deadline.
pub(super) fn send(job: &Job, runtime: &Runtime, handover: Handover, end: Cursor) -> Result<(), Obstacle> {
    while job.is_wanted() && due(job, &[]).contains(&handover) {
        match job.ask(runtime, handover.to, Question::HasTaken(end)) {
            Some(Answer::Taken(Taken::All)) => return Ok(()),
            Some(Answer::Taken(Taken::NotYet)) | None => thread::sleep(ASK_EVERY),
            Some(_) => return Err(Obstacle::CannotTake),
        }
    }
    Err(Obstacle::Slow)
}
