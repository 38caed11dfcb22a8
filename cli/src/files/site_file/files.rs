//! Parses `[files.NAME]`.

use crate::files::document::Table;
use stead_proto::limits::FILES_EVERY_MS;
use stead_proto::site::Site;
use stead_proto::site::configuration::{ConfigurationSpec, Origin};
use stead_proto::site::files::{FilesKind, FilesSpec};

const ON_EXAMPLE: &str = "[\"a\", \"b\"]";
const EVERY_MS_DEFAULT: u32 = 5_000;

/// The section, without its files yet, if it has `from` or `git`.
pub(super) fn configuration(table: &Table<'_>) -> Option<ConfigurationSpec> {
    let (from, git) = (table.get("from"), table.get("git"));
    from.as_ref().or(git.as_ref())?;
    let text = |key| table.get(key).and_then(|value| value.text());
    let git = git.and_then(|value| Some((value.text()?.into(), text("revision").unwrap_or("HEAD").into())));
    let directory = from.and_then(|value| value.text()).unwrap_or(".").into();
    let path = text("path").map(|path| path.trim_end_matches('/').into());
    let reload = table.get("reload").and_then(|value| super::certificate::reload(&value.table()?));
    table.finish();
    Some(ConfigurationSpec { origin: Origin { directory, git }, path, reload, tree: Default::default() })
}

/// `None` if a key is missing or invalid. That is reported.
pub(super) fn read(table: &Table<'_>, site: &Site) -> Option<FilesSpec> {
    let on = table.require("on", ON_EXAMPLE).and_then(|value| value.parse_all("server name", ON_EXAMPLE));
    let place = match (table.get("path"), table.get("sqlite")) {
        (Some(path), None) => path.text().zip(Some(FilesKind::Directory)),
        (None, Some(path)) => {
            let only = site.endpoints.keys().next().filter(|_| site.endpoints.len() == 1);
            let named =
                if only.is_some() { table.get("endpoint") } else { table.require("endpoint", "\"www\"") };
            let endpoint = named.and_then(|value| value.parse("name", "\"www\"")).or(only.cloned());
            path.text().zip(endpoint.map(|endpoint| FilesKind::Sqlite { endpoint }))
        }
        _ => {
            table.complain(
                "",
                "needs either `path` or `sqlite`; write for example path = \"/srv/app/uploads\"",
            );
            None
        }
    };
    let every = table.get("every").and_then(|value| value.ms(FILES_EVERY_MS, "5s"));
    table.finish();
    let (path, kind) = place?;
    Some(FilesSpec {
        kind,
        on: on?,
        path: path.trim_end_matches('/').into(),
        every_ms: every.unwrap_or(EVERY_MS_DEFAULT),
    })
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    #[test]
    fn a_directory_and_its_backup_are_written_back() {
        let text = "[files.uploads]\non = ['a', 'b']\npath = '/srv/up/'\n[files.more]\non = ['a', 'b']\npath = '/srv/upper'\n\
                    every = '1m'\n[backup.uploads]\nto = ['c']\n[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\n\
                    [files.within]\non = ['a', 'b']\nsqlite = '/srv/up/db'\n[backup.within]\nto = ['c']\nprove.query = 'select 1'\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(Vec::from_iter(site.files.values().map(|it| it.every_ms)), [60_000, 5_000, 5_000]);
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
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
