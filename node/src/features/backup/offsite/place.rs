//! The restic repository at the place outside the mesh.
//!
//! | tag | snapshot |
//! |---|---|
//! | `set` | a [`Set`]. Its tags `uses=ID` name its parts, and `at=` has the time of the oldest dump |
//! | `complete` | a dump, as this server's own repository of that backup has it |
//! | `part` | the code, or the images |
//!
//! **Invariant.** A part counts only once a set names it, and a set is written last.

use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::PathBuf;

use stead_proto::features::backup::Snapshot;
use stead_proto::features::backup::offsite::{
    OffsiteSpec, SET_FILE, SET_TAG, Set, key_variables, sftp_option,
};
use tokio::process::Command;

use super::super::error::Error;
use super::super::program::Program;
use super::super::repository::{self, AT, Listed, Repository, read_secret};
use crate::api::unix_ms;

const PART_TAG: &str = "part";
const USES: &str = "uses=";
/// restic repeats a request with a wrong key for a quarter of an hour.
const ANSWER_WITHIN_SECONDS: &str = "40";

pub(super) struct Place {
    pub(super) spec: OffsiteSpec,
    /// For restic's cache, and for the host key of an SFTP server.
    pub(super) directory: PathBuf,
}

/// All snapshots there.
pub(super) struct Contents(Vec<Listed>);

impl Place {
    /// Creates the repository if there is none.
    pub(super) async fn open(&self) -> Result<(), Error> {
        let made = fs::DirBuilder::new().recursive(true).mode(0o700).create(&self.directory);
        made.map_err(Error::at(&self.directory))?;
        if self.spec.location.starts_with('/') {
            // Restic would create it, although a disk that is not mounted is the likely cause.
            fs::metadata(&self.spec.location).map_err(Error::at(&self.spec.location))?;
        }
        let ask = async |arguments: &[&str]| {
            let mut timeout = Command::new("timeout");
            timeout.args([ANSWER_WITHIN_SECONDS, "restic"]);
            Program::start(self.with_options(timeout)?.args(arguments))?.finish().await.map(drop)
        };
        let Err(unread) = ask(&["cat", "config", "--no-lock"]).await else {
            // The lock of an expiry that was interrupted would refuse every later set. If the key may delete none, there is none.
            let _ = ask(&["unlock"]).await;
            return Ok(());
        };
        let has_answered = |words| unread.to_string().contains(words);
        if has_answered("wrong password") || has_answered("retrying") {
            return Err(unread);
        }
        ask(&["init"]).await
    }

    pub(super) async fn list(&self) -> Result<Contents, Error> {
        let json = self.run(&["snapshots", "--json", "--no-lock"]).await?;
        Ok(Contents(serde_json::from_slice::<Option<Vec<Listed>>>(&json)?.unwrap_or_default()))
    }

    /// restic fetches what it needs again.
    pub(super) fn give_up_cache(&self) {
        // Mostly it is missing, if this fails.
        let _ = fs::remove_dir_all(self.directory.join("cache"));
    }

    /// Sends only what the place lacks.
    pub(super) async fn copy(&self, from: &Repository, snapshot: &Snapshot) -> Result<(), Error> {
        Program::start(from.as_source(self.restic()?.args(["copy", &snapshot.id])))?.finish().await.map(drop)
    }

    /// Starts a program that stores its input. Follow with [`repository::stored_id`].
    pub(super) fn write_part(&self, file: &str) -> Result<Program, Error> {
        self.store(file, PART_TAG)
    }

    pub(super) async fn write_set(&self, set: &Set) -> Result<(), Error> {
        let bytes: u64 = set.parts().map(|part| part.snapshot.bytes).sum();
        let uses = String::from_iter(set.parts().map(|part| format!(",{USES}{}", part.snapshot.id)));
        let at = set.data_unix_ms().map(|unix_ms| format!(",{AT}{unix_ms}")).unwrap_or_default();
        let tags = format!("{SET_TAG},bytes={bytes},from={}{uses}{at}", set.code.snapshot.from);
        let mut writer = self.store(SET_FILE, &tags)?;
        writer.write(&serde_json::to_vec(set)?).await?;
        repository::stored_id(writer).await.map(drop)
    }

    /// restic checks each piece against its hash.
    pub(super) fn read(&self, id: &str, file: &str) -> Result<Program, Error> {
        Program::start(self.restic()?.args(["dump", "--no-lock", id, file]))
    }

    pub(super) async fn remove(&self, ids: &[String]) -> Result<(), Error> {
        self.run(&["unlock"]).await?;
        Program::start(self.restic()?.args(["forget", "--prune"]).args(ids))?.finish().await.map(drop)
    }

    fn store(&self, file: &str, tags: &str) -> Result<Program, Error> {
        Program::start(self.restic()?.args([
            "backup",
            "--json",
            "--quiet",
            "--stdin",
            "--stdin-filename",
            file,
            "--tag",
            tags,
        ]))
    }

