//! What differs between PostgreSQL and MariaDB in the lab: scripts, and the application's SQL.

use std::process::Command;

use anyhow::ensure;
use stead_node::database::Session;
use stead_proto::site::database::Engine;

/// The application's connection to PostgreSQL, on every server. Its user may write to the table `entries`.
pub const APPLICATION: &str = "host=127.0.0.1 port=6432 user=shop password=secret dbname=postgres";
/// The same for MariaDB.
pub const MARIADB_APPLICATION: &str =
    "--no-defaults --host=127.0.0.1 --port=6432 --user=shop --password=secret --database=shop -N";

#[derive(Debug)]
pub(super) struct Dialect {
    pub(super) user: &'static str,
    /// Runs as root at each boot. Like Debian, it starts the database. `$NODE` is the node's directory.
    pub(super) boot: &'static str,
    /// Makes and starts a database with the table `entries`.
    pub(super) create: &'static str,
    /// Runs its next argument as the superuser.
    pub(super) client: &'static str,
    /// The newest entries, and all of them in order, as `CLIENT|NUMBER`.
    pub(super) newest: &'static str,
    pub(super) all: &'static str,
}

/// Small segments and buffers make copies and starts quick.
const POSTGRES: Dialect = Dialect {
    user: "postgres",
    boot: r#"
mkdir -p /run/postgresql
chown postgres: /run/database /run/postgresql
[ ! -e "$PGDATA" ] || setpriv --reuid=postgres --regid=postgres --clear-groups "$PROGRAMS/pg_ctl" start -W -s -l "$PGDATA.log" || true"#,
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
};

/// Each server has its own `/etc/mysql`, and a `systemctl` for this one unit, whose jobs outlive their caller.
const MARIADB: Dialect = Dialect {
    user: "mysql",
    boot: r#"
chmod 755 /run
mkdir -p /run/mysqld /run/bin "$NODE/log" /run/log
chown mysql: /run/mysqld "$NODE/log"
mount --bind "$NODE/log" /run/log
[ -d "$NODE/etc" ] || {
    cp -a /etc/mysql "$NODE/etc"
    printf '%s\n' '[mariadbd]' "datadir=$PGDATA" innodb_buffer_pool_size=32M innodb_log_file_size=8M log_error=/run/log/mariadb.log \
        > "$NODE/etc/mariadb.conf.d/70-lab.cnf"
    install -d -o mysql -g mysql "$PGDATA"
}
mount --bind "$NODE/etc" /etc/mysql
cat > /run/bin/systemctl << 'END'
#!/bin/sh
[ -n "$JOB" ] || JOB=1 exec setsid --fork --wait flock --close /run/mysqld "$0" "$@" > /dev/null 2>&1
pid=$(cat /run/mysqld/mysqld.pid) && kill "$pid" && while [ -e "/proc/$pid/cwd" ]; do sleep 0.05; done
[ "$1" != stop ] || exit 0
/usr/sbin/mariadbd --user=mysql &
until mariadb-admin ping; do kill -0 $! || exit 1; sleep 0.05; done
END
chmod 755 /run/bin/systemctl
PATH=/run/bin:$PATH
[ ! -e "$PGDATA/mysql" ] || systemctl restart &"#,
    create: r#"
mariadb-install-db --skip-test-db --auth-root-socket-user=mysql > /dev/null
/run/bin/systemctl restart
mariadb -u mysql -e "create database shop; create table shop.entries (id serial invisible, client int, number int, primary key (id));
                     grant all on shop.* to shop@localhost identified by 'secret'""#,
    client: "mariadb -u mysql shop -Nse",
    newest: "select concat(client, '|', number) from entries order by id desc limit 6",
    all: "select concat(client, '|', number) from entries order by client, number",
};

pub(super) const fn dialect(engine: Engine) -> &'static Dialect {
    match engine {
        Engine::Postgres => &POSTGRES,
        Engine::MariaDb => &MARIADB,
    }
}

/// `STEAD_TEST_POSTGRES` may name the directory with PostgreSQL's programs.
pub(super) fn programs(engine: Engine) -> anyhow::Result<String> {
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

/// A session of the application.
pub(super) fn connect(engine: Engine, programs: &str) -> Option<Session> {
    let client = |program: &str, arguments: Vec<&str>| {
        let mut command = tokio::process::Command::new(program);
        command.args(arguments);
        command
    };
    match engine {
        Engine::Postgres => Session::open(client(&format!("{programs}/psql"), vec![APPLICATION])).ok(),
        Engine::MariaDb => {
            Session::open_mariadb(client("mariadb", MARIADB_APPLICATION.split(' ').collect())).ok()
        }
    }
}
