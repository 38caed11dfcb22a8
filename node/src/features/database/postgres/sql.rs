//! The SQL that the agent runs, and the meaning of its answers.
//!
//! **Invariant.** Only numbers and Base64 from other servers become part of a statement. A role's name may have line breaks, so an
//! answer has it in JSON, or with only its harmless characters.

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use serde::Deserialize;
use stead_proto::features::database::bridge::Network;
use stead_proto::features::database::relay::{node_of_role, role_of};
use stead_proto::features::database::{Awaited, Position, Sender, Server, Standby, Verifier, Writable};
use stead_proto::id::NodeId;
use stead_proto::limits::DATABASE_SERVERS_MAX;

use crate::features::database::password::scram_text;
use crate::features::database::room::SPARED_BYTES_MAX;

/// A copy that does not exist.
const NOBODY: &str = "stead_none";

/// Begins the agent's session. It ends the sessions of earlier agents, whose statements must not run late.
///
/// The newest log file tells the timeline: a copy gets none of a timeline that its own data has diverged from.
pub(super) const BEGIN: &str = "
set synchronous_commit = local;
select count(pg_terminate_backend(pid)) from pg_stat_activity where application_name = 'stead' and pid <> pg_backend_pid();
prepare look as select json_build_object(
  'is_standby', pg_is_in_recovery(),
  'lsn', (case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_flush_lsn() end - '0/0')::bigint,
  'timeline', (select ('x' || left(max(f collate \"C\"), 8))::bit(32)::bigint from pg_ls_dir('pg_wal') f where f ~ '^[0-9A-F]{24}$'),
  'checkpointed', (select timeline_id from pg_control_checkpoint()),
  'is_streaming', exists (select from pg_stat_wal_receiver where status = 'streaming'),
  'is_paused', case when pg_is_in_recovery() then pg_is_wal_replay_paused() else false end,
  'names', current_setting('synchronous_standby_names'),
  'conninfo', case when current_setting('restart_after_crash') = 'off' then current_setting('primary_conninfo') end,
  'slots', array(select json_build_array(slot_name, wal_status is distinct from 'lost') from pg_replication_slots),
  'senders', array(select json_build_array(usename, (flush_lsn - '0/0')::bigint, (replay_lsn - '0/0')::bigint)
    from pg_stat_replication
    where state = 'streaming' and usename = application_name and flush_lsn is not null and replay_lsn is not null))";

pub(super) const LOOK: &str = "execute look";

const UNSAFE_SETTING: &str = "
select advice from (values
  (exists (select from pg_hba_file_rules where type like 'host%' and auth_method in ('trust', 'ident') and
    case when netmask ~ '^[0-9.]+$' then inet '127.0.0.1' & netmask::inet = address::inet & netmask::inet else netmask is null end),
    'no-password:pg_hba.conf trusts 127.0.0.1, where the other servers will connect from; use scram-sha-256'),
  (current_setting('fsync') = 'off', 'set fsync = on'),
  (current_setting('full_page_writes') = 'off', 'set full_page_writes = on'),
  (current_setting('hot_standby') = 'off', 'set hot_standby = on'),
  (current_setting('max_wal_senders')::int < 6 or current_setting('max_replication_slots')::int < 4,
    'set wal_level, max_wal_senders and max_replication_slots to their defaults'),
  (current_setting('listen_addresses') !~ '(localhost|127\\.0\\.0\\.1|0\\.0\\.0\\.0|\\*)', 'add localhost to listen_addresses'),
  ((select reset_val in ('off', 'local', 'remote_write') from pg_settings where name = 'synchronous_commit'),
    'set synchronous_commit = on'),
  (exists (select from pg_db_role_setting, unnest(setconfig) s where s ~* '^synchronous_commit=(off|false|no|0|local|remote_write)$'),
    'a role or a database turns synchronous_commit off; `\\drds` in psql shows which'),
  (exists (select from pg_tablespace where spcname !~ '^pg_'), 'tablespaces cannot be copied; move their tables to pg_default')
) checks (fails, advice) where fails limit 1";

/// Administrators, copies and monitoring have reasons to connect directly.
const WRITERS: &str = "
select string_agg(regexp_replace(usename, '[^0-9A-Za-z_.@-]', '?', 'g') || ':' || client_port, ',')
from pg_stat_activity join pg_roles on pg_roles.oid = usesysid
where backend_type = 'client backend' and not rolsuper and not rolreplication and not pg_has_role(usesysid, 'pg_read_all_stats', 'member')";

/// A report on a copy can hold a lock that keeps the promotion waiting.
pub(super) const END_SESSIONS: &str = "select count(pg_terminate_backend(pid)) from pg_stat_activity where backend_type = 'client backend' and pid <> pg_backend_pid()";

/// What `backup.rs` needs to know of the log.
pub(super) const LOG: &str = "
select json_build_object(
  'redo', (select json_build_object('timeline', timeline_id, 'lsn', (redo_lsn - '0/0')::bigint) from pg_control_checkpoint()),
  'lsn', (case when pg_is_in_recovery() then greatest(pg_last_wal_receive_lsn(), pg_last_wal_replay_lsn())
    else pg_current_wal_flush_lsn() end - '0/0')::bigint,
  'segment_bytes', (select bytes_per_wal_segment from pg_control_init()),
  'files', array(select f from pg_ls_dir('pg_wal') f where f ~ '^([0-9A-F]{24}|[0-9A-F]{8}[.]history)$' order by f collate \"C\"),
  'history', (select pg_read_file('pg_wal/' || max(f collate \"C\")) from pg_ls_dir('pg_wal') f where f ~ '^[0-9A-F]{8}[.]history$'))";

/// A commit that changes nothing.
pub(super) const COMMIT: &str = "select pg_logical_emit_message(true, 'stead', '')";

pub(super) const RELEASE: &str = "
alter system reset restart_after_crash;
alter system reset primary_conninfo;
alter system reset primary_slot_name";

/// The answer to [`LOOK`].
#[derive(Deserialize)]
pub(super) struct Look {
    is_standby: bool,
    lsn: Option<u64>,
    timeline: u32,
    checkpointed: u32,
    is_streaming: bool,
    is_paused: bool,
    names: String,
    conninfo: Option<String>,
    /// With whether each is usable.
    slots: Vec<(String, bool)>,
    senders: Vec<(String, u64, u64)>,
}

impl Look {
    /// `conninfo` is what this server's setting should be, or `None` if it must be written anyhow.
    pub(super) fn into_server(self, conninfo: Option<&str>) -> Server {
        let position = Position { timeline: self.timeline, lsn: self.lsn.unwrap_or_default() };
        let is_configured = conninfo.is_some() && self.conninfo.as_deref() == conninfo;
        let mut slots =
            self.slots.iter().filter_map(|(name, is_usable)| Some((node_of_role(name)?, *is_usable)));
        if self.is_standby {
            let has_slots = slots.next().is_some();
            return Server::Standby(Standby {
                position,
                is_streaming: self.is_streaming,
                is_configured,
                has_slots,
                is_paused: self.is_paused,
                ..Standby::default()
            });
        }
        let sender = |(role, flushed, replayed): &(String, u64, u64)| {
            Some((node_of_role(role)?, Sender { flushed: *flushed, replayed: *replayed }))
        };
        Server::Writable(Writable {
            position,
            is_configured,
            is_checkpointed: self.checkpointed == self.timeline,
            awaited: awaited(&self.names),
            slots: slots.filter_map(|(node, is_usable)| is_usable.then_some(node)).collect(),
            senders: self.senders.iter().filter_map(sender).collect(),
        })
    }
}

/// The first setting that breaks a guarantee, if any. The relay's sessions come `from` that address.
pub(super) fn unsafe_setting(from: Ipv4Addr) -> String {
    UNSAFE_SETTING.replace("127.0.0.1", &from.to_string())
}

/// For `Bypass::sample`. In a container, the application is often a superuser, and only its address tells it.
pub(super) fn writers(network: Option<Network>) -> String {
    network.map_or(WRITERS.into(), |network| {
        format!(
            "select string_agg(regexp_replace(usename, '[^0-9A-Za-z_.@-]', '?', 'g') || ':', ',')
             from pg_stat_activity where backend_type = 'client backend'
               and client_addr not in ('{}', '{}', '127.0.0.1', '::1')",
            network.gateway(),
            network.database()
        )
    })
}

/// The value of `synchronous_standby_names`.
pub(super) fn names(awaited: &Awaited) -> String {
    match awaited {
        Awaited::Forever => NOBODY.into(),
        Awaited::Copies(nodes) if nodes.is_empty() => String::new(),
        Awaited::Copies(nodes) => format!(
            "FIRST {} ({})",
            nodes.len(),
            Vec::from_iter(nodes.iter().map(|node| role_of(*node))).join(", ")
        ),
    }
}

/// A value that releases no commit. It gives each copy a priority above all that [`names`] gives, which shows
/// when the copy's sender process has loaded it.
pub(super) fn names_for_proof(awaited: &Awaited) -> String {
    let nodes = awaited.nodes();
    let all = std::iter::repeat_n(NOBODY.into(), DATABASE_SERVERS_MAX)
        .chain(nodes.iter().map(|node| role_of(*node)));
    format!("FIRST {} ({})", nodes.len() + 1, Vec::from_iter(all).join(", "))
}

/// The application's sessions, each with whether it seems unused. One that a pool has just tested is about to be used.
pub(super) fn sessions(idle_ms: u128) -> String {
    format!(
        r"select pid, state = 'idle' and clock_timestamp() - state_change >= interval '1 ms' * case
             when query ~* '^\s*(commit|end|rollback)\W*$' then 0
             when query ~* '^\s*(select\s+(1|version)|(--|/\*)\s*ping)?\W*$' then 100
             else {idle_ms} end
           from pg_stat_activity where backend_type = 'client backend' and client_addr is not null"
    )
}

/// Has a slot hold the segments that were written within so many milliseconds, and one more. `None` drops it.
pub(super) fn keep_log(ms: Option<u64>) -> String {
    let slot = "from pg_replication_slots where slot_name = 'stead_log'";
    let Some(ms) = ms else { return format!("select pg_drop_replication_slot(slot_name) {slot}") };
    format!(
        "select pg_drop_replication_slot(slot_name) {slot} and (restart_lsn is null or wal_status = 'lost');
         select pg_create_physical_replication_slot('stead_log', true) where not exists (select {slot});
         with files as (
           select (substr(name, 9, 8) || '/' || to_hex(('x' || substr(name, 17))::bit(32)::bigint * bytes_per_wal_segment))::pg_lsn as lsn,
             modification > now() - interval '1 ms' * {ms} as is_recent
           from pg_ls_waldir(), pg_control_init() where name ~ '^[0-9A-F]{{24}}$')
         select pg_replication_slot_advance('stead_log', max(lsn)) from files where lsn < (select min(lsn) from files where is_recent)
           having max(lsn) > (select restart_lsn {slot})"
    )
}

/// Drops the slots that hold much of the log for nobody, and prints their number. Each is made anew when it is needed.
pub(super) fn give_up_log() -> String {
    format!(
        "select count(pg_drop_replication_slot(slot_name)) from pg_replication_slots
         where slot_name ~ '^stead_([0-9]+|log)$' and not active and {SPARED_BYTES_MAX} <
           case when pg_is_in_recovery() then pg_last_wal_replay_lsn() else pg_current_wal_lsn() end - restart_lsn"
    )
}

/// Whether the session `pid` waits for a copy, and no sender still goes by an earlier setting.
pub(super) fn is_proven(pid: u32) -> String {
    format!(
        "select exists (select from pg_stat_activity where pid = {pid} and wait_event = 'SyncRep') and not exists \
         (select from pg_stat_replication where sync_priority between 1 and {DATABASE_SERVERS_MAX})"
    )
}

pub(super) fn awaited(text: &str) -> Option<Awaited> {
    let nodes = text.split(['(', ')', ',', ' ']).filter_map(node_of_role).collect();
    [Awaited::Copies(nodes), Awaited::Forever].into_iter().find(|awaited| names(awaited) == text)
}

/// `conninfo` comes last, because it shows that the others are set. The limits replace only the defaults.
pub(super) fn configure(conninfo: &str, role: &str) -> String {
    format!(
        "alter system set wal_log_hints = on;
         alter system set restart_after_crash = off;
         alter system set hot_standby_feedback = on;
         alter system set wal_retrieve_retry_interval = '100ms';
         select format('alter system set %s = %L', name, value)
           from (values ('max_slot_wal_keep_size', '-1', '4GB'), ('wal_keep_size', '0', '128MB')) limits (name, unset, value)
           where current_setting(name) = unset \\gexec
         alter system set primary_slot_name = '{role}';
         alter system set primary_conninfo = '{conninfo}'"
    )
}

/// The roles may do what `pg_rewind` needs, and no more. A slot is created after its role, so it stands for both.
pub(super) fn add_copies(verifiers: &BTreeMap<NodeId, Verifier>) -> String {
    let add = |(node, verifier): (&NodeId, &Verifier)| {
        let (role, verifier) = (role_of(*node), scram_text(*node, verifier));
        format!(
            "select 'create role stead_copy' where to_regrole('stead_copy') is null \\gexec
             grant execute on function pg_ls_dir(text, boolean, boolean), pg_stat_file(text, boolean), pg_read_binary_file(text),
               pg_read_binary_file(text, bigint, bigint, boolean) to stead_copy;
             select 'create role {role} in role stead_copy' where to_regrole('{role}') is null \\gexec
             alter role {role} login replication password '{verifier}';
             select pg_drop_replication_slot(slot_name) from pg_replication_slots where slot_name = '{role}';
             select pg_create_physical_replication_slot('{role}', true);\n"
        )
    };
    verifiers.iter().map(add).collect()
}

pub(super) fn drop_copies_except(keep: &BTreeSet<NodeId>) -> String {
    let kept = Vec::from_iter(keep.iter().map(|node| role_of(*node))).join(",");
    let is_dropped = |name: &str| format!("{name} ~ '^stead_[0-9]+$' and {name} <> all ('{{{kept}}}')");
    format!(
        "select format('drop role %I', rolname) from pg_roles where {} and not pg_is_in_recovery() \\gexec
         select pg_drop_replication_slot(slot_name) from pg_replication_slots where {}",
        is_dropped("rolname"),
        is_dropped("slot_name"),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_finished_setting_of_stead_is_understood() {
        let two = Awaited::Copies([NodeId(2), NodeId(30)].into());
        for one in [Awaited::NOBODY, Awaited::Forever, two.clone()] {
            assert_eq!(awaited(&names(&one)).as_ref(), Some(&one));
            assert_eq!(awaited(&names_for_proof(&one)), None);
        }
        for other in ["*", "FIRST 1 (stead_2, stead_30)", "ANY 2 (stead_2, stead_30)", "FIRST 1 (backup)"] {
            assert_eq!(awaited(other), None, "{other}");
        }
    }
}
