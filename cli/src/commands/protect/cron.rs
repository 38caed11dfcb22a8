//! Adds the crontabs to the plan. They stay as they are: cron itself becomes a job, so it runs only on the holder.

use super::plan::{Fate, Job, Plan};
use super::survey::Survey;
use stead_proto::cron::{GUARDED_FORM, UNIT};
use stead_proto::root_code;
use stead_proto::site::values::{is_plain_path, is_within, parent_of};

const CRON: &str = "cron";
/// It is copied as a whole, so that a later `crontab -e` of any user counts too.
const OF_USERS: &str = "/var/spool/cron/crontabs";
/// If anacron is installed, it runs these, by a timer of its own.
const OF_ANACRON: [&str; 3] = ["/etc/cron.daily", "/etc/cron.weekly", "/etc/cron.monthly"];

pub(super) fn add(plan: &mut Plan, survey: &Survey) {
    let mut needs_job = false;
    for (path, unguarded) in &survey.crontabs {
        if *unguarded == 0 && is_within(path, "/etc/cron.d") {
            plan.add(path, CRON, Fate::Release);
        } else if is_run_by_cron(survey, path) {
            plan.add(if is_within(path, OF_USERS) { OF_USERS } else { path }, CRON, Fate::Release);
            needs_job = true;
        } else {
            let why = format!(
                "its jobs are unguarded, and stay on this server. Move them to /etc/cron.d, each as {GUARDED_FORM}. \
                 No &&, ;, | or > may stand outside"
            );
            plan.leave(path, CRON, why);
        }
    }
    refuse_shared_code_of_root(plan, survey);
    for script in &survey.cron_scripts {
        if is_plain_path(script) {
            plan.add(script, CRON, Fate::Release);
        } else {
            plan.leave(script, CRON, "its path has unusual characters");
        }
    }
    if needs_job {
        plan.jobs.push(Job::of_unit(CRON, UNIT, 0));
        plan.release.packages.insert(CRON.into());
        plan.notes.push(
            "cron will run only on the server that serves the site. If its jobs need other files than those above, add them to [release].".into(),
        );
    }
}

fn refuse_shared_code_of_root(plan: &mut Plan, survey: &Survey) {
    for (file, text) in &survey.cron_texts {
        for code in root_code::named_in(file, text) {
            let real = survey.resolved(&code);
            if plan.places.iter().any(|place| place.fate.is_directory() && is_within(&real, &place.path)) {
                plan.obstacles.push(format!(
                    "{file} makes root run {code}, which the other server could change. Move that job to the crontab of the application's user."
                ));
            }
        }
    }
}

fn is_run_by_cron(survey: &Survey, path: &str) -> bool {
    let is_of_anacron = survey.installed.contains("anacron") && OF_ANACRON.contains(&parent_of(path));
    survey.units.iter().any(|unit| unit.name == UNIT)
        && (is_within(path, OF_USERS) || (is_within(path, "/etc") && is_plain_path(path) && !is_of_anacron))
}
