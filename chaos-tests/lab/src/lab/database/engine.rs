//! What differs between PostgreSQL and MariaDB in the lab: scripts, and the application's SQL.

use std::process::Command;

use anyhow::ensure;
use stead_node::features::database::Session;
use stead_proto::features::database::spec::{Engine, Installation};

/// The application's connection to PostgreSQL, on every server. Its user may write to the table `entries`.
pub const APPLICATION: &str = "host=127.0.0.1 port=6432 user=shop password=secret dbname=postgres";
/// The same for MariaDB.
pub const MARIADB_APPLICATION: &str =
    "--no-defaults --host=127.0.0.1 --port=6432 --user=shop --password=secret --database=shop -N";

#[derive(Debug)]
pub(super) struct Dialect {
    pub(super) user: &'static str,
    /// Runs as root at each boot. Like Debian, it starts the database. `$NODE` is the node's directory.
    pub(super) boot: &'static [&'static str],
    /// Makes and starts a database with the table `entries`.
    pub(super) create: &'static str,
    /// Runs its next argument as the superuser.
    pub(super) client: &'static str,
    /// The newest entries, and all of them in order, as `CLIENT|NUMBER`.
    pub(super) newest: &'static str,
    pub(super) all: &'static str,
    /// Follows an insert, and returns the number of the timeline.
    pub(super) timeline: &'static str,
    /// Holds a lock on `entries` for 40 s.
    pub(super) report: &'static str,
    /// Keeps a copy from applying the log.
    pub(super) halt: &'static str,
    /// Opens a session of the application, with the programs in this directory.
    pub(super) connect: fn(&str) -> Option<Session>,
}

