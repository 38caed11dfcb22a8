//! The places in which a server's applications keep data, and whether the site covers them.

use crate::features::database::spec::{DatabaseSpec, Engine, Installation, MYSQL_UNIT};
use crate::features::jobs::spec::JobTarget;
use crate::id::Name;
use crate::site::Site;
use crate::site::values::is_within;
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Store {
    /// A running database server, such as PostgreSQL, and its systemd unit; `None` in a container, of which each is listed.
    Database { product: String, unit: Option<String> },
    /// The same for one that may be only a cache, such as Redis.
    Cache { product: String, unit: Option<String> },
    /// The path of a SQLite database that a program has open.
    Sqlite(String),
    /// The directory of a Docker volume that is not empty, and holds no database server's data.
    Volume(String),
}

/// Those of a server's stores that the site does not copy to another server.
#[must_use]
pub fn uncovered<'a>(stores: &'a [Store], site: &Site, server: &Name) -> Vec<&'a Store> {
    let mut databases: Vec<&DatabaseSpec> =
        site.databases.values().filter(|spec| spec.on.contains(server)).collect();
    let files = || site.files.values().filter(|spec| spec.on.contains(server));
    let mut redis = Vec::from_iter(files().filter_map(|spec| site.redis_of(spec)));
    let has_mirror_of = |unit: &str| {
        let directory = format!("/var/lib/{}", unit.trim_end_matches("-server.service"));
        files().any(|spec| spec.mirror().is_some() && spec.path == directory)
    };
    let is_uncovered = |store: &&Store| match store {
        // Each covers one, because containers are not told apart.
        Store::Database { product, unit } => {
            databases.extract_if(.., |spec| is_server_of(spec, product, unit.as_deref())).next().is_none()
        }
        // One that has saved nothing yet gets a mirror of its package's directory.
        Store::Cache { unit: Some(unit), .. } if has_mirror_of(unit) => false,
        Store::Cache { unit, .. } => {
            let is_it = |target: &mut &JobTarget| match target {
                JobTarget::Unit(named) => unit.as_ref() == Some(named),
                JobTarget::Container(_) => unit.is_none(),
                JobTarget::Check => false,
            };
            redis.extract_if(.., is_it).next().is_none()
        }
        // A shared directory cannot copy an open database.
        Store::Sqlite(path) => !files().any(|spec| spec.path == *path),
        Store::Volume(path) => !files().any(|spec| is_within(path, &spec.path)),
    };
    stores.iter().filter(is_uncovered).collect()
}

fn is_server_of(spec: &DatabaseSpec, product: &str, unit: Option<&str>) -> bool {
    match &spec.installation {
        Installation::Unit(named) => unit.is_some_and(|unit| without_suffix(named) == without_suffix(unit)),
        Installation::MySql => unit == Some(MYSQL_UNIT),
        Installation::Container(_) => unit.is_none() && product == "PostgreSQL",
        // The server of MariaDB 10 may have MySQL's name.
        Installation::Bridged(_) => {
            unit.is_none()
                && (product == spec.engine().as_str()
                    || (product == "MySQL" && spec.engine() == Engine::MariaDb))
        }
        // The agent runs those itself, so they are not listed.
        Installation::Directory { .. } => false,
    }
}

fn without_suffix(unit: &str) -> &str {
    unit.strip_suffix(".service").unwrap_or(unit)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::database::spec::Alone;
    use crate::features::files::spec::{FilesKind, FilesSpec, Mirror, Owners};
    use alloc::vec;

    #[test]
    fn a_container_covers_one_database_and_a_directory_only_the_volumes_in_it() {
        let server: Name = "web1".parse().unwrap();
        let mut site = Site::default();
        let database = DatabaseSpec {
            waits_for_primary: false,
            on: vec![server.clone()],
            installation: Installation::Container("db".into()),
            port: 6_432,
            alone: Alone::Write,
            patience_ms: 2_000,
            endpoint: None,
            is_direct: false,
        };
        site.databases.insert(server.clone(), database);
        for (name, path) in [("all", "/volumes/a"), ("part", "/volumes/ab/_data/uploads")] {
            let on = vec![server.clone()];
            let files = FilesSpec {
                acknowledged: Vec::new(),
                intake: crate::features::files::spec::Intake::default(),
                kind: FilesKind::Directory,
                on,
                path: path.into(),
                every_ms: 5_000,
            };
            site.files.insert(name.parse().unwrap(), files);
        }
        let container = Store::Database { product: "PostgreSQL".into(), unit: None };
        let [whole, part] = ["/volumes/a/_data", "/volumes/ab/_data"].map(|path| Store::Volume(path.into()));
        let stores = [container.clone(), container.clone(), whole, part.clone()];
        assert_eq!(uncovered(&stores, &site, &server), [&container, &part]);
    }

    #[test]
    fn a_redis_is_covered_by_a_mirror_of_its_own_directory() {
        let server: Name = "web1".parse().unwrap();
        let files = FilesSpec {
            acknowledged: Vec::new(),
            intake: crate::features::files::spec::Intake::default(),
            kind: FilesKind::Mirror(Mirror {
                endpoint: server.clone(),
                exclude: Vec::new(),
                owners: Owners::Names,
            }),
            on: vec![server.clone()],
            path: "/var/lib/redis".into(),
            every_ms: 5_000,
        };
        let site = Site { files: [(server.clone(), files)].into(), ..Site::default() };
        let [own, valkey, second] =
            ["redis-server.service", "valkey-server.service", "redis-server@b.service"]
                .map(|unit| Store::Cache { product: "Redis".into(), unit: Some(unit.into()) });
        assert_eq!(uncovered(&[own, valkey.clone(), second.clone()], &site, &server), [&valkey, &second]);
    }
}
