//! A real PostgreSQL: adoption, failover, and what an operator may do to it. `cargo lab data` runs all faults.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::ensure;
use rustix::process::Signal;
use stead_lab::lab::database::checker::Checker;
use stead_lab::lab::database::fault::{Fault, Second, play};
use stead_lab::lab::database::{APPLICATION, DATA, DatabaseLab, Disks, Part};
use stead_node::features::database::Session;
use stead_proto::features::database::spec::{Alone, Engine};
use stead_test_attribute::needs;

pub(crate) const PROGRAM: &str = env!("CARGO_BIN_EXE_stead_under_test");

#[needs(root, "pg_lsclusters")]
#[test]
fn a_database_survives_its_servers_without_losing_a_commit() {
    run(|lab| {
        lab.apply(Alone::Write)?;
        let checker = Checker::start(lab)?;
        for fault in [Fault::ServerDies, Fault::EndpointMoves, Fault::ServerIsCutOff, Fault::BackendDies] {
            play(lab, &checker, &[fault], Second::After(Duration::from_millis(100)))?;
        }
        ensure!(checker.finish(lab)? > 100);
        let [primary, _] = lab.until_protected()?;
        lab.move_to(primary)?;
        // The drill goes to the next server, which must be the one with the copy.
        lab.until("c is drained", |lab| lab.stead("drain c").map(Some))?;
        let drill = lab.until("a drill passes", |lab| lab.stead("drill www --stay 1s").map(Some))?;
        ensure!(drill.contains("database main followed both times"), "{drill}");
        a_switchover_lets_a_transaction_end(lab)?;
        a_switchover_keeps_unlogged_tables(lab)?;
        restarts_of_agents_cut_no_session(lab)?;
        a_report_on_the_copy_does_not_delay_its_promotion(lab)?;
        an_image_from_a_promotion_does_not_start_writable(lab)?;
        a_copy_cannot_run_programs_on_the_primary(lab)
    });
}

#[needs(release_tier, root, "pg_lsclusters", "dockerd", "restic")]
#[test]
fn a_database_in_a_container_fails_over_and_is_backed_up() {
    run(|lab| {
        lab.use_containers()?;
        lab.apply(Alone::Write)?;
        let checker = Checker::start(lab)?;
        for fault in [Fault::ServerDies, Fault::EndpointMoves] {
            play(lab, &checker, &[fault], Second::After(Duration::ZERO))?;
        }
        checker.finish(lab)?;
        lab.prove_backup()?;
        an_image_from_a_promotion_does_not_start_writable(lab)
    });
}

