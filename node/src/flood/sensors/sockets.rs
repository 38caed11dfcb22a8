//! Lists raw and packet sockets with their processes, to find the program that forges packets.
//!
//! `/proc/net/raw`, `raw6` and `packet` list the sockets by inode; `/proc/<pid>/fd` maps inodes to processes.
//!
//! **Invariant.** The numbers of sockets and descriptors examined are bounded. A socket whose process is
//! hidden from procfs, or is in another PID namespace, is listed without an owner.

use std::collections::{BTreeMap, BTreeSet};
use std::{fs, io, path::Path};

/// More sockets than this are suspicious enough without a full list.
const SOCKETS_MAX: usize = 64;
/// Descriptors that are looked at before the search ends.
const DESCRIPTORS_MAX: usize = 200_000;

/// The kinds of socket that can forge a packet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum SocketKind {
    /// IPv4, `raw(7)`.
    Raw4,
    /// IPv6, `raw(7)`.
    Raw6,
    /// Whole frames, `packet(7)`.
    Packet,
}

/// A raw or packet socket of this network namespace.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenSocket {
    pub kind: SocketKind,
    /// The IP protocol of a raw socket (255 is any, with headers of its own), the ethertype of a packet socket
    /// (3 is all, 0 is none: it only sends).
    pub protocol: u16,
    pub inode: u64,
    /// `None` if the process is not visible.
    pub owner: Option<Owner>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Owner {
    pub pid: u32,
    /// The process name (`comm`), at most 15 bytes. Malware can fake it.
    pub command: String,
    /// The executable, if this process may read the link.
    pub program: Option<String>,
    /// The name of its real user, or the number.
    pub user: String,
}

/// The raw and packet sockets of the calling thread's network namespace, at most 64.
///
/// # Errors
/// If procfs cannot be read. A missing file is no error: the kernel lacks that kind of socket.
pub fn open_sockets() -> io::Result<Vec<OpenSocket>> {
    let mut found = Vec::new();
    for (kind, file) in
        [(SocketKind::Raw4, "raw"), (SocketKind::Raw6, "raw6"), (SocketKind::Packet, "packet")]
    {
        match fs::read_to_string(format!("/proc/thread-self/net/{file}")) {
            Ok(text) => found.extend(text.lines().skip(1).filter_map(|line| parse(kind, line))),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {}
            Err(error) => return Err(error),
        }
    }
    found.truncate(SOCKETS_MAX);
    let mut owners = owners(found.iter().map(|socket| socket.inode).collect())?;
    found.iter_mut().for_each(|socket| socket.owner = owners.remove(&socket.inode));
    Ok(found)
}

fn parse(kind: SocketKind, line: &str) -> Option<OpenSocket> {
    let words: Vec<&str> = line.split_ascii_whitespace().collect();
    let (protocol, inode) = match kind {
        // sl local_address rem_address st queues tr:when retrnsmt uid timeout inode …
        SocketKind::Raw4 | SocketKind::Raw6 => (words.get(1)?.rsplit(':').next()?, words.get(9)?),
        // sk RefCnt Type Proto Iface R Rmem User Inode
        SocketKind::Packet => (*words.get(3)?, words.get(8)?),
    };
    let protocol = u16::from_str_radix(protocol, 16).ok()?;
    Some(OpenSocket { kind, protocol, inode: inode.parse().ok()?, owner: None })
}

/// One process for each of these sockets, by inode.
pub(crate) fn owners(mut missing: BTreeSet<u64>) -> io::Result<BTreeMap<u64, Owner>> {
    let (mut descriptors_left, mut found) = (DESCRIPTORS_MAX, BTreeMap::new());
    for process in fs::read_dir("/proc")?.flatten() {
        let Some(pid) = process.file_name().to_str().and_then(|name| name.parse::<u32>().ok()) else {
            continue;
        };
        // The process may have exited, or access may be denied.
        let Ok(descriptors) = fs::read_dir(process.path().join("fd")) else { continue };
        for descriptor in descriptors.flatten() {
            if missing.is_empty() || descriptors_left == 0 {
                return Ok(found);
            }
            descriptors_left -= 1;
            if let Some(inode) = socket_inode(&descriptor.path()).filter(|inode| missing.remove(inode)) {
                found.insert(inode, owner(pid, &process.path()));
            }
        }
    }
    Ok(found)
}

/// Parses the inode from the link's text. Following the link could block on a dead file server.
pub(crate) fn socket_inode(descriptor: &Path) -> Option<u64> {
    let target = fs::read_link(descriptor).ok()?;
    target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.parse().ok()
}

fn owner(pid: u32, process: &Path) -> Owner {
    let command = fs::read_to_string(process.join("comm")).unwrap_or_default();
    let program = fs::read_link(process.join("exe")).ok();
    Owner {
        pid,
        user: user_of(process).unwrap_or_else(|| "?".into()),
        command: command.trim_end().to_owned(),
        program: program.map(|path| path.to_string_lossy().into_owned()),
    }
}

fn user_of(process: &Path) -> Option<String> {
    let (status, accounts) =
        (fs::read(process.join("status")).ok()?, fs::read("/etc/passwd").unwrap_or_default());
    let (status, accounts) = (String::from_utf8_lossy(&status), String::from_utf8_lossy(&accounts));
    let id = status.lines().find_map(|line| line.strip_prefix("Uid:"))?.split_whitespace().next()?;
    let account = accounts.lines().find(|line| line.split(':').nth(2) == Some(id));
    Some(account.and_then(|line| line.split(':').next()).unwrap_or(id).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lines_of_procfs_are_read_by_their_columns() {
        let raw = " 1255: 00000000:00FF 00000000:0000 07 00000000:00000000 00:00000000 00000000     0        0 4711 2 0000000000000000 0";
        let socket = parse(SocketKind::Raw4, raw).unwrap();
        assert_eq!((socket.protocol, socket.inode), (255, 4711));
        let packet = "0000000000000000 3      3    0003   2     1 0      0      4712";
        let socket = parse(SocketKind::Packet, packet).unwrap();
        assert_eq!((socket.protocol, socket.inode), (3, 4712));
        assert_eq!(parse(SocketKind::Packet, "nonsense"), None);
    }
}
