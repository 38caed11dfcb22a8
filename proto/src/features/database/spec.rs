//! The site's PostgreSQL, MariaDB and MySQL databases.

use super::bridge::{Bridged, InvalidNetwork, Network, Product};
use crate::codec::versions::is_default;
use crate::id::Name;
use crate::limits::{
    DATABASE_PATIENCE_MS_MIN, DATABASE_SERVERS_MAX, DATABASES_MAX, PATIENCE_MS_MAX, UNIT_BYTES_MAX,
};
use crate::site::Site;
use crate::site::values::is_plain_path;
use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::String,
    vec::Vec,
};
use serde::{Deserialize, Serialize};

/// The relay binds its ports after it has given up root.
const PORT_MIN: u16 = 1_024;
const MARIADB_UNIT: &str = "mariadb";
pub const MYSQL_UNIT: &str = "mysql.service";

/// One PostgreSQL cluster or MariaDB server, with a copy on each named server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseSpec {
    /// The first of them has the database that is adopted.
    pub on: Vec<Name>,
    pub installation: Installation,
    /// The port on 127.0.0.1 that leads to the primary, on every server.
    pub port: u16,
    pub alone: Alone,
    /// How long a silent copy or primary is waited for.
    pub patience_ms: u32,
    /// The primary follows the holder of this endpoint.
    pub endpoint: Option<Name>,
    /// Whether the application uses the database on its own server, without the relay. The primary then never leaves the holder.
    #[serde(default, skip_serializing_if = "is_default")]
    pub is_direct: bool,
    /// Whether no late copy takes over, however long the primary is lost.
    #[serde(default, skip_serializing_if = "is_default")]
    pub waits_for_primary: bool,
}

/// Where the database is, and how it is started.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Installation {
    /// A unit of Debian's packages, such as `postgresql@15-main.service` or `mariadb.service`.
    Unit(String),
    /// PostgreSQL's data directory, and the directory with `pg_ctl` and `psql`.
    Directory {
        data: String,
        programs: String,
    },
    /// The name of a Docker container of PostgreSQL's official image, on the server's own network.
    Container(String),
    /// Oracle's MySQL, with the unit [`MYSQL_UNIT`]. The rules for it are those of [`Engine::MariaDb`].
    MySql,
    Bridged(Bridged),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Engine {
    Postgres,
    MariaDb,
}

impl Engine {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::MariaDb => "MariaDB",
        }
    }

    /// The one that applications use unless they are told another.
    #[must_use]
    pub const fn usual_port(self) -> u16 {
        match self {
            Self::Postgres => 5_432,
            Self::MariaDb => 3_306,
        }
    }

    /// Including the primary. A commit in MariaDB waits for any one copy, so only one may exist.
    #[must_use]
    pub const fn servers_max(self) -> usize {
        match self {
            Self::Postgres => DATABASE_SERVERS_MAX,
            Self::MariaDb => 2,
        }
    }
}

/// What a primary does without a synchronous copy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Alone {
    Write,
    /// Commits wait until a copy has them.
    Wait,
}

impl Alone {
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Write => "write",
            Self::Wait => "wait",
        }
    }
}

/// The major version and the cluster name in the name of one of Debian's units.
#[must_use]
pub fn cluster_of_unit(unit: &str) -> Option<(u16, &str)> {
    let instance = unit.strip_prefix("postgresql@")?;
    let (version, name) = instance.strip_suffix(".service").unwrap_or(instance).split_once('-')?;
    let is_plain = name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
    (is_plain && unit.len() <= UNIT_BYTES_MAX).then_some((version.parse().ok()?, name))
}

pub(crate) fn check(site: &Site, report_error: &mut impl FnMut(String, String)) {
    let (all, endpoints) = (&site.databases, &site.endpoints);
    if all.len() > DATABASES_MAX {
        report_error("database".into(), format!("{} databases; at most {DATABASES_MAX}", all.len()));
    }
    let (mut ports, mut installations, mut networks) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
    for (name, spec) in all {
        let mut report_error = |key: &str, text| report_error(format!("database.{name}.{key}"), text);
        spec.check(&mut report_error);
        if let Some(first) = ports.insert(spec.port, name) {
            report_error("port", format!("database {first} has this port too; give each its own"));
        }
        if let Some(first) = spec.installation.network().and_then(|network| networks.insert(network, name)) {
            report_error("network", format!("database {first} has this network too; give each its own"));
        }
        let cluster = (spec.engine() == Engine::Postgres).then_some(&spec.installation);
        if let Some(first) = installations.insert(cluster, name) {
            report_error(
                "on",
                format!("database {first} is the same installation; one section covers all its databases"),
            );
        }
        if let Some(endpoint) = spec.endpoint.as_ref().filter(|name| !endpoints.contains_key(*name)) {
            report_error("endpoint", format!("there is no endpoint {endpoint}; write the name of one"));
        }
        let has_patience =
            spec.endpoint.as_ref().and_then(|name| site.placement.get(name)?.patience).is_some();
        if spec.is_direct && !has_patience {
            report_error(
                "relay",
                "each restart of the database would move the site; give its endpoint patience = \"auto\""
                    .into(),
            );
        }
        if spec.is_direct && spec.alone == Alone::Wait {
            report_error("relay", "only the relay can keep writers from a new primary until it has a copy; remove this key or `alone`".into());
        }
    }
}

