//! Reads and writes `[files.NAME]`.

use crate::files::document::{Table, ms_text};
use crate::files::site_file::toml_text::{Lines, key, list, names, quoted};
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake, Mirror, Owners};
use stead_proto::id::Name;
use stead_proto::limits::FILES_EVERY_MS;
use stead_proto::site::Site;

const ON_EXAMPLE: &str = "[\"a\", \"b\"]";
const EVERY_MS_DEFAULT: u32 = 5_000;

/// `None` if a key is missing or invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, site: &Site) -> Option<FilesSpec> {
    let on = table.require("on", ON_EXAMPLE).and_then(|value| value.parse_all("server name", ON_EXAMPLE));
    let place = match (table.get("path"), table.get("sqlite"), table.get("redis"), table.get("mirror")) {
        (Some(path), None, None, None) => path.text().zip(Some(FilesKind::Directory)),
        (None, Some(path), None, None) => {
            path.text().zip(read_endpoint(table, site).map(|endpoint| FilesKind::Sqlite { endpoint }))
        }
        (None, None, Some(path), None) => path.text().zip(read_redis(table, site)),
        (None, None, None, Some(path)) => path.text().zip(read_mirror(table, site)),
        _ => {
            table.complain(
                "",
                "needs one of `path`, `mirror`, `sqlite` and `redis`; write for example path = \"/srv/app/uploads\"",
            );
            None
        }
    };
    let every = table.get("every").and_then(|value| value.ms(FILES_EVERY_MS, "5s"));
    let is_directory = place.as_ref().is_none_or(|(_, kind)| *kind == FilesKind::Directory);
    let has_entries = is_directory || matches!(place, Some((_, FilesKind::Mirror(_))));
    let flag = |key| table.get(key).and_then(|value| value.flag()).unwrap_or_default();
    let intake = Intake {
        quota_mb: if has_entries { read_quota(table) } else { None },
        executable: is_directory && flag("executable"),
        root: flag("root"),
    };
    let acknowledged = if has_entries { read_inner_paths(table, "acknowledged") } else { Vec::new() };
    table.finish();
    let (path, kind) = place?;
    Some(FilesSpec {
        kind,
        intake,
        acknowledged,
        on: on?,
        path: path.trim_end_matches('/').into(),
        every_ms: every.unwrap_or(EVERY_MS_DEFAULT),
    })
}

fn read_redis(table: &Table<'_>, site: &Site) -> Option<FilesKind> {
    let value = table.require("service", "\"redis\"")?;
    let service: Name = value.parse("name", "\"redis\"")?;
    let job = site.services.get(&service).and_then(|service| service.job.as_ref());
    if job.is_none() {
        value.complain("is no service with run = \"holder\"; Redis must run only on the holder");
    }
    Some(FilesKind::Redis { endpoint: job?.endpoint.clone(), service })
}

fn read_endpoint(table: &Table<'_>, site: &Site) -> Option<Name> {
    let only = site.endpoints.keys().next().filter(|_| site.endpoints.len() == 1);
    let named = if only.is_some() { table.get("endpoint") } else { table.require("endpoint", "\"www\"") };
    named.and_then(|value| value.parse("name", "\"www\"")).or(only.cloned())
}

fn read_mirror(table: &Table<'_>, site: &Site) -> Option<FilesKind> {
    let exclude = read_inner_paths(table, "exclude");
    let owners = table.get("owners").and_then(|value| match value.text()?.to_lowercase().as_str() {
        "names" => Some(Owners::Names),
        "numbers" => Some(Owners::Numbers),
        _ => {
            value.complain("write \"names\" or \"numbers\"");
            None
        }
    });
    let endpoint = read_endpoint(table, site)?;
    if site.endpoints.get(&endpoint).is_some_and(|spec| !site.is_cold(spec)) {
        table.complain(
            "mirror",
            "the application must be stopped on the standbys. Give its service run = \"holder\", or write `path` instead",
        );
    }
    let has_container = site.containers_of(&endpoint).next().is_some();
    let owners = owners.unwrap_or(if has_container { Owners::Numbers } else { Owners::Names });
    Some(FilesKind::Mirror(Mirror { endpoint, exclude, owners }))
}

/// People also write `./cache/`.
fn read_inner_paths(table: &Table<'_>, key: &'static str) -> Vec<String> {
    let paths = table.get(key).and_then(|value| value.texts("[\"cache\"]")).unwrap_or_default();
    paths.iter().map(|path| path.trim_end_matches('/').trim_start_matches("./").into()).collect()
}

fn read_quota(table: &Table<'_>) -> Option<u32> {
    let value = table.get("quota")?;
    let quota_mb = megabytes(value.text()?);
    if quota_mb.is_none() {
        value.complain("is not a size; write for example \"500MB\" or \"20GB\"");
    }
    quota_mb
}

