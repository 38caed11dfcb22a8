//! The SQL that the agent runs, and its settings.
//!
//! **Invariant.** Only numbers from other servers become part of a statement. Of the agent's statements, only
//! [`COMMIT`] is replicated.

use std::collections::{BTreeMap, BTreeSet};

use stead_proto::database::relay::{MARIADB_COPIES_ADDRESS, role_of};
use stead_proto::database::{Awaited, Verifier};
use stead_proto::id::NodeId;

use crate::database::password::native_text;

/// A read-only server has a `server_id` from here on, which no epoch reaches.
pub(super) const COPY_IDS_MIN: u32 = 1 << 31;
/// After `rpl_semi_sync_master_timeout`, commits stop waiting. This is 30 years. The setting is this plus one more than
/// the awaited node's number, so that the name begins and ends together with the waiting.
const TIMEOUT_MS_MIN: u64 = 1_000_000_000_000;

/// Beside an aggregate of `global_status`, MariaDB 10.11 returns wrong variables.
pub(super) const LOOK: &str = r"
select @@read_only as read_only, @@global.server_id as server_id, @@port as port, @@gtid_binlog_pos as applied,
  @@report_host = 'stead' as has_settings, @@rpl_semi_sync_master_enabled as waits, @@rpl_semi_sync_master_timeout as timeout,
  @@rpl_semi_sync_master_wait_no_slave and @@rpl_semi_sync_master_wait_point = 'AFTER_SYNC' as is_strict,
  (select group_concat(user) from mysql.global_priv where user regexp '^stead_[0-9]+$') as accounts,
  (select group_concat(user) from information_schema.processlist where command = 'Binlog Dump' and user regexp '^stead_[0-9]+$') as senders,
  (select count(*) from information_schema.processlist where state = 'Waiting for someone to free space') as lack_room,
  (select max(id) from information_schema.processlist where command = 'Slave_SQL') as applier\G
select max(if(variable_name = 'rpl_semi_sync_master_status', variable_value, '')) as status,
  max(if(variable_name = 'rpl_semi_sync_master_wait_sessions', variable_value, '')) as waiting,
  max(if(variable_name = 'rpl_semi_sync_master_yes_tx', variable_value, '')) as confirmed
from information_schema.global_status where variable_name like 'rpl%'\G
show slave status\G
do 0";

/// The first setting that breaks a guarantee, if any.
pub(super) const UNSAFE_SETTING: &str = r"
select advice from (
  select 'add 127.0.0.1 to bind-address' as advice
    from dual where @@skip_networking or coalesce(@@bind_address, '') not regexp '^$|^::$|localhost|127[.]0[.]0[.]1|0[.]0[.]0[.]0|[*]'
  union all select 'events would run on the copy too; turn event_scheduler off, and use cron' from dual where @@event_scheduler = 'ON'
  union all select 'turn wsrep_on off' from information_schema.global_variables where variable_name = 'wsrep_on' and variable_value = 'ON'
  union all select 'set sync_binlog and innodb_flush_log_at_trx_commit to 1'
    from dual where @@report_host = 'stead' and (@@sync_binlog <> 1 or @@innodb_flush_log_at_trx_commit = 0 or @@innodb_flush_log_at_trx_commit = 2)
  union all select concat('the account ', quote(user), '@', quote(host), ' has no password, and the other servers will connect from 127.0.0.1')
    from mysql.user where plugin in ('', 'mysql_native_password') and authentication_string = '' and is_role = 'N' and user <> 'mariadb.sys'
      and ('localhost' like host or '127.0.0.1' like host)
  union all select concat('only InnoDB survives a crash; run: alter table `', table_schema, '`.`', table_name, '` engine = InnoDB')
    from information_schema.tables
    where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') and table_type <> 'VIEW' and engine <> 'InnoDB'
) checks limit 1\G
do 0";

/// A commit that changes nothing.
pub(super) const COMMIT: &str = r"drop database if exists stead_none; select @@last_gtid as applied\G do 0";

pub(super) const STOP_WAITING: &str = "set global rpl_semi_sync_master_enabled = 0";

/// Begins the agent's session. It ends the session of an earlier agent, whose statements must not run late.
pub(super) fn begin() -> String {
    let settings =
        "sql_log_bin = 0, sql_mode = '', autocommit = 1, max_statement_time = 0, wait_timeout = 86400";
    format!("set {settings};\n{}; do get_lock('stead', 1)", end_sessions_where("id = is_used_lock('stead')"))
}

