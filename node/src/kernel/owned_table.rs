//! An nftables table that `nft flush ruleset` leaves alone, because a running process owns it (Linux 5.12, nft 0.9.9).
//!
//! The kernel removes such a table when its owner ends. So it can only repeat rules that an ordinary table has too. The flag
//! `persist` would save the repetition, but needs Linux 6.9, and an earlier release of stead could not change such a table.

use std::io::{self, Write as _};
use std::process::{Child, Command, Stdio};

/// The owner is `nft --interactive`. It ends with its input, so also with an agent that is killed.
#[derive(Debug)]
pub(super) struct OwnedTable {
    name: String,
    owner: Child,
}

impl OwnedTable {
    pub(super) fn create(name: String) -> io::Result<Self> {
        let mut command = Command::new("nft");
        // It would write a history into the home directory.
        command.arg("--interactive").env("HOME", "/nonexistent");
        let owner = command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        Ok(Self { name, owner })
    }

    pub(super) fn name(&self) -> &str {
        &self.name
    }

    /// Sends commands for this table, one per line, as one transaction. It does not wait for the result: where the kernel or nft is too
    /// old, there is no such table.
    pub(super) fn change(&mut self, commands: &str) -> io::Result<()> {
        let commands = commands.lines().collect::<Vec<_>>().join("; ");
        let line = format!("add table inet {} {{ flags owner; }}; {commands}\n", self.name);
        let input = self.owner.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        // An owner that hangs must not hold up the agent.
        rustix::io::ioctl_fionbio(&*input, true)?;
        input.write_all(line.as_bytes())
    }
}

impl Drop for OwnedTable {
    fn drop(&mut self) {
        let _ = self.owner.kill();
        let _ = self.owner.wait();
    }
}
