//! Reads and writes `[backup.NAME]` and `[offsite]`.

use crate::files::document::{Table, Value, ms_text};
use crate::files::site_file::toml_text::{Lines, key, list, names, quoted};
use stead_proto::features::backup::offsite::OffsiteSpec;
use stead_proto::features::backup::spec::{BackupSpec, Keep, Proof};
use stead_proto::features::database::spec::Engine;
use stead_proto::id::Name;
use stead_proto::limits::{BACKUP_EVERY_MS, BACKUP_KEEP_MS_MIN};
use stead_proto::site::Site;

const TO_EXAMPLE: &str = "[\"a\", \"b\"]";
const EVERY_MS_DEFAULT: u32 = 3_600_000;
const KEEP_DEFAULT: Keep = Keep { within_ms: BACKUP_KEEP_MS_MIN, daily: 60, monthly: 12 };
/// 49 days, the longest duration that the site can hold.
const KEEP_MS_MAX: u32 = 4_233_600_000;
const POINT_IN_TIME_MS: std::ops::RangeInclusive<u32> = 86_400_000..=KEEP_MS_MAX;
const DIRECTORY_DEFAULT: &str = "/var/backups/stead";
const PASSWORD_FILE_DEFAULT: &str = "/etc/stead/backup.password";
/// Their names, in the agent's directory and beside the site file.
pub(crate) const OFFSITE_PASSWORD: &str = "offsite.password";
pub(crate) const OFFSITE_KEY: &str = "offsite.key";
const PROVE_AT_MINUTE_DEFAULT: u16 = 4 * 60;

/// `None` if `to` is missing or invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, name: &Name, site: &Site) -> Option<BackupSpec> {
    let path = |key| table.get(key).and_then(|value| Some(value.text()?.trim_end_matches('/').to_owned()));
    let places = table.require("to", TO_EXAMPLE).and_then(|value| places(&value));
    let (servers, locations) = places.clone().unwrap_or_default();
    let every = table.get("every").and_then(|value| value.ms(BACKUP_EVERY_MS, "1h"));
    let of =
        table.get("of").and_then(|value| value.parse("name", "\"main\"")).unwrap_or_else(|| name.clone());
    let is_mariadb = site.databases.get(&of).is_some_and(|spec| spec.engine() == Engine::MariaDb);
    let database_default = if is_mariadb { "mysql" } else { "postgres" };
    let spec = BackupSpec {
        of,
        locations,
        every_ms: every.unwrap_or(EVERY_MS_DEFAULT),
        keep: table.get("keep").and_then(|value| value.table()).map_or(KEEP_DEFAULT, |table| keep(&table)),
        directory: path("directory").unwrap_or_else(|| DIRECTORY_DEFAULT.into()),
        password_file: path("password_file").unwrap_or_else(|| PASSWORD_FILE_DEFAULT.into()),
        credentials_file: path("credentials_file"),
        proof: proof(table.get("prove").and_then(|value| value.table()).as_ref(), &servers, database_default),
        servers,
        point_in_time_ms: table
            .get("point_in_time")
            .and_then(|value| value.ms(POINT_IN_TIME_MS, "7d"))
            .unwrap_or(0),
    };
    table.finish();
    places.map(|_| spec)
}

/// `None` if a key is missing or invalid. That is reported.
pub(crate) fn read_offsite(table: &Table<'_>) -> Option<OffsiteSpec> {
    let text = |value: Value<'_>| Some(value.text()?.trim().trim_end_matches('/').to_owned());
    let location = table.require("to", "\"s3:https://HOST/BUCKET\"").and_then(text);
    let by = table.require("by", "\"witness\"").and_then(|value| value.parse("server name", "\"witness\""));
    let [password_file, key_file] = [("password_file", OFFSITE_PASSWORD), ("credentials_file", OFFSITE_KEY)]
        .map(|(key, name)| table.get(key).and_then(text).unwrap_or_else(|| format!("/etc/stead/{name}")));
    table.finish();
    let location = location?;
    Some(OffsiteSpec {
        by: by?,
        password_file,
        credentials_file: (!location.starts_with('/')).then_some(key_file),
        location,
    })
}

pub(crate) fn write_offsite(spec: &OffsiteSpec) -> String {
    let mut lines = Lines::under("[offsite]");
    lines.set("by", quoted(spec.by.as_str()));
    lines.set_texts([
        ("to", Some(&spec.location)),
        ("password_file", Some(&spec.password_file)),
        ("credentials_file", spec.credentials_file.as_ref()),
    ]);
    lines.0
}

/// The servers and the other locations.
fn places(value: &Value<'_>) -> Option<(Vec<Name>, Vec<String>)> {
    let (mut servers, mut locations) = (Vec::new(), Vec::new());
    for item in value.list(TO_EXAMPLE)? {
        match item.text()? {
            text if text.contains([':', '/']) => locations.push(text.trim_end_matches('/').into()),
            _ => servers.push(item.parse("server name", "\"a\"")?),
        }
    }
    Some((servers, locations))
}

