//! Reads the configuration files of a `[files.NAME]` with `from`: from a directory, or from a git repository.
//!
//! **Invariant.** It follows no link and takes no private key, because every node and every operator can read the site.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder};
use std::io::Write as _;
use std::os::unix::fs::{DirBuilderExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use stead_proto::features::configuration::spec::{File, Origin, Tree};
use stead_proto::limits::{CONFIGURATION_BYTES_MAX, CONFIGURATION_FILES_MAX};

/// `base` is the directory of site.toml.
pub(crate) fn read(origin: &Origin, base: &Path) -> Result<Tree, String> {
    let Some((url, revision)) = &origin.git else { return tree(&base.join(&origin.directory)) };
    let checkout = Checkout::of(url, revision, base)?;
    let root = checkout.0.canonicalize().map_err(|error| error.to_string())?;
    let directory = root.join(&origin.directory).canonicalize().ok().filter(|path| path.starts_with(&root));
    tree(&directory.ok_or_else(|| format!("the repository has no directory {:?}", origin.directory))?)
}

/// A temporary directory with one revision of a repository.
struct Checkout(PathBuf);

impl Checkout {
    fn of(url: &str, revision: &str, base: &Path) -> Result<Self, String> {
        let path = std::env::temp_dir().join(format!("stead-git-{:x}", stead_node::base::random::number()));
        DirBuilder::new()
            .mode(0o700)
            .create(&path)
            .map_err(|error| format!("{}: {error}", path.display()))?;
        let checkout = Self(path);
        let url =
            base.join(url).canonicalize().map_or_else(|_| url.into(), |local| local.display().to_string());
        let fetching = crate::words::terminal_safe(&format!("stead: fetching {revision} of {url}"));
        let _ = writeln!(std::io::stderr(), "{fetching}");
        checkout.git(&["init", "--quiet"])?;
        checkout.git(&["fetch", "--quiet", "--depth", "1", "--", &url, revision])?;
        checkout.git(&["-c", "core.autocrlf=false", "checkout", "--quiet", "FETCH_HEAD"])?;
        Ok(checkout)
    }

    fn git(&self, words: &[&str]) -> Result<(), String> {
        let mut git = Command::new("git");
        // A hook that runs `stead apply` has these set to its own repository.
        for name in ["GIT_DIR", "GIT_WORK_TREE", "GIT_INDEX_FILE"] {
            git.env_remove(name);
        }
        let ran = git.args(words).current_dir(&self.0).stdin(Stdio::inherit()).output();
        let ran = ran.map_err(|error| format!("cannot run git: {error}; install it"))?;
        let said = String::from_utf8_lossy(&ran.stderr);
        ran.status
            .success()
            .then_some(())
            .ok_or_else(|| format!("git: {}", said.lines().next().unwrap_or_default()))
    }
}

impl Drop for Checkout {
    fn drop(&mut self) {
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn tree(root: &Path) -> Result<Tree, String> {
    let (mut files, mut directories, mut bytes) = (BTreeMap::new(), vec![root.to_owned()], 0);
    while let Some(directory) = directories.pop() {
        let unreadable = |error| format!("cannot read {}: {error}", directory.display());
        for entry in fs::read_dir(&directory).map_err(unreadable)? {
            let entry = entry.map_err(unreadable)?;
            let (path, metadata) = (entry.path(), entry.metadata().map_err(unreadable)?);
            let name = path.strip_prefix(root).unwrap_or(&path).display().to_string();
            if is_skipped(&entry.file_name().to_string_lossy()) {
                continue;
            } else if metadata.is_dir() {
                directories.push(path);
                continue;
            } else if !metadata.is_file() {
                return Err(format!("{name} is a link or a special file; put a copy there"));
            }
            bytes += metadata.len();
            if files.len() == CONFIGURATION_FILES_MAX
                || usize::try_from(bytes).is_ok_and(|total| total > CONFIGURATION_BYTES_MAX)
            {
                return Err(format!(
                    "the limit is {CONFIGURATION_FILES_MAX} files and {CONFIGURATION_BYTES_MAX} bytes"
                ));
            }
            let bytes = fs::read(&path).map_err(|error| format!("cannot read {name}: {error}"))?;
            if String::from_utf8_lossy(&bytes).contains("PRIVATE KEY-----") {
                return Err(format!(
                    "{name} has a private key, which every server and operator could read; move it away"
                ));
            }
            files.insert(name, File { is_executable: metadata.permissions().mode() & 0o100 != 0, bytes });
        }
    }
    // A wrong path or branch would remove the configuration from every server.
    (!files.is_empty()).then(|| Tree::of(files)).ok_or_else(|| "the directory has no files".into())
}

/// What git, editors and file managers leave behind.
fn is_skipped(name: &str) -> bool {
    name.starts_with(".git") || name.ends_with('~') || name.ends_with(".swp") || name == ".DS_Store"
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_test_attribute::needs;

    fn names(origin: &Origin, base: &Path) -> Result<Vec<String>, String> {
        read(origin, base).map(|tree| tree.files.into_keys().collect())
    }

    #[test]
    fn leftovers_are_skipped_and_what_must_not_be_shared_is_refused() {
        let base = tempfile::tempdir().unwrap();
        let (origin, nginx) = (Origin { directory: "nginx".into(), git: None }, base.path().join("nginx"));
        fs::create_dir_all(nginx.join("sites")).unwrap();
        let refusal = || names(&origin, base.path()).unwrap_err().replace(base.path().to_str().unwrap(), "");
        insta::assert_snapshot!(refusal(), @"the directory has no files");
        for name in ["sites/www", "sites/www~", ".gitignore"] {
            fs::write(nginx.join(name), "").unwrap();
        }
        assert_eq!(names(&origin, base.path()).unwrap(), ["sites/www"]);
        fs::write(nginx.join("extra"), "-----BEGIN PRIVATE KEY-----").unwrap();
        insta::assert_snapshot!(refusal(), @"extra has a private key, which every server and operator could read; move it away");
        fs::write(nginx.join("extra"), "x".repeat(70_000)).unwrap();
        insta::assert_snapshot!(refusal(), @"the limit is 128 files and 65536 bytes");
        fs::remove_file(nginx.join("extra")).unwrap();
        std::os::unix::fs::symlink("/etc/passwd", nginx.join("extra")).unwrap();
        insta::assert_snapshot!(refusal(), @"extra is a link or a special file; put a copy there");
    }

    #[needs("git")]
    #[test]
    fn a_repository_gives_its_committed_files_and_nothing_outside() {
        let base = tempfile::tempdir().unwrap();
        let repository = Checkout(base.path().join("repository"));
        fs::create_dir_all(repository.0.join("nginx")).unwrap();
        fs::write(repository.0.join("nginx/committed"), "").unwrap();
        let commit = ["-c", "user.name=t", "-c", "user.email=t@t", "commit", "--no-gpg-sign", "-m", "first"];
        [&["init"][..], &["add", "."], &commit].iter().for_each(|words| repository.git(words).unwrap());
        fs::write(repository.0.join("nginx/uncommitted"), "").unwrap();
        let of = |directory: &str, revision: &str| {
            names(
                &Origin { directory: directory.into(), git: Some(("repository".into(), revision.into())) },
                base.path(),
            )
        };
        assert_eq!(of("nginx", "HEAD").unwrap(), ["committed"]);
        insta::assert_snapshot!(of("..", "HEAD").unwrap_err(), @r#"the repository has no directory "..""#);
        assert!(of("nginx", "missing").unwrap_err().starts_with("git: "));
    }
}
