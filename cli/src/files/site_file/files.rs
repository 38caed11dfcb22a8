//! Parses `[files.NAME]`.

use crate::files::document::Table;
use stead_proto::limits::FILES_EVERY_MS;
use stead_proto::site::files::FilesSpec;

const ON_EXAMPLE: &str = "[\"a\", \"b\"]";
const EVERY_MS_DEFAULT: u32 = 5_000;

/// `None` if a key is missing or invalid. That is reported.
pub(super) fn read(table: &Table<'_>) -> Option<FilesSpec> {
    let on = table.require("on", ON_EXAMPLE).and_then(|value| value.parse_all("server name", ON_EXAMPLE));
    let path = table.require("path", "\"/srv/app/uploads\"").and_then(|value| value.text());
    let every = table.get("every").and_then(|value| value.ms(FILES_EVERY_MS, "5s"));
    table.finish();
    Some(FilesSpec {
        on: on?,
        path: path?.trim_end_matches('/').into(),
        every_ms: every.unwrap_or(EVERY_MS_DEFAULT),
    })
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    #[test]
    fn a_directory_and_its_backup_are_written_back() {
        let text = "[files.uploads]\non = ['a', 'b']\npath = '/srv/up/'\n[files.more]\non = ['a', 'b']\npath = '/srv/upper'\n\
                    every = '1m'\n[backup.uploads]\nto = ['c']\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(Vec::from_iter(site.files.values().map(|it| it.every_ms)), [60_000, 5_000]);
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
    }

    #[test]
    fn all_errors_of_directories_are_reported_at_once() {
        let text = "[files.a]\non = ['a']\npath = '/srv'\nevery = '1ms'\n[files.b]\non = ['a', 'b']\npath = '/srv/b'\n\
                    [files.c]\non = ['a', 'b']\npath = '/'\nsqlite = 'x'\n[backup.a]\nto = ['a']\nprove.query = 'select 1'\n";
        let problems = SiteFile::parse("site.toml", text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
