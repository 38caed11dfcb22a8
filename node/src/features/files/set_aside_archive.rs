//! The archive of the files that were set aside, for the backup.

use std::fs::File;
use std::io;
use std::path::Path;

use rustix::process::{getegid, geteuid};
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::id::Name;
use stead_proto::site::Site;
use tokio::process::Command;

use super::sandbox::{self, Purpose, User};
use super::set_aside::TAR_ARGUMENTS;
use super::{databases, home, mirror};

/// A command that prints, as a tar archive, what this server has set aside of a mirror or a database file. Blocks.
pub(crate) fn set_aside_command(
    data_dir: &Path,
    site: &Site,
    name: &Name,
    spec: &FilesSpec,
) -> io::Result<Command> {
    if spec.mirror().is_some() {
        command_for_mirror(&home(data_dir, name))
    } else {
        databases::set_aside_command(site, spec)
    }
}

fn command_for_mirror(home: &Path) -> io::Result<Command> {
    let agent = User { id: geteuid().as_raw(), group: getegid().as_raw(), other_groups: Vec::new() };
    let mut tar = sandbox::command("tar", &File::open(home)?, &agent, Purpose::Archive)?;
    tar.args(TAR_ARGUMENTS);
    for directory in [mirror::deleted_directory(home), mirror::lost_directory(home)] {
        if directory.exists() {
            tar.args(directory.file_name());
        }
    }
    Ok(tar)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::fs;
    use std::os::unix::fs::{PermissionsExt as _, chown};
    use stead_test_attribute::needs;

    #[needs(root)]
    #[tokio::test]
    async fn the_archive_of_a_mirror_has_what_was_set_aside_for_any_user_and_nothing_else() {
        let home = tempfile::tempdir().unwrap();
        for path in ["lost/7/upload", "trash/other"].map(|path| home.path().join(path)) {
            fs::create_dir_all(path.parent().unwrap()).unwrap();
            fs::write(&path, "text").unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(0o600)).unwrap();
            chown(&path, Some(4_321), None).unwrap();
        }
        let output = command_for_mirror(home.path()).unwrap().output().await.unwrap();
        assert!(output.status.success(), "{output:?}");

        let archive = home.path().join("archive");
        fs::write(&archive, output.stdout).unwrap();
        let listed = Command::new("tar").arg("--list").arg("--file").arg(archive).output().await.unwrap();
        assert_eq!(String::from_utf8_lossy(&listed.stdout), "lost/\nlost/7/\nlost/7/upload\n");
    }
}
