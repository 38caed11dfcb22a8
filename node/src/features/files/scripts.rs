//! Looks for new scripts among uploads. `stead_proto::features::files::scripts` decides what counts as one.
//!
//! **Invariant.** A script is removed only while another server is under suspicion, and only after a copy of it was kept.

use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::fs;
use std::io::{self, Read as _};
use std::os::unix::ffi::OsStrExt as _;
use std::path::{Path, PathBuf};

use stead_proto::codec;
use stead_proto::features::files::FilePath;
use stead_proto::features::files::scripts::{Baseline, READ_BYTES_MAX, can_act, has_script_name};
use stead_proto::features::files::spec::{FilesSpec, is_acknowledged};
use stead_proto::id::Name;

use super::trash::Trash;
use super::tree::Tree;
use crate::base::{clock, replace};

/// Has the path of the directory, and the fields of its [`Baseline`]. That format does not change.
const BASELINE: &str = "known-scripts";
const SET_ASIDE: &str = "scripts";

pub(super) struct Scripts<'a> {
    spec: &'a FilesSpec,
    home: PathBuf,
    baseline: Option<Baseline>,
    /// The files that have the name of a script, and are not expected.
    examined: BTreeMap<FilePath, Examined>,
}

struct Examined {
    hash: Vec<u8>,
    can_act: bool,
}

impl<'a> Scripts<'a> {
    pub(super) fn load(spec: &'a FilesSpec, home: &Path) -> Self {
        let bytes = fs::read(home.join(BASELINE)).unwrap_or_default();
        let baseline = match codec::decode::<(String, _, _)>(&bytes, usize::MAX) {
            Ok((path, scripts, has_code)) if path == spec.path => Some(Baseline { scripts, has_code }),
            Ok(_) | Err(_) => None,
        };
        Self { spec, home: home.into(), baseline, examined: BTreeMap::new() }
    }

    /// Until then, [`Self::update`] must wait for the first copy: it takes all that is there for the application's own.
    pub(super) const fn has_baseline(&self) -> bool {
        self.baseline.is_some()
    }

    /// Each file comes with a hash of its start, or of more.
    pub(super) fn update<'f>(&mut self, tree: &Tree, files: impl Iterator<Item = (&'f FilePath, &'f [u8])>) {
        let Some(baseline) = &self.baseline else {
            let files = files.map(|(path, _)| (path, has_script_name(path) && is_active(tree, path)));
            return self.begin(Baseline::of(files));
        };
        let mut before = std::mem::take(&mut self.examined);
        for (path, hash) in files.filter(|(path, _)| has_script_name(path)) {
            if !baseline.expects(path) && !is_acknowledged(&self.spec.acknowledged, path.as_bytes()) {
                let known = before.remove(path).filter(|known| known.hash == hash);
                let examine = || Examined { hash: hash.into(), can_act: is_active(tree, path) };
                self.examined.insert(path.clone(), known.unwrap_or_else(examine));
            }
        }
    }

    /// A script that cannot be moved stays a [problem](Self::problem).
    pub(super) fn set_aside(&mut self, tree: &Tree) {
        let (kept, now) = (Trash(self.home.join(SET_ASIDE)), clock::unix_ms());
        let remove = |path: &FilePath| {
            let Some(file) = tree.read(path)? else { return Ok(()) };
            kept.keep_at(&kept.0.join(now.to_string()).join(OsStr::from_bytes(path.as_bytes())), file)?;
            tree.remove(path, None)
        };
        self.examined.retain(|path, examined| !examined.can_act || remove(path).is_err());
    }

    pub(super) fn problem(&self, name: &Name) -> Option<String> {
        if let Some((path, _)) = self.examined.iter().find(|(_, examined)| examined.can_act) {
            return Some(format!(
                "has a new script in {name}, which may be a web shell: {path}. Delete it on the holder, and close the hole. If it is yours, add it or its directory to `acknowledged`"
            ));
        }
        let place = self.home.join(SET_ASIDE);
        fs::read_dir(&place).ok()?.next()?.ok()?;
        Some(format!(
            "has taken new scripts out of {name}, because another server was under suspicion. Check them in {}, then delete that directory",
            place.display()
        ))
    }

    fn begin(&mut self, baseline: Baseline) {
        let encoded = codec::encode(&(&self.spec.path, &baseline.scripts, &baseline.has_code), usize::MAX);
        let store = |bytes: Vec<u8>| replace::private_file(&self.home.join(BASELINE), bytes.as_slice());
        if let Err(error) = encoded.map_err(io::Error::other).and_then(store) {
            tracing::warn!(path = %self.spec.path, %error, "cannot store the list of known scripts");
        }
        self.baseline = Some(baseline);
    }
}

/// Also if it cannot be read.
fn is_active(tree: &Tree, path: &FilePath) -> bool {
    let read = || {
        let mut start = Vec::new();
        if let Some(file) = tree.read(path)? {
            file.take(READ_BYTES_MAX.try_into().unwrap_or(u64::MAX)).read_to_end(&mut start)?;
        }
        io::Result::Ok(start)
    };
    read().map_or(true, |start| can_act(path, &start))
}
