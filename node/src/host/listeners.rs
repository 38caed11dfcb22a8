//! The sockets on which a unit or a container listens, read from `/proc`. That works in any network namespace, and the program notices
//! nothing of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{BufRead as _, BufReader};
use std::path::{Path, PathBuf};

use crate::flood::sensors::sockets::socket_inode;

/// Workers inherit their listener from one of the first processes.
const PROCESSES_MAX: usize = 64;
const TCP_LISTEN: &str = "0A";
const UNIX_ACCEPTS: &str = "00010000";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Listener {
    /// So many connections wait to be accepted.
    Tcp {
        waiting: u32,
    },
    Unix,
}

/// A listener, with a process that has it open.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Held {
    pub(crate) process: u32,
    pub(crate) listener: Listener,
}

/// By inode.
pub(crate) type Listeners = BTreeMap<u64, Held>;

/// The processes in a cgroup and below it, the oldest first. `cgroup` is a path as in `/proc/PID/cgroup`.
pub(crate) fn processes_in(cgroup: &str) -> Vec<u32> {
    let roots = ["/sys/fs/cgroup", "/sys/fs/cgroup/unified"];
    let mut groups = Vec::from_iter(roots.map(|root| PathBuf::from(format!("{root}{cgroup}"))));
    let mut all = BTreeSet::new();
    while let Some(group) = groups.pop() {
        let listed = fs::read_to_string(group.join("cgroup.procs")).unwrap_or_default();
        all.extend(listed.lines().filter_map(|line| line.parse::<u32>().ok()));
        let entries = fs::read_dir(group).into_iter().flatten().flatten();
        let children = entries.filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()));
        groups.extend(children.map(|entry| entry.path()));
    }
    all.into_iter().take(PROCESSES_MAX).collect()
}

pub(crate) fn cgroup_of(process: u32) -> Option<String> {
    let text = fs::read_to_string(directory_of(process).join("cgroup")).ok()?;
    let path = text.lines().find_map(|line| line.strip_prefix("0::"))?;
    (path != "/").then(|| path.into())
}

/// It reads every descriptor of these processes, which must share a network namespace.
pub(crate) fn find(processes: &[u32]) -> Listeners {
    let mut holders = BTreeMap::new();
    for process in processes {
        let descriptors = fs::read_dir(directory_of(*process).join("fd")).into_iter().flatten().flatten();
        for inode in descriptors.filter_map(|descriptor| socket_inode(&descriptor.path())) {
            holders.entry(inode).or_insert(*process);
        }
    }
    let Some(process) = holders.values().next() else { return Listeners::new() };
    let mut listeners = tcp_listeners(*process);
    listeners.extend(unix_listeners(*process));
    let held = |(inode, listener)| Some((inode, Held { process: *holders.get(&inode)?, listener }));
    listeners.into_iter().filter_map(held).collect()
}

/// Those of `known` that are still there, as they are now. This is much cheaper than [`find`].
pub(crate) fn refresh(known: &Listeners) -> Listeners {
    let Some(Held { process, .. }) = known.values().next() else { return Listeners::new() };
    let mut listeners = tcp_listeners(*process);
    if known.values().any(|held| held.listener == Listener::Unix) {
        listeners.extend(unix_listeners(*process));
    }
    let again =
        |(inode, held): (&u64, &Held)| Some((*inode, Held { listener: *listeners.get(inode)?, ..*held }));
    known.iter().filter_map(again).collect()
}

/// Whether SIGSTOP has stopped it. See `proc_pid_stat(5)`.
pub(crate) fn is_suspended(process: u32) -> bool {
    let stat = fs::read_to_string(directory_of(process).join("stat")).unwrap_or_default();
    stat.rsplit_once(") ").is_some_and(|(_, fields)| fields.starts_with('T'))
}

/// The kernel lists the listeners first, so the connections of a busy server are never read.
fn tcp_listeners(process: u32) -> BTreeMap<u64, Listener> {
    let listener = |line: String| {
        let words = Vec::from_iter(line.split_ascii_whitespace());
        let [_, _, _, TCP_LISTEN, queues, _, _, _, _, inode, ..] = words.as_slice() else { return None };
        let waiting = u32::from_str_radix(queues.split_once(':')?.1, 16).ok()?;
        Some((inode.parse().ok()?, Listener::Tcp { waiting }))
    };
    ["tcp", "tcp6"].into_iter().flat_map(|table| rows(process, table).map_while(listener)).collect()
}

fn unix_listeners(process: u32) -> BTreeMap<u64, Listener> {
    let listener = |line: String| {
        let words = Vec::from_iter(line.split_ascii_whitespace());
        let [_, _, _, UNIX_ACCEPTS, _, _, inode, ..] = words.as_slice() else { return None };
        Some((inode.parse().ok()?, Listener::Unix))
    };
    rows(process, "unix").filter_map(listener).collect()
}

fn rows(process: u32, table: &str) -> impl Iterator<Item = String> + use<> {
    let file = File::open(directory_of(process).join("net").join(table));
    let lines = file.into_iter().flat_map(|file| BufReader::new(file).split(b'\n').map_while(Result::ok));
    lines.skip(1).map(|line| String::from_utf8_lossy(&line).into_owned())
}

fn directory_of(process: u32) -> PathBuf {
    Path::new("/proc").join(process.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};
    use std::os::fd::AsRawFd;
    use std::os::unix::net::UnixListener;

    fn inode_of(socket: &impl AsRawFd) -> u64 {
        socket_inode(Path::new(&format!("/proc/self/fd/{}", socket.as_raw_fd()))).unwrap()
    }

    #[test]
    fn the_listeners_of_a_process_are_found_with_the_connections_that_wait() {
        let directory = tempfile::tempdir().unwrap();
        let tcp = TcpListener::bind("127.0.0.1:0").unwrap();
        let unix = UnixListener::bind(directory.path().join("app.sock")).unwrap();
        let visitor = TcpStream::connect(tcp.local_addr().unwrap()).unwrap();

        let found = find(&[std::process::id()]);

        assert_eq!(found[&inode_of(&tcp)].listener, Listener::Tcp { waiting: 1 });
        assert_eq!(found[&inode_of(&unix)].listener, Listener::Unix);
        assert!(!found.contains_key(&inode_of(&visitor)));
        tcp.accept().unwrap();
        assert_eq!(refresh(&found)[&inode_of(&tcp)].listener, Listener::Tcp { waiting: 0 });
    }
}