#[needs(root, "pg_lsclusters")]
#[test]
fn other_data_is_kept_and_only_an_operator_accepts_a_loss() {
    run(|lab| {
        let set = |lab: &mut DatabaseLab, value| {
            lab.sql(0, &format!("alter role shop set synchronous_commit = {value}"))
        };
        set(lab, "off")?;
        lab.server(1)?.shell("mkdir \"$PGDATA\"; echo precious > \"$PGDATA/file\"")?;
        a_check_measures_the_database(lab)?;
        lab.apply(Alone::Wait)?;
        lab.until_status_says("turns synchronous_commit off")?;
        set(lab, "on")?;
        lab.until_status_says("`stead database replace main --on b`")?;
        ensure!(write(lab, 2, 1).is_err(), "a commit was acknowledged without a copy");
        lab.until("the mesh takes a command", |lab| lab.stead("database replace main --on b").map(Some))?;
        lab.until_protected()?;
        ensure!(lab.server(1)?.shell("cat \"$PGDATA\".stead/replaced-*/file")? == "precious");
        ensure!(
            lab.stead("database promote main --on b --accept-loss").is_err(),
            "a working primary was replaced"
        );

        lab.apply(Alone::Write)?;
        lab.server(1)?.shell("pg_ctl promote")?;
        lab.until_status_says("was promoted by hand")?;
        lab.until("a writes alone", |lab| write(lab, 2, 2).map(Some))?;
        lab.until("why names the cause", |lab| Ok(lab.stead("why main")?.find("was promoted by hand")))?;
        let is_down = |error: anyhow::Error| error.to_string().find("Database main would accept no writes");
        lab.until("what-if warns", |lab| Ok(lab.stead("what-if --without a").err().and_then(is_down)))?;
        lab.server(0)?.kill()?;
        lab.until_status_says("Database main is down")?;
        lab.until("b is promoted", |lab| lab.stead("database promote main --on b --accept-loss").map(Some))?;
        lab.until("b accepts a write", |lab| write(lab, 2, 3).map(Some))?;
        lab.server(0)?.boot()?;
        lab.until_protected()?;
        lab.until_status_says("a keeps data of main that differs from the primary's")?;
        let kept = lab.server(0)?.shell(
            "cd \"$PGDATA\".stead/replaced-*; rm -f standby.signal postmaster.pid
             echo 'select 2 in (select number from entries) as kept' |
                 postgres --single -D . -c synchronous_commit=off -c max_wal_senders=0 postgres",
        )?;
        ensure!(kept.contains("kept = \"t\""), "the lost commit was not kept: {kept}");

        lab.until("the database is removed", |lab| {
            lab.mesh.change_site(|site| site.databases.clear()).map(Some)
        })?;
        let leftovers =
            "select count(*), current_setting('synchronous_standby_names') from pg_replication_slots";
        lab.until("the primary is released", |lab| Ok((lab.sql(1, leftovers)? == "0|").then_some(())))?;
        lab.server(1)?.shell("pg_ctl restart --log /dev/null")?;
        lab.sql(1, "insert into entries values (9, 4)").map(drop)
    });
}

#[needs(root, "pg_lsclusters")]
#[test]
fn a_copy_that_cannot_work_says_why_or_is_replaced() {
    run(|lab| {
        lab.replace_program(1, "getconf", "echo glibc 2.0")?;
        lab.apply_steady()?;
        lab.until_status_says("b cannot hold a copy of main: it needs PostgreSQL")?;
        lab.server(1)?.kill()?;
        lab.server(1)?.boot()?;
        ensure!(lab.until_protected()? == [0, 1]);

        // Each start of the primary fails.
        lab.replace_program(
            0,
            "pg_rewind",
            "rm \"$DATA/global/pg_control\"; touch /run/database/rewound; exit 1",
        )?;
        lab.server(0)?.shell("echo 'work_mem = much' >> \"$PGDATA/postgresql.conf\"")?;
        // Without its sender, a gets log that b lacks.
        let diverge = "kill -STOP $(psql -Atc 'select pid from pg_stat_replication')
                       psql -c 'set synchronous_commit = local' -c 'insert into entries values (9, 9)'";
        lab.server(0)?.shell(diverge)?;
        lab.server(0)?.signal(Part::Database, Signal::KILL);
        lab.until("b accepts a write", |lab| write(lab, 2, 0).map(Some))?;
        lab.until_status_says("main on a: cannot start the database")?;

        lab.server(0)?.shell("sed -i /much/d \"$PGDATA/postgresql.conf\"")?;
        lab.until_protected()?;
        lab.server(0)?.shell("test -e /run/database/rewound")?;

        // A dead copy holds no more log than the limit.
        lab.apply(Alone::Write)?;
        let [primary, copy] = lab.until_protected()?;
        lab.server(copy)?.kill()?;
        lab.until("the primary writes alone", |lab| write(lab, 2, 1).map(Some))?;
        ensure!(lab.sql(primary, "show max_slot_wal_keep_size")? == "4GB");
        for sql in [
            "alter system set max_slot_wal_keep_size = 2",
            "alter system set wal_keep_size = 1",
            "select pg_reload_conf()",
            "insert into entries select 1, n from generate_series(1, 200000) n",
        ] {
            lab.sql(primary, sql)?;
        }
        let held = "checkpoint; select coalesce(max(pg_current_wal_lsn() - restart_lsn), 0) < 4e6 from pg_replication_slots";
        lab.until("the log is let go", |lab| Ok(lab.sql(primary, held)?.ends_with('t').then_some(())))
    });
}

