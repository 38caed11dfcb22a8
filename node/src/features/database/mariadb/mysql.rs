//! The dialect of Oracle's MySQL. Its GTIDs are sets, so a position is their number. Each timeline begins with an empty
//! transaction whose GTID has the epoch.

use super::dialect::{Dialect, RIGHTS_FOR_DUMPS};
use super::look::TIMELINES_UUID;
use crate::features::database::session::Session;

pub(super) const MYSQL: Dialect = Dialect {
    name: "MySQL",
    unit: stead_proto::features::database::spec::MYSQL_UNIT,
    // An earlier dump may name GTIDs that it lacks. Version 9 has no `mysql_native_password`.
    versions: ([8, 0, 32], [9, 0, 0], "MySQL 8.0.32 to 8.4, or for MariaDB `unit = \"mariadb.service\"`"),
    settings_file: "/etc/mysql/mysql.conf.d/zz-stead.cnf",
    own_settings: "
skip_replica_start = 1
log_replica_updates = 1
gtid_mode = ON
enforce_gtid_consistency = ON
replica_parallel_workers = 4
replica_preserve_commit_order = 1
performance_schema = 1
plugin_load_add = semisync_source.so;semisync_replica.so
loose_mysql_native_password = ON",
    options_argument: "mysqld",
    account: "create user if not exists mysql@localhost identified with auth_socket; grant all on *.* to mysql@localhost with grant option",
    account_plugin: "plugin_load_add = auth_socket.so",
    server: "mysqld",
    client: "mysql",
    plain: "--ssl-mode=disabled",
    open: Session::open_mysql,
    dump: "mysqldump --all-databases --no-tablespaces --single-transaction --routines --events --hex-blob --max-allowed-packet=1G",
    dump_for_backup: Some("--set-gtid-purged=OFF"),
    copy: COPY,
    begin: BEGIN,
    look: LOOK,
    unsafe_setting: UNSAFE_SETTING,
    position: r"select replace(@@gtid_executed, '\n', '') as applied",
    commit: r"drop database if exists stead_none; select replace(@@gtid_executed, '\n', '') as applied\G do 0",
    stop_waiting: "set global rpl_semi_sync_source_enabled = 0",
    stop_receiving: "stop replica io_thread",
    stop_following: "stop replica; reset replica all; set global super_read_only = 0",
    wait,
    follow,
    // The primary itself refuses a copy that has more of its own GTIDs, of which some may still wait for that copy.
    lacking: Some(|gtids| {
        format!(
            "select gtid_subtract('{gtids}', concat(@@server_uuid, ':1-9000000000000000000,', @@gtid_executed)) as applied"
        )
    }),
    begin_timeline: |epoch| {
        format!("set gtid_next = '{TIMELINES_UUID}:{epoch}'; begin; commit; set gtid_next = automatic;")
    },
    add_copy: |account, verifier| {
        format!(
            "create user if not exists {account} identified with mysql_native_password as '{verifier}';
             grant replication slave, replication client, {RIGHTS_FOR_DUMPS} on *.* to {account};\n"
        )
    },
    // Timers count picoseconds.
    idle_for: |ms| {
        format!(
            "id not in (select processlist_id from performance_schema.threads join performance_schema.events_statements_current using (thread_id)
               where processlist_id is not null and timer_end + {ms}e9 >
                 (select max(timer_start) from performance_schema.events_statements_current))"
        )
    },
};

/// In a container, stead's settings name an init file, which is not for this server. MySQL refuses an empty name.
const COPY: &str = r#"
own="$own --loose-mysqlx=0 --sync-binlog=0 ${MYSQL_HOME:+--init-file=/dev/null}"
mysqld $own --initialize-insecure > /dev/null 2>&1 || fail
load="$load --user=root"
position=--set-gtid-purged=ON"#;

const BEGIN: &str = "
set sql_log_bin = 0, sql_mode = '', autocommit = 1, max_execution_time = 0, wait_timeout = 86400, group_concat_max_len = 1000000;
set @earlier = coalesce(concat('kill ', is_used_lock('stead')), 'do 0');
prepare earlier from @earlier;
execute earlier;
do get_lock('stead', 1)";

/// Before the adoption, the variables of semi-synchronous replication do not exist. A copy cannot drop accounts, and
/// needs not: no relay leads to it.
const LOOK: &str = r"
select @@read_only as read_only, @@global.server_id as server_id, @@port as port, replace(@@gtid_executed, '\n', '') as applied,
  @@report_host = 'stead' as has_settings,
  (select group_concat(user) from mysql.user where user regexp '^stead_[0-9]+$' and repl_slave_priv = 'Y' and not @@read_only) as accounts,
  (select group_concat(user) from information_schema.processlist where command like 'Binlog Dump%' and user regexp '^stead_[0-9]+$') as senders,
  (select count(*) from information_schema.processlist where state = 'Waiting for disk space') as lack_room,
  (select count(*) from information_schema.processlist where state = 'waiting for handler commit') as committing\G
