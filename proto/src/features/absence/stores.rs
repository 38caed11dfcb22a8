//! The places in which a server's applications keep data, and whether the site covers them.

use crate::features::database::spec::{DatabaseSpec, Installation, MYSQL_UNIT};
use crate::id::Name;
use crate::site::Site;
use alloc::string::String;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Store {
    /// A running database server, such as PostgreSQL, and its systemd unit; `None` in a container.
    Database { product: String, unit: Option<String> },
    /// The same for one that may be only a cache, such as Redis.
    Cache { product: String, unit: Option<String> },
    /// The path of a SQLite database that a program has open.
    Sqlite(String),
    /// The directory of a Docker volume that is not empty, and holds no database server's data.
    Volume(String),
}

impl Store {
    /// Whether the site copies this store of `server` to another one.
    #[must_use]
    pub fn is_covered(&self, site: &Site, server: &Name) -> bool {
        match self {
            Self::Database { product, unit } => {
                let is_it = |spec: &DatabaseSpec| match (&spec.installation, unit) {
                    (Installation::Unit(named), Some(unit)) => without_suffix(named) == without_suffix(unit),
                    (Installation::MySql, Some(unit)) => unit == MYSQL_UNIT,
                    (Installation::Container(_), None) => product == "PostgreSQL",
                    // The agent runs those in a directory itself, so they are not listed.
                    (
                        Installation::Unit(_)
                        | Installation::MySql
                        | Installation::Container(_)
                        | Installation::Directory { .. },
                        _,
                    ) => false,
                };
                site.databases.values().any(|spec| spec.on.contains(server) && is_it(spec))
            }
            Self::Cache { .. } => false,
            Self::Sqlite(path) => {
                site.files.values().any(|spec| spec.on.contains(server) && spec.path == *path)
            }
            Self::Volume(path) => site
                .files
                .values()
                .any(|spec| spec.on.contains(server) && spec.path.starts_with(path.as_str())),
        }
    }
}

fn without_suffix(unit: &str) -> &str {
    unit.strip_suffix(".service").unwrap_or(unit)
}
