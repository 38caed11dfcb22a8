//! What `stead protect` would do with a server: each place that holds data, with its fate, and what runs where.
//!
//! **Invariant.** Every place that the survey has found is in [`Plan::places`] once, or lies in one that is copied as a whole.
//! What stead does not know how to copy is named as not covered.

use super::certbot::Served;
use super::compose::Container;
use super::sharing;
use super::survey::{Lineage, Survey};
use crate::words::list;
use std::collections::{BTreeMap, BTreeSet};
use stead_proto::features::absence::accounting::Part;
use stead_proto::features::database::spec::{Engine, Installation};
use stead_proto::features::files::spec::{Owners, overlaps_system};
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::features::release::spec::ReleaseSpec;
use stead_proto::limits::{BACKUPS_MAX, CERTIFICATES_MAX, DATABASES_MAX, FILES_MAX, RELEASE_NAMES_MAX};
use stead_proto::roster::bounded_text;
use stead_proto::site::values::{is_plain_path, is_within, parent_of};

/// Outside containers, Caddy runs on both servers, and each may renew a certificate.
const OF_CADDY: &str = "/var/lib/caddy";
/// A directory and one small file.
const PLACEHOLDER_KB: u64 = 8;

#[derive(Debug, Default)]
pub(super) struct Plan {
    pub(super) places: Vec<Place>,
    /// The paths that lead to a place by a link.
    pub(super) links: BTreeMap<String, String>,
    /// How the next directories keep their owners, if they can be mirrors: only if their application is stopped on the standby.
    pub(super) mirrors: Option<Owners>,
    /// Whether PHP and Apache run only on the holder.
    pub(super) stops_php: bool,
    /// Directories of data outside containers that have nothing yet, or only a placeholder.
    pub(super) unused: BTreeSet<String>,
    /// The Compose project or the container that the next places belong to.
    pub(super) application: Option<String>,
    /// What runs only on the holder.
    pub(super) jobs: Vec<Job>,
    /// The unit of the web server, if that is in no container. It runs on both servers.
    pub(super) web_server: Option<String>,
    /// The units of PHP, each with its socket. They run on both servers too.
    pub(super) php: Vec<(String, String)>,
    /// Without the paths of [`Fate::Release`].
    pub(super) release: ReleaseSpec,
    /// Those of 80 and 443 that are served.
    pub(super) ports: BTreeSet<u16>,
    /// The other public TCP ports of jobs. They move with the site.
    pub(super) other_ports: BTreeSet<u16>,
    /// Rules of the firewall for whatever else is public now.
    pub(super) open: BTreeSet<String>,
    pub(super) ssh_port: Option<u16>,
    pub(super) names: BTreeSet<String>,
    /// Those of certbot that stead can order instead.
    pub(super) certificates: Vec<Served>,
    /// What the operator must change first.
    pub(super) obstacles: Vec<String>,
    /// What he should know.
    pub(super) notes: Vec<String>,
}

#[derive(Debug)]
pub(super) struct Place {
    /// A path, or what has the data.
    pub(super) path: String,
    /// The service or unit.
    pub(super) user: String,
    /// The Compose project that has this service.
    pub(super) project: Option<String>,
    pub(super) fate: Fate,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Fate {
    Database(Installation),
    Directory {
        is_of_root: bool,
    },
    Mirror {
        is_of_root: bool,
        owners: Owners,
    },
    Sqlite {
        is_of_root: bool,
    },
    Redis {
        is_of_root: bool,
        job: JobTarget,
    },
    /// Code and settings, which `stead sync` copies.
    Release,
    /// The site can lose it.
    Cache,
    /// The operator has said that it shall not be copied.
    LeftOut,
    /// With the reason.
    Uncovered(String),
}

#[derive(Debug)]
pub(super) struct Job {
    /// For its section.
    pub(super) name: String,
    /// The Compose project that has this service.
    pub(super) project: Option<String>,
    pub(super) target: JobTarget,
    /// Whether visitors' requests go to it. The one with the highest rank gets the health check.
    pub(super) rank: u8,
}

/// What a path is mounted or named for, if that tells more than its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Purpose {
    /// The application may write to it.
    Data,
    Settings,
}

impl Plan {
    pub(super) fn uncovered(&self) -> impl Iterator<Item = &Place> {
        self.places.iter().filter(|place| matches!(place.fate, Fate::Uncovered(_)))
    }

    /// The first fate of a path counts.
    pub(super) fn add(&mut self, path: &str, user: &str, fate: Fate) {
        if self.places.iter().all(|place| place.path != path) {
            self.places.push(Place {
                path: path.into(),
                user: user.into(),
                project: self.application.clone(),
                fate,
            });
        }
    }

