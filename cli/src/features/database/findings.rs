//! Finds databases that are down or have no copy, and the problems of their servers.

use super::json::{Database, DatabaseState};
use crate::agreement::Agreement;
use crate::findings::Facts;
use crate::json::Severity::{Advice, Fault};
use crate::json::{Finding, FindingKind as Kind};
use stead_proto::features::database::Problem;
use stead_proto::state::State;

pub(crate) fn findings(facts: &Facts<'_>) -> Vec<Finding> {
    facts.mesh.databases.iter().flat_map(|database| of_one(facts.agreement, facts.state, database)).collect()
}

/// It does not read `database.problems`, which is made of these.
pub(super) fn of_one(agreement: &Agreement<'_>, state: &State, database: &Database) -> Vec<Finding> {
    let Some(name) = state.site.databases.keys().find(|name| name.as_str() == database.name) else {
        return Vec::new();
    };
    let mut found = Vec::from_iter(of_state(database));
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
            found.push(Advice.finding(Kind::Database, text).on(&server));
        }
        if let Some(why) = report.databases.as_ref().and_then(|seen| seen.relay_problem.as_ref()) {
            found.push(Fault.finding(Kind::Database, format!("{server} {why}")).on(&server));
        }
    }
    found.into_iter().map(|finding| finding.about(&database.name)).collect()
}

fn of_state(database: &Database) -> Option<Finding> {
    let (name, port, primary) =
        (&database.name, database.port, database.primary.as_deref().unwrap_or_default());
    let fault = |text: String| Some(Fault.finding(Kind::Database, text));
    match database.state {
        DatabaseState::Protected => None,
        DatabaseState::Pending => {
            fault(format!("Database {name} is not adopted yet, so port {port} leads nowhere."))
        }
        // The primary's own problem says why.
        DatabaseState::Unprotected if database.servers.iter().any(|server| server.synchronous) => None,
        DatabaseState::Unprotected => fault(format!(
            "Database {name} has no synchronous copy now. If {primary} fails, it is down until {primary} is back."
        )),
        DatabaseState::Down => {
            let remedy = format!(
                "If no copy takes over within seconds, repair {primary}, or run `stead database promote {name} --on SERVER --accept-loss`."
            );
            let text = format!("Database {name} is down, because {primary} does not serve it.");
            Some(Fault.finding(Kind::Database, text).remedy(remedy))
        }
    }
}
