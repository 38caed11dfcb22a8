//! A running Redis or Valkey, as /proc shows it (proc(5)). That works alike for a unit and for a container, whatever its settings are.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Component, Path, PathBuf};

use stead_proto::features::jobs::spec::JobTarget;

use super::settings::PROGRAMS;
use crate::base::{no_follow, sys};

const FILE_BYTES_MAX: u64 = 1 << 20;
const CONTAINER_ID_DIGITS: usize = 64;
/// The state of a TCP socket, and the flags of a Unix socket, that listen.
const TCP_LISTENS: &str = "0A";
const UNIX_LISTENS: &str = "00010000";

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Process {
    pub(super) id: i32,
}

/// Where this server can reach it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Address {
    Unix(PathBuf),
    Tcp(SocketAddr),
}

/// A row of /proc/net/tcp.
struct TcpSocket {
    local: SocketAddr,
    remote: SocketAddr,
    is_listening: bool,
    inode: String,
}

impl Process {
    /// Without the children that write a dump or a log.
    pub(super) fn all() -> Vec<Self> {
        let entries = fs::read_dir("/proc").into_iter().flatten().flatten();
        let all = entries.filter_map(|entry| Some(Self { id: entry.file_name().to_str()?.parse().ok()? }));
        all.filter(|process| process.is_redis() && !process.parent().is_some_and(Self::is_redis)).collect()
    }

    /// Redis enters the directory in which it saves. This is the path that it has for that.
    pub(super) fn directory(self) -> Option<PathBuf> {
        fs::read_link(self.path_of_directory()).ok()
    }

    /// A path by which the agent gets there.
    pub(super) fn path_of_directory(self) -> PathBuf {
        self.path("cwd")
    }

    pub(super) fn is_in(self, directory: &Path) -> bool {
        let identity = |path: &Path| path.metadata().ok().map(|found| (found.dev(), found.ino()));
        identity(directory).is_some_and(|wanted| identity(&self.path_of_directory()) == Some(wanted))
    }

    pub(super) fn cgroup(self) -> String {
        self.read("cgroup")
    }

    /// A file as it sees that, and with its rights: it chooses the path. No link is followed.
    pub(super) fn read_own_file(self, path: &Path) -> Option<String> {
        let path = self.directory()?.join(path);
        let root = File::open(self.path("root")).ok()?;
        let user = (self.status("Uid:")?, self.status("Gid:")?);
        let open = || {
            let mut directory = root;
            for part in path.parent()?.components().filter(|part| *part != Component::RootDir) {
                let Component::Normal(name) = part else { return None };
                directory = no_follow::open_directory(&directory, name.as_encoded_bytes()).ok()?;
            }
            no_follow::open_file(&directory, path.file_name()?.as_encoded_bytes()).ok()?
        };
        let file = sys::with_file_rights_of(user, open).ok()??;
        let mut bytes = Vec::new();
        file.take(FILE_BYTES_MAX).read_to_end(&mut bytes).ok()?;
        Some(String::from_utf8_lossy(&bytes).into_owned())
    }

    /// Those of the sockets on which it listens, Unix sockets first.
    pub(super) fn addresses(self) -> BTreeSet<Address> {
        let inodes = self.socket_inodes();
        let mut addresses = BTreeSet::new();
        for row in self.read("net/unix").lines() {
            let fields = Vec::from_iter(row.split_whitespace());
            if let [_, _, _, UNIX_LISTENS, _, _, inode, name] = fields.as_slice()
                && inodes.contains(*inode)
            {
                addresses.insert(Address::Unix(self.path_of_socket(name)));
            }
        }
        for socket in
            self.tcp_sockets().into_iter().filter(|it| it.is_listening && inodes.contains(&it.inode))
        {
            let hosts = self.hosts_for(socket.local.ip());
            addresses.extend(hosts.into_iter().map(|host| Address::Tcp((host, socket.local.port()).into())));
        }
        addresses
    }

    /// Whether a connection from this port of the agent has arrived in its network. Another network may use the same addresses.
    pub(super) fn has_connection(self, from_port: u16, to_port: u16) -> bool {
        self.tcp_sockets()
            .iter()
            .any(|socket| (socket.remote.port(), socket.local.port()) == (from_port, to_port))
    }

    fn path_of_socket(self, name: &str) -> PathBuf {
        // That is a link to /run, which would be followed from the agent's own root.
        let name = name.strip_prefix("/var").filter(|rest| rest.starts_with("/run/")).unwrap_or(name);
        match name.strip_prefix('/') {
            Some(below_root) => self.path("root").join(below_root),
            None => self.path_of_directory().join(name),
        }
    }

