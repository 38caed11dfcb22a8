//! What differs between MariaDB and Oracle's MySQL. `sql.rs` and `mysql.rs` fill it in.
//!
//! **Invariant.** Only numbers from other servers become part of a statement. Of the agent's statements, only those in
//! a session of their own are replicated. An answer has only the harmless characters of a name.

use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use stead_proto::features::database::Awaited;
use stead_proto::features::database::bridge::Network;
use stead_proto::features::database::relay::role_of;
use stead_proto::id::NodeId;
use tokio::process::Command;

use crate::features::database::error::Error;
use crate::features::database::session::Session;

/// A read-only server has a `server_id` from here on, which no epoch reaches.
pub(super) const COPY_IDS_MIN: u32 = 1 << 31;
/// After their timeout, commits stop waiting. This is 30 years. The setting is this plus one more than the awaited
/// node's number, so that the name begins and ends together with the waiting.
const TIMEOUT_MS_MIN: u64 = 1_000_000_000_000;
/// A report or a dump can hold a lock that keeps a promotion waiting.
pub(super) const ALL_SESSIONS: &str =
    "id <> connection_id() and user <> 'system user' and command not regexp '^(Binlog Dump|Daemon)'";
/// The application has rights on its database, while administrators and monitoring have global ones.
const WRITERS: &str = r"
select group_concat(regexp_replace(user, '[^0-9A-Za-z_.@-]', '?'), ':', substring(host, locate(':', concat(host, ':')) + 1)) as sessions
from information_schema.processlist
where host not like '%:%:%' and binary user in (select binary user from mysql.db where insert_priv = 'Y')\G do 0";
/// What a copy needs only to fetch all data anew.
pub(super) const RIGHTS_FOR_DUMPS: &str = "reload, select, show view, trigger, event";
/// Those through the relay.
pub(super) const APPLICATIONS: &str =
    "host like '%:%' and user <> 'system user' and command not like 'Binlog Dump%'";

pub(super) struct Dialect {
    pub(super) name: &'static str,
    pub(super) unit: &'static str,
    /// The lowest and the first unsupported version, and the same in words.
    pub(super) versions: ([u16; 3], [u16; 3], &'static str),
    /// The packages' `my.cnf` reads it last.
    pub(super) settings_file: &'static str,
    /// What that file has besides [`Self::settings`]' own lines.
    pub(super) own_settings: &'static str,
    /// Makes `my_print_defaults` print the server's options.
    pub(super) options_argument: &'static str,
    /// Creates the agent's account.
    pub(super) account: &'static str,
    /// The setting that this account needs in the official image, if any.
    pub(super) account_plugin: &'static str,

    pub(super) server: &'static str,
    pub(super) client: &'static str,
    /// Keeps a client from using TLS.
    pub(super) plain: &'static str,
    pub(super) open: fn(Command) -> Result<Session, Error>,
    /// A program and its options. A dump is one snapshot of all InnoDB tables.
    pub(super) dump: &'static str,
    /// A further option for a backup.
    pub(super) dump_for_backup: Option<&'static str>,
    /// The first part of `scripts::COPY`.
    pub(super) copy: &'static str,

    /// Begins the agent's session. It ends the session of an earlier agent, whose statements must not run late.
    pub(super) begin: &'static str,
    /// Its columns are those that `look.rs` knows.
    pub(super) look: &'static str,
    /// The first setting that breaks a guarantee, if any, as `advice`.
    pub(super) unsafe_setting: &'static str,
    /// What the server has committed, as `applied`.
    pub(super) position: &'static str,
    /// A commit that changes nothing, and a position that includes it.
    pub(super) commit: &'static str,
    pub(super) stop_waiting: &'static str,
    pub(super) stop_receiving: &'static str,
    /// Ends replication, and lets the agent write.
    pub(super) stop_following: &'static str,
    /// Makes commits wait, with this timeout in milliseconds.
    pub(super) wait: fn(u64) -> String,
    /// From a `server_id`, and the host, port, user and password that lead to the primary.
    pub(super) follow: fn(u64, [&str; 4]) -> String,
    /// From this server's GTIDs, a query for the primary whose `applied` is empty if it has them all. `None` if
    /// replication refuses such a copy by itself.
    pub(super) lacking: Option<fn(&str) -> String>,
    /// The statements before the first commit of a timeline.
    pub(super) begin_timeline: fn(u32) -> String,
    /// From an account and the verifier of its password. It may do what replication and a dump need.
    pub(super) add_copy: fn(&str, &str) -> String,
    /// A condition on the process list: sessions that have been idle for so many milliseconds.
    pub(super) idle_for: fn(u128) -> String,
}

impl Dialect {
    /// The content of stead's file of settings. `report_host` shows that the server has read it.
    pub(super) fn settings(&self, me: NodeId) -> String {
        let (group, id, own) = (self.server, copy_id(me), self.own_settings);
        format!(
            "# Written by stead, which decides when this server may write.
[{group}]
read_only = 1
report_host = stead
server_id = {id}
log_bin = stead-bin
log_bin_index = stead-bin.index
relay_log = stead-relay
binlog_format = ROW
log_bin_trust_function_creators = 1
sync_binlog = 1
innodb_flush_log_at_trx_commit = 1{own}
"
        )
    }