    async fn run(&self, arguments: &[&str]) -> Result<Vec<u8>, Error> {
        Program::start(self.restic()?.args(arguments))?.finish().await
    }

    fn restic(&self) -> Result<Command, Error> {
        self.with_options(Command::new("restic"))
    }

    fn with_options(&self, mut restic: Command) -> Result<Command, Error> {
        let OffsiteSpec { location, password_file, credentials_file, .. } = &self.spec;
        repository::configure(&mut restic, password_file, &self.directory)?;
        restic.args(["--repo", location, "--cache-dir"]).arg(self.directory.join("cache"));
        if let Some(file) = credentials_file {
            restic.envs(key_variables(&read_secret(file)?));
            let known_hosts = self.directory.join("known_hosts");
            restic.args(sftp_option(location, file, &known_hosts.to_string_lossy()));
        }
        Ok(restic)
    }
}

impl Contents {
    /// [`Self::sets`], each with the time of its oldest dump.
    pub(super) fn dated_sets(&self) -> Vec<Snapshot> {
        let mut sets = self.sets();
        for set in &mut sets {
            let listed = self.0.iter().find(|listed| listed.short_id == set.id);
            set.unix_ms = listed.and_then(Listed::data_unix_ms).unwrap_or(set.unix_ms);
        }
        sets
    }

    /// With the time at which each was written, the oldest first.
    pub(super) fn sets(&self) -> Vec<Snapshot> {
        let as_set = |listed: &Listed| {
            listed.tag(SET_TAG).filter(|rest| rest.is_empty())?;
            let (bytes, from) = (listed.tag("bytes=")?.parse().ok()?, listed.tag("from=")?.into());
            Some(Snapshot { id: listed.short_id.clone(), unix_ms: unix_ms(&listed.time)?, bytes, from })
        };
        let mut all = Vec::from_iter(self.0.iter().filter_map(as_set));
        all.sort_by_key(|set| set.unix_ms);
        all
    }

    pub(super) fn has(&self, id: &str) -> bool {
        self.0.iter().any(|listed| listed.short_id == id)
    }

    /// A copy has another ID than its original.
    pub(super) fn copy_of(&self, original: &Snapshot) -> Option<Snapshot> {
        let mut dumps = self.0.iter().filter_map(Listed::as_complete);
        dumps.find(|copy| (copy.unix_ms, copy.bytes) == (original.unix_ms, original.bytes))
    }

    /// These sets, and the parts that no other set uses. What stead has not written stays.
    pub(super) fn with_parts(&self, sets: &[&Snapshot]) -> Vec<String> {
        let is_going = |listed: &Listed| sets.iter().any(|set| set.id == listed.short_id);
        let tags =
            self.0.iter().filter(|listed| !is_going(listed)).flat_map(|listed| listed.tags.iter().flatten());
        let used = BTreeSet::from_iter(tags.filter_map(|tag| tag.strip_prefix(USES)));
        let is_unused = |listed: &Listed| {
            (listed.tag(PART_TAG) == Some("") || listed.as_complete().is_some())
                && !used.contains(&*listed.short_id)
        };
        self.0.iter().filter(|it| is_going(it) || is_unused(it)).map(|it| it.short_id.clone()).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_set_is_as_old_as_its_oldest_dump() {
        let json = r#"[
            {"short_id": "new", "time": "1970-01-01T00:00:09Z", "tags": ["set", "bytes=1", "from=a", "at=2000"]},
            {"short_id": "old", "time": "1970-01-01T00:00:03Z", "tags": ["set", "bytes=1", "from=a"]}
        ]"#;
        let sets = Contents(serde_json::from_str(json).unwrap()).dated_sets();
        assert_eq!(
            Vec::from_iter(sets.iter().map(|set| (&*set.id, set.unix_ms))),
            [("old", 3_000), ("new", 2_000)]
        );
    }

    #[test]
    fn a_part_goes_with_the_last_set_that_uses_it_and_a_foreign_snapshot_stays() {
        let json = r#"[
            {"short_id": "old", "time": "1970-01-01T00:00:01Z", "tags": ["set", "bytes=1", "from=a", "uses=code", "uses=dump"]},
            {"short_id": "new", "time": "1970-01-01T00:00:02Z", "tags": ["set", "bytes=1", "from=a", "uses=code"]},
            {"short_id": "code", "time": "", "tags": ["part"]},
            {"short_id": "torn", "time": "", "tags": ["part"]},
            {"short_id": "dump", "time": "1970-01-01T00:00:00Z", "tags": ["complete", "bytes=1", "from=a"]},
            {"short_id": "photos", "time": "1970-01-01T00:00:00Z", "tags": ["party", "settings"]}
        ]"#;
        let contents = Contents(serde_json::from_str(json).unwrap());
        let sets = contents.sets();
        assert_eq!(Vec::from_iter(sets.iter().map(|set| &*set.id)), ["old", "new"]);
        assert_eq!(contents.with_parts(&[&sets[0]]), ["old", "torn", "dump"]);
    }
}
