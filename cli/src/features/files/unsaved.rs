//! Finds a Redis whose changes do not follow within seconds.

use crate::findings::Facts;
use crate::json::Severity::Risk;
use crate::json::{Finding, FindingKind as Kind};
use stead_proto::features::files::unsaved::SaveObstacle;
use stead_proto::id::Name;

const TURN_LOG_ON: &str =
    "run `CONFIG SET appendonly yes` in Redis, put `appendonly yes` into its settings, and run `stead sync`";

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    let mut found = Vec::new();
    for name in facts.state.site.files.keys() {
        for node in facts.state.files_servers(name) {
            let seen = facts.agreement.recent_report_of(node).and_then(|report| report.files.get(name));
            if let Some(obstacle) = seen.and_then(|seen| seen.unsaved?.obstacle) {
                found.push(finding(name, &facts.state.name_of(node), obstacle));
            }
        }
    }
    found
}

fn finding(name: &Name, server: &str, obstacle: SaveObstacle) -> Finding {
    let (why, remedy) = match obstacle {
        SaveObstacle::Unreachable => (
            "stead cannot connect to it",
            format!("Start it, with a Unix socket or a port without TLS. Or turn its log on: {TURN_LOG_ON}."),
        ),
        SaveObstacle::Refused => (
            "it refuses stead's INFO or BGSAVE",
            format!(
                "Put the password of a user who may run both into its settings. Or turn its log on: {TURN_LOG_ON}."
            ),
        ),
        SaveObstacle::NoRoom => ("its disk has no room for a dump", "Free some space on that disk.".into()),
        SaveObstacle::Fails => ("its saves fail", "Redis's own log says why.".into()),
        SaveObstacle::TooLarge => {
            ("it is too large to be saved every few seconds", format!("Turn its log on: {TURN_LOG_ON}."))
        }
    };
    let text = format!(
        "If {server} is lost, so is all that the Redis of {name} has changed since its last save: {why}."
    );
    Risk.finding(Kind::Files, text).remedy(remedy).about(name.as_str()).on(server)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_redis_that_stead_cannot_have_save_makes_away_say_no_and_leaves_the_status_ok() {
        let found = finding(&"queue".parse().unwrap(), "web1", SaveObstacle::Refused);
        assert!(found.severity.fails_away() && !found.severity.fails_status());
        assert!(
            found.text.contains("since its last save") && found.remedy.unwrap().contains("appendonly yes")
        );
    }
}