    pub(super) fn leave(&mut self, path: &str, user: &str, why: impl Into<String>) {
        self.add(path, user, Fate::Uncovered(why.into()));
    }

    /// A site that fails over without its database would have two.
    pub(super) fn leave_out(&mut self, path: &str) {
        let path = path.trim_end_matches('/');
        match self.places.iter_mut().find(|place| place.path == path) {
            Some(Place { fate: Fate::Database(_) | Fate::Redis { .. }, .. }) => {
                self.obstacles
                    .push(format!("--leave-out names {path}, which is a database. For Redis, use --cache."));
            }
            Some(place) => place.fate = Fate::LeftOut,
            None => self
                .obstacles
                .push(format!("--leave-out names {path}, which is not in the column DATA above.")),
        }
    }

    /// What the agents will find, and the site shall not cover. `domains` are the names that it serves.
    pub(super) fn left_out(&self, survey: &Survey, domains: &[String]) -> BTreeSet<String> {
        let is_copied = |fate: &Fate| fate.is_backed_up() || *fate == Fate::Release;
        let rows = self.places.iter().filter(|place| !is_copied(&place.fate)).map(|place| place.path.clone());
        let names = self.names.iter().map(|name| name.to_lowercase());
        let names = names.filter(|name| !domains.contains(name) && !name.contains('*'));
        let running =
            survey.containers.iter().filter(|container| container.is_running()).map(Container::name);
        let is_managed = |name: &&str| {
            let mut databases = self.places.iter().filter_map(|place| place.fate.database()?.bridged());
            self.jobs.iter().any(|job| job.target.name() == *name)
                || databases.any(|it| it.container == *name)
        };
        let containers =
            running.filter(|name| !is_managed(name)).map(|name| Part::Container(name.into()).label());
        rows.chain(names).chain(containers).map(|label| bounded_text(&label)).collect()
    }

    /// For a port of a job. Only TCP is forwarded.
    pub(super) fn add_udp_port(&mut self, port: u16, user: &str) {
        if self.open.insert(format!("{port}/udp")) {
            self.notes.push(format!(
                "UDP port {port} of {user} will answer only at the server that serves the site, while the domain lists both. A client must try the other address, or TCP."
            ));
        }
    }

    /// A former holder cannot end a browser's QUIC connection, because only the web server has its keys.
    pub(super) fn warn_of_http3(&mut self) {
        if self.open.contains("443/udp") {
            self.notes.push(
                "The site offers HTTP/3. After a move, Firefox can wait for two minutes on a connection that it had open. To make that \
                 rare, end idle connections early, as with nginx's `keepalive_timeout 5s`. Or turn HTTP/3 off."
                    .into(),
            );
        }
    }

    /// Adds those that a unit names. `user` stands beside them in the plan.
    pub(super) fn add_paths_of(&mut self, survey: &Survey, unit: &str, user: &str) {
        for (_, path) in survey.uses.iter().filter(|(by, _)| by == unit) {
            let is_of_root = survey.places.get(survey.real(path)).is_none_or(|facts| facts.owner == 0);
            self.add_path(survey, path, user, if is_of_root { Purpose::Settings } else { Purpose::Data });
        }
        for (_, path) in survey.tools.iter().filter(|(by, _)| by == unit) {
            self.add_path(survey, path, user, Purpose::Settings);
        }
    }

