//! Real databases without the relay: what an operator may stop, restart, restore and replace. Also the room for their logs.

use std::path::Path;

use anyhow::ensure;
use stead_lab::lab::database::{APPLICATION, DatabaseLab, Disks};
use stead_proto::features::database::spec::{Alone, Engine};
use stead_proto::features::placement::spec::Patience;
use stead_proto::id::Name;
use stead_test_attribute::needs;

use crate::databases::{PROGRAM, run, run_with};

const HAS_SIGNAL: &str = "test -e \"$PGDATA/standby.signal\"";
const LACKS_ROWS: &str = "lacks the site's rows";

#[needs(root, "pg_lsclusters")]
#[test]
fn postgresql_keeps_its_rows_through_a_restart_a_restore_and_a_reload() {
    run(|lab| {
        remove_the_relay(lab)?;
        until_it_would_start_writable(lab, 0)?;
        lab.sql(0, "insert into entries select 1, generate_series(1, 50)")?;
        lab.sql(0, "create unlogged table baskets as select generate_series(1, 50)")?;

        // The copy takes long enough for an agent to start the server, which would fail the last command.
        let cold_backup =
            "pg_ctl stop; cp -a \"$PGDATA\" \"$PGDATA.cold\"; sleep 5; pg_ctl start --log /dev/null";
        lab.server(0)?.shell(cold_backup)?;
        lab.sql(0, "insert into entries values (2, 1)")?;
        ensure!(lab.sql(0, "select count(*) from baskets")? == "50");
        ensure!(lab.until_protected()? == [0, 1]);

        let restore =
            "pg_ctl stop; rm -r \"$PGDATA\"; mv \"$PGDATA.cold\" \"$PGDATA\"; pg_ctl start --log /dev/null";
        until_it_would_start_writable(lab, 0)?;
        let before = lab.record()?.1.epoch_min;
        lab.server(0)?.shell(restore)?;
        until_adopted_after(lab, before)?;
        ensure!(lab.sql(1, "select count(*) from entries")? == "50");

        let before = lab.record()?.1.epoch_min;
        lab.server(0)?.shell(
            r#"pg_dump --data-only --table entries > "$PGDATA.sql"; pg_ctl stop; mv "$PGDATA" "$PGDATA.old"
               initdb --no-sync --wal-segsize=1 --auth-local=peer --auth-host=scram-sha-256 "$PGDATA"
               cp "$PGDATA.old/postgresql.conf" "$PGDATA"; pg_ctl start --log /dev/null
               psql -c "create role shop login password 'secret'; create table entries (client int, number int); alter table entries owner to shop""#,
        )?;
        lab.until_status_says(LACKS_ROWS)?;
        let write = format!("psql '{APPLICATION} port=5432' -c 'insert into entries values (3, 1)'");
        ensure!(lab.server(0)?.shell(&write).is_err(), "the empty database has taken a write");
        lab.server(0)?.shell("psql -q < \"$PGDATA.sql\"")?;
        until_adopted_after(lab, before)?;
        lab.server(0)?.shell(&write)?;
        lab.until("the copy has all rows", |lab| {
            Ok((lab.sql(1, "select count(*) from entries")? == "51").then_some(()))
        })?;
        ensure!(lab.server(1)?.shell("ls -d \"$PGDATA\".stead/replaced-* | wc -l")? == "2");
        let doctor = lab.stead("doctor").unwrap_or_else(|error| error.to_string());
        ensure!(doctor.contains("b keeps data of main"), "{doctor}");

        // A primary that was a copy restarts like any other.
        lab.move_to(1)?;
        until_it_would_start_writable(lab, 1)?;
        lab.server(1)?.shell("pg_ctl restart --log /dev/null")?;
        lab.sql(1, "insert into entries values (4, 1)")?;

        // It acknowledges nothing alone before its next start is read-only.
        lab.server(0)?.kill()?;
        lab.sql(1, "insert into entries values (4, 2)")?;
        lab.server(1)?.shell(HAS_SIGNAL)?;

        // Even so, the operator's own restart keeps unlogged rows.
        lab.sql(1, "create unlogged table sessions as select generate_series(1, 50)")?;
        lab.server(1)?.shell("pg_ctl stop")?;
        until_it_would_start_writable(lab, 1)?;
        lab.server(1)?.shell("pg_ctl start --log /dev/null")?;
        ensure!(lab.sql(1, "select count(*) from sessions")? == "50");
        lab.until("its next start is read-only again", |lab| lab.server(1)?.shell(HAS_SIGNAL).map(Some))?;
        lab.sql(1, "insert into entries values (4, 3)").map(drop)
    });
}