/// A report or a dump can hold a lock that keeps a promotion waiting.
pub(super) fn end_sessions() -> String {
    end_sessions_where(
        "id <> connection_id() and user <> 'system user' and command not in ('Binlog Dump', 'Daemon')",
    )
}

/// A session may end by itself meanwhile, which is error 1094.
fn end_sessions_where(condition: &str) -> String {
    format!(
        "delimiter //
         begin not atomic
           declare continue handler for 1094 begin end;
           for it in (select id from information_schema.processlist where {condition}) do kill it.id; end for;
         end //
         delimiter ;
         do 0"
    )
}

/// The content of stead's file of settings. `report_host` shows that the server has read it.
pub(super) fn settings(me: NodeId) -> String {
    format!(
        "# Written by stead, which decides when this server may write.
[mariadbd]
read_only = 1
skip_slave_start = 1
report_host = stead
server_id = {}
init_rpl_role = MASTER
log_bin = stead-bin
log_bin_index = stead-bin.index
relay_log = stead-relay
log_slave_updates = 1
binlog_format = ROW
log_bin_trust_function_creators = 1
gtid_domain_id = 0
gtid_strict_mode = 1
sync_binlog = 1
innodb_flush_log_at_trx_commit = 1
",
        copy_id(me)
    )
}

fn copy_id(me: NodeId) -> u64 {
    u64::from(COPY_IDS_MIN) + me.0 % u64::from(COPY_IDS_MIN)
}

/// The binary log agrees with the data after a crash, and also has what the server wrote as a primary.
/// MariaDB deadlocks if one global variable is set directly from another.
pub(super) fn follow(me: NodeId, port: u16, password: &str) -> String {
    let (id, role) = (copy_id(me), role_of(me));
    format!(
        "stop slave; reset slave all; set @at = @@gtid_binlog_pos;
         set global server_id = {id}, global rpl_semi_sync_master_enabled = 0, global rpl_semi_sync_slave_enabled = 1,
           global rpl_semi_sync_slave_kill_conn_timeout = 1, global gtid_slave_pos = @at;
         change master to master_host = '{MARIADB_COPIES_ADDRESS}', master_port = {port}, master_user = '{role}',
           master_password = '{password}', master_ssl = 0, master_ssl_verify_server_cert = 0, master_use_gtid = slave_pos,
           master_connect_retry = 1, master_heartbeat_period = 1;
         start slave"
    )
}

pub(super) fn set_awaited(awaited: &Awaited) -> String {
    let offset = match (awaited, awaited.nodes().first()) {
        (Awaited::Forever, _) => 0,
        (Awaited::Copies(_), Some(node)) => node.0 + 1,
        (Awaited::Copies(_), None) => return STOP_WAITING.into(),
    };
    format!(
        "set global rpl_semi_sync_master_wait_point = AFTER_SYNC, global rpl_semi_sync_master_wait_no_slave = 1,
           global rpl_semi_sync_master_timeout = {};
         set global rpl_semi_sync_master_enabled = 1",
        TIMEOUT_MS_MIN + offset
    )
}

/// The reverse of [`set_awaited`].
pub(super) fn awaited(waits: bool, is_strict: bool, timeout_ms: u64) -> Option<Awaited> {
    if !waits {
        return Some(Awaited::NOBODY);
    }
    let offset = timeout_ms.checked_sub(TIMEOUT_MS_MIN).filter(|_| is_strict)?;
    Some(offset.checked_sub(1).map_or(Awaited::Forever, |node| Awaited::Copies([NodeId(node)].into())))
}

/// The accounts may do what replication and `mariadb-dump` need.
pub(super) fn add_copies(verifiers: &BTreeMap<NodeId, Verifier>) -> String {
    let add = |(node, verifier): (&NodeId, &Verifier)| {
        let (role, verifier) = (role_of(*node), native_text(verifier));
        format!(
            "grant replication slave, binlog monitor, reload, select, show view, trigger, event on *.*
               to {role}@'127.0.0.1' identified by password '{verifier}';\n"
        )
    };
    verifiers.iter().map(add).collect()
}

pub(super) fn drop_copies(nodes: &BTreeSet<NodeId>) -> String {
    nodes.iter().map(|node| format!("drop user if exists {}@'127.0.0.1';\n", role_of(*node))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_setting_that_never_stops_waiting_is_understood() {
        for (timeout_ms, expected) in
            [(TIMEOUT_MS_MIN, Awaited::Forever), (TIMEOUT_MS_MIN + 1, Awaited::Copies([NodeId(0)].into()))]
        {
            assert!(set_awaited(&expected).contains(&timeout_ms.to_string()));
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