    /// Adds a file or a directory, with the data in it.
    pub(super) fn add_path(&mut self, survey: &Survey, path: &str, user: &str, purpose: Purpose) {
        let (named, path) = (path, survey.real(path));
        if named != path {
            self.links.insert(named.into(), path.into());
        }
        let facts = survey.places.get(path).copied();
        let is_file = facts.map_or(path.rsplit('/').next().is_some_and(|name| name.contains('.')), |facts| {
            !facts.is_directory
        });
        // certbot's files are links, which only a release has.
        let is_release = is_file
            || purpose == Purpose::Settings
            || facts.is_some_and(|facts| facts.has_code)
            || survey.certbot.iter().any(|lineage| lineage.directory == path);
        let inner = |other: &&String| *other != path && is_within(other, path);
        let data = Vec::from_iter(
            survey.places.keys().filter(inner).filter(|_| facts.is_some_and(|facts| facts.has_code)),
        );
        for inner in &data {
            self.add_path(survey, inner, user, Purpose::Data);
        }
        let is_taken = |plan: &Self, file: &str| {
            plan.places.iter().any(|place| {
                place.path != path && is_within(&place.path, path) && is_within(file, &place.path)
            })
        };
        let mirror =
            self.mirrors.filter(|_| !is_release && !overlaps_system(path) && !is_within(path, OF_CADDY));
        let needs_section =
            |plan: &Self, file: &str| mirror.is_none() && is_within(file, path) && !is_taken(plan, file);
        let store = survey.stores.iter().find(|file| needs_section(self, file));
        let fate = match (facts, store) {
            _ if !is_plain_path(path) => {
                Fate::Uncovered("its path has other characters than letters, digits and - _ . @ +".into())
            }
            _ if survey.sqlite.contains_key(path) && self.application.is_some() => {
                Fate::Uncovered("it is a SQLite database that is mounted without its directory".into())
            }
            _ if survey.sqlite.contains_key(path) => sqlite(survey, path),
            (_, Some(file)) if is_release => Fate::Uncovered(format!(
                "{file} belongs to a store, and lies among code or settings. Give the store a directory of its own"
            )),
            (_, Some(file)) => Fate::Uncovered(format!("{file} belongs to a store that stead does not know")),
            (Some(facts), None) if facts.files > FILES_MAX => {
                Fate::Uncovered(format!("it has more than {FILES_MAX} files"))
            }
            _ if is_release => Fate::Release,
            (Some(facts), None) if facts.owner == 0 && facts.has_other_owners && mirror.is_none() => {
                Fate::Uncovered(
                    "it belongs to root and has files of other users, whose owner a copy would lose".into(),
                )
            }
            (facts, None) => shared(survey, [path, path], facts.map(|facts| facts.owner), |is_of_root| {
                mirror.map_or(Fate::Directory { is_of_root }, |owners| Fate::Mirror { is_of_root, owners })
            }),
        };
        let is_unused = facts.is_some_and(|facts| facts.files <= 1 && facts.kb <= PLACEHOLDER_KB);
        if is_unused && fate.is_directory() && self.application.is_none() {
            self.unused.insert(path.into());
        }
        let is_covered = !matches!(fate, Fate::Uncovered(_));
        let databases =
            Vec::from_iter(survey.sqlite.keys().filter(|file| is_covered && needs_section(self, file)));
        self.add(path, user, fate);
        for file in databases {
            self.add(file, user, sqlite(survey, file));
        }
    }

    pub(super) fn add_certificates(&mut self, survey: &Survey) {
        self.certificates = Served::all(survey);
        self.certificates.truncate(CERTIFICATES_MAX);
        for Lineage { name, .. } in &survey.certbot {
            self.notes.push(if self.certificates.iter().any(|served| served.lineage.name == *name) {
                format!("stead will order the certificate {name} on each server, and show it to the web server in place of certbot's.")
            } else {
                format!("certbot's renewals of {name} reach the standby only by `stead sync`. See docs/certificates.md for a better way.")
            });
        }
    }

    /// Drops what another place covers, and leaves out what a site has no room for. Databases come first.
    pub(super) fn finish(&mut self) {
        let outer = |fate: fn(&Fate) -> bool| {
            Vec::from_iter(
                self.places.iter().filter(|place| fate(&place.fate)).map(|place| place.path.clone()),
            )
        };
        let (directories, releases) = (outer(Fate::is_directory), outer(|fate| *fate == Fate::Release));
        let mirrors = outer(|fate| matches!(fate, Fate::Mirror { .. }));
        let is_below =
            |path: &str, all: &[String]| all.iter().any(|outer| outer != path && is_within(path, outer));
        self.places.retain(|place| match place.fate {
            Fate::Directory { .. } | Fate::Mirror { .. } => !is_below(&place.path, &directories),
            Fate::Sqlite { .. } => !is_below(&place.path, &mirrors),
            Fate::Release => !is_below(&place.path, &directories) && !is_below(&place.path, &releases),
            Fate::Database(_) | Fate::Redis { .. } | Fate::Cache | Fate::LeftOut | Fate::Uncovered(_) => true,
        });
        self.places.sort_by_key(|place| (place.fate.order(), self.unused.contains(&place.path)));
        let (mut engines, mut count, mut released) = (Vec::new(), 0, Vec::new());
        for place in self.places.iter_mut().filter(|place| place.fate.is_backed_up()) {
            let engine = place.fate.database().map(Installation::engine);
            if engine == Some(Engine::MariaDb) && engines.contains(&Engine::MariaDb) {
                place.fate = Fate::Uncovered("a site has only one MariaDB or MySQL".into());
            } else if engine.is_some() && engines.len() >= DATABASES_MAX {
                place.fate = Fate::Uncovered(format!("a site has at most {DATABASES_MAX} databases"));
            } else if count >= BACKUPS_MAX && self.unused.contains(&place.path) {
                place.fate = Fate::Release;
                released.push(place.path.clone());
            } else if count >= BACKUPS_MAX {
                place.fate =
                    Fate::Uncovered(format!("a site has at most {BACKUPS_MAX} databases and directories"));
            } else {
                engines.extend(engine);
                count += 1;
            }
        }
        if !released.is_empty() {
            self.notes.push(format!(
                "A site has at most {BACKUPS_MAX} databases and directories. These hold no data yet, so they are in the release: {}. `stead status` tells if that changes.",
                list(&released)
            ));
        }
        for place in
            self.places.iter_mut().filter(|place| place.fate == Fate::Release).skip(RELEASE_NAMES_MAX)
        {
            place.fate = Fate::Uncovered(format!("a release has at most {RELEASE_NAMES_MAX} paths"));
        }
        self.places.sort_by_key(|place| place.fate.order());
        let is_copied = |link: &String| releases.iter().chain(&mirrors).any(|path| is_within(link, path));
        for (named, path) in self.links.iter().filter(|(named, _)| !is_copied(named)) {
            self.notes.push(format!("{named} leads to {path} by a link. Make the same link on the standby."));
        }
        if !mirrors.is_empty() {
            self.notes.push("If a server is lost, so are the last seconds of each mirror: usually up to 10, and more for a large, busy store. `stead status` says how many. For a snapshot, stead may pause the application for up to 250 ms.".into());
        }
        if self.ports.is_empty() {
            self.obstacles.push("Nothing serves visitors on port 80 or 443. For other ports, write site.toml yourself: see docs/deploy.md.".into());
        }
    }