/// Small segments and buffers make copies and starts quick.
const POSTGRES: Dialect = Dialect {
    user: "postgres",
    boot: &[r#"
mkdir -p /run/postgresql
chown postgres: /run/database /run/postgresql
[ ! -e "$PGDATA" ] || setpriv --reuid=postgres --regid=postgres --clear-groups "$PROGRAMS/pg_ctl" start -W -s -l "$PGDATA.log" || true"#],
    create: r#"
initdb --no-sync --wal-segsize=1 --auth-local=peer --auth-host=scram-sha-256 "$PGDATA"
printf '%s\n' shared_buffers=16MB min_wal_size=4MB "unix_socket_directories='/run/postgresql'" >> "$PGDATA/postgresql.conf"
sync -f "$PGDATA"
pg_ctl start --log "$PGDATA.log"
psql -c "create role shop login password 'secret'; create table entries (client int, number int); alter table entries owner to shop""#,
    client: "psql -Atc",
    newest: "select client, number from entries where ctid >= \
             (select format('(%s,0)', greatest(pg_relation_size('entries') / 8192 - 1, 0))::tid) order by ctid desc limit 6",
    all: "select client, number from entries order by 1, 2",
    timeline: "returning ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::int",
    report: "select count(*), pg_sleep(40) from entries",
    halt: "select pg_wal_replay_pause()",
    connect: |programs| Session::open(client(&format!("{programs}/psql"), [APPLICATION])).ok(),
};

/// Each server has its own `/etc/mysql`, and a `systemctl` for this one unit, whose jobs outlive their caller. The script
/// `/run/log/before-start` is its `ExecStartPre`.
const BOOT_MYSQLD: &str = r#"
chmod 755 /run
mkdir -p /run/mysqld /run/bin "$NODE/log" /run/log
chown mysql: /run/mysqld "$NODE/log"
mount --bind "$NODE/log" /run/log
[ -d "$NODE/etc" ] || {
    mkdir -p "$NODE/etc/$KIND.conf.d"
    printf '%s\n' '[client]' socket=/run/mysqld/mysqld.sock '[mysqld]' socket=/run/mysqld/mysqld.sock pid_file=/run/mysqld/mysqld.pid \
        tmpdir=/run/mysqld bind_address=127.0.0.1 "datadir=$PGDATA" innodb_buffer_pool_size=32M log_error=/run/log/error.log $SETTINGS \
        "!includedir /etc/mysql/$KIND.conf.d/" > "$NODE/etc/my.cnf"
    install -d -o mysql -g mysql "$PGDATA"
}
mount --bind "$NODE/etc" /etc/mysql
printf '%s\n' '#!/bin/sh' KIND=$KIND > /run/bin/systemctl
cat >> /run/bin/systemctl << 'END'
[ "$1" != daemon-reload ] || exit 0
if [ "$1" = show ]; then
    flock -n /run/mysqld true || printf '%s\n' ActiveState=activating SubState=start "StateChangeTimestampMonotonic=$(cat /run/mysqld/job-began)"
    exit 0
fi
[ -n "$JOB" ] || JOB=1 exec setsid --fork --wait flock --close /run/mysqld "$0" "$@" > /dev/null 2>&1
echo "$(cut -d ' ' -f 1 /proc/uptime | tr -d .)0000" > /run/mysqld/job-began.new && mv -f /run/mysqld/job-began.new /run/mysqld/job-began
pid=$(cat /run/mysqld/mysqld.pid) && kill "$pid" && while [ -e "/proc/$pid/cwd" ]; do sleep 0.05; done
[ "$1" != stop ] || exit 0
[ ! -e /run/log/before-start ] || sh /run/log/before-start
/usr/sbin/${KIND}d --user=mysql &
until mysqladmin ping; do kill -0 $! || exit 1; sleep 0.05; done
END
chmod 755 /run/bin/systemctl
PATH=/run/bin:$PATH
[ ! -e "$PGDATA/mysql" ] || systemctl restart &"#;

const MARIADB: Dialect = Dialect {
    user: "mysql",
    boot: &["\nKIND=mariadb SETTINGS='innodb_log_file_size=8M character_set_server=utf8mb4'", BOOT_MYSQLD],
    create: r#"
mariadb-install-db --skip-test-db --auth-root-socket-user=mysql >&2
/run/bin/systemctl restart
mariadb -u mysql -e "create database shop; create table shop.entries (id serial invisible, client int, number int, primary key (id));
                     grant all on shop.* to shop@localhost identified by 'secret'""#,
    client: "mariadb -u mysql shop -Nse",
    newest: "select concat(client, '|', number) from entries order by id desc limit 6",
    all: "select concat(client, '|', number) from entries order by client, number",
    timeline: "; select @@global.server_id",
    report: "select count(*), sleep(40) from entries",
    halt: "stop replica sql_thread",
    connect: |_| Session::open_mariadb(client("mariadb", MARIADB_APPLICATION.split(' '))).ok(),
};

/// Its programs are put where Ubuntu's package has them.
const MYSQL: Dialect = Dialect {
    boot: &[
        r#"
KIND=mysql SETTINGS='innodb_redo_log_capacity=16M mysqlx=0 plugin_load_add=auth_socket.so'
mkdir -p /run/usr/bin /run/usr/sbin
printf '%s\n' '#!/bin/sh' "exec $PROGRAMS/mysqld \"\$@\"" > /run/usr/sbin/mysqld
chmod 755 /run/usr/sbin/mysqld
for name in mysql mysqladmin mysqldump my_print_defaults; do ln -s "$PROGRAMS/$name" /run/usr/bin; done
mount -t overlay -o lowerdir=/run/usr:/usr overlay /usr"#,
        BOOT_MYSQLD,
    ],
    create: r#"
mysqld --initialize-insecure
/run/bin/systemctl restart
mysql -u root -e "create database shop; create table shop.entries (id serial invisible, client int, number int, primary key (id));
                  create user shop@localhost identified by 'secret', mysql@localhost identified with auth_socket;
                  grant all on shop.* to shop@localhost; grant all on *.* to mysql@localhost with grant option;
                  alter user root@localhost identified with auth_socket""#,
    client: "mysql -u mysql shop -Nse",
    connect: |programs| {
        Session::open_mysql(client(&format!("{programs}/mysql"), MARIADB_APPLICATION.split(' '))).ok()
    },
    ..MARIADB
};

pub(super) fn dialect(installation: &Installation) -> &'static Dialect {
    match installation.engine() {
        Engine::Postgres => &POSTGRES,
        Engine::MariaDb if *installation == Installation::MySql => &MYSQL,
        Engine::MariaDb => &MARIADB,
    }
}

/// `STEAD_TEST_POSTGRES` may name the directory with PostgreSQL's programs.
pub(crate) fn programs(engine: Engine) -> anyhow::Result<String> {
    if engine == Engine::MariaDb {
        ensure!(
            std::path::Path::new("/usr/sbin/mariadbd").exists(),
            "MariaDB is missing: apt-get install mariadb-server"
        );
        return Ok("/usr/sbin".into());
    }
    std::env::var("STEAD_TEST_POSTGRES").or_else(|_| {
        let newest =
            Command::new("sh").args(["-c", "ls -dv /usr/lib/postgresql/*/bin | tail -n 1"]).output()?;
        let newest = String::from_utf8(newest.stdout)?.trim().to_owned();
        ensure!(!newest.is_empty(), "PostgreSQL is missing: apt-get install postgresql");
        Ok(newest)
    })
}

fn client<'a>(program: &str, arguments: impl IntoIterator<Item = &'a str>) -> tokio::process::Command {
    let mut command = tokio::process::Command::new(program);
    command.args(arguments);
    command
}
