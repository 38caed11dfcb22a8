//! The tokens and passwords that the builder hands to a new server.
//!
//! **Invariant.** They are never in the log or in user data. Only the new server of an unfinished rebuild gets them, and no
//! existing file is replaced.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::Path;

use stead_proto::id::NodeId;
use stead_proto::notify::Secret;
use stead_proto::site::database::is_plain_path;
use stead_proto::state::State;
use stead_proto::upkeep::RebuildStage;

const FILES_MAX: usize = 32;
const FILE_BYTES_MAX: u64 = 16 * 1024;

/// The answer of `me` to a request by `peer`. Blocks.
pub(crate) fn hand_over(state: &State, me: NodeId, peer: NodeId) -> Result<BTreeMap<String, Secret>, String> {
    let is_new = state.rebuilds.iter().any(|rebuild| rebuild.stage == RebuildStage::Joined(peer));
    let directory = state.site.rebuild.as_ref().and_then(|policy| policy.secrets.as_ref());
    let directory = directory.filter(|_| is_new && !state.is_isolated(peer) && state.builder() == Some(me));
    read(Path::new(directory.ok_or("only the new server of a rebuild may ask its builder for secrets")?))
}

pub(super) fn read(directory: &Path) -> Result<BTreeMap<String, Secret>, String> {
    let entries = fs::read_dir(directory).map_err(|error| format!("{}: {error}", directory.display()))?;
    let mut files = BTreeMap::new();
    for entry in entries.flatten().filter(|entry| entry.path().is_file()) {
        let (name, path) = (entry.file_name().to_string_lossy().into_owned(), entry.path());
        let failed = |why: String| format!("{}: {why}", path.display());
        if files.len() == FILES_MAX
            || !is_name(&name)
            || fs::metadata(&path).is_ok_and(|it| it.len() > FILE_BYTES_MAX)
        {
            return Err(failed(format!(
                "keep at most {FILES_MAX} files of {FILE_BYTES_MAX} bytes here, with plain names"
            )));
        }
        files.insert(
            name,
            Secret::Here(fs::read_to_string(&path).map_err(|error| failed(error.to_string()))?),
        );
    }
    Ok(files)
}

pub(super) fn install(home: &Path, files: &BTreeMap<String, Secret>) -> Result<(), String> {
    for (name, secret) in files {
        let (path, partial) = (home.join(name), home.join(".secret"));
        let (true, Secret::Here(text)) = (is_name(name), secret) else {
            return Err(format!("{name:?} is not the name of a secret"));
        };
        if !path.exists() {
            let written = write_private(&partial, text).and_then(|()| fs::rename(&partial, &path));
            written.map_err(|error| format!("{}: {error}", path.display()))?;
        }
    }
    Ok(())
}

pub(super) fn write_private(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new().write(true).create(true).truncate(true).mode(0o600).open(path)?;
    file.write_all(text.as_bytes())?;
    file.sync_all()
}

/// `first-start` would allow the agent to begin with an empty store.
fn is_name(name: &str) -> bool {
    is_plain_path(&format!("/{name}")) && !name.contains('/') && name != "first-start"
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::genesis::Genesis;
    use stead_proto::id::{ClusterId, PublicKey};
    use stead_proto::roster::{Member, Role, Standing};
    use stead_proto::site::Site;
    use stead_proto::site::rebuild::{RebuildPolicy, ServerSource};
    use stead_proto::upkeep::Rebuild;

    #[test]
    fn a_hostile_builder_replaces_no_file_and_writes_nowhere_else() {
        let home = tempfile::tempdir().unwrap();
        let one = |name: &str| BTreeMap::from([(name.to_owned(), Secret::Here("evil".into()))]);
        fs::write(home.path().join("node.key"), "own").unwrap();
        assert_eq!(install(home.path(), &one("node.key")), Ok(()));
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