    /// The paths within a mirror that are copied in another way, or not at all.
    pub(super) fn excluded_from(&self, mirror: &str) -> Vec<String> {
        let others = self.places.iter().filter(|place| !matches!(place.fate, Fate::Uncovered(_)));
        let start = format!("{mirror}/");
        others.flat_map(Place::paths).filter_map(|path| Some(path.strip_prefix(&start)?.into())).collect()
    }

    /// A name for a section. Each of several projects may have a service `db`.
    pub(super) fn full_name(&self, project: Option<&str>, service: &str) -> String {
        let has_others =
            self.jobs.iter().any(|job| job.project.is_some() && job.project.as_deref() != project);
        match project.filter(|project| has_others && *project != service) {
            Some(project) => format!("{project}-{service}"),
            None => service.into(),
        }
    }

    /// The job that answers visitors, if the standby is cold.
    pub(super) fn front(&self) -> Option<&Job> {
        self.jobs.iter().rev().filter(|job| job.rank > 0).max_by_key(|job| job.rank)
    }
}

impl Job {
    pub(super) fn of_unit(name: &str, unit: &str, rank: u8) -> Self {
        Self { name: name.into(), project: None, target: JobTarget::Unit(unit.into()), rank }
    }
}

impl Place {
    /// A database gets a second directory beside its own.
    pub(super) fn paths(&self) -> impl Iterator<Item = String> {
        let beside = matches!(self.fate, Fate::Database(_)).then(|| format!("{}.stead", self.path));
        [self.path.clone()].into_iter().chain(beside)
    }
}

impl Fate {
    pub(super) const fn database(&self) -> Option<&Installation> {
        if let Self::Database(installation) = self { Some(installation) } else { None }
    }

    pub(super) const fn is_directory(&self) -> bool {
        matches!(self, Self::Directory { .. } | Self::Mirror { .. })
    }

    /// Whether it has a `[files.NAME]`.
    pub(super) const fn is_files(&self) -> bool {
        self.is_directory() || matches!(self, Self::Sqlite { .. } | Self::Redis { .. })
    }

    /// Whether it has a section of its own, and a backup.
    pub(super) const fn is_backed_up(&self) -> bool {
        self.is_files() || matches!(self, Self::Database(_))
    }

    const fn order(&self) -> u8 {
        match self {
            Self::Database(_) => 0,
            Self::Sqlite { .. } | Self::Redis { .. } => 1,
            Self::Directory { .. } | Self::Mirror { .. } => 2,
            Self::Release => 3,
            Self::Cache | Self::LeftOut => 4,
            Self::Uncovered(_) => 5,
        }
    }
}

fn sqlite(survey: &Survey, file: &str) -> Fate {
    if !is_plain_path(file) {
        return Fate::Uncovered("its path has unusual characters".into());
    }
    let owner = survey.sqlite.get(file).copied();
    shared(survey, [file, parent_of(file)], owner, |is_of_root| Fate::Sqlite { is_of_root })
}

fn shared(
    survey: &Survey,
    [path, directory]: [&str; 2],
    owner: Option<u32>,
    fate: impl Fn(bool) -> Fate,
) -> Fate {
    if let Some(why) = sharing::refusal(survey, path, directory, owner) {
        return Fate::Uncovered(why.into());
    }
    fate(owner == Some(0))
}
