//! The JSON and text of `stead protect`.

use super::plan::{Fate, Plan};
use super::survey::Survey;
use crate::json::{Document, word_enums};
use crate::render::{Paint, Table};
use crate::words::{list, size, terminal_safe};
use serde::Serialize;
use std::fmt::Write as _;

/// `protect --check`, and the plan that `protect` shows first.
#[derive(Debug, Serialize)]
pub(super) struct Shown {
    server: String,
    /// Every place that holds data.
    places: Vec<Place>,
    /// The units and containers that will run only on the holder.
    jobs: Vec<String>,
    /// The host names that were found.
    names: Vec<String>,
    /// What must change before the server can be protected.
    obstacles: Vec<String>,
    notes: Vec<String>,
    /// Whether every place is covered.
    covered: bool,
}

#[derive(Debug, Serialize)]
struct Place {
    /// A path, a unit or a container.
    path: String,
    /// The service or unit that uses it.
    used_by: String,
    /// The Compose project of that service, or else the same.
    application: String,
    /// `null` if it was not measured.
    bytes: Option<u64>,
    fate: Coverage,
    /// Whether a `directory` becomes a mirror.
    mirror: bool,
    /// Whether a change of a `release` reaches the standby without `stead sync`, unless root reads it.
    follows: bool,
    /// Why it is `uncovered`.
    why: Option<String>,
}

word_enums! {
    /// How stead copies a place.
    enum Coverage {
        Database = "database",
        Sqlite = "sqlite",
        Redis = "redis",
        Directory = "directory",
        Release = "release",
        Cache = "cache",
        LeftOut = "left-out",
        Uncovered = "uncovered",
    }
}

/// `protect`.
#[derive(Debug, Serialize)]
pub(super) struct Protected {
    /// The site file.
    pub(super) site: String,
    /// Whether all steps are done.
    pub(super) finished: bool,
    /// Whether a drill has passed among them. Without `--no-drill`, it is the same.
    pub(super) drilled: bool,
    /// Whether `stead away 3w` says yes.
    pub(super) ready: bool,
    /// Whether the site names somebody to notify.
    pub(super) notifies: bool,
    /// The place of the offsite backup.
    pub(super) offsite: Option<String>,
    #[serde(skip)]
    pub(super) for_restore: String,
    pub(super) took_ms: u64,
}

impl Document for Shown {
    const KIND: &'static str = "protect-plan";
}

impl Document for Protected {
    const KIND: &'static str = "protected";
}

impl Shown {
    pub(super) fn of(server: &str, plan: &Plan, survey: &Survey) -> Self {
        let place = |place: &super::plan::Place| {
            let (fate, why) = match &place.fate {
                Fate::Database(_) => (Coverage::Database, None),
                Fate::Sqlite { .. } => (Coverage::Sqlite, None),
                Fate::Redis { .. } => (Coverage::Redis, None),
                Fate::Directory { .. } | Fate::Mirror { .. } => (Coverage::Directory, None),
                Fate::Release => (Coverage::Release, None),
                Fate::Cache => (Coverage::Cache, None),
                Fate::LeftOut => (Coverage::LeftOut, None),
                Fate::Uncovered(why) => (Coverage::Uncovered, Some(why.clone())),
            };
            let bytes = survey.places.get(&place.path).map(|facts| facts.kb.saturating_mul(1_024));
            let mirror = matches!(place.fate, Fate::Mirror { .. });
            let (used_by, application) =
                (place.user.clone(), place.project.as_ref().unwrap_or(&place.user).clone());
            let follows = plan.release.follow.iter().any(|follow| follow.paths.contains(&place.path));
            Place { path: place.path.clone(), used_by, application, bytes, fate, mirror, follows, why }
        };
        let jobs = plan.jobs.iter().map(|job| job.target.name().to_owned());
        Self {
            server: server.into(),
            places: plan.places.iter().map(place).collect(),
            jobs: jobs.collect(),
            names: plan.names.iter().cloned().collect(),
            obstacles: plan.obstacles.clone(),
            notes: plan.notes.clone(),
            covered: plan.uncovered().next().is_none(),
        }
    }

    pub(super) fn render(&self) -> String {
        let mut table = Table::new(["application", "data", "size", "with stead"]);
        // Each application stands where its most valuable data would.
        let (mut rows, mut above) = (Vec::from_iter(&self.places), None);
        rows.sort_by_key(|row| self.places.iter().position(|first| first.application == row.application));
        for Place { path, application, bytes, fate, mirror, follows, .. } in rows {
            let heading = match application.as_str() {
                _ if above.replace(application) == Some(application) => "",
                "" => "(other)",
                name => name,
            };
            let how = match *fate {
                Coverage::Database => "follows with every commit; backed up",
                Coverage::Directory if *mirror => "a mirror follows within seconds; backed up",
                Coverage::Sqlite | Coverage::Redis | Coverage::Directory => {
                    "follows within seconds; backed up"
                }
                Coverage::Release if *follows => "follows after each deployment",
                Coverage::Release => "copied by `stead sync`",
                Coverage::Cache => "a cache; not copied",
                Coverage::LeftOut => "left out, as you have said",
                Coverage::Uncovered => "NOT COVERED",
            };
            table.row([
                terminal_safe(heading),
                terminal_safe(path),
                bytes.map(size).unwrap_or_default(),
                how.into(),
            ]);
        }
        let mut text = match self.places.len() {
            0 => format!("stead has found no site on {}.\n", self.server),
            _ => format!("If {} is lost today, so is this:\n\n{}", self.server, table.render(Paint::Plain)),
        };
        if !self.jobs.is_empty() {
            let _ = writeln!(
                text,
                "\nOnly the server that serves the site will run {}.",
                terminal_safe(&list(&self.jobs))
            );
        }
        let uncovered =
            self.places.iter().filter_map(|place| Some(format!("{}: {}.", place.path, place.why.as_ref()?)));
        for (heading, lines) in [
            ("Not covered", &Vec::from_iter(uncovered)),
            ("Notes", &self.notes),
            ("Change this first", &self.obstacles),
        ] {
            if !lines.is_empty() {
                let _ = writeln!(
                    text,
                    "\n{heading}:\n- {}",
                    Vec::from_iter(lines.iter().map(|line| terminal_safe(line))).join("\n- ")
                );
            }
        }
        text
    }
}

impl Protected {
    pub(super) fn render(&self) -> String {
        let Self { site, finished, drilled, ready, notifies, for_restore, took_ms, .. } = self;
        if !finished {
            return "The site runs, but is not protected yet.\n".into();
        }
        let drill = if *drilled { "and a drill has passed" } else { "but no drill has tried a takeover" };
        let left = if *ready { "" } else { " Fix what `stead away` lists above before you leave." };
        let nobody = if *notifies {
            String::new()
        } else {
            format!(
                "Nobody is notified when something fails. Add a [notify.NAME] to {site}, and run `stead apply {site}`.\n"
            )
        };
        format!(
            "\nThe site is on two servers and backed up, {drill}. That took {}.{left}\n{nobody}\
             Keep {site}, backup.password and ~/.config/stead, with a copy elsewhere. Deploy as before: `stead status` tells if a change needs `stead sync`.\n{for_restore}",
            crate::words::span(*took_ms)
        )
    }
}