    /// [`Self::unsafe_setting`] for sessions that come from the gateway of this network.
    pub(super) fn unsafe_setting_in(&self, network: Option<Network>) -> String {
        network.map_or(self.unsafe_setting.into(), |network| {
            self.unsafe_setting
                .replace("'localhost' like host or ", "")
                .replace("127.0.0.1", &network.gateway().to_string())
        })
    }

    pub(super) fn set_awaited(&self, awaited: &Awaited) -> String {
        match (awaited, awaited.nodes().first()) {
            (Awaited::Forever, _) => (self.wait)(TIMEOUT_MS_MIN),
            (Awaited::Copies(_), Some(node)) => (self.wait)(TIMEOUT_MS_MIN + node.0 + 1),
            (Awaited::Copies(_), None) => self.stop_waiting.into(),
        }
    }
}

/// The reverse of [`Dialect::set_awaited`].
pub(super) fn awaited(waits: bool, is_strict: bool, timeout_ms: u64) -> Option<Awaited> {
    if !waits {
        return Some(Awaited::NOBODY);
    }
    let offset = timeout_ms.checked_sub(TIMEOUT_MS_MIN).filter(|_| is_strict)?;
    Some(offset.checked_sub(1).map_or(Awaited::Forever, |node| Awaited::Copies([NodeId(node)].into())))
}

pub(super) fn copy_id(me: NodeId) -> u64 {
    u64::from(COPY_IDS_MIN) + me.0 % u64::from(COPY_IDS_MIN)
}

/// For `Bypass::sample`. In a container, the application may be root, and only its address tells it.
pub(super) fn writers(network: Option<Network>) -> String {
    network.map_or(WRITERS.into(), |network| {
        format!(
            r"select group_concat(regexp_replace(user, '[^0-9A-Za-z_.@-]', '?'), ':') as sessions from information_schema.processlist
              where host like '%.%:%' and substring_index(host, ':', 1) not in ('{}', '{}', '127.0.0.1') and user not like '% user'\G do 0",
            network.gateway(),
            network.database()
        )
    })
}

/// That of a copy, whose sessions come `from` this address.
pub(super) fn account_of(node: NodeId, from: Ipv4Addr) -> String {
    format!("{}@'{from}'", role_of(node))
}

pub(super) fn drop_copies(nodes: &BTreeSet<NodeId>, from: Ipv4Addr) -> String {
    nodes.iter().map(|node| format!("drop user if exists {};\n", account_of(*node, from))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::features::database::mariadb::mysql::MYSQL;
    use crate::features::database::mariadb::sql::MARIADB;

    #[test]
    fn only_a_setting_that_never_stops_waiting_is_understood() {
        for (timeout_ms, expected) in
            [(TIMEOUT_MS_MIN, Awaited::Forever), (TIMEOUT_MS_MIN + 1, Awaited::Copies([NodeId(0)].into()))]
        {
            assert!(
                [MARIADB, MYSQL]
                    .iter()
                    .all(|dialect| dialect.set_awaited(&expected).contains(&timeout_ms.to_string()))
            );
            assert_eq!(
                [awaited(true, true, timeout_ms), awaited(true, false, timeout_ms)],
                [Some(expected), None]
            );
        }
        assert_eq!(
            [awaited(true, true, 10_000), awaited(false, false, 10_000)],
            [None, Some(Awaited::NOBODY)]
        );
    }
}
