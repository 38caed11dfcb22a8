//! The server's file system, as seen from the agent.

use std::fs::{File, OpenOptions};
use std::io::Read as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Component, Path, PathBuf};

/// Names the directory that holds the server's `/`, for an agent in a container or in the lab.
pub const ROOT_VARIABLE: &str = "STEAD_HOST_ROOT";
const LINKS_MAX: usize = 8;
/// Directories that are links into `/usr` on current distributions. Packages use either name.
const MERGED: [&str; 4] = ["/bin", "/lib", "/lib64", "/sbin"];

/// All its methods take absolute paths on the server.
#[derive(Clone, Debug)]
pub(crate) struct Root(pub(crate) PathBuf);

impl Root {
    pub(crate) fn of_this_server() -> Self {
        Self(std::env::var_os(ROOT_VARIABLE).map_or_else(|| "/".into(), PathBuf::from))
    }

    pub(crate) fn join(&self, path: impl AsRef<Path>) -> PathBuf {
        let path = path.as_ref();
        self.0.join(path.strip_prefix("/").unwrap_or(path))
    }

    /// Opens a regular file. A user may put a pipe or a device in its place at any moment.
    pub(crate) fn open(&self, path: impl AsRef<Path>) -> Option<File> {
        let path = self.join(path);
        path.metadata().ok().filter(std::fs::Metadata::is_file)?;
        let file = OpenOptions::new().read(true).custom_flags(libc::O_NONBLOCK | libc::O_NOCTTY).open(path);
        file.ok().filter(|file| file.metadata().is_ok_and(|found| found.is_file()))
    }

    /// The start of a file; empty if there is none.
    pub(crate) fn text(&self, path: impl AsRef<Path>, bytes_max: u64) -> String {
        let mut bytes = Vec::new();
        let _ = self.open(path).map(|file| file.take(bytes_max).read_to_end(&mut bytes));
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Where a link leads; the path itself if it is none.
    pub(crate) fn resolve(&self, path: &Path) -> PathBuf {
        let mut path = path.to_owned();
        for _ in 0..LINKS_MAX {
            let Ok(target) = self.join(&path).read_link() else { break };
            // The directory may be a link too, and `..` is relative to where that leads.
            let directory = path.parent().unwrap_or(&path);
            let real = self.join(directory).canonicalize().ok().filter(|_| self.0 == Path::new("/"));
            path = canonical(&real.as_deref().unwrap_or(directory).join(target));
        }
        path
    }
}

/// The one name of a path: without `..`, and in `/usr` if it is in one of the merged directories.
pub(crate) fn canonical(path: &Path) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for component in path.components() {
        match component {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            Component::RootDir | Component::CurDir | Component::Prefix(_) => {}
        }
    }
    match clean.strip_prefix("/") {
        Ok(relative) if MERGED.iter().any(|merged| clean.starts_with(merged)) => {
            Path::new("/usr").join(relative)
        }
        Ok(_) | Err(_) => clean,
    }
}