fn keep(table: &Table<'_>) -> Keep {
    let within = table.get("within").and_then(|value| value.ms(BACKUP_KEEP_MS_MIN..=KEEP_MS_MAX, "14d"));
    let count = |key| table.get(key).and_then(|value| value.number(0..=u16::MAX));
    let keep = Keep {
        within_ms: within.unwrap_or(KEEP_DEFAULT.within_ms),
        daily: count("daily").unwrap_or(KEEP_DEFAULT.daily),
        monthly: count("monthly").unwrap_or(KEEP_DEFAULT.monthly),
    };
    table.finish();
    keep
}

fn proof(table: Option<&Table<'_>>, servers: &[Name], database_default: &str) -> Proof {
    let get = |key| table?.get(key);
    let text = |key| get(key)?.text().map(String::from);
    let proof = Proof {
        on: get("on")
            .and_then(|value| value.parse_all("server name", TO_EXAMPLE))
            .unwrap_or_else(|| servers.into()),
        at_minute: get("at").and_then(|value| minute(&value)).unwrap_or(PROVE_AT_MINUTE_DEFAULT),
        database: text("database").unwrap_or_else(|| database_default.into()),
        query: text("query"),
        least: get("least").and_then(|value| value.number(0..=u64::MAX / 2)).unwrap_or(1),
    };
    table.iter().for_each(|table| table.finish());
    proof
}

fn minute(value: &Value<'_>) -> Option<u16> {
    let text = value.text()?;
    let parts = text
        .trim()
        .split_once(':')
        .and_then(|(hour, minute)| hour.parse::<u16>().ok().zip(minute.parse::<u16>().ok()));
    let minute =
        parts.filter(|(hour, minute)| *hour < 24 && *minute < 60).map(|(hour, minute)| hour * 60 + minute);
    if minute.is_none() {
        value.complain(format!("{text:?} is not a time of day; write for example \"04:00\", in UTC"));
    }
    minute
}

pub(crate) fn write(name: &Name, spec: &BackupSpec) -> String {
    let mut lines = Lines::under(&format!("[backup.{}]", key(name)));
    lines.set("of", quoted(spec.of.as_str()));
    lines.set(
        "to",
        list(&Vec::from_iter(spec.servers.iter().map(Name::to_string).chain(spec.locations.clone()))),
    );
    lines.set("every", quoted(&ms_text(spec.every_ms)));
    let Keep { within_ms, daily, monthly } = spec.keep;
    lines.set(
        "keep",
        format!("{{ within = \"{}\", daily = {daily}, monthly = {monthly} }}", ms_text(within_ms)),
    );
    if spec.point_in_time_ms > 0 {
        lines.set("point_in_time", quoted(&ms_text(spec.point_in_time_ms)));
    }
    lines.set("directory", quoted(&spec.directory));
    lines.set("password_file", quoted(&spec.password_file));
    spec.credentials_file.iter().for_each(|file| lines.set("credentials_file", quoted(file)));
    let Proof { on, at_minute, database, query, least } = &spec.proof;
    lines.set("prove.on", names(on.iter()));
    lines.set("prove.at", format!("\"{:02}:{:02}\"", at_minute / 60, at_minute % 60));
    lines.set("prove.database", quoted(database));
    query.iter().for_each(|query| lines.set("prove.query", quoted(query)));
    lines.set("prove.least", least);
    lines.0
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    const DATABASE: &str = "[database.main]\non = ['a', 'b']\nunit = 'postgresql@15-main'\n";

    #[test]
    fn a_backup_needs_only_its_servers_and_every_key_is_written_back() {
        let text = format!(
            "{DATABASE}[backup.main]\nto = ['a', 'b']\n\
             [backup.far]\nof = 'main'\nto = ['c', '/mnt/disk/', 'a', 's3:https://s3.example.org/b']\nevery = '1d'\n\
             keep = {{ within = '30d', daily = 0, monthly = 3 }}\ndirectory = '/srv/b/'\npassword_file = '/p'\n\
             credentials_file = '/c'\npoint_in_time = '7d'\nprove = {{ on = ['a'], at = '3:05', database = 'shop', query = \"select 'x\\\"'\\n\", least = 9 }}\n"
        );
        let site = SiteFile::parse("site.toml", &text).unwrap().site;
        let specs = site.backups.values().map(|backup| {
            (backup.of.as_str(), backup.locations.len(), backup.proof.on.len(), backup.proof.at_minute)
        });
        assert_eq!(Vec::from_iter(specs), [("main", 2, 1, 185), ("main", 0, 2, 240)]);
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn all_errors_of_backups_are_reported_at_once() {
        let text = format!(
            "{DATABASE}[backup.a]\nto = ['s3:https://key:secret@host/b']\nevery = '1s'\npoint_in_time = '7d'\n\
             [backup.main]\nto = ['a']\nkeep = {{ within = '1d', weekly = 4 }}\ndirectory = 'backups'\n\
             prove = {{ on = ['b'], at = '24:00', query = '' }}\n[backup.c]\nof = 'main'\n"
        );
        let problems = SiteFile::parse("site.toml", &text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
