//! Reads and writes `[database.NAME]`.

use crate::files::document::{Table, Value, ms_text};
use crate::files::site_file::toml_text::{Lines, key, names, quoted};
use stead_proto::features::database::bridge::{Bridged, Product};
use stead_proto::features::database::spec::{Alone, DatabaseSpec, Installation, MYSQL_UNIT};
use stead_proto::id::Name;
use stead_proto::limits::{DATABASE_PATIENCE_MS_MIN, PATIENCE_MS_MAX};
use stead_proto::site::Site;

const ON_EXAMPLE: &str = "[\"a\", \"b\"]";
const PORT_DEFAULT: u16 = 6_432;
const NETWORK_EXAMPLE: &str = "\"10.213.0.0/24\"";
const PATIENCE_MS_DEFAULT: u32 = 2_000;

/// `None` if a key is missing or invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, site: &Site) -> Option<DatabaseSpec> {
    let on = table.require("on", ON_EXAMPLE).and_then(|value| value.parse_all("server name", ON_EXAMPLE));
    let installation = installation(table);
    let port = table.get("port").and_then(|value| value.number(1..=u16::MAX));
    let alone = table.get("alone").and_then(|value| alone(&value));
    let patience =
        table.get("patience").and_then(|value| value.ms(DATABASE_PATIENCE_MS_MIN..=PATIENCE_MS_MAX, "2s"));
    let endpoint: Option<Name> = table.get("endpoint").and_then(|value| value.parse("name", "\"www\""));
    let is_direct = table.get("relay").and_then(|value| value.flag()) == Some(false);
    let waits_for_primary = table.get("promote_late_copy").and_then(|value| value.flag()) == Some(false);
    table.finish();
    Some(DatabaseSpec {
        waits_for_primary,
        is_direct,
        on: on?,
        installation: installation?,
        port: port.unwrap_or(PORT_DEFAULT),
        alone: alone.unwrap_or(Alone::Write),
        patience_ms: patience.unwrap_or(PATIENCE_MS_DEFAULT),
        endpoint: endpoint
            .or_else(|| site.endpoints.keys().next().filter(|_| site.endpoints.len() == 1).cloned()),
    })
}

fn installation(table: &Table<'_>) -> Option<Installation> {
    let path = |value: Value<'_>| value.text().map(|text| text.trim_end_matches('/').into());
    match (table.get("container"), table.get("unit"), table.get("directory"), table.get("programs")) {
        (Some(name), None, None, None) => container(table, name.text()?),
        (None, Some(unit), None, None) => unit.text().map(|unit| match unit {
            "mysql" | MYSQL_UNIT => Installation::MySql,
            _ => Installation::Unit(unit.into()),
        }),
        (None, None, Some(data), Some(programs)) => {
            path(data).zip(path(programs)).map(|(data, programs)| Installation::Directory { data, programs })
        }
        _ => {
            let text = "needs either `unit`, or `container`, or `directory` and `programs`; write for example unit = \"postgresql@15-main.service\"";
            table.complain("", text);
            None
        }
    }
}

fn container(table: &Table<'_>, name: &str) -> Option<Installation> {
    if table.get("engine").is_none() && table.get("network").is_none() {
        return Some(Installation::Container(name.into()));
    }
    let product = table.require("engine", "\"postgresql\"").and_then(|value| {
        let text = value.text()?;
        let found = Product::ALL.into_iter().find(|product| product.as_str().eq_ignore_ascii_case(text));
        if found.is_none() {
            value.complain(format!("{text:?} is unknown; write \"postgresql\", \"mariadb\" or \"mysql\""));
        }
        found
    });
    let network = table
        .require("network", NETWORK_EXAMPLE)
        .and_then(|value| value.parse("private network of 24 bits", NETWORK_EXAMPLE));
    Some(Installation::Bridged(Bridged { container: name.into(), product: product?, network: network? }))
}

fn alone(value: &Value<'_>) -> Option<Alone> {
    let text = value.text()?;
    let found =
        [Alone::Write, Alone::Wait].into_iter().find(|alone| alone.as_str().eq_ignore_ascii_case(text));
    if found.is_none() {
        value.complain(format!("{text:?} is unknown; write \"write\" or \"wait\""));
    }
    found
}

