//! The tokens and passwords that the builder hands to a new server.
//!
//! **Invariant.** They are never in the log or in user data. Only the new server of an unfinished rebuild gets them, and no
//! existing file is replaced.

use super::error::Error;
use crate::base::replace;
use std::collections::BTreeMap;
use std::fs::{self};
use std::path::Path;

use stead_proto::features::rebuild::RebuildStage;
use stead_proto::id::NodeId;
use stead_proto::site::values::{Secret, is_plain_path};
use stead_proto::state::State;

const FILES_MAX: usize = 32;
const FILE_BYTES_MAX: u64 = 16 * 1024;

/// The answer of `me` to a request by `peer`. Blocks.
pub(crate) fn hand_over(state: &State, me: NodeId, peer: NodeId) -> Result<BTreeMap<String, Secret>, Error> {
    let is_new = state.rebuilds.iter().any(|rebuild| rebuild.stage == RebuildStage::Joined(peer));
    let directory = state.site.rebuild.as_ref().and_then(|policy| policy.secrets.as_ref());
    let directory = directory.filter(|_| is_new && !state.is_isolated(peer) && state.builder() == Some(me));
    read(Path::new(directory.ok_or(Error::Stranger)?))
}

pub(crate) fn read(directory: &Path) -> Result<BTreeMap<String, Secret>, Error> {
    let entries = fs::read_dir(directory).map_err(Error::at(directory))?;
    let mut files = BTreeMap::new();
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        if files.len() == FILES_MAX
            || !is_name(&name)
            || fs::metadata(&path).is_ok_and(|file| file.len() > FILE_BYTES_MAX)
        {
            return Err(Error::TooManySecrets { path, files_max: FILES_MAX, bytes_max: FILE_BYTES_MAX });
        }
        files.insert(name, Secret::Here(fs::read_to_string(&path).map_err(Error::at(&path))?));
    }
    Ok(files)
}

pub(crate) fn install(home: &Path, files: &BTreeMap<String, Secret>) -> Result<(), Error> {
    for (name, secret) in files {
        let path = home.join(name);
        let (true, Secret::Here(text)) = (is_name(name), secret) else {
            return Err(Error::SecretName(name.clone()));
        };
        if !path.exists() {
            let written = replace::file(&path, replace::PRIVATE, text.as_bytes());
            written.map_err(Error::at(&path))?;
        }
    }
    Ok(())
}

/// `first-start` would allow the agent to begin with an empty store.
fn is_name(name: &str) -> bool {
    is_plain_path(&format!("/{name}")) && !name.contains('/') && name != "first-start"
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::rebuild::Rebuild;
    use stead_proto::features::rebuild::spec::{RebuildPolicy, ServerSource};
    use stead_proto::genesis::Genesis;
    use stead_proto::id::{ClusterId, PublicKey};
    use stead_proto::roster::{Member, Role, Standing};
    use stead_proto::site::Site;

    #[test]
    fn a_hostile_builder_replaces_no_file_and_writes_nowhere_else() {
        let home = tempfile::tempdir().unwrap();
        let one = |name: &str| BTreeMap::from([(name.to_owned(), Secret::Here("evil".into()))]);
        fs::write(home.path().join("node.key"), "own").unwrap();
        install(home.path(), &one("node.key")).unwrap();
        for name in ["../escape", "/tmp/escape", "..", "", "first-start"] {
            assert!(install(home.path(), &one(name)).is_err(), "{name}");
        }
        assert_eq!(read(home.path()).unwrap(), [("node.key".into(), Secret::Here("own".into()))].into());
    }

    #[test]
    fn only_the_new_server_gets_the_secrets_and_only_until_it_is_ready() {
        let directory = tempfile::tempdir().unwrap();
        let (id, key, addresses) = (NodeId(1), PublicKey([1; 32]), Vec::new());
        let builder = Member {
            id,
            name: "a".parse().unwrap(),
            key,
            role: Role::Voter,
            addresses,
            standing: Standing::Active,
        };
        let policy = RebuildPolicy {
            by: builder.name.clone(),
            after_ms: 0,
            servers_max: 1,
            source: ServerSource::Exec(Vec::new()),
            sources: [].into(),
            package: None,
            setup: String::new(),
            secrets: Some(directory.path().display().to_string()),
        };
        let site = Site { rebuild: Some(policy.into()), ..Site::default() };
        let genesis =
            Genesis { nonce: [0; 16], members: vec![builder.clone()], operators: BTreeMap::new(), site };
        let mut state = State::begin(ClusterId([0; 32]), &genesis);
        let (other, new) = (NodeId(3), NodeId(4));
        for (stage, peer, is_given) in [
            (RebuildStage::Joined(new), new, true),
            (RebuildStage::Joined(new), other, false),
            (RebuildStage::Done(new), new, false),
        ] {
            state.rebuilds = vec![Rebuild { epoch: 1, old: builder.clone(), stage }];
            assert_eq!(hand_over(&state, id, peer).is_ok(), is_given, "{stage:?} {peer}");
        }
    }
}
