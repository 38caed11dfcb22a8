//! Tells whether a `docker exec` is on its way into a container. It would fail if that were frozen.

use std::fs;
use std::path::Path;

use stead_proto::time::Span;

use crate::base::clock;
use crate::base::process::start_of;

/// A client that is older has started its command.
const STARTS_WITHIN: Span = Span::from_ms(3_000);

pub(super) fn is_starting(container_ids: &[String]) -> bool {
    if container_ids.is_empty() {
        return false;
    }
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.any(|process| starts_command(&process.path(), container_ids) == Some(true))
}

/// Reads `proc_pid_stat(5)`. The agent's own commands go to databases, which are no jobs.
fn starts_command(process: &Path, container_ids: &[String]) -> Option<bool> {
    let stat = fs::read_to_string(process.join("stat")).ok()?;
    let (name, fields) = stat.split_once(" (")?.1.rsplit_once(") ")?;
    if !["docker", "docker-compose", "runc"].contains(&name) {
        return None;
    }
    let parent: u32 = fields.split(' ').nth(1)?.parse().ok()?;
    let is_new = clock::now() < start_of(&stat)?.after(STARTS_WITHIN);
    let line = fs::read_to_string(process.join("cmdline")).ok()?;
    let has = |wanted: &str| line.split('\0').any(|word| word == wanted);
    let may_enter_job = if name == "runc" {
        container_ids.iter().any(|id| has(id))
    } else {
        is_new && parent != std::process::id()
    };
    Some(has("exec") && may_enter_job)
}