#[needs(root, "pg_lsclusters")]
#[test]
fn a_paused_copy_a_bypass_and_a_hung_postmaster_are_not_called_protected() {
    run(|lab| {
        lab.apply(Alone::Write)?;
        let [primary, copy] = lab.until_protected()?;
        lab.sql(copy, "select pg_wal_replay_pause()")?;
        lab.until_status_says("somebody has paused the copy")?;
        lab.until("the copy is not synchronous", |lab| Ok(lab.record()?.1.synced.is_empty().then_some(())))?;
        lab.sql(copy, "select pg_wal_replay_resume()")?;
        lab.until_protected()?;

        let direct = format!("exec psql '{APPLICATION} port=5432' -c 'select pg_sleep(90)' 2> /dev/null");
        let mut session = lab.server(primary)?.command(&direct)?.spawn()?;
        lab.until_status_says("the user shop connects past stead")?;
        lab.until_status_says("unprotected")?;

        lab.server(primary)?.signal(Part::Postmaster, Signal::STOP);
        lab.until("the copy takes over", |lab| Ok((lab.primary()? == copy).then_some(())))?;
        lab.until("it accepts a write", |lab| write(lab, 2, 1).map(Some))?;
        lab.server(primary)?.kill()?;
        session.wait()?;
        Ok(())
    });
}

#[needs(root, "pg_lsclusters")]
#[test]
fn a_copy_that_has_become_empty_is_set_aside_and_made_anew() {
    run(|lab| {
        lab.apply(Alone::Write)?;
        let [_, copy] = lab.until_protected()?;
        lab.server(copy)?.shell("initdb --no-sync --pgdata \"$PGDATA.empty\" > /dev/null")?;
        lab.server(copy)?.kill()?;
        let data = lab.server(copy)?.disk().join("main");
        fs::remove_dir_all(&data)?;
        fs::rename(data.with_added_extension("empty"), &data)?;
        lab.server(copy)?.boot()?;
        let kept = "test -e \"$PGDATA\".stead/replaced-*/PG_VERSION";
        lab.until("the empty database is set aside", |lab| lab.server(copy)?.shell(kept).map(Some))?;
        lab.until_protected().map(drop)
    });
}

#[needs(root, "pg_lsclusters")]
#[test]
fn a_limit_that_is_lower_on_the_copy_is_named() {
    run(|lab| {
        lab.apply_steady()?;
        ensure!(lab.until_protected()? == [0, 1]);
        lab.server(1)?.shell("echo 'max_connections = 123' >> \"$PGDATA/postgresql.conf\"")?;
        lab.server(1)?.signal(Part::Database, Signal::KILL);
        lab.until("b has restarted", |lab| Ok((lab.sql(1, "show max_connections")? == "123").then_some(())))?;
        lab.until_protected()?;
        lab.until("a is drained", |lab| lab.stead("drain a --no-wait").map(Some))?;
        lab.until("b is the primary", |lab| Ok((lab.primary()? == 1).then_some(())))?;
        lab.until("a is in service", |lab| lab.stead("undrain a").map(Some))?;
        lab.until_status_says("the primary has max_connections = 123")
    });
}

fn a_check_measures_the_database(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let file = lab.mesh.directory.join("new.toml");
    let site = format!("[database.main]\non = ['a', 'b']\ndirectory = '{DATA}'\nprograms = '/missing'\n");
    std::fs::write(&file, site)?;
    lab.sql(0, "create unlogged table cache ()")?;
    lab.until("the check has asked both servers", |lab| {
        let printed = lab.stead(&format!("apply --check {}", file.display()))?;
        let expected = [" MB. Each copy takes about", "b has other data where", "has unlogged tables"];
        ensure!(expected.iter().all(|text| printed.contains(text)), "{printed}");
        Ok(Some(()))
    })
}

