//! MariaDB's dialect. A primary's `server_id` is its epoch, so the last GTID tells both the timeline and the position.

use super::dialect::{Dialect, RIGHTS_FOR_DUMPS};
use crate::features::database::session::Session;

pub(super) const MARIADB: Dialect = Dialect {
    name: "MariaDB",
    unit: "mariadb.service",
    versions: ([10, 11, 0], [u16::MAX; 3], "MariaDB 10.11 or later"),
    settings_file: "/etc/mysql/mariadb.conf.d/99-stead.cnf",
    own_settings: "
skip_slave_start = 1
init_rpl_role = MASTER
log_slave_updates = 1
gtid_domain_id = 0
gtid_strict_mode = 1
loose_slave_connections_needed_for_purge = 0",
    options_argument: "--mysqld",
    account: "grant all on *.* to mysql@localhost identified via unix_socket with grant option",
    account_plugin: "",
    server: "mariadbd",
    client: "mariadb",
    plain: "--skip-ssl",
    open: Session::open_mariadb,
    dump: "mariadb-dump --all-databases --ignore-database=sys --single-transaction --routines --events --hex-blob --max-allowed-packet=1G",
    dump_for_backup: None,
    copy: COPY,
    begin: BEGIN,
    look: LOOK,
    unsafe_setting: UNSAFE_SETTING,
    position: "select @@gtid_binlog_pos as applied, @@gtid_binlog_state as history",
    commit: r"drop database if exists stead_none; select @@last_gtid as applied\G do 0",
    stop_waiting: "set global rpl_semi_sync_master_enabled = 0",
    stop_receiving: "stop slave io_thread",
    stop_following: "stop slave; reset slave all",
    wait,
    follow,
    lacking: None,
    begin_timeline: |_| String::new(),
    add_copy: |account, verifier| {
        format!(
            "grant replication slave, binlog monitor, {RIGHTS_FOR_DUMPS} on *.*
               to {account} identified by password '{verifier}';\n"
        )
    },
    idle_for: |ms| format!("time_ms >= {ms}"),
};

/// Without the flag, an upgrade of Debian's package would move the directory away.
const COPY: &str = r#"
own="$own --debug-no-sync ${MYSQL_HOME:+--init-file=}"
mariadb-install-db $own --skip-test-db --auth-root-socket-user=mysql --skip-log-bin --read-only=0 > /dev/null 2>&1 || fail
touch "debian-$RELEASE.flag"
load="$load --user=mysql --skip-print-query-on-error"
position='--gtid --master-data'
last='reset slave all; reset master; set @at = @@gtid_slave_pos; set global gtid_binlog_state = @at;'
# The official image checks its health with an account whose password is in the data directory.
if [ -n "$MYSQL_HOME" ]; then
    secret=$(head -c 16 /dev/urandom | od -An -tx1 | tr -d ' \n')
    printf '[mariadb-client]\nuser=healthcheck\npassword=%s\n' "$secret" > .my-healthcheck.cnf
    last="$last flush privileges;"
    for host in localhost 127.0.0.1 ::1; do last="$last alter user if exists healthcheck@'$host' identified by '$secret';"; done
fi"#;

/// The earlier session may end by itself meanwhile, which is error 1094. From 11.4 on, a server without replicas would
/// never delete a binary log; the setting is repeated here for one that was started before the file had it.
const BEGIN: &str = "
set sql_log_bin = 0, sql_mode = '', autocommit = 1, max_statement_time = 0, wait_timeout = 86400
  /*M!110403 , global slave_connections_needed_for_purge = 0 */;
set session transaction read write;
delimiter //
begin not atomic
  declare continue handler for 1094 begin end;
  for it in (select id from information_schema.processlist where id = is_used_lock('stead')) do kill it.id; end for;
end //
delimiter ;
do get_lock('stead', 1)";

