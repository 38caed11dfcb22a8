//! stead beside Patroni and repmgr, on the same three servers: the time of a takeover, and the cost of a commit.
//!
//! The rivals' clients connect straight to the server that will take over, as if behind a proxy without any delay.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use stead_proto::features::database::spec::Alone;

use super::checker::Checker;
use super::{APPLICATION, DatabaseLab};

/// Longer than repmgr's default.
const TAKEOVER_WITHIN: Duration = Duration::from_secs(150);
const BENCH_SECONDS: u32 = 10;
pub const DIRECT: &str = "host=127.0.0.1 port=5432 user=shop password=secret dbname=postgres";
const RIVAL: &str = "host=127.0.0.1 port=5440 user=postgres dbname=postgres";

/// Each server runs this with its number in `$N`, and the addresses in `$A0` to `$A2`. c has only etcd.
const PATRONI: &str = r#"
etcd --name n$N --data-dir etcd --listen-peer-urls http://$ME:2380 --initial-advertise-peer-urls http://$ME:2380 \
    --listen-client-urls http://0.0.0.0:2379 --advertise-client-urls http://$ME:2379 \
    --initial-cluster n0=http://$A0:2380,n1=http://$A1:2380,n2=http://$A2:2380 > etcd.log 2>&1 &
[ $N != 2 ] || exit 0
cat > patroni.yml << END
scope: rival
name: n$N
restapi: {listen: "$ME:8008", connect_address: "$ME:8008"}
etcd3: {hosts: "$A0:2379,$A1:2379,$A2:2379"}
bootstrap:
  dcs: {$TUNING}
  initdb: [{wal-segsize: "1"}, {auth: trust}]
  pg_hba: [host all all all trust, host replication all all trust]
postgresql:
  listen: 0.0.0.0:5440
  connect_address: $ME:5440
  data_dir: $PWD/data
  pgpass: $PWD/pgpass
  parameters: {shared_buffers: 16MB, unix_socket_directories: /run/postgresql}
  authentication: {superuser: {username: postgres}, replication: {username: copy}}
END
patroni patroni.yml > patroni.log 2>&1 &"#;

/// The same for repmgr, whose witness is c. Each waits for the one before.
const REPMGR: &str = r#"
printf '%s\n' node_id=$((N + 1)) node_name=n$N "conninfo='host=$ME port=5440 user=postgres dbname=postgres connect_timeout=2'" \
    "data_directory='$PWD/data'" failover=automatic "promote_command='repmgr -f $PWD/repmgr.conf standby promote'" \
    "follow_command='true'" "log_file='$PWD/repmgr.log'" $TUNING > repmgr.conf
primary="-h $A0 -p 5440 -U postgres -d postgres"
if [ $N = 1 ]; then
    repmgr -f repmgr.conf $primary standby clone --fast-checkpoint
else
    initdb --no-sync --wal-segsize=1 --auth=trust data
    printf '%s\n' port=5440 "listen_addresses='*'" shared_buffers=16MB shared_preload_libraries=repmgr wal_keep_size=64MB >> data/postgresql.conf
    printf '%s\n' 'host all all all trust' 'host replication all all trust' >> data/pg_hba.conf
fi
pg_ctl start --pgdata data --log postgres.log
case $N in
0) repmgr -f repmgr.conf primary register ;;
1) repmgr -f repmgr.conf standby register --wait-sync ;;
2) repmgr -f repmgr.conf $primary witness register ;;
esac
repmgrd -f $PWD/repmgr.conf --daemonize=false --no-pid-file > repmgrd.log 2>&1 &"#;

struct Rival {
    name: &'static str,
    script: &'static str,
    tuning: &'static str,
    /// Runs on each server with a database, and succeeds once that one could take over or be replaced.
    is_ready: &'static str,
}