/// The transaction ends only once an idle session has been ended. A busy machine may miss that moment.
fn a_switchover_lets_a_transaction_end(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let wait = "do \\$\\$ begin while (select count(*) from pg_stat_activity where usename = 'shop') > 1 loop \
                perform pg_sleep(0.005), pg_stat_clear_snapshot(); end loop; end \\$\\$";
    let script = format!(
        "{{ echo '\\\\! touch /run/database/open'; while [ -e /run/database/held ]; do sleep 0.1; done; }} | psql '{APPLICATION}' &
         until rm /run/database/open; do sleep 0.02; done 2> /dev/null
         psql '{APPLICATION}' -1 -c 'insert into entries values (7, 0)' -c \"{wait}\""
    );
    lab.until("a transaction outlasts an idle session", |lab| {
        let [primary, copy] = lab.until_protected()?;
        lab.move_to(primary)?;
        lab.server(primary)?.shell("touch /run/database/held")?;
        let mut client =
            lab.server(primary)?.command(&script)?.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
        let waits = "select 1 from pg_stat_activity where usename = 'shop' and query like 'do %'";
        lab.until("the transaction waits", |lab| Ok((lab.sql(primary, waits)? == "1").then_some(())))?;
        lab.move_to(copy)?;
        lab.server(primary)?.shell("rm /run/database/held")?;
        Ok(client.wait()?.success().then_some(()))
    })
}

fn a_switchover_keeps_unlogged_tables(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let [primary, _] = lab.until_protected()?;
    lab.move_to(primary)?;
    let [primary, copy] = lab.until_protected()?;
    lab.sql(primary, "create unlogged table baskets (id serial primary key)")?;
    lab.sql(primary, "create unlogged table items (basket int references baskets)")?;
    lab.sql(primary, "insert into baskets default values; insert into items values (1)")?;
    lab.sql(
        primary,
        "create unlogged table hens (id int primary key, egg int); create unlogged table eggs (id int primary key, hen int references hens);
         alter table hens add foreign key (egg) references eggs; insert into hens values (1); insert into eggs values (1, 1)",
    )?;
    lab.move_to(copy)?;
    let unlogged = "select count(*) from pg_class where relkind = 'r' and relpersistence = 'u'";
    lab.until("the tables are unlogged again", |lab| Ok((lab.sql(copy, unlogged)? == "4").then_some(())))?;
    ensure!(lab.sql(copy, "select count(*) from baskets join items on basket = id")? == "1");
    ensure!(lab.sql(copy, "select count(*) from hens join eggs on hen = hens.id")? == "1");
    ensure!(lab.sql(copy, "update hens set egg = 2").is_err(), "the circle has lost a key");
    lab.sql(copy, "drop table items, baskets, hens, eggs").map(drop)
}

fn restarts_of_agents_cut_no_session(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let [primary, _] = lab.until_protected()?;
    // A slow machine must not turn the restart into a takeover.
    lab.apply_steady()?;
    lab.until_protected()?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let psql = lab.server(2)?.command(&format!("exec psql '{APPLICATION}' \"$@\""))?;
    let mut session = runtime.block_on(async { Session::open(with_arguments(psql).into()) })?;
    let mut backend =
        || runtime.block_on(session.query("insert into entries values (8, 0) returning pg_backend_pid()"));
    let before = backend()?;
    for server in [primary, 2] {
        let incarnation = lab.mesh.status(server)?.own.incarnation;
        lab.server(server)?.signal(Part::Agent, Signal::USR2);
        lab.until("the agent is back", |lab| {
            let own = lab.mesh.status(server)?.own;
            Ok(own.databases.filter(|_| own.incarnation > incarnation))
        })?;
        lab.until_protected()?;
        ensure!(backend()? == before);
    }
    lab.apply(Alone::Write)
}

