//! The one list of what is wrong. Each command filters it, by [`Severity`](crate::json::Severity) or by kind.
//!
//! **Invariant.** Pure. More evidence only adds findings, so whatever degrades `status` also fails `doctor` and `away`.

mod aliases;
mod endpoints;
mod expiries;
mod facts;
pub(crate) mod fallbacks;
mod floods;
mod preparation;
mod servers;
mod setup;
mod tokens;
mod waivers;

pub(crate) use facts::{APPLY, Evidence, Facts, PlannedAbsence, Until};
pub(crate) use servers::after_isolation;
pub(crate) use setup::protect_is_running;

use crate::agreement::Agreement;
use crate::features::{
    absence, access, backup, certificates, database, fence, files, firewall, forwarding, jobs, notify, pages,
    placement, rebuild, release, restrictions,
};
use crate::json::{Finding, Mesh};

const SOURCES: [fn(&Facts<'_>) -> Vec<Finding>; 26] = [
    endpoints::findings,
    servers::findings,
    floods::findings,
    fallbacks::findings,
    setup::findings,
    preparation::findings,
    expiries::findings,
    aliases::findings,
    tokens::findings,
    absence::findings::findings,
    access::findings::findings,
    backup::findings::findings,
    certificates::findings::findings,
    database::findings::findings,
    fence::findings::findings,
    files::findings::findings,
    files::unsaved::findings,
    firewall::findings::findings,
    forwarding::findings::findings,
    jobs::findings::findings,
    notify::findings::findings,
    pages::findings::findings,
    placement::findings::findings,
    rebuild::findings::findings,
    release::findings::findings,
    restrictions::findings::findings,
];

/// The most urgent first. Of `mesh`, only the tables are read.
pub(crate) fn all(agreement: &Agreement<'_>, mesh: &Mesh, evidence: &Evidence) -> Vec<Finding> {
    let Some(state) = agreement.state() else { return servers::without_any_answer(mesh) };
    let facts = Facts {
        agreement,
        state,
        mesh,
        inspections: &evidence.inspections,
        absence: evidence.absence.as_ref(),
    };
    let found = SOURCES.iter().flat_map(|source| source(&facts));
    let mut found = Vec::from_iter(found.map(|finding| waivers::apply(&state.site, finding)));
    found.sort_by_key(|finding| (finding.severity, finding.kind));
    found.dedup();
    found
}
