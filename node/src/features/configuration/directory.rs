//! A directory of configuration files on this server. Its path is a link to one of two hidden directories beside it.
//!
//! **Invariant.** Readers see one whole version, also after a power loss. A directory that stead did not make is never
//! replaced, unless it is empty.

use crate::base::replace;
use std::collections::BTreeMap;
use std::fs::{self, Permissions};
use std::io::{self, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use stead_proto::features::configuration::spec::{File, Tree};
use stead_proto::id::Digest;

#[derive(Clone, Debug)]
pub(crate) struct Directory(pub(crate) PathBuf);

impl Directory {
    /// Whether it has exactly these files, and the application has loaded them.
    pub(crate) fn has_loaded(&self, tree: &Tree) -> bool {
        let is_empty = tree.files.is_empty() && self.0.symlink_metadata().is_err();
        is_empty
            || fs::read(self.sibling("loaded")).is_ok_and(|digest| digest == tree.digest) && self.has(tree)
    }

    pub(crate) fn mark_loaded(&self, digest: &Digest) -> io::Result<()> {
        crate::base::disk::ensure_own_parents(&self.0)?;
        fs::write(self.sibling("loaded"), digest)
    }

    pub(crate) fn install(&self, tree: &Tree) -> io::Result<()> {
        crate::base::disk::ensure_own_parents(&self.0)?;
        let [one, other] = ["1", "2"].map(|version| self.sibling(version));
        let in_use = fs::read_link(&self.0).ok().filter(|target| [&one, &other].contains(&target));
        if in_use.is_none() && self.0.symlink_metadata().is_ok() {
            fs::remove_dir(&self.0)
                .map_err(|_| io::Error::other("it exists, and stead did not make it: move it away"))?;
        }
        let next = if in_use.as_ref() == Some(&one) { other } else { one };
        ignore_missing(fs::remove_dir_all(&next))?;
        make_directory(&next)?;
        for (name, file) in &tree.files {
            write(&next.join(name), file)?;
        }
        ignore_missing(fs::remove_file(self.sibling("loaded")))?;
        replace::link(&self.0, &next)
    }

    fn has(&self, tree: &Tree) -> bool {
        let mut found = BTreeMap::new();
        read(&self.0, "", tree, &mut found).is_ok() && found == tree.files
    }

    fn sibling(&self, suffix: &str) -> PathBuf {
        self.0.with_file_name(format!(".{}.stead-{suffix}", self.0.file_name().unwrap_or_default().display()))
    }
}

/// Fails at the first entry that `tree` does not have, so a stray file of any size costs nothing.
fn read(directory: &Path, prefix: &str, tree: &Tree, found: &mut BTreeMap<String, File>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (name, metadata) = (format!("{prefix}{}", entry.file_name().display()), entry.metadata()?);
        let is_expected = |file: &File| u64::try_from(file.bytes.len()) == Ok(metadata.len());
        if metadata.is_dir() && tree.files.keys().any(|path| path.starts_with(&format!("{name}/"))) {
            read(&entry.path(), &format!("{name}/"), tree, found)?;
        } else if metadata.is_file() && tree.files.get(&name).is_some_and(is_expected) {
            let is_executable = metadata.permissions().mode() & 0o100 != 0;
            found.insert(name, File { is_executable, bytes: fs::read(entry.path())? });
        } else {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(())
}

fn write(path: &Path, file: &File) -> io::Result<()> {
    path.parent().map_or(Ok(()), make_directory)?;
    let mut written = fs::File::create_new(path)?;
    written.write_all(&file.bytes)?;
    written.set_permissions(Permissions::from_mode(if file.is_executable { 0o755 } else { 0o644 }))?;
    written.sync_all()?;
    sync_parent(path)
}

/// The agent's umask would hide the files from the application.
fn make_directory(path: &Path) -> io::Result<()> {
    if path.is_dir() {
        return Ok(());
    }
    path.parent().map_or(Ok(()), make_directory)?;
    fs::create_dir(path)?;
    fs::set_permissions(path, Permissions::from_mode(0o755))?;
    sync_parent(path)
}

fn sync_parent(path: &Path) -> io::Result<()> {
    path.parent().map_or(Ok(()), |parent| fs::File::open(parent)?.sync_all())
}

fn ignore_missing(result: io::Result<()>) -> io::Result<()> {
    result.or_else(|error| if error.kind() == io::ErrorKind::NotFound { Ok(()) } else { Err(error) })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tree(files: &[(&str, &str)]) -> Tree {
        let file = |(name, text): &(&str, &str)| {
            ((*name).to_owned(), File { is_executable: name.ends_with(".sh"), bytes: text.as_bytes().into() })
        };
        Tree::of(files.iter().map(file).collect())
    }

    fn load(directory: &Directory, tree: &Tree) {
        directory.install(tree).unwrap();
        assert!(!directory.has_loaded(tree));
        directory.mark_loaded(&tree.digest).unwrap();
        assert!(directory.has_loaded(tree));
    }

    #[test]
    fn a_version_replaces_all_files_and_any_local_change_is_noticed() {
        let parent = tempfile::tempdir().unwrap();
        let directory = Directory(parent.path().join("files/nginx"));
        load(&directory, &tree(&[("old.conf", "1")]));
        let second = tree(&[("sites/www.conf", "2"), ("hook.sh", "")]);
        for (name, text) in [("sites/www.conf", "3"), ("stray", "")] {
            load(&directory, &second);
            assert!(!directory.0.join("old.conf").exists());
            fs::write(directory.0.join(name), text).unwrap();
            assert!(!directory.has_loaded(&second), "{name}");
        }
    }

    #[test]
    fn the_operators_own_directory_is_replaced_only_if_it_is_empty() {
        let parent = tempfile::tempdir().unwrap();
        let (directory, files) = (Directory(parent.path().join("conf.d")), tree(&[("a", "1")]));
        fs::create_dir(&directory.0).unwrap();
        fs::write(directory.0.join("own"), "kept").unwrap();
        assert!(directory.install(&files).unwrap_err().to_string().contains("move it away"));
        fs::remove_file(directory.0.join("own")).unwrap();
        load(&directory, &files);
    }
}