fn a_report_on_the_copy_does_not_delay_its_promotion(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let [primary, copy] = lab.until_protected()?;
    let mut report = lab.server(copy)?.command("psql -c 'select count(*), pg_sleep(600) from entries'")?;
    let mut report = report.stdout(Stdio::null()).stderr(Stdio::null()).spawn()?;
    let count = |lab: &mut DatabaseLab, of| {
        Ok((lab.sql(copy, &format!("select count(*) from {of}"))? == "1").then_some(()))
    };
    lab.until("the report runs", |lab| count(lab, "pg_stat_activity where wait_event = 'PgSleep'"))?;
    lab.sql(primary, "alter table entries add column more int")?;
    lab.until("the replay waits", |lab| {
        count(lab, "pg_stat_activity where backend_type = 'startup' and wait_event_type = 'Lock'")
    })?;
    let begun = Instant::now();
    lab.server(primary)?.signal(Part::Database, Signal::KILL);
    lab.until("the copy accepts a write", |lab| write(lab, copy, 0).map(Some))?;
    // PostgreSQL ends such a report by itself after 30 s.
    ensure!(begun.elapsed() < Duration::from_secs(20) && !report.wait()?.success());
    Ok(())
}

/// PostgreSQL runs `recovery_end_command` just after it has deleted `standby.signal`.
fn an_image_from_a_promotion_does_not_start_writable(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let [_, copy] = lab.until_protected()?;
    lab.sql(copy, "alter system set recovery_end_command = 'cp -a . ../image'")?;
    lab.sql(copy, "select pg_reload_conf()")?;
    lab.move_to(copy)?;
    lab.sql(copy, "alter system reset recovery_end_command")?;
    let start = "cd /run/database/image; rm postmaster.pid; postgres --single -D . postgres";
    let started = lab.server(copy)?.shell(start);
    ensure!(
        started.as_ref().is_err_and(|error| error.to_string().contains("restore_command")),
        "{started:?}"
    );

    // A power cut at that moment leaves the same file, and the agent must get past it.
    let data = lab.server(copy)?.disk().join("main");
    let is_guarded = || data.join("recovery.signal").exists();
    ensure!(!is_guarded());
    lab.server(copy)?.kill()?;
    fs::rename(data.join("standby.signal"), data.join("recovery.signal"))?;
    lab.server(copy)?.boot()?;
    lab.until("the agent starts the database", |_| Ok((!is_guarded()).then_some(())))?;
    lab.until_protected().map(drop)
}

fn a_copy_cannot_run_programs_on_the_primary(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let [_, copy] = lab.until_protected()?;
    let conninfo = lab.sql(copy, "show primary_conninfo")?;
    let mut as_copy = |more: &str, sql: &str| {
        lab.server(copy)?.shell(&format!("psql -wAt '{conninfo} dbname=postgres {more}' -c \"{sql}\""))
    };
    ensure!(as_copy("", "select 1")? == "1");
    for (more, sql, refusal) in [
        ("", "copy (select) to program 'true'", "pg_execute_server_program"),
        ("", "select pg_read_binary_file('/etc/hostname')", "absolute path not allowed"),
        ("", "alter system set synchronous_standby_names = ''", "ERROR"),
        ("user=postgres", "select 1", "no password supplied"),
    ] {
        let answer = as_copy(more, sql);
        ensure!(answer.as_ref().is_err_and(|error| error.to_string().contains(refusal)), "{sql}: {answer:?}");
    }
    Ok(())
}

pub(crate) fn run(test: impl FnOnce(&mut DatabaseLab) -> anyhow::Result<()>) {
    run_with(Engine::Postgres, test);
}

pub(crate) fn run_with(engine: Engine, test: impl FnOnce(&mut DatabaseLab) -> anyhow::Result<()>) {
    let result = DatabaseLab::begin(Path::new(PROGRAM), engine, Disks::Shared)
        .and_then(|mut lab| test(&mut lab).and_then(|()| lab.end()));
    assert!(result.is_ok(), "{result:?}");
}

/// Gives a shell script its `$0`, so that further arguments become `$@`.
fn with_arguments(mut script: Command) -> Command {
    script.arg("sh");
    script
}

/// As the application.
fn write(lab: &mut DatabaseLab, server: usize, number: u32) -> anyhow::Result<String> {
    lab.server(server)?
        .shell(&format!("timeout 4 psql '{APPLICATION}' -c 'insert into entries values (9, {number})'"))
}