const RIVALS: [Rival; 4] = [
    Rival {
        name: "Patroni, defaults (asynchronous)",
        script: PATRONI,
        tuning: "ttl: 30",
        is_ready: "grep -q 'no action' patroni.log",
    },
    Rival {
        name: "Patroni, synchronous, ttl 5 s",
        script: PATRONI,
        tuning: "ttl: 5, loop_wait: 1, retry_timeout: 2, synchronous_mode: true",
        is_ready: "patronictl -c patroni.yml list | grep -q 'Sync Standby'",
    },
    Rival {
        name: "repmgr, defaults (asynchronous)",
        script: REPMGR,
        tuning: "",
        is_ready: "grep -q monitoring repmgr.log",
    },
    Rival {
        name: "repmgr, one attempt of 1 s (asynchronous)",
        script: REPMGR,
        tuning: "monitor_interval_secs=1 reconnect_attempts=1 reconnect_interval=1 async_query_timeout=1 connection_check_type=ping",
        is_ready: "grep -q monitoring repmgr.log",
    },
];

/// Loses the primary's server `runs` times with stead, and `rival_runs` times with each rival. Returns a table.
pub fn compare(
    lab: &mut DatabaseLab,
    [runs, rival_runs]: [usize; 2],
    mut on_progress: impl FnMut(&str),
) -> anyhow::Result<String> {
    let has = |program| std::path::Path::new("/usr/bin").join(program).exists();
    ensure!(
        ["patroni", "etcd", "repmgrd"].into_iter().all(has),
        "the rivals are missing: apt-get install patroni python3-etcd etcd-server repmgr"
    );
    let mut table = "| with | takeovers | median | 99th percentile | longest | commits a second: 1 client | 8 clients |\n|---|---|---|---|---|---|---|\n".to_owned();
    on_progress("measuring commits");
    writeln!(table, "| one server | | | | | {} |", commits(lab, 0, DIRECT)?)?;
    lab.apply(Alone::Write)?;
    lab.move_to(0)?;
    let (local, remote, mut pauses) =
        (commits(lab, 0, APPLICATION)?, commits(lab, 2, APPLICATION)?, Vec::new());
    for run in 1..=runs {
        on_progress(&format!("stead: takeover {run}"));
        let [primary, copy] = lab.until_protected()?;
        lab.move_to(primary)?;
        pauses.push(takeover(lab, [primary, copy], APPLICATION)?);
    }
    writeln!(table, "| stead (synchronous) | {} | {local} |", summary(pauses))?;
    writeln!(table, "| the same, from another server | | | | | {remote} |")?;
    on_progress("stead: switchovers");
    let (pauses, errors) = switch_over(lab, runs)?;
    errors.iter().for_each(|error| on_progress(error));
    let errors = errors.len();
    writeln!(table, "| stead, planned; the pools saw {errors} errors | {} | | |", summary(pauses))?;
    for rival in &RIVALS {
        let (mut pauses, mut rates) = (Vec::new(), None);
        for run in 1..=rival_runs {
            on_progress(&format!("{}: takeover {run}", rival.name));
            let servers @ [primary, _] = rival.begin(lab)?;
            rates = Some(rates.map_or_else(|| commits(lab, primary, RIVAL), Ok)?);
            pauses.push(takeover(lab, servers, RIVAL)?);
        }
        writeln!(table, "| {} | {} | {} |", rival.name, summary(pauses), rates.unwrap_or_default())?;
    }
    Ok(table)
}

/// Moves the endpoint so many times. Returns the longest pause of any client in each, and their errors.
fn switch_over(lab: &mut DatabaseLab, runs: usize) -> anyhow::Result<(Vec<Duration>, Vec<String>)> {
    let [primary, _] = lab.until_protected()?;
    lab.move_to(primary)?;
    lab.sql(primary, "truncate entries")?;
    let (checker, mut pauses, mut errors) = (Checker::start(lab)?, Vec::new(), Vec::new());
    checker.until_all_write(lab)?;
    for _ in 0..runs {
        let ([_, copy], begun) = (lab.until_protected()?, Instant::now());
        lab.move_to(copy)?;
        checker.until_all_write(lab)?;
        pauses.extend((0..3).map(|client| checker.longest_pause(&[client], begun)).max());
        errors.extend(checker.errors(begun));
    }
    checker.finish(lab).map(|_| (pauses, errors))
}

