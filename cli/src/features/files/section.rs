//! Reads and writes `[files.NAME]`.

use crate::files::document::{Table, ms_text};
use crate::files::site_file::toml_text::{Lines, key, names, quoted};
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::id::Name;
use stead_proto::limits::FILES_EVERY_MS;
use stead_proto::site::Site;

const ON_EXAMPLE: &str = "[\"a\", \"b\"]";
const EVERY_MS_DEFAULT: u32 = 5_000;

/// `None` if a key is missing or invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, site: &Site) -> Option<FilesSpec> {
    let on = table.require("on", ON_EXAMPLE).and_then(|value| value.parse_all("server name", ON_EXAMPLE));
    let place = match (table.get("path"), table.get("sqlite"), table.get("redis")) {
        (Some(path), None, None) => path.text().zip(Some(FilesKind::Directory)),
        (None, Some(path), None) => {
            let only = site.endpoints.keys().next().filter(|_| site.endpoints.len() == 1);
            let named =
                if only.is_some() { table.get("endpoint") } else { table.require("endpoint", "\"www\"") };
            let endpoint = named.and_then(|value| value.parse("name", "\"www\"")).or(only.cloned());
            path.text().zip(endpoint.map(|endpoint| FilesKind::Sqlite { endpoint }))
        }
        (None, None, Some(path)) => path.text().zip(read_redis(table, site)),
        _ => {
            table.complain(
                "",
                "needs one of `path`, `sqlite` and `redis`; write for example path = \"/srv/app/uploads\"",
            );
            None
        }
    };
    let every = table.get("every").and_then(|value| value.ms(FILES_EVERY_MS, "5s"));
    let is_directory = place.as_ref().is_none_or(|(_, kind)| *kind == FilesKind::Directory);
    let intake = if is_directory { read_intake(table) } else { Intake::default() };
    let intake =
        Intake { root: table.get("root").and_then(|value| value.flag()).unwrap_or_default(), ..intake };
    table.finish();
    let (path, kind) = place?;
    Some(FilesSpec {
        kind,
        intake,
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

fn read_intake(table: &Table<'_>) -> Intake {
    let quota_mb = table.get("quota").and_then(|value| {
        let quota_mb = megabytes(value.text()?);
        if quota_mb.is_none() {
            value.complain("is not a size; write for example \"500MB\" or \"20GB\"");
        }
        quota_mb
    });
    Intake {
        executable: table.get("executable").and_then(|value| value.flag()).unwrap_or_default(),
        quota_mb,
        root: false,
    }
}

fn megabytes(text: &str) -> Option<u32> {
    let text = text.trim().to_uppercase();
    let in_unit = |(unit, mb): (char, u32)| {
        text.trim_end_matches('B').strip_suffix(unit)?.trim().parse::<u32>().ok()?.checked_mul(mb)
    };
    [('M', 1), ('G', 1_000), ('T', 1_000_000)].into_iter().find_map(in_unit).filter(|mb| *mb > 0)
}

pub(crate) fn write(name: &Name, spec: &FilesSpec) -> String {
    let mut lines = Lines::under(&format!("[files.{}]", key(name)));
    lines.set("on", names(spec.on.iter()));
    lines.set(spec.path_key(), quoted(&spec.path));
    match &spec.kind {
        FilesKind::Directory => {}
        FilesKind::Sqlite { endpoint } => lines.set("endpoint", quoted(endpoint.as_str())),
        FilesKind::Redis { service, .. } => lines.set("service", quoted(service.as_str())),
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
    fn all_errors_of_directories_are_reported_at_once() {
        let text = "[files.a]\non = ['a']\npath = '/srv'\nevery = '1ms'\n[files.b]\non = ['a', 'b']\npath = '/srv/b'\n\
                    [files.c]\non = ['a', 'b']\npath = '/'\n[backup.a]\nto = ['a']\nprove.query = 'select 1'\n\
                    [files.d]\non = ['a', 'b']\nsqlite = 'x'\nendpoint = 'www'\n[files.e]\non = ['a', 'b']\n";
        let problems = SiteFile::parse("site.toml", text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
