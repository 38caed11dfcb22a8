//! Adds to the plan what no unit, container or crontab names.
//!
//! **Invariant.** Each directory that the survey has found is copied as a whole, or is named as not covered. What is not known to be
//! code is taken for data, if it belongs to a user other than root.

use super::plan::{Fate, Place, Plan, Purpose};
use super::survey::{Facts, Survey};
use stead_proto::features::files::spec::Owners;
use stead_proto::site::values::{is_plain_path, is_within, parent_of};

/// So much that nothing names is no code, and would leave a release no room.
const UNNAMED_KB_MAX: u64 = 2 << 20;

pub(super) fn add(plan: &mut Plan, survey: &Survey) {
    for path in &survey.engines {
        plan.leave(path, "", "it has containers of Podman or of a rootless Docker, which stead cannot start");
    }
    for path in &survey.found {
        add_directory(plan, survey, path);
    }
    // A unit may name the file of a store, whose directory has got a mirror only now.
    let mirrors = plan.places.iter().filter(|place| matches!(place.fate, Fate::Mirror { .. }));
    let mirrors = Vec::from_iter(mirrors.map(|place| place.path.clone()));
    plan.places.retain(|place| {
        !survey.stores.contains(&place.path) || !mirrors.iter().any(|mirror| is_within(&place.path, mirror))
    });
    for file in &survey.files {
        let fate = if is_plain_path(file) {
            Fate::Release
        } else {
            Fate::Uncovered("its path has unusual characters".into())
        };
        plan.add(file, "", fate);
    }
    for home in &survey.working_homes {
        plan.notes.push(format!(
            "A service works in {home}. New files directly in that directory will not be copied, and `stead status` will not name them. Give the service a directory of its own."
        ));
    }
    for (port, program) in &survey.strays {
        let why = "it was started in a login, so nothing would start it on the standby. Give it a unit";
        plan.leave(&format!("port {port}"), program, why);
    }
}

fn add_directory(plan: &mut Plan, survey: &Survey, path: &str) {
    let (real, user) = (survey.real(path), application_of(path));
    let Some(facts) = survey.places.get(real) else { return };
    let is_known = plan.places.iter().any(|place| {
        let is_whole = place.fate != Fate::Release || facts.owner == 0 || place.path == real;
        is_whole && is_within(real, &place.path)
    });
    let is_of_store = is_within(real, "/var/lib")
        && plan.places.iter().any(|place| {
            let is_unit = place.path.ends_with(".service") && !place.path.contains('/');
            is_unit && !place.fate.is_backed_up() && place.user.starts_with(user)
        });
    let is_empty = facts.files == 0 && (facts.owner == 0 || plan.release.units.is_empty());
    if is_known || is_of_store || is_empty {
        return;
    }
    if has_places(plan, real) && !facts.has_code && !is_data(plan, survey, real, facts) {
        add_parts(plan, survey, real, user);
        if has_other_files(plan, survey, real, facts) {
            plan.add_path(survey, path, user, Purpose::Settings);
        }
    } else if facts.owner == 0 {
        match why_no_release(survey, real, facts).filter(|_| !has_places(plan, real)) {
            Some(why) => plan.leave(real, "", format!("{why}. If the site needs it, add it to [files]")),
            None => plan.add_path(survey, path, user, Purpose::Settings),
        }
    } else if parent_of(real).ends_with("/.config") && !survey.written.contains(real) {
        plan.add_path(survey, path, user, Purpose::Settings);
    } else if real.starts_with("/var/lib/") && real.ends_with("/cache") {
        plan.add(real, user, Fate::Cache);
    } else {
        plan.add_path(survey, path, user, Purpose::Data);
    }
}

/// Adds the directories beside those that something names, such as `shared` beside `releases`.
fn add_parts(plan: &mut Plan, survey: &Survey, directory: &str, user: &str) {
    let parts =
        survey.places.iter().filter(|(path, facts)| facts.is_directory && parent_of(path) == directory);
    for (part, facts) in parts {
        let mut inner = plan.places.iter().filter(|place| is_within(&place.path, part));
        if inner.any(|place| place.path == *part || place.fate == Fate::Release) {
            continue;
        }
        if has_places(plan, part) && !facts.has_code {
            add_parts(plan, survey, part, user);
        } else if facts.owner != 0 || facts.has_code {
            plan.add_path(survey, part, user, Purpose::Data);
        }
    }
}

/// Whether it is data as a whole, although something names a path in it.
fn is_data(plan: &Plan, survey: &Survey, directory: &str, facts: &Facts) -> bool {
    let has_store = survey.stores.iter().chain(survey.sqlite.keys()).any(|file| parent_of(file) == directory);
    // The data of a container keeps the numbers of its owners, so no mirror of a unit may have it.
    let stands_apart = |place: &Place| {
        let is_directory = survey.places.get(&place.path).is_some_and(|facts| facts.is_directory);
        (place.fate == Fate::Release && is_directory)
            || matches!(place.fate, Fate::Database(_) | Fate::Mirror { owners: Owners::Numbers, .. })
    };
    let has_parts = plan.places.iter().any(|place| is_within(&place.path, directory) && stands_apart(place));
    facts.owner != 0 && (is_within(directory, "/var/lib") || has_store || !has_parts)
}

fn has_places(plan: &Plan, directory: &str) -> bool {
    plan.places.iter().any(|place| is_within(&place.path, directory))
}

/// Whether it has files or links that are in no place yet.
fn has_other_files(plan: &Plan, survey: &Survey, directory: &str, facts: &Facts) -> bool {
    let inner =
        Vec::from_iter(plan.places.iter().map(|place| &place.path).filter(|path| is_within(path, directory)));
    let outermost =
        inner.iter().filter(|path| !inner.iter().any(|other| other != *path && is_within(path, other)));
    let known: usize = outermost.filter_map(|path| Some(survey.places.get(*path)?.files)).sum();
    facts.files > known || survey.links.keys().any(|link| is_within(link, directory))
}

fn why_no_release(survey: &Survey, directory: &str, facts: &Facts) -> Option<&'static str> {
    if facts.kb > UNNAMED_KB_MAX {
        Some("it is large, and nothing that runs names it")
    } else if !facts.has_code && survey.cron_texts.values().any(|text| text.contains(directory)) {
        Some("a cron job of root may write to it")
    } else {
        None
    }
}

/// The name of the directory that stands for an application.
fn application_of(path: &str) -> &str {
    if is_within(path, "/var/lib") { path.split('/').nth(3) } else { path.rsplit('/').next() }
        .unwrap_or_default()
}