#[needs(root, "mariadbd")]
#[test]
fn a_reloaded_mariadb_becomes_the_primary_and_no_administrator_writes_to_its_copy() {
    run_with(Engine::MariaDb, |lab| {
        lab.sql(0, "insert into entries (client, number) select 1, seq from seq_1_to_50")?;
        remove_the_relay(lab)?;
        let before = lab.record()?.1.epoch_min;
        lab.server(0)?.shell_as(
            "root",
            r#"mariadb-dump -u root --databases shop > /run/log/dump.sql
               mariadb-install-db --user=mysql --datadir="$PGDATA.new" --skip-test-db --skip-log-bin --read-only=0 --auth-root-socket-user=mysql
               mv "$PGDATA" "$PGDATA.old"; /run/bin/systemctl stop; mv "$PGDATA.new" "$PGDATA"; /run/bin/systemctl restart"#,
        )?;
        lab.until_status_says(LACKS_ROWS)?;
        let load = r#"mariadb -u root -e "grant all on shop.* to shop@localhost identified by 'secret'"
                      mariadb -u root < /run/log/dump.sql"#;
        lab.server(0)?.shell_as("root", load)?;
        until_adopted_after(lab, before)?;
        ensure!(lab.sql(1, "select count(*) from entries")? == "50");

        lab.until("the copy is sealed", |lab| {
            Ok((lab.sql(1, "select @@tx_read_only")? == "1").then_some(()))
        })?;
        ensure!(lab.sql(1, "insert into entries values (2, 1)").is_err(), "the copy has taken a write");
        lab.sql(0, "insert into entries values (2, 2)")?;
        lab.move_to(1)?;
        lab.sql(1, "insert into entries values (2, 3)")?;
        ensure!(lab.sql(1, "select count(*) from entries")? == "52");
        Ok(())
    });
}

#[needs(root, "pg_lsclusters")]
#[test]
fn postgresql_gives_up_the_log_for_a_lost_copy_before_its_disk_is_full() {
    let write = "select count(pg_logical_emit_message(true, 'test', repeat('x', 1000000))) from generate_series(1, 80)";
    let has_no_slot = r#"test "$(psql -Atc 'select count(*) from pg_replication_slots')" = 0"#;
    loses_copy_and_room(Engine::Postgres, write, has_no_slot);
}

#[needs(root, "mariadbd")]
#[test]
fn mariadb_gives_up_its_binary_log_before_its_disk_is_full() {
    // MariaDB 10.11 fails to load so many large rows in one statement.
    let rows = "insert into large values (repeat('x', 1000000));".repeat(80);
    let write = format!("create table large (x longtext); {rows} drop table large");
    loses_copy_and_room(Engine::MariaDb, &write, r#"test ! -e "$PGDATA/stead-bin.000001""#);
}

/// The script `is_given_up` must succeed after `write` and a loss of room, and not before. The copy then returns.
fn loses_copy_and_room(engine: Engine, write: &str, is_given_up: &str) {
    let test = |mut lab: DatabaseLab| {
        lab.apply(Alone::Write)?;
        let [primary, copy] = lab.until_protected()?;
        lab.server(copy)?.kill()?;
        lab.sql(primary, write)?;
        ensure!(
            lab.server(primary)?.shell(is_given_up).is_err(),
            "the log was given up although there is room"
        );
        let fill =
            "fallocate -l $(($(df --output=avail /run/database | tail -n 1) - 150000))K /run/database/filler";
        lab.server(primary)?.shell_as("root", fill)?;
        lab.until("the log is given up", |lab| lab.server(primary)?.shell(is_given_up).map(Some))?;
        lab.server(copy)?.boot()?;
        if engine == Engine::MariaDb {
            // That alone takes a minute.
            lab.until_status_says("copying")?;
        }
        lab.until_protected()?;
        lab.end()
    };
    let result = DatabaseLab::begin(Path::new(PROGRAM), engine, Disks::Own).and_then(test);
    assert!(result.is_ok(), "{result:?}");
}

/// Leaves the site and the primary on a, which waits for any fault of this test.
fn remove_the_relay(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    lab.apply(Alone::Write)?;
    lab.move_to(0)?;
    let www: Name = "www".parse()?;
    lab.until("the site is changed", |lab| {
        let changed = lab.mesh.change_site(|site| {
            site.placement.entry(www.clone()).or_default().patience = Some(Patience::Ms(300_000));
            site.databases.values_mut().for_each(|spec| spec.is_direct = true);
        });
        changed.map(Some)
    })?;
    ensure!(lab.until_protected()? == [0, 1]);
    Ok(())
}

fn until_it_would_start_writable(lab: &mut DatabaseLab, server: usize) -> anyhow::Result<()> {
    let has_no_signal = "cd \"$PGDATA\"; test ! -e standby.signal; test ! -e recovery.signal";
    lab.until("the primary would start writable", |lab| lab.server(server)?.shell(has_no_signal).map(Some))
        .map(drop)
}

fn until_adopted_after(lab: &mut DatabaseLab, epoch: u64) -> anyhow::Result<()> {
    lab.until("the new data is the primary", |lab| Ok((lab.record()?.1.epoch_min > epoch).then_some(())))?;
    ensure!(lab.until_protected()? == [0, 1]);
    Ok(())
}
