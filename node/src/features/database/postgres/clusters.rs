//! Follows a major upgrade of Debian's PostgreSQL, which makes another cluster of the same name, with another unit and directory.
//!
//! site.toml names the old one until the operator changes it. Meanwhile the application writes to the new one.

use std::fs;
use std::path::Path;

use stead_proto::features::database::spec::cluster_of_unit;

use crate::features::database::disk::read_text;

pub(super) const CLUSTERS: &str = "/etc/postgresql";
/// More than Debian's postgresql.conf has.
const SETTINGS_BYTES_MAX: u64 = 1 << 20;

/// The unit of the cluster that has the place of `unit`'s on this server. That is `unit` itself, except around an upgrade.
pub(in crate::features::database) fn current_unit(unit: &str) -> String {
    let Some((version, name)) = cluster_of_unit(unit) else { return unit.into() };
    let clusters = Path::new(CLUSTERS);
    let other = successor(clusters, version, name).or_else(|| older_copy(clusters, version, name));
    other.map_or_else(|| unit.into(), |version| unit_of(version, name))
}

/// A newer cluster alone means nothing: the package makes an empty one.
fn successor(clusters: &Path, version: u16, name: &str) -> Option<u16> {
    let old = place(clusters, version, name);
    let newer = newer_versions(clusters, version, name);
    if newer.is_empty() {
        return None;
    }
    // The guides to `pg_upgrade` have the two clusters swap their ports.
    let served_at =
        setting(&old, "data_directory").and_then(|data| read_text(format!("{data}.stead/port").as_ref()));
    let has_port = |cluster: &Path| {
        served_at.as_ref().is_some_and(|at| setting(cluster, "port").as_deref() == Some(at.trim()))
    };
    let succeeds = |version: &u16| {
        let new = place(clusters, *version, name);
        !is_retired(&new) && (is_retired(&old) || (has_port(&new) && !has_port(&old)))
    };
    newer.into_iter().find(succeeds)
}

/// site.toml may name the new version before a standby has followed. Its application would still reach the old copy.
fn older_copy(clusters: &Path, version: u16, name: &str) -> Option<u16> {
    let has = |version: u16, file: &str| {
        let data = setting(&place(clusters, version, name), "data_directory");
        data.is_some_and(|data| Path::new(&data).join(file).exists())
    };
    // A former primary has no such signal.
    let is_missing = !place(clusters, version, name).exists();
    let is_copy = |older: &u16| {
        has(*older, "stead.epoch")
            && (is_missing || has(*older, "standby.signal"))
            && !is_retired(&place(clusters, *older, name))
    };
    let older = newer_versions(clusters, 0, name).into_iter().filter(|older| *older < version).rfind(is_copy);
    older.filter(|_| !has(version, "stead.epoch"))
}

fn is_retired(cluster: &Path) -> bool {
    let start = read_text(&cluster.join("start.conf")).unwrap_or_default();
    !cluster.join("postgresql.conf").exists()
        || (start.contains("was upgraded") && start.contains("\nmanual"))
}

/// Those that have a cluster of this name, the oldest first.
pub(super) fn newer_versions(clusters: &Path, version: u16, name: &str) -> Vec<u16> {
    let entries = fs::read_dir(clusters).into_iter().flatten().flatten();
    let versions = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
    let mut newer =
        Vec::from_iter(versions.filter(|it| *it > version && place(clusters, *it, name).is_dir()));
    newer.sort_unstable();
    newer
}

/// A plain value from the cluster's postgresql.conf.
pub(super) fn setting(cluster: &Path, key: &str) -> Option<String> {
    let bytes =
        crate::features::database::disk::read_up_to(&cluster.join("postgresql.conf"), SETTINGS_BYTES_MAX)?;
    let text = String::from_utf8_lossy(&bytes);
    let value = text
        .lines()
        .rev()
        .find_map(|line| line.trim_start().strip_prefix(key)?.trim_start().strip_prefix('='))?;
    Some(value.split('#').next()?.trim().trim_matches('\'').into())
}

pub(super) fn place(clusters: &Path, version: u16, name: &str) -> std::path::PathBuf {
    clusters.join(version.to_string()).join(name)
}

pub(super) fn unit_of(version: u16, name: &str) -> String {
    format!("postgresql@{version}-{name}.service")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_newer_cluster_succeeds_only_one_that_was_upgraded_dropped_or_has_given_it_its_port() {
        let top = tempfile::tempdir().unwrap();
        let (clusters, data) = (top.path(), top.path().join("data"));
        let configure = |version, port: u16| {
            let cluster = place(clusters, version, "main");
            fs::create_dir_all(&cluster).unwrap();
            let settings = format!(
                "#port = 1\ndata_directory = '{}'\t# data\nport = {port}\t# restart\n",
                data.display()
            );
            fs::write(cluster.join("postgresql.conf"), settings).unwrap();
        };
        fs::create_dir(top.path().join("data.stead")).unwrap();
        fs::write(top.path().join("data.stead/port"), "5432\n").unwrap();
        configure(15, 5432);
        configure(17, 5433);
        assert_eq!(successor(clusters, 15, "main"), None);

        configure(15, 5433);
        configure(17, 5432);
        assert_eq!(successor(clusters, 15, "main"), Some(17));

        configure(15, 5432);
        configure(17, 5433);
        let start = place(clusters, 15, "main").join("start.conf");
        fs::write(&start, "# By hand.\nmanual\n").unwrap();
        assert_eq!(successor(clusters, 15, "main"), None);
        fs::write(&start, "# This cluster was upgraded.\n\nmanual\n").unwrap();
        assert_eq!(successor(clusters, 15, "main"), Some(17));

        fs::remove_dir_all(clusters.join("15")).unwrap();
        assert_eq!([successor(clusters, 15, "main"), successor(clusters, 15, "other")], [Some(17), None]);
    }
}
