//! The servers on which `stead protect` has begun to install stead. The file lies beside the mesh's directory, which may not exist yet.
//!
//! **Invariant.** While the file exists, stead has taken over no data and no job. So `stead unprotect` needs only ssh, and no mesh.

use crate::context::mesh_directory;
use crate::exit::Failure;
use serde::{Deserialize, Serialize};
use std::io::ErrorKind;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use stead_proto::id::Name;

/// Each server with its ssh destination.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Begun {
    /// The one that has the site.
    pub(crate) kept: (Name, String),
    pub(crate) standby: (Name, String),
    pub(crate) witness: (Name, String),
    /// The domain may point to it already.
    #[serde(default)]
    pub(crate) floating_ip: Option<IpAddr>,
}

impl Begun {
    pub(crate) fn load(context_file: &Path) -> Option<Self> {
        serde_json::from_slice(&std::fs::read(file(context_file)?).ok()?).ok()
    }

    pub(crate) fn record(&self, context_file: &Path) -> Result<(), Failure> {
        let Some(path) = file(context_file) else { return Ok(()) };
        let write = || {
            path.parent().map_or(Ok(()), std::fs::create_dir_all)?;
            crate::file::replace(&path, &serde_json::to_vec(self)?)
        };
        write().map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))
    }

    pub(crate) fn forget(context_file: &Path) -> Result<(), Failure> {
        let Some(path) = file(context_file).filter(|path| path.exists()) else { return Ok(()) };
        match std::fs::remove_file(&path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                Err(Failure::Failed(format!("cannot delete {}: {error}", path.display())))
            }
            Ok(()) | Err(_) => Ok(()),
        }
    }
}

fn file(context_file: &Path) -> Option<PathBuf> {
    Some(mesh_directory(context_file)?.with_added_extension("begun"))
}
