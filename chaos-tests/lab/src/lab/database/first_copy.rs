//! The first copy of a directory from a to b: by stead, and by rsync over ssh.

use std::time::{Duration, Instant};

use anyhow::ensure;
use stead_deploy::lab::Family;
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake, Mirror, Owners};
use stead_proto::id::Name;
use stead_proto::order::Act;

use super::DatabaseLab;

/// On each server's disk.
pub const ROOT: &str = "/run/database";
/// The same directory. No mirror may lie below /run.
const ROOT_OF_MIRRORS: &str = "/var/local";
/// The default of site.toml.
pub const EVERY_MS: u32 = 5_000;
const FILES_PER_DIRECTORY: u32 = 100;
const LOOK_EVERY: Duration = Duration::from_millis(100);
/// Starts an sshd that accepts one key, and prints that key.
const SSHD: &str = "mkdir -p /run/sshd; cd /run/sshd; ssh-keygen -q -t ed25519 -N '' -f key
    /usr/sbin/sshd -f /dev/null -h /run/sshd/key -o AuthorizedKeysFile=/run/sshd/key.pub -o StrictModes=no -o UsePAM=yes; cat key";

/// A directory of files with random contents.
#[derive(Clone, Copy, Debug)]
pub struct Uploads {
    pub name: &'static str,
    /// A multiple of 100, if it is over that.
    pub files: u32,
    pub file_bytes: u64,
    pub is_mirror: bool,
}

impl Uploads {
    /// Fills it on a. On b it is empty.
    pub fn make(self, lab: &mut DatabaseLab) -> anyhow::Result<()> {
        let (path, directories) = (self.path(), self.files.div_ceil(FILES_PER_DIRECTORY));
        let (file_bytes, bytes) = (self.file_bytes, self.file_bytes * u64::from(self.files / directories));
        lab.until("b runs", |lab| lab.server(1)?.shell(&format!("mkdir -p {path}")).map(Some))?;
        lab.server(0)?.shell(&format!(
            "for n in $(seq {directories}); do mkdir -p {path}/$n; head -c {bytes} /dev/urandom | split -b {file_bytes} - {path}/$n/; done
            sync -f {path}"
        ))?;
        if self.is_mirror { lab.keep_endpoint_on_first() } else { Ok(()) }
    }

    /// Adds it to the site.
    pub fn share(self, lab: &mut DatabaseLab) -> anyhow::Result<()> {
        let mirror = Mirror { endpoint: "www".parse()?, exclude: Vec::new(), owners: Owners::Names };
        let kind = if self.is_mirror { FilesKind::Mirror(mirror) } else { FilesKind::Directory };
        lab.share(self.name, &self.path(), kind, EVERY_MS)
    }

    /// A mirror also counts its directories.
    #[must_use]
    pub fn is_complete(self, seen: &FilesSeen) -> bool {
        let directories = if self.is_mirror { 1 + self.files.div_ceil(FILES_PER_DIRECTORY) } else { 0 };
        seen.files == self.files + directories && seen.has_all(2)
    }

    /// What b reports about it.
    pub fn arrived(self, lab: &DatabaseLab) -> anyhow::Result<FilesSeen> {
        Ok(lab.mesh.status(1)?.own.files.remove(&self.name.parse::<Name>()?).unwrap_or_default())
    }

    /// Of the names and contents of its files.
    pub fn checksum(self, lab: &mut DatabaseLab, server: usize) -> anyhow::Result<String> {
        let path = self.path();
        lab.server(server)?.shell(&format!(
            "cd {path}; find . -type f ! -name .stead-files -exec cksum {{}} + | sort | cksum"
        ))
    }

    /// The time from the change of the site until b has all, or `limit` has passed; and how many files it has then.
    pub fn copy_by_stead(self, lab: &mut DatabaseLab, limit: Duration) -> anyhow::Result<(Duration, u32)> {
        self.share(lab)?;
        let begun = Instant::now();
        let (took, files) = loop {
            let (seen, took) = (self.arrived(lab)?, begun.elapsed());
            if self.is_complete(&seen) || took > limit {
                break (took, seen.files);
            }
            std::thread::sleep(LOOK_EVERY);
        };
        ensure!(files < self.files || self.checksum(lab, 0)? == self.checksum(lab, 1)?, "the copy differs");
        lab.share_nothing()?;
        Ok((took, files))
    }

    /// The time until b has all on its disk.
    pub fn copy_by_rsync(self, lab: &mut DatabaseLab, options: &str) -> anyhow::Result<Duration> {
        let (path, from) = (self.path(), lab.mesh.lab.address(Family::Ip4, lab.mesh.player(0)?.place));
        let ssh = "ssh -F /dev/null -i /run/key -o StrictHostKeyChecking=no -o UserKnownHostsFile=/dev/null";
        let begun = Instant::now();
        lab.server(1)?.shell_as(
            "root",
            &format!("rsync --archive {options} --rsh '{ssh}' {from}:{path}/ {path}.rsync; sync -f {path}"),
        )?;
        Ok(begun.elapsed())
    }

    #[must_use]
    pub fn path(self) -> String {
        format!("{}/{}", if self.is_mirror { ROOT_OF_MIRRORS } else { ROOT }, self.name)
    }
}

impl DatabaseLab {
    /// Adds a directory or a database on a and b to the site.
    pub fn share(&mut self, name: &str, path: &str, kind: FilesKind, every_ms: u32) -> anyhow::Result<()> {
        let (name, on): (Name, _) = (name.parse()?, vec!["a".parse()?, "b".parse()?]);
        let spec = FilesSpec {
            acknowledged: Vec::new(),
            intake: Intake::default(),
            on,
            path: path.into(),
            every_ms,
            kind,
        };
        self.until("the site has the files", |lab| {
            lab.mesh.change_site(|site| drop(site.files.insert(name.clone(), spec.clone()))).map(Some)
        })
    }

    /// Drains b and c.
    pub fn keep_endpoint_on_first(&mut self) -> anyhow::Result<()> {
        for other in [1, 2] {
            self.order(&Act::Drain { node: self.mesh.player(other)?.id, drained: true })?;
        }
        self.until("a holds the endpoint", |lab| Ok((lab.mesh.holder() == Some(0)).then_some(())))
    }

    /// Removes them all from the site.
    pub fn share_nothing(&mut self) -> anyhow::Result<()> {
        self.until("the site has no files", |lab| lab.mesh.change_site(|site| site.files.clear()).map(Some))
    }

    /// Lets root on b log in to a, for [`Uploads::copy_by_rsync`].
    pub fn allow_ssh(&mut self) -> anyhow::Result<()> {
        let key = self.server(0)?.shell_as("root", SSHD)?;
        self.server(1)?.shell_as("root", &format!("umask 077; echo '{key}' > /run/key")).map(drop)
    }
}
