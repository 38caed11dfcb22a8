//! Where the copies on this server keep their data, for the checks of disk space.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_proto::features::database::spec::{Engine, Installation};
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::state::State;

use super::{mariadb, postgres};

/// One directory for each copy. A lookup may fail because the disk is full, so then the last result counts, or else the usual place.
#[derive(Clone, Debug, Default)]
pub(crate) struct DataDirectories(BTreeMap<Installation, PathBuf>);

impl DataDirectories {
    /// This runs programs.
    pub(crate) async fn look_up(&mut self, state: &State, me: NodeId) {
        let local =
            state.site.databases.iter().filter(|(name, _)| state.database_servers(name).contains(&me));
        self.look_up_only(&Vec::from_iter(local.map(|(_, spec)| &spec.installation)), state.cluster).await;
    }

    /// Each directory, or the closest one above it that exists. Blocks.
    pub(crate) fn existing(&self) -> impl Iterator<Item = &Path> {
        self.0.values().filter_map(|data| data.ancestors().find(|above| above.exists()))
    }

    async fn look_up_only(&mut self, installations: &[&Installation], cluster: ClusterId) {
        self.0.retain(|known, _| installations.contains(&known));
        for &installation in installations {
            let found = match installation.engine() {
                Engine::Postgres => postgres::data_directory(installation, cluster).await,
                Engine::MariaDb => mariadb::data_directory(installation, cluster).await,
            };
            let known = self.0.entry(installation.clone()).or_insert_with(|| usual(installation).into());
            if let Ok(data) = found {
                *known = data;
            }
        }
    }
}

fn usual(installation: &Installation) -> &str {
    match (installation, installation.engine()) {
        (Installation::Directory { data, .. }, _) => data,
        (Installation::Container(_) | Installation::Bridged(_), _) => "/var/lib/docker",
        (Installation::Unit(_) | Installation::MySql, Engine::Postgres) => "/var/lib/postgresql",
        (Installation::Unit(_) | Installation::MySql, Engine::MariaDb) => "/var/lib/mysql",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const CLUSTER: ClusterId = ClusterId([7; 32]);

    /// Its lookup fails, because the parent of its data directory is missing.
    fn broken(disk: &Path) -> Installation {
        let data = disk.join("missing/main").display().to_string();
        Installation::Directory { data, programs: "/usr/bin".into() }
    }

    #[tokio::test]
    async fn a_copy_that_was_never_found_is_watched_as_close_to_its_usual_place_as_possible() {
        let (disk, mut directories) = (tempfile::tempdir().unwrap(), DataDirectories::default());
        directories.look_up_only(&[&broken(disk.path())], CLUSTER).await;
        assert_eq!(Vec::from_iter(directories.existing()), [disk.path()]);

        let data = disk.path().join("missing/main");
        std::fs::create_dir_all(&data).unwrap();
        assert_eq!(Vec::from_iter(directories.existing()), [data.as_path()]);
    }

    #[tokio::test]
    async fn a_found_directory_outlasts_a_failed_lookup_but_not_its_copy() {
        let (disk, found) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let installation = broken(disk.path());
        let mut directories = DataDirectories([(installation.clone(), found.path().to_owned())].into());
        directories.look_up_only(&[&installation], CLUSTER).await;
        assert_eq!(Vec::from_iter(directories.existing()), [found.path()]);

        directories.look_up_only(&[], CLUSTER).await;
        assert_eq!(directories.existing().next(), None);
    }
}