impl Site {
    /// The databases that the application of an endpoint uses without the relay.
    pub fn direct_databases(&self, endpoint: &Name) -> impl Iterator<Item = &Name> {
        let direct = self
            .databases
            .iter()
            .filter(move |(_, spec)| spec.is_direct && spec.endpoint.as_ref() == Some(endpoint));
        direct.map(|(name, _)| name)
    }
}

impl Installation {
    /// The unit of a database that a package has installed.
    #[must_use]
    pub fn own_unit(&self) -> Option<&str> {
        match self {
            Self::Unit(unit) => Some(unit),
            Self::MySql => Some(MYSQL_UNIT),
            Self::Directory { .. } | Self::Container(_) | Self::Bridged(_) => None,
        }
    }

    #[must_use]
    pub fn engine(&self) -> Engine {
        match self {
            Self::Unit(unit) if unit.strip_suffix(".service").unwrap_or(unit) == MARIADB_UNIT => {
                Engine::MariaDb
            }
            Self::MySql => Engine::MariaDb,
            Self::Bridged(bridged) => match bridged.product {
                Product::Postgres => Engine::Postgres,
                Product::MariaDb | Product::MySql => Engine::MariaDb,
            },
            Self::Unit(_) | Self::Directory { .. } | Self::Container(_) => Engine::Postgres,
        }
    }

    #[must_use]
    pub const fn is_mysql(&self) -> bool {
        matches!(self, Self::MySql | Self::Bridged(Bridged { product: Product::MySql, .. }))
    }

    #[must_use]
    pub const fn bridged(&self) -> Option<&Bridged> {
        if let Self::Bridged(bridged) = self { Some(bridged) } else { None }
    }

    #[must_use]
    pub fn network(&self) -> Option<Network> {
        self.bridged().map(|bridged| bridged.network)
    }

    /// Reports each error with its key in site.toml.
    pub fn check(&self, report_error: &mut impl FnMut(&str, String)) {
        match self {
            Self::Unit(unit) if self.engine() == Engine::Postgres && cluster_of_unit(unit).is_none() => report_error(
                "unit",
                "write \"mariadb.service\", or the unit of one cluster of `pg_lsclusters`, such as \"postgresql@15-main.service\"".into(),
            ),
            Self::Container(name) | Self::Bridged(Bridged { container: name, .. }) if !is_container_name(name) => {
                report_error("container", "write a name from `docker ps`, such as \"app-db-1\"".into());
            }
            Self::Bridged(bridged) if !bridged.network.gateway().is_private() => {
                report_error("network", format!("{InvalidNetwork}"));
            }
            Self::Unit(_) | Self::Container(_) | Self::MySql | Self::Bridged(_) => {}
            Self::Directory { data, programs } => {
                for (key, _) in [("directory", data), ("programs", programs)].into_iter().filter(|(_, path)| !is_plain_path(path)) {
                    report_error(key, "write an absolute path of letters, digits and - _ . @ +".into());
                }
            }
        }
    }
}

impl DatabaseSpec {
    #[must_use]
    pub fn engine(&self) -> Engine {
        self.installation.engine()
    }

    fn check(&self, report_error: &mut impl FnMut(&str, String)) {
        let distinct = self.on.iter().collect::<BTreeSet<_>>().len();
        let most = self.engine().servers_max();
        if distinct != self.on.len() || !(2..=most).contains(&distinct) {
            let count = if most == 2 { "2".into() } else { format!("2 to {most}") };
            report_error("on", format!("write {count} different servers, first the one that has the data"));
        }
        if self.port < PORT_MIN {
            report_error("port", format!("write a free port from {PORT_MIN} on, such as 6432"));
        }
        if self.installation.bridged().is_some() && self.port == self.engine().usual_port() {
            report_error("port", "the containers use this port; write another one, such as 6432".into());
        }
        if !(DATABASE_PATIENCE_MS_MIN..=PATIENCE_MS_MAX).contains(&self.patience_ms) {
            report_error(
                "patience",
                format!("choose between {DATABASE_PATIENCE_MS_MIN} ms and {PATIENCE_MS_MAX} ms"),
            );
        }
        self.installation.check(report_error);
    }
}

fn is_container_name(name: &str) -> bool {
    name.len() <= UNIT_BYTES_MAX
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '-' | '_' | '.'))
}