    fn hosts_for(self, bound: IpAddr) -> Vec<IpAddr> {
        let shares_network =
            fs::read_link(self.path("ns/net")).ok() == fs::read_link("/proc/self/ns/net").ok();
        match bound {
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) if shares_network => vec![Ipv4Addr::LOCALHOST.into()],
            IpAddr::V6(Ipv6Addr::UNSPECIFIED) if shares_network => vec![Ipv6Addr::LOCALHOST.into()],
            IpAddr::V4(Ipv4Addr::UNSPECIFIED) => own_addresses(&self.read("net/fib_trie")),
            _ if !shares_network && (bound.is_loopback() || bound.is_unspecified()) => Vec::new(),
            IpAddr::V4(_) | IpAddr::V6(_) => vec![bound],
        }
    }

    fn socket_inodes(self) -> BTreeSet<String> {
        let inode = |entry: fs::DirEntry| {
            let target = fs::read_link(entry.path()).ok()?;
            Some(target.to_str()?.strip_prefix("socket:[")?.strip_suffix(']')?.to_owned())
        };
        fs::read_dir(self.path("fd")).into_iter().flatten().flatten().filter_map(inode).collect()
    }

    fn tcp_sockets(self) -> Vec<TcpSocket> {
        let tables = [self.read("net/tcp"), self.read("net/tcp6")].concat();
        tables.lines().filter_map(TcpSocket::parse).collect()
    }

    fn is_redis(self) -> bool {
        PROGRAMS.contains(&self.read("comm").trim_end())
    }

    fn parent(self) -> Option<Self> {
        Some(Self { id: self.status("PPid:")?.try_into().ok()? })
    }

    /// The last number in that line of its status. Of a user or a group, that is the one for files.
    fn status(self, label: &str) -> Option<u32> {
        let status = self.read("status");
        status.lines().find_map(|line| line.strip_prefix(label))?.split_whitespace().last()?.parse().ok()
    }

    /// Empty if it has ended.
    fn read(self, name: &str) -> String {
        String::from_utf8_lossy(&fs::read(self.path(name)).unwrap_or_default()).into_owned()
    }

    fn path(self, name: &str) -> PathBuf {
        format!("/proc/{}/{name}", self.id).into()
    }
}

impl TcpSocket {
    fn parse(row: &str) -> Option<Self> {
        let fields = Vec::from_iter(row.split_whitespace());
        let [_, local, remote, state, _, _, _, _, _, inode, ..] = fields.as_slice() else { return None };
        Some(Self {
            local: socket_address(local)?,
            remote: socket_address(remote)?,
            is_listening: *state == TCP_LISTENS,
            inode: (*inode).into(),
        })
    }
}

/// The Docker container that has this cgroup.
pub(super) fn container_of(cgroup: &str) -> Option<JobTarget> {
    let (_, rest) = cgroup.rsplit_once("docker")?;
    let id = rest.get(1..=CONTAINER_ID_DIGITS)?;
    id.bytes().all(|digit| digit.is_ascii_hexdigit()).then(|| JobTarget::Container(id.into()))
}

/// The kernel prints an address as words of 32 bits, each in the processor's byte order.
fn socket_address(text: &str) -> Option<SocketAddr> {
    let (host, port) = text.split_once(':')?;
    let mut bytes = Vec::new();
    for word in host.as_bytes().chunks(8) {
        bytes.extend(u32::from_str_radix(str::from_utf8(word).ok()?, 16).ok()?.to_ne_bytes());
    }
    let host = match <[u8; 4]>::try_from(bytes.as_slice()) {
        Ok(octets) => IpAddr::from(octets),
        Err(_) => IpAddr::from(<[u8; 16]>::try_from(bytes).ok()?),
    };
    Some((host, u16::from_str_radix(port, 16).ok()?).into())
}

/// Those of a network's own interfaces, without loopback.
fn own_addresses(fib_trie: &str) -> Vec<IpAddr> {
    let with_next = fib_trie.lines().zip(fib_trie.lines().skip(1));
    let local = with_next.filter(|(_, next)| next.trim() == "/32 host LOCAL");
    let all = local.filter_map(|(line, _)| line.split_whitespace().last()?.parse::<IpAddr>().ok());
    all.filter(|address| !address.is_loopback()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_found_by_its_cgroup_with_either_driver() {
        let id = "0f".repeat(32);
        for cgroup in [format!("0::/system.slice/docker-{id}.scope\n"), format!("0::/docker/{id}\n")] {
            assert_eq!(container_of(&cgroup), Some(JobTarget::Container(id.clone())));
        }
        assert_eq!(container_of("0::/system.slice/docker.service\n"), None);
    }

    #[test]
    fn the_address_of_a_container_is_its_only_local_one_beside_loopback() {
        let trie = "Main:\n  +-- 0.0.0.0/0 3 0 5\n   |-- 127.0.0.1\n      /32 host LOCAL\n   |-- 192.0.2.0\n      /24 link UNICAST
            |-- 192.0.2.7\n      /32 host LOCAL\n   |-- 192.0.2.255\n      /32 link BROADCAST\n";
        assert_eq!(own_addresses(trie), [IpAddr::from([192, 0, 2, 7])]);
    }
}