pub(crate) fn write(name: &Name, spec: &DatabaseSpec) -> String {
    let mut lines = Lines::under(&format!("[database.{}]", key(name)));
    lines.set("on", names(spec.on.iter()));
    keys_of(&spec.installation).iter().for_each(|(key, value)| lines.set(key, value));
    lines.set("port", spec.port);
    if spec.is_direct {
        lines.set("relay", false);
    }
    if spec.waits_for_primary {
        lines.set("promote_late_copy", false);
    }
    lines.set("alone", quoted(spec.alone.as_str()));
    lines.set("patience", quoted(&ms_text(spec.patience_ms)));
    spec.endpoint.iter().for_each(|endpoint| lines.set("endpoint", quoted(endpoint.as_str())));
    lines.0
}

/// With their values as TOML.
pub(crate) fn keys_of(installation: &Installation) -> Vec<(&'static str, String)> {
    match installation {
        Installation::Bridged(Bridged { container, product, network }) => vec![
            ("container", quoted(container)),
            ("engine", quoted(&product.as_str().to_lowercase())),
            ("network", quoted(&network.to_string())),
        ],
        Installation::Unit(unit) => vec![("unit", quoted(unit))],
        Installation::MySql => vec![("unit", quoted(MYSQL_UNIT))],
        Installation::Container(container) => vec![("container", quoted(container))],
        Installation::Directory { data, programs } => {
            vec![("directory", quoted(data)), ("programs", quoted(programs))]
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::files::site_file::{SiteFile, write};

    const ENDPOINT: &str = "[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\n";

    #[test]
    fn a_database_follows_the_only_endpoint_and_every_key_is_written_back() {
        let text = format!(
            "{ENDPOINT}[database.main]\non = ['a', 'b']\nunit = 'postgresql@15-main'\n\
             [database.other]\non = ['b', 'a']\ndirectory = '/srv/pg/data/'\nprograms = '/opt/pg/bin'\nport = 7000\n\
             alone = 'Wait'\npatience = '5s'\n[database.third]\non = ['a', 'b']\ncontainer = 'app-db-1'\nport = 7001\npromote_late_copy = false\n"
        );
        let site = SiteFile::parse("site.toml", &text).unwrap().site;
        let specs = site.databases.values().map(|database| {
            (database.port, database.alone, database.patience_ms, database.endpoint.is_some())
        });
        assert_eq!(
            Vec::from_iter(specs),
            [
                (6_432, Alone::Write, 2_000, true),
                (7_000, Alone::Wait, 5_000, true),
                (7_001, Alone::Write, 2_000, true)
            ]
        );
        assert!(site.databases.values().map(|spec| spec.waits_for_primary).eq([false, false, true]));
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn the_unit_tells_mysql_from_mariadb() {
        let site =
            SiteFile::parse("site.toml", "[database.main]\non = ['a', 'b']\nunit = 'mysql'\n").unwrap().site;
        assert!(site.databases.values().all(|database| database.installation == Installation::MySql));
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn a_container_on_a_bridge_needs_its_engine_and_a_private_network() {
        let parse = |keys: &str| {
            SiteFile::parse(
                "site.toml",
                &format!("[database.main]\non = ['a', 'b']\ncontainer = 'db'\n{keys}"),
            )
        };
        let site = parse("engine = 'MySQL'\nnetwork = '10.213.0.0/24'").unwrap().site;
        assert!(site.databases.values().all(|database| database.installation.is_mysql()));
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        for wrong in [
            "",
            "network = '8.8.8.0/24'",
            "network = '10.213.0.0/16'",
            "network = '10.213.0.0/24'\nport = 3306",
        ] {
            assert!(parse(&format!("engine = 'mariadb'\n{wrong}")).is_err(), "{wrong}");
        }
    }

    #[test]
    fn all_errors_of_databases_are_reported_at_once() {
        let text = "[database.a]\non = ['a', 'a']\nunit = 'postgresql.service'\nendpoint = 'www'\nalone = 'no'\n\
                    [database.b]\non = ['a', 'b']\ndirectory = \"/srv/it's\"\nprograms = 'bin'\npatience = '1ms'\n\
                    [database.c]\non = ['a', 'b']\nunit = 'postgresql@15-main'\nport = 80\n\
                    [database.d]\non = 'a'\ndirectory = '/srv/pg'\n\
                    [database.e]\non = ['a', 'b']\ncontainer = '--privileged'\nport = 7000\n";
        let problems = SiteFile::parse("site.toml", text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