fn megabytes(text: &str) -> Option<u32> {
    let text = text.trim().to_uppercase();
    let in_unit = |(unit, mb): (char, u32)| {
        text.trim_end_matches('B').strip_suffix(unit)?.trim().parse::<u32>().ok()?.checked_mul(mb)
    };
    [('M', 1), ('G', 1_000), ('T', 1_000_000)].into_iter().find_map(in_unit).filter(|mb| *mb > 0)
}

pub(crate) const fn word_for(owners: Owners) -> &'static str {
    match owners {
        Owners::Names => "names",
        Owners::Numbers => "numbers",
    }
}

pub(crate) fn write(name: &Name, spec: &FilesSpec) -> String {
    let mut lines = Lines::under(&format!("[files.{}]", key(name)));
    lines.set("on", names(spec.on.iter()));
    lines.set(spec.path_key(), quoted(&spec.path));
    match &spec.kind {
        FilesKind::Directory => {}
        FilesKind::Sqlite { endpoint } => lines.set("endpoint", quoted(endpoint.as_str())),
        FilesKind::Redis { service, .. } => lines.set("service", quoted(service.as_str())),
        FilesKind::Mirror(Mirror { endpoint, exclude, owners }) => {
            lines.set("endpoint", quoted(endpoint.as_str()));
            lines.set("exclude", list(exclude));
            lines.set("owners", quoted(word_for(*owners)));
        }
    }
    if !spec.acknowledged.is_empty() {
        lines.set("acknowledged", list(&spec.acknowledged));
    }
    lines.set("every", quoted(&ms_text(spec.every_ms)));
    if spec.intake.executable {
        lines.set("executable", true);
    }
    if spec.intake.root {
        lines.set("root", true);
    }
    if let Some(mb) = spec.intake.quota_mb {
        lines.set("quota", quoted(&format!("{mb}MB")));
    }
    lines.0
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    #[test]
    fn a_directory_and_its_backup_are_written_back() {
        let text = "[files.uploads]\non = ['a', 'b']\npath = '/srv/up/'\n[files.more]\non = ['a', 'b']\npath = '/srv/upper'\n\
                    every = '1m'\nquota = '2 gb'\nexecutable = true\n[backup.uploads]\nto = ['c']\n[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\n\
                    [files.within]\non = ['a', 'b']\nsqlite = '/srv/up/db'\n[backup.within]\nto = ['c']\nprove.query = 'select 1'\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(Vec::from_iter(site.files.values().map(|file| file.every_ms)), [60_000, 5_000, 5_000]);
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn redis_must_be_a_job_and_lie_in_no_shared_directory() {
        let text = "[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\n[service.redis]\nrun = 'holder'\nunit = 'redis.service'\n\
                    [files.queue]\non = ['a', 'b']\nredis = '/srv/redis'\nservice = 'redis'\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        let problem = |text: &str| SiteFile::parse("site.toml", text).unwrap_err()[0].to_string();
        let everywhere = text.replace("run = 'holder'\nunit = 'redis.service'", "check = { tcp = 6379 }");
        insta::assert_snapshot!(problem(&everywhere), @r#"site.toml:9: files.queue.service: is no service with run = "holder"; Redis must run only on the holder"#);
        insta::assert_snapshot!(problem(&format!("{text}[files.all]\non = ['a', 'b']\npath = '/srv'")), @"site.toml:9: files.queue.redis: [files.all] covers this path; remove one of them");
    }

    #[test]
    fn a_mirror_needs_a_cold_standby_and_has_no_other_section_in_what_it_copies() {
        let text = "[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\nservices = ['app']\n\
                    [service.app]\ncheck = { tcp = 80 }\nrun = 'holder'\ncontainer = 'app'\n\
                    [files.data]\non = ['a', 'b']\nmirror = '/srv/app'\nexclude = ['./db/']\nacknowledged = ['a b']\n\
                    [files.db]\non = ['a', 'b']\nsqlite = '/srv/app/db/main'\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(site.files.values().next().unwrap().mirror().unwrap().owners, super::Owners::Numbers);
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        let mistakes = [
            ("run = 'holder'\ncontainer = 'app'", ""),
            ("./db/", "db/main"),
            ("'./db/'", "'db', '*.log'"),
            ("'/srv/app'", "'/etc/app'"),
        ];
        let problems = mistakes.map(|(from, to)| {
            SiteFile::parse("site.toml", &text.replace(from, to)).unwrap_err()[0].to_string()
        });
        insta::assert_snapshot!(problems.join("\n"));
    }

    #[test]
    fn all_errors_of_directories_are_reported_at_once() {
        let text = "[files.a]\non = ['a']\npath = '/srv'\nevery = '1ms'\n[files.b]\non = ['a', 'b']\npath = '/srv/b'\n\
                    [files.c]\non = ['a', 'b']\npath = '/'\n[backup.a]\nto = ['a']\nprove.query = 'select 1'\n\
                    [files.d]\non = ['a', 'b']\nsqlite = 'x'\nendpoint = 'www'\n[files.e]\non = ['a', 'b']\n";
        let problems = SiteFile::parse("site.toml", text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
