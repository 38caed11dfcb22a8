//! Reads a database's dump up to a mark that its script prints last.
//!
//! Two seconds after a program has ended, `docker exec` drops the output that has not been read, and still reports success. So the
//! script goes on until its mark has arrived.
//!
//! **Invariant.** Output without the mark has no end.

use super::error::Error;
use super::program::{CHUNK_BYTES, Program};

/// Follows the lines that print the dump. It ends when its input does.
pub(super) const SCRIPT_END: &str = "
printf %s stead-end-of-dump-5f0c9a7e41d3b862
read -r _ || true";
const MARK: &[u8] = b"stead-end-of-dump-5f0c9a7e41d3b862";

/// A script that ends with [`SCRIPT_END`].
pub(super) struct Marked {
    script: Program,
    unread: Vec<u8>,
    has_ended: bool,
}

impl Marked {
    pub(super) const fn new(script: Program) -> Self {
        Self { script, unread: Vec::new(), has_ended: false }
    }

    /// The next chunk, without the mark. `None` once the dump is complete.
    pub(super) async fn read(&mut self) -> Result<Option<Vec<u8>>, Error> {
        while !self.has_ended && self.unread.len() < CHUNK_BYTES + MARK.len() {
            self.read_more().await?;
        }
        let rest = self.unread.split_off(self.unread.len().min(CHUNK_BYTES));
        let chunk = std::mem::replace(&mut self.unread, rest);
        Ok((!chunk.is_empty()).then_some(chunk))
    }

    async fn read_more(&mut self) -> Result<(), Error> {
        if let Some(part) = self.script.read_available().await? {
            self.unread.extend(part);
            if self.unread.ends_with(MARK) {
                self.script.end_input();
            }
            return Ok(());
        }
        let Some(last) = self.unread.strip_suffix(MARK) else {
            return Err(Error::Refused("the end of the dump was lost on its way from the database".into()));
        };
        self.unread.truncate(last.len());
        self.has_ended = true;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;
    use stead_test_attribute::needs;
    use tokio::process::Command;

    /// Runs the script `$1` in a container, with a Docker of its own whose control groups are named `$0`.
    const IN_CONTAINER: &str = r#"
for directory in /run /etc/docker /opt /mnt; do mount -t tmpfs tmpfs "$directory"; done
dockerd --data-root /mnt --storage-driver vfs --cgroup-parent "/$0" --bridge none --iptables=false --ip-forward=false > /dev/null 2>&1 &
until docker info > /dev/null 2>&1; do kill -0 $!; sleep 0.2; done
tools="/bin/sh /bin/dd /bin/sleep /bin/timeout"
tar --create --dereference $tools $(ldd $tools | grep -o '/lib[^ :]*[.]so[^ ]*' | sort -u) 2> /dev/null | docker import - tools > /dev/null
docker run --detach --name db --network none tools sleep 600 > /dev/null
docker exec --interactive db sh -ec "$1""#;

    /// The name of a container's control groups, which are removed with this.
    struct Cgroups(String);

    impl Drop for Cgroups {
        fn drop(&mut self) {
            let remove = r#"find /sys/fs/cgroup/"$0" /sys/fs/cgroup/*/"$0" -depth -type d -delete"#;
            // Only one of the two layouts exists.
            let _ = std::process::Command::new("sh").args(["-c", remove, &self.0]).output();
        }
    }

    #[tokio::test]
    async fn a_dump_of_any_length_arrives_without_the_mark() {
        let around = |bytes: usize| [bytes - MARK.len(), bytes - 1, bytes, bytes + 1];
        for bytes in [around(MARK.len()), around(CHUNK_BYTES), around(2 * CHUNK_BYTES)].concat() {
            let dump = read_all(start(&format!("head -c {bytes} /dev/zero{SCRIPT_END}"))).await;
            assert!(dump.unwrap() == vec![0; bytes], "{bytes}");
        }
    }

    #[tokio::test]
    async fn a_dump_may_contain_the_mark() {
        let dump = read_all(start(&format!("{{ {SCRIPT_END}\n}} < /dev/null; echo more{SCRIPT_END}"))).await;
        assert_eq!(dump.unwrap(), [MARK, b"more\n"].concat());
    }

    #[tokio::test]
    async fn a_dump_that_is_cut_short_or_fails_has_no_end() {
        let cut_short = read_all(start("echo half")).await.unwrap_err();
        assert!(cut_short.to_string().contains("the end of the dump was lost"), "{cut_short}");
        let failed = read_all(start(&format!("echo half; echo 'error: conflict' >&2; false{SCRIPT_END}")));
        assert_eq!(failed.await.unwrap_err().to_string(), "error: conflict");
    }

    #[needs(release_tier, root, "dockerd")]
    #[tokio::test]
    async fn docker_loses_nothing_while_the_reader_pauses() {
        let cgroups = Cgroups(format!("stead-end-mark-{}", std::process::id()));
        // This fills every buffer, and leaves room for the mark in the last page of the pipe.
        let script = format!("timeout 2 dd if=/dev/zero bs=4000 || true{SCRIPT_END}");
        let mut command = Command::new("unshare");
        command.args(["--net", "--mount", "--pid", "--fork", "--mount-proc", "--kill-child"]);
        command.args(["sh", "-ec", IN_CONTAINER, &cgroups.0, &script]);
        let mut dump = Marked::new(Program::start(&mut command).unwrap());
        let first = dump.read().await.unwrap().unwrap();
        // Longer than `dd` and Docker's patience together.
        tokio::time::sleep(Duration::from_secs(6)).await;
        let rest = read_all(dump).await.unwrap();
        assert_eq!((first.len() + rest.len()) % 4000, 0);
    }

    fn start(script: &str) -> Marked {
        Marked::new(Program::start(Command::new("sh").args(["-ec", script])).unwrap())
    }

    async fn read_all(mut dump: Marked) -> Result<Vec<u8>, Error> {
        let mut all = Vec::new();
        while let Some(chunk) = dump.read().await? {
            assert!(chunk.len() <= CHUNK_BYTES);
            all.extend(chunk);
        }
        Ok(all)
    }
}
