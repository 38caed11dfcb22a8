//! Finds databases that are down or have no copy, and the problems of their servers.

use super::json::{Database, DatabaseState};
use crate::agreement::Agreement;
use crate::findings::Facts;
use crate::json::Severity::{Fault, Notice};
use crate::json::{Finding, FindingKind as Kind};
use crate::words::date;
use stead_proto::features::database::spec::DatabaseSpec;
use stead_proto::features::database::{LATE_COPIES_SINCE, Problem};
use stead_proto::id::Name;
use stead_proto::state::State;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    facts.mesh.databases.iter().flat_map(|database| of_one(facts.agreement, facts.state, database)).collect()
}

/// It does not read `database.problems`, which is made of these.
pub(super) fn of_one(agreement: &Agreement<'_>, state: &State, database: &Database) -> Vec<Finding> {
    let Some(name) = state.site.databases.keys().find(|name| name.as_str() == database.name) else {
        return Vec::new();
    };
    let mut found = Vec::from_iter(of_state(state, name, database));
    for node in state.trusted() {
        let Some(report) = agreement.recent_report_of(node) else { continue };
        let server = state.name_of(node);
        if let Some(problem) = report.database(name).and_then(|seen| seen.problem.as_ref()) {
            let has_other_data = matches!(problem, Problem::OtherData | Problem::PromotedByHand);
            let kind = if has_other_data { Kind::OtherData } else { Kind::Database };
            found.push(Fault.finding(kind, problem.advice(name, &server)).on(&server));
        }
        if let Some(directory) = report.database(name).and_then(|seen| seen.set_aside.as_ref()) {
            let text = format!(
                "{server} keeps data of {name} that differs from the primary's in {directory}. Delete it once you miss nothing."
            );
            found.push(Notice.finding(Kind::Database, text).on(&server));
        }
        if let Some(why) = report.databases.as_ref().and_then(|seen| seen.relay_problem.as_ref()) {
            found.push(Fault.finding(Kind::Database, format!("{server} {why}")).on(&server));
        }
    }
    found.into_iter().map(|finding| finding.about(&database.name)).collect()
}

fn of_state(state: &State, name: &Name, database: &Database) -> Option<Finding> {
    let (port, primary) = (database.port, database.primary.as_deref().unwrap_or_default());
    let has_late_copies = state.version >= LATE_COPIES_SINCE
        && state.site.databases.get(name).is_some_and(DatabaseSpec::lets_late_copy_take_over);
    let fault = |text: String| Some(Fault.finding(Kind::Database, text));
    match database.state {
        DatabaseState::Protected => None,
        DatabaseState::Pending => {
            fault(format!("Database {name} is not adopted yet, so port {port} leads nowhere."))
        }
        // The primary's own problem says why.
        DatabaseState::Unprotected if database.servers.iter().any(|server| server.synchronous) => None,
        DatabaseState::Unprotected if has_late_copies => fault(format!(
            "Database {name} has no synchronous copy now. If {primary} fails, it is down until {primary} is back, or a late copy takes over."
        )),
        DatabaseState::Unprotected => fault(format!(
            "Database {name} has no synchronous copy now. If {primary} fails, it is down until {primary} is back."
        )),
        DatabaseState::Down => {
            let promote = format!("run `stead database promote {name} --on SERVER --accept-loss`");
            let remedy = match state.primary_loss(name).map(|loss| loss.due_unix_ms) {
                Some(Some(due_unix_ms)) => format!(
                    "A copy that may lack the last commits takes over at {}. To prevent that, repair {primary}, or run `stead database wait {name}`.",
                    date(due_unix_ms)
                ),
                Some(None) => {
                    format!("An operator has decided to wait for it. Repair {primary}, or {promote}.")
                }
                None => format!("If no copy takes over within seconds, repair {primary}, or {promote}."),
            };
            let text = format!("Database {name} is down, because {primary} does not serve it.");
            Some(Fault.finding(Kind::Database, text).remedy(remedy))
        }
    }
}
