//! Finds sessions of the application that do not come through the relay. After a takeover, they would reach a read-only copy.
//!
//! It takes samples, so it can miss an application whose sessions are short and rare.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use rustix::process::Pid;
use stead_proto::features::database::spec::DatabaseSpec;

use super::relay::RELAY_USER;

const SAMPLE_EVERY: Duration = Duration::from_secs(1);
/// How long a session counts after it was seen.
const COUNTS_FOR: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Bypass {
    /// With `relay = false`.
    is_allowed: bool,
    sampled_at: Option<Instant>,
    last: Option<(Instant, String)>,
    /// The client ports of the last sample that are the relay's. Reading all sockets is slow on a busy server.
    relayed: Vec<u16>,
}

impl Bypass {
    pub(super) fn of(spec: &DatabaseSpec) -> Self {
        Self { is_allowed: spec.is_direct, ..Self::default() }
    }

    pub(super) fn is_due(&self) -> bool {
        !self.is_allowed && self.sampled_at.is_none_or(|at| at.elapsed() >= SAMPLE_EVERY)
    }

    /// `sessions` has the words `USER:PORT` for users that may write. One without a port is known to be direct.
    pub(super) fn sample(&mut self, sessions: &str, (server, server_port): (Pid, u16)) {
        let sessions = sessions.split(',').filter_map(|word| word.rsplit_once(':'));
        let (mut owners, before) = (None, std::mem::take(&mut self.relayed));
        self.sampled_at = Some(Instant::now());
        for (user, port) in sessions {
            let is_direct = port.parse::<u16>().ok().is_none_or(|port| {
                let mut owner =
                    || owners.get_or_insert_with(|| clients(server, server_port)).get(&port).copied();
                let owner = if before.contains(&port) { Some(RELAY_USER) } else { owner() };
                self.relayed.extend((owner == Some(RELAY_USER)).then_some(port));
                // A session that has ended meanwhile has no socket.
                owner.is_some_and(|owner| owner != RELAY_USER)
            });
            if is_direct {
                self.last = Some((Instant::now(), user.into()));
            }
        }
    }

    pub(super) fn user(&self) -> Option<String> {
        self.last.as_ref().filter(|(at, _)| at.elapsed() < COUNTS_FOR).map(|(_, user)| user.clone())
    }
}

/// The user ID behind each local port that is connected to the database's.
fn clients(server: Pid, server_port: u16) -> BTreeMap<u16, u32> {
    let read = |table| std::fs::read_to_string(format!("/proc/{}/net/{table}", server.as_raw_nonzero()));
    let tables = ["tcp", "tcp6"].map(|table| read(table).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(|line| client(line, server_port)).collect()
}

/// Reads a line of `/proc/net/tcp`.
fn client(line: &str, server_port: u16) -> Option<(u16, u32)> {
    const ESTABLISHED: &str = "01";
    let port = |address: &str| u16::from_str_radix(address.rsplit_once(':')?.1, 16).ok();
    let columns = Vec::from_iter(line.split_whitespace());
    let [_, local, remote, ESTABLISHED, _, _, _, user, ..] = columns[..] else { return None };
    (port(remote)? == server_port).then_some((port(local)?, user.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::net::{TcpListener, TcpStream};

    #[test]
    fn a_session_counts_if_it_is_on_the_unix_socket_or_has_a_socket_of_another_user() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = (rustix::process::getpid(), listener.local_addr().unwrap().port());
        let session = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let direct = format!("shop:{}", session.local_addr().unwrap().port());
        for (sessions, user) in
            [("", None), ("ended:1", None), ("ended:1,blog:-1", Some("blog")), (&direct, Some("shop"))]
        {
            let mut bypass = Bypass::default();
            bypass.sample(sessions, server);
            assert_eq!(bypass.user().as_deref(), user, "{sessions}");
        }
    }
}
