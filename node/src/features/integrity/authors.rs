//! Remembers which changes the operator has made in a login. `stead_proto::features::integrity::logins` decides.
//!
//! **Invariant.** A change is judged once, when it is first seen. A later login that touches the same file explains nothing.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use stead_proto::features::integrity::baseline::FileChange;
use stead_proto::features::integrity::comparison::Scan;
use stead_proto::id::NodeId;
use stead_proto::state::State;

use crate::base::disk::read_json;
use crate::base::replace;
use crate::base::text::hex;
use crate::host::{Root, sshd_journal};

pub(super) struct Authors {
    file: PathBuf,
    /// By the digest and the name of each change that may let somebody log in: whether it is the operator's.
    judged: BTreeMap<String, bool>,
}

impl Authors {
    pub(super) fn load(data_dir: &Path) -> Self {
        let file = data_dir.join("changes-of-access.json");
        Self { judged: read_json(&file).unwrap_or_default(), file }
    }

    /// Makes ordinary changes of the operator's. Blocks.
    pub(super) fn judge(&mut self, state: &State, me: NodeId, scan: &Scan, changes: &mut [FileChange]) {
        let Some(baseline) = state.baselines.of.get(&me).filter(|baseline| baseline.is_complete) else {
            return;
        };
        let (mut sessions, mut judged) = (None, BTreeMap::new());
        for change in changes.iter_mut().filter(|change| change.grants_access) {
            let key = format!(
                "{} {}",
                hex(&change.now.as_ref().map(|item| item.digest).unwrap_or_default()),
                change.name
            );
            // Nobody edits sshd itself.
            let is_program = !change.name.starts_with("/etc/")
                && scan.found.get(&change.name).is_none_or(|found| found.is_packaged);
            let is_operators = self.judged.get(&key).copied().unwrap_or_else(|| {
                let read = || sshd_journal::sessions(&Root::of_this_server());
                !state.is_absence_declared()
                    && !is_program
                    && baseline.is_made_by_operator(change, sessions.get_or_insert_with(read))
            });
            judged.insert(key, is_operators);
            change.grants_access = !is_operators;
        }
        changes.sort_by_key(|change| !change.grants_access);
        if judged != self.judged {
            let bytes = serde_json::to_vec(&judged).unwrap_or_default();
            if let Err(error) = replace::private_file(&self.file, bytes.as_slice()) {
                tracing::warn!(%error, "cannot store which changes are the operator's");
            }
            self.judged = judged;
        }
    }
}