select max(if(variable_name like '%enabled', variable_value = 'ON', 0)) as waits, max(if(variable_name like '%timeout', variable_value, '')) as timeout,
  sum(concat(substr(variable_name, 22), variable_value) in ('wait_no_replicaON', 'wait_pointAFTER_SYNC')) = 2 as is_strict
from performance_schema.global_variables where variable_name like 'rpl_semi_sync_source%'\G
select max(if(variable_name like '%status', variable_value, '')) as status,
  max(if(variable_name like '%wait_sessions', variable_value, '')) as waiting,
  max(if(variable_name like '%yes_tx', variable_value, '')) as confirmed
from performance_schema.global_status where variable_name like 'rpl_semi_sync_source%'\G
select user as Master_User, port as Master_Port, elt(field(io.service_state, 'ON', 'OFF') + 1, 'Connecting', 'Yes', 'No') as Slave_IO_Running,
  if(io.last_error_number = 13114, 1236, io.last_error_number) as Last_IO_Errno,
  replace(gtid_subtract(concat(@@gtid_executed, ',', received_transaction_set), ''), '\n', '') as Gtid_IO_Pos,
  applier.thread_id as applier, if(applier.service_state = 'ON', 'Yes', 'No') as Slave_SQL_Running, applier.last_error_number as Last_SQL_Errno
from performance_schema.replication_connection_configuration
  join performance_schema.replication_connection_status as io using (channel_name)
  join performance_schema.replication_applier_status_by_coordinator as applier using (channel_name)
where channel_name = ''\G
do 0";

/// The application chooses the names. Shown whole, they could forge lines of the answer, or add to what the operator is told to run.
const UNSAFE_SETTING: &str = r"
select concat('no-password:the account ', quote(regexp_replace(user, '[^0-9A-Za-z_.@%:/-]', '?')), '@', quote(regexp_replace(host, '[^0-9A-Za-z_.@%:/-]', '?')),
      ' has no password, and the other servers will connect from 127.0.0.1') as advice
  from mysql.user where plugin like '%password' and authentication_string = '' and account_locked = 'N'
    and ('localhost' like host or '127.0.0.1' like host) limit 1\G
select 'add 127.0.0.1 to bind-address' as advice
  from dual where @@skip_networking or @@bind_address not regexp '^::$|localhost|127[.]0[.]0[.]1|0[.]0[.]0[.]0|[*]' limit 1\G
select 'events do not follow the primary; drop them, and use cron' as advice from information_schema.events limit 1\G
select 'set sync_binlog and innodb_flush_log_at_trx_commit to 1' as advice
  from dual where @@report_host = 'stead' and (@@sync_binlog <> 1 or @@innodb_flush_log_at_trx_commit <> 1)\G
select concat('run: reset persist ', variable_name) as advice from performance_schema.persisted_variables
  where variable_name regexp 'read_only|server_id|gtid|log_bin|^rpl_|^replica_|^skip_' limit 1\G
select concat('only InnoDB survives a crash; run: alter table `', regexp_replace(table_schema, '[^0-9A-Za-z_.@%:/-]', '?'),
      '`.`', regexp_replace(table_name, '[^0-9A-Za-z_.@%:/-]', '?'), '` engine = InnoDB') as advice
  from information_schema.tables
  where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') and table_type <> 'VIEW' and engine <> 'InnoDB' limit 1\G
do 0";

fn wait(timeout_ms: u64) -> String {
    format!(
        "set global rpl_semi_sync_source_wait_point = AFTER_SYNC, global rpl_semi_sync_source_wait_no_replica = 1,
           global rpl_semi_sync_source_wait_for_replica_count = 1, global rpl_semi_sync_source_timeout = {timeout_ms};
         set global rpl_semi_sync_source_enabled = 1"
    )
}

/// MySQL would not notice a write on the copy, so nobody may write.
fn follow(id: u64, [host, port, user, password]: [&str; 4]) -> String {
    format!(
        "stop replica; reset replica all;
         set global server_id = {id}, global rpl_semi_sync_source_enabled = 0, global rpl_semi_sync_replica_enabled = 1,
           global super_read_only = 1;
         change replication source to source_host = '{host}', source_port = {port}, source_user = '{user}', source_password = '{password}',
           source_auto_position = 1, source_connect_retry = 1, source_retry_count = 1000000000, source_heartbeat_period = 1;
         start replica"
    )
}
