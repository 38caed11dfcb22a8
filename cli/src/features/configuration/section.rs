//! Reads and writes a `[files.NAME]` that has `from`.

use crate::files::document::Table;
use crate::files::site_file::reload;
use crate::files::site_file::toml_text::{Lines, key};
use stead_proto::features::configuration::spec::{ConfigurationSpec, Origin};
use stead_proto::id::Name;

/// The section, without its files yet, if it has `from` or `git`.
pub(crate) fn read(table: &Table<'_>) -> Option<ConfigurationSpec> {
    let (from, git) = (table.get("from"), table.get("git"));
    from.as_ref().or(git.as_ref())?;
    let text = |key| table.get(key).and_then(|value| value.text());
    let git = git.and_then(|value| Some((value.text()?.into(), text("revision").unwrap_or("HEAD").into())));
    let directory = from.and_then(|value| value.text()).unwrap_or(".").into();
    let path = text("path").map(|path| path.trim_end_matches('/').into());
    let reload = table.get("reload").and_then(|value| reload::read(&value.table()?));
    table.finish();
    Some(ConfigurationSpec { origin: Origin { directory, git }, path, reload, tree: Default::default() })
}

pub(crate) fn write(name: &Name, spec: &ConfigurationSpec) -> String {
    let mut lines = Lines::under(&format!("[files.{}]", key(name)));
    let (git, revision) = spec.origin.git.as_ref().map(|(url, revision)| (url, revision)).unzip();
    lines.set_texts([
        ("from", Some(&spec.origin.directory)),
        ("git", git),
        ("revision", revision),
        ("path", spec.path.as_ref()),
    ]);
    spec.reload.iter().for_each(|how| lines.set("reload", reload::write(how)));
    lines.0
}