/// Beside an aggregate of `global_status`, MariaDB 10.11 returns wrong variables.
const LOOK: &str = r"
select @@read_only as read_only, @@global.server_id as server_id, @@port as port, @@gtid_binlog_pos as applied, @@gtid_binlog_state as history,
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

/// Has `advice` if no ordinary account can write, so that the application must be using that of an administrator.
pub(super) const ONLY_ADMINISTRATORS: &str = r"
select 'the application seems to log in as an administrator, who can write to a copy. Give it an account with rights on its own database only, or remove `relay = false`' as advice
from dual where not exists (
  select 1 from mysql.user u where u.super_priv = 'N' and u.user not in ('', 'PUBLIC')
    and (u.insert_priv = 'Y' or binary u.user in (select binary user from mysql.db where insert_priv = 'Y')))\G do 0";

/// The application chooses the names. Shown whole, they could forge lines of the answer, or add to what the operator is told to run.
const UNSAFE_SETTING: &str = r"
select advice from (
  select concat('no-password:the account ', quote(regexp_replace(user, '[^0-9A-Za-z_.@%:/-]', '?')), '@', quote(regexp_replace(host, '[^0-9A-Za-z_.@%:/-]', '?')),
      ' has no password, and the other servers will connect from 127.0.0.1') as advice
    from mysql.user where plugin in ('', 'mysql_native_password') and authentication_string = '' and is_role = 'N' and user <> 'mariadb.sys'
      and ('localhost' like host or '127.0.0.1' like host)
  union all select 'add 127.0.0.1 to bind-address'
    from dual where @@skip_networking or coalesce(@@bind_address, '') not regexp '^$|^::$|localhost|127[.]0[.]0[.]1|0[.]0[.]0[.]0|[*]'
  union all select 'events would run on the copy too; turn event_scheduler off, and use cron' from dual where @@event_scheduler = 'ON'
  union all select 'turn wsrep_on off' from information_schema.global_variables where variable_name = 'wsrep_on' and variable_value = 'ON'
  union all select 'set sync_binlog and innodb_flush_log_at_trx_commit to 1'
    from dual where @@report_host = 'stead' and (@@sync_binlog <> 1 or @@innodb_flush_log_at_trx_commit = 0 or @@innodb_flush_log_at_trx_commit = 2)
  union all select concat('only InnoDB survives a crash; run: alter table `', regexp_replace(table_schema, '[^0-9A-Za-z_.@%:/-]', '?'),
      '`.`', regexp_replace(table_name, '[^0-9A-Za-z_.@%:/-]', '?'), '` engine = InnoDB')
    from information_schema.tables
    where table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') and table_type <> 'VIEW' and engine <> 'InnoDB'
) checks limit 1\G
do 0";

fn wait(timeout_ms: u64) -> String {
    format!(
        "set global rpl_semi_sync_master_wait_point = AFTER_SYNC, global rpl_semi_sync_master_wait_no_slave = 1,
           global rpl_semi_sync_master_timeout = {timeout_ms};
         set global rpl_semi_sync_master_enabled = 1"
    )
}

/// The binary log agrees with the data after a crash, and also has what the server wrote as a primary.
/// MariaDB deadlocks if one global variable is set directly from another.
fn follow(id: u64, [host, port, user, password]: [&str; 4]) -> String {
    format!(
        "stop slave; reset slave all; set @at = @@gtid_binlog_pos;
         set global server_id = {id}, global rpl_semi_sync_master_enabled = 0, global rpl_semi_sync_slave_enabled = 1,
           global rpl_semi_sync_slave_kill_conn_timeout = 1, global gtid_slave_pos = @at;
         change master to master_host = '{host}', master_port = {port}, master_user = '{user}',
           master_password = '{password}', master_ssl = 0, master_ssl_verify_server_cert = 0, master_use_gtid = slave_pos,
           master_connect_retry = 1, master_heartbeat_period = 1;
         start slave"
    )
}
