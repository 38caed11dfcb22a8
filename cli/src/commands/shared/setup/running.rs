//! Lets another terminal tell that `stead protect` is at work. The mesh is half built meanwhile, so its findings would advise what the
//! next steps do anyhow, or what works against them.
//!
//! **Invariant.** Only a lock counts, never the file. So a command that was killed is not taken for a running one.

use crate::context::mesh_directory;
use crate::exit::Failure;
use std::fs::{self, File, TryLockError};
use std::io::{self, Read as _};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// It ends when it is dropped.
pub(crate) struct Running {
    path: PathBuf,
    file: File,
}

impl Running {
    /// Fails if another `stead protect` works on the same mesh.
    pub(crate) fn begin(context_file: &Path) -> Result<Self, Failure> {
        let path = path_for(context_file).ok_or_else(|| Failure::Usage("choose another --out".into()))?;
        let failed = |error: io::Error| Failure::Failed(format!("cannot write {}: {error}", path.display()));
        if let Some(directory) = path.parent() {
            fs::create_dir_all(directory).map_err(failed)?;
        }
        let file = File::options().write(true).create(true).truncate(false).open(&path).map_err(failed)?;
        match file.try_lock() {
            Ok(()) => {}
            Err(TryLockError::Error(error)) => return Err(failed(error)),
            Err(TryLockError::WouldBlock) => {
                let text = "another `stead protect` is running on this machine. Wait until it has ended.";
                return Err(Failure::Failed(text.into()));
            }
        }
        let running = Self { path, file };
        running.set_step("Make the plan");
        Ok(running)
    }

    /// A failure is ignored: the other terminal then shows no step.
    pub(crate) fn set_step(&self, step: &str) {
        let _ = self.file.set_len(0);
        let _ = self.file.write_all_at(step.as_bytes(), 0);
    }

    /// The step of the `stead protect` that works on this mesh, if there is one.
    pub(crate) fn step_of(context_file: &Path) -> Option<String> {
        let mut file = File::open(path_for(context_file)?).ok()?;
        if !matches!(file.try_lock_shared(), Err(TryLockError::WouldBlock)) {
            return None;
        }
        let mut step = String::new();
        file.read_to_string(&mut step).ok()?;
        Some(step)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // A file that stays has no lock.
        let _ = fs::remove_file(&self.path);
    }
}

/// Beside the mesh's directory, which may not exist yet.
fn path_for(context_file: &Path) -> Option<PathBuf> {
    Some(mesh_directory(context_file)?.with_added_extension("running"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_step_is_told_only_while_the_command_runs_and_a_second_command_is_refused() {
        let home = tempfile::tempdir().unwrap();
        let context_file = home.path().join("stead/mesh/operator/mesh.toml");
        let running = Running::begin(&context_file).unwrap();
        running.set_step("Step 2");
        assert_eq!(Running::step_of(&context_file).as_deref(), Some("Step 2"));
        assert!(Running::begin(&context_file).is_err());
        assert_eq!(Running::step_of(&home.path().join("stead/other/operator/mesh.toml")), None);
        drop(running);
        assert_eq!(Running::step_of(&context_file), None);
    }

    #[test]
    fn the_file_of_a_command_that_was_killed_does_not_count() {
        let home = tempfile::tempdir().unwrap();
        let context_file = home.path().join("mesh/operator/mesh.toml");
        fs::write(home.path().join("mesh.running"), "Step 2").unwrap();
        assert_eq!(Running::step_of(&context_file), None);
    }
}