impl Rival {
    /// Makes a new cluster after a reboot. Returns its primary and its copy.
    fn begin(&self, lab: &mut DatabaseLab) -> anyhow::Result<[usize; 2]> {
        let address =
            |i| Ok(format!("A{i}={}", lab.mesh.lab.address(lab.mesh.family, lab.mesh.player(i)?.place)));
        let addresses = (0..3).map(address).collect::<anyhow::Result<Vec<_>>>()?.join(" ");
        lab.servers.iter_mut().try_for_each(|server| server.while_off("rm -rf database/rival"))?;
        for i in 0..3 {
            lab.until("a server has started", |lab| {
                lab.server(i)?.shell("mkdir /run/database/rival").map(Some)
            })?;
            let variables = format!(
                "cd /run/database/rival; unset PGDATA PGHOST; {addresses} N={i} TUNING='{}'; ME=$A{i}",
                self.tuning
            );
            lab.server(i)?.shell(&format!("{variables}{}", self.script))?;
        }
        let is_ready = format!(
            "cd /run/database/rival; {}; psql '{RIVAL}' -Atc 'select pg_is_in_recovery()'",
            self.is_ready
        );
        let mut is_copy =
            |i| lab.until("the rival is ready", |lab| Ok(Some(lab.server(i)?.shell(&is_ready)? == "t")));
        let servers @ [primary, copy] =
            if (is_copy(0)?, is_copy(1)?) == (false, true) { [0, 1] } else { [1, 0] };
        lab.server(primary)?
            .shell(&format!("psql '{RIVAL}' -c 'create table entries (client int, number int)'"))?;
        lab.until("the copy has the table", |lab| {
            lab.server(copy)?.shell(&format!("psql '{RIVAL}' -c 'table entries'")).map(Some)
        })?;
        Ok(servers)
    }
}

/// The time from the death of the primary's server until the other one accepts a write. It then starts that server again.
fn takeover(lab: &mut DatabaseLab, [primary, copy]: [usize; 2], conninfo: &str) -> anyhow::Result<Duration> {
    let write =
        format!("until psql '{conninfo}' -c 'insert into entries values (0, 0)'; do sleep 0.02; done");
    let begun = Instant::now();
    lab.mesh.set_partitioned(primary, true)?;
    lab.server(primary)?.kill()?;
    lab.server(copy)?
        .shell(&format!("timeout {} sh -c \"{write}\" 2> /dev/null", TAKEOVER_WITHIN.as_secs()))?;
    let took = begun.elapsed();
    lab.mesh.set_partitioned(primary, false)?;
    lab.server(primary)?.boot().map(|()| took)
}

/// Two cells: inserts a second, each in its own transaction.
fn commits(lab: &mut DatabaseLab, server: usize, conninfo: &str) -> anyhow::Result<String> {
    let mut rate = |clients| commits_per_second(lab, server, conninfo, clients, BENCH_SECONDS);
    Ok(format!("{:.0} | {:.0}", rate(1)?, rate(8)?))
}

/// Of single inserts by so many clients on one server.
pub fn commits_per_second(
    lab: &mut DatabaseLab,
    server: usize,
    conninfo: &str,
    clients: u32,
    seconds: u32,
) -> anyhow::Result<f64> {
    let pgbench = format!("pgbench --no-vacuum --file - --time {seconds} --client {clients} '{conninfo}'");
    let printed =
        lab.server(server)?.shell(&format!("echo 'insert into entries values (0, 0)' | {pgbench}"))?;
    let rate = printed.split_once("tps = ").and_then(|(_, rest)| rest.split_once(' '));
    rate.and_then(|(rate, _)| rate.parse().ok()).context(printed)
}

/// Four cells: the number, the median, the 99th percentile and the longest.
fn summary(mut pauses: Vec<Duration>) -> String {
    pauses.sort();
    let at = |percent: usize| {
        pauses.get((pauses.len() * percent).div_ceil(100).saturating_sub(1)).map_or(0, Duration::as_millis)
    };
    format!("{} | {} ms | {} ms | {} ms", pauses.len(), at(50), at(99), at(100))
}
