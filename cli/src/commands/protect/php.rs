//! Whether PHP outside containers runs on both servers, or only on the holder.
//!
//! On both, a takeover is fastest, and the standby's pages are checked all the time. But only an application that is stopped on the
//! standby can have mirrors, which copy sessions, caches, stores and any owners.

use super::plan::{Fate, Job, Plan};
use super::survey::Survey;
use stead_proto::features::files::spec::Owners;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::Site;

/// An application writes to these with each page, so two servers cannot share one.
const SCRATCH_NAMES: [&str; 5] = ["tmp", "temp", "cache", "sessions", "var"];
/// It deletes old sessions, which a standby must leave to the holder.
const SESSION_CLEANER: &str = "phpsessionclean.timer";

/// Whether the unit may run an application that has no unit of its own.
pub(super) fn runs_in(unit: &str) -> bool {
    is_fpm(unit) || unit == "apache2.service"
}

pub(super) fn is_fpm(unit: &str) -> bool {
    unit.starts_with("php") && unit.ends_with("-fpm.service")
}

/// `on_both` and `on_holder` are the plans for either way.
pub(super) fn needs_mirrors(survey: &Survey, on_both: &Plan, on_holder: &Plan) -> bool {
    let has_scratch = on_both.places.iter().any(|place| {
        let is_scratch = SCRATCH_NAMES.contains(&place.path.rsplit('/').next().unwrap_or_default());
        let has_files = survey.places.get(&place.path).is_some_and(|facts| facts.files > 0);
        is_scratch && has_files && matches!(place.fate, Fate::Directory { .. })
    });
    has_scratch || survey.sessions.is_some() || on_holder.uncovered().count() < on_both.uncovered().count()
}

pub(super) fn is_job_in(site: &Site) -> bool {
    let mut jobs = site.services.values().filter_map(|service| service.job.as_ref());
    jobs.any(|job| matches!(&job.target, JobTarget::Unit(unit) if runs_in(unit)))
}

pub(super) fn add_sessions(plan: &mut Plan, survey: &Survey) {
    let Some(sessions) = &survey.sessions else {
        if survey.installed.contains("php-common") && survey.units.iter().any(|unit| runs_in(&unit.name)) {
            plan.notes.push("PHP has no session files now, so none will be copied. If your application keeps its logins in them, log in to it once, and begin again.".into());
        }
        return;
    };
    if plan.stops_php {
        plan.add(sessions, "php", Fate::Mirror { is_of_root: true, owners: Owners::Names });
        plan.jobs.push(Job::of_unit("php-sessions", SESSION_CLEANER, 0));
    } else {
        plan.add(sessions, "php", Fate::Cache);
        plan.notes.push(
            "PHP keeps sessions in files, so visitors who have one must log in again after a move.".into(),
        );
    }
}
