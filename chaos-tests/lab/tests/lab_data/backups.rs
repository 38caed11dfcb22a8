//! Backups of a real PostgreSQL with a real restic. The primary is on a, its copy on b, and c makes the backups.

use anyhow::ensure;
use serde_json::Value;
use stead_lab::lab::database::DatabaseLab;
use stead_lab::lab::database::backup::PASSWORD_FILE;
use stead_proto::features::backup::BackupStep;
use stead_test_attribute::needs;

use crate::databases::{PROGRAM, run};

/// A busy machine must not look like a mesh that does not answer.
pub(crate) const PATIENT: &str = "--timeout 300s";
const SUM: &str = "select count(*), sum(number) from entries";

#[needs(root, "pg_lsclusters", "restic")]
#[test]
fn a_backup_is_proven_and_restored_with_and_without_stead() {
    run(|lab| {
        let sum = fill(lab)?;
        lab.back_up(|spec| {
            spec.servers.extend("b".parse());
            spec.locations.push("/run/backups/disk".into());
        })?;
        lab.until_status_says(&format!("c cannot make backup main: {PASSWORD_FILE}: No such file"))?;
        lab.write_password(1)?;
        lab.write_password(2)?;
        lab.with_restic("mkdir /run/backups/disk")?;
        fails(lab, "backup run main --prove", "b cannot copy backup main to /run/backups/disk")?;
        let listed: Value = serde_json::from_str(&lab.stead(&format!("backup list main --json {PATIENT}"))?)?;
        let snapshots = listed["snapshots"].as_array().cloned().unwrap_or_default();
        ensure!(
            ["b", "c"].iter().all(|node| snapshots.iter().any(|snapshot| snapshot["node"] == *node)),
            "{listed}"
        );
        ensure!(snapshots.iter().all(|snapshot| snapshot["from"] == "b"), "the primary was dumped: {listed}");
        let seen = lab.backup_seen()?;
        ensure!(
            seen.problem.is_none()
                && seen.proven_unix_ms == seen.newest.as_ref().map(|snapshot| snapshot.unix_ms),
            "{seen:?}"
        );

        let context = lab.mesh.directory.join("operator/mesh.toml");
        let restore = format!(
            "{PROGRAM} --context {} backup restore main {PATIENT} --output /run/backups/main.sql",
            context.display()
        );
        lab.with_restic(&restore)?;
        ensure!(lab.with_restic(&restore).is_err(), "a file was overwritten");
        lab.server(2)?
            .shell("initdb --no-sync \"$PGDATA\"; pg_ctl start -l \"$PGDATA.log\" -o '-k /run/postgresql'")?;
        lab.with_restic(
            "restic --repo /run/backups/disk/main/c dump --tag complete latest dump.sql | cmp - /run/backups/main.sql
             setpriv --reuid postgres psql --quiet postgres < /run/backups/main.sql",
        )?;
        ensure!(lab.sql(2, SUM)? == sum);

        lab.with_restic(&format!("echo forgotten > {PASSWORD_FILE}"))?;
        fails(lab, "backup run main", "c cannot make backup main: Fatal: wrong password")?;
        lab.with_restic("restic dump --tag complete latest dump.sql | cmp - /run/backups/main.sql")?;

        lab.write_password(2)?;
        a_backup_has_the_rows_of_unlogged_tables(lab)
    });
}

fn a_backup_has_the_rows_of_unlogged_tables(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    lab.sql(0, "create unlogged table baskets as select 'three pears' as content")?;
    let tables = "select count(*) from pg_class where relname = 'baskets'";
    lab.until("the copy has the table", |lab| Ok((lab.sql(1, tables)? == "1").then_some(())))?;
    fails(lab, "backup run main", "b cannot copy backup main to /run/backups/disk")?;
    let found = lab.with_restic("restic dump --tag complete latest dump.sql | grep -c 'three pears'")?;
    ensure!(found.trim() == "1", "{found}");
    Ok(())
}

#[needs(release_tier, root, "pg_lsclusters", "restic")]
#[test]
fn a_dropped_table_is_restored_to_the_moment_before_even_across_a_switchover() {
    run(|lab| {
        fill(lab)?;
        lab.write_password(2)?;
        lab.back_up(|spec| {
            spec.point_in_time_ms = 86_400_000;
            spec.locations.push("/run/backups".into());
        })?;
        lab.until_proven()?;
        // Without the slot, these checkpoints would remove the log.
        for server in [0, 1] {
            lab.sql(server, "alter system set wal_keep_size = 1")?;
            lab.sql(server, "select pg_reload_conf()")?;
        }
        lab.sql(0, "insert into entries select 2, n from generate_series(1, 200000) n")?;
        lab.stead(&format!("drain a {PATIENT}"))?;
        lab.until("b is the primary", |lab| Ok((lab.until_protected()? == [1, 0]).then_some(())))?;
        lab.sql(1, "insert into entries values (3, 7)")?;
        let (sum, before) = (lab.sql(1, SUM)?, lab.sql(1, "select now()")?);
        lab.sql(1, "drop table entries; create table entries as select 1 as number; checkpoint")?;
        let after = lab.sql(1, "select now()")?;
        lab.sql(0, "checkpoint")?;

        let context = lab.mesh.directory.join("operator/mesh.toml");
        let restore = |lab: &mut DatabaseLab, at: &str| {
            let stead = format!("{PROGRAM} --context {} {PATIENT}", context.display());
            lab.with_restic(&format!("rm -f /run/backups/main.sql; {stead} backup restore main --at '{at}' --output /run/backups/main.sql"))
        };
        let early = restore(lab, &before).map_err(|error| error.to_string());
        ensure!(
            early.as_ref().is_err_and(|why| why.contains("`stead backup run main` fetches")),
            "{early:?}"
        );
        fails(lab, "backup run main --prove", "less than half the earlier size")?;
        let seen = lab.backup_seen()?;
        ensure!(seen.proven_unix_ms == seen.newest.as_ref().map(|snapshot| snapshot.unix_ms), "{seen:?}");
        lab.server(2)?
            .shell("initdb --no-sync \"$PGDATA\"; pg_ctl start -l \"$PGDATA.log\" -o '-k /run/postgresql'")?;
        for (at, expected) in [(&after, "1|1"), (&before, &sum)] {
            restore(lab, at)?;
            lab.sql(2, "drop table if exists entries")?;
            lab.with_restic("setpriv --reuid postgres psql --quiet postgres < /run/backups/main.sql")?;
            ensure!(lab.sql(2, SUM)? == expected, "at {at}");
        }
        lab.server(2)?.shell("pg_ctl stop; rm -r \"$PGDATA\"; mkdir -m 700 \"$PGDATA\"")?;
        lab.with_restic(&format!(
            r#"for id in $(restic snapshots --tag base --tag log | grep -oE '^[0-9a-f]{{8}}'); do
                   restic dump $id data.tar | tar --extract --directory "$PGDATA"
               done
               cd "$PGDATA"; mv standby.signal recovery.signal
               printf '%s\n' "restore_command = 'false'" "recovery_target_time = '{before}'" 'recovery_target_action = promote' > postgresql.auto.conf"#
        ))?;
        lab.server(2)?.shell("pg_ctl start -l \"$PGDATA.log\"")?;
        lab.until("a restore without stead is complete", |lab| Ok((lab.sql(2, SUM)? == sum).then_some(())))?;
        let elsewhere = "restic --repo /run/backups/main/c snapshots --tag base --tag log | grep snapshots$; ls /run/backups/stead/main";
        let found = lab.with_restic(elsewhere)?;
        ensure!(found == "3 snapshots\nledger.json\nrepository", "{found}");

        lab.until("the backup is removed", |lab| {
            lab.mesh.change_site(|site| site.backups.clear()).map(Some)
        })?;
        let slots = "select count(*) from pg_replication_slots where slot_name = 'stead_log'";
        lab.until("the log is let go", |lab| {
            Ok((lab.sql(0, slots)? + &lab.sql(1, slots)? == "00").then_some(()))
        })
    });
}

#[needs(release_tier, root, "pg_lsclusters", "restic")]
#[test]
fn a_hostile_server_can_neither_delete_nor_poison_a_backup() {
    run(|lab| {
        fill(lab)?;
        lab.write_password(2)?;
        lab.back_up(|_| ())?;
        let good = lab.until("the first backup is proven", |lab| {
            let seen = lab.backup_seen()?;
            Ok(seen.newest.filter(|_| seen.step == BackupStep::Idle && seen.proven_unix_ms.is_some()))
        })?;
        lab.with_restic(
            "echo old | restic backup --stdin --time '2020-01-01 00:00:00' --tag complete,bytes=4,from=b
             echo foreign | restic backup --stdin --time '2020-01-02 00:00:00'",
        )?;

        let has = |lab: &DatabaseLab, count, from| {
            let seen = lab.backup_seen()?;
            ensure!(
                seen.snapshots == count && seen.newest.as_ref().is_some_and(|snapshot| snapshot.from == from),
                "{seen:?}"
            );
            Ok(())
        };

        // Half a dump does not count, so the primary is asked.
        send_instead_of_a_dump(lab, "yes -- '-- half' | head -n 100000; exit 1")?;
        fails(lab, "backup run main", "that stead did not make")?;
        has(lab, 3, "a")?;
        a_hostile_dump_is_confined(lab)?;
        has(lab, 4, "b")?;
        lab.until_status_says("backup main needs attention")?;

        // After a failed proof, another server is asked. Only a proof lets the old snapshot expire.
        fails(lab, "backup run main", "that stead did not make")?;
        has(lab, 4, "a")?;
        let all =
            lab.with_restic(&format!("restic dump {} dump.sql | tail -n 3; restic snapshots", good.id))?;
        ensure!(all.contains("dump complete") && all.contains("2020-01-02"), "{all}");
        ensure!(!all.contains("2020-01-01") && !all.contains("partial"), "{all}");

        lab.with_restic("mount -t tmpfs -o size=20m,mode=711 tmpfs /run/backups/stead")?;
        fails(lab, "backup run main", "less than 1 GiB")
    });
}

/// The dump runs a program as the scratch server's superuser. That prints only what it could do.
fn a_hostile_dump_is_confined(lab: &mut DatabaseLab) -> anyhow::Result<()> {
    let attack = format!(
        "exec 2> /dev/null > /run/backups/out/result; id -un; cat {PASSWORD_FILE}; ls ../../repository; rm -rf ../../repository; \
         bash -c \\\"echo > /dev/udp/127.0.0.1/9\\\" && echo network; setsid sleep 86 &"
    );
    lab.with_restic("mkdir -m 777 /run/backups/out")?;
    send_instead_of_a_dump(
        lab,
        &format!("echo \"create table entries (); copy entries to program '{attack}';\""),
    )?;
    fails(
        lab,
        "backup run main --prove",
        "c cannot prove backup main: the query returned 0, which is less than 1",
    )?;
    let result = lab.with_restic("cat /run/backups/out/result; test ! -e /run/backups/stead/main/scratch")?;
    ensure!(result == "nobody", "{result}");
    let survivors = "! grep -qs '^Uid:.65534' /proc/[0-9]*/status";
    lab.until("the dump's processes have ended", |lab| lab.with_restic(survivors).map(Some)).map(drop)
}

fn send_instead_of_a_dump(lab: &mut DatabaseLab, script: &str) -> anyhow::Result<()> {
    lab.replace_program(1, "pg_dumpall", script)
}

/// Makes a dump of several chunks, and returns its checksum.
fn fill(lab: &mut DatabaseLab) -> anyhow::Result<String> {
    lab.sql(0, "insert into entries select 1, n from generate_series(1, 200000) n")?;
    lab.apply_steady()?;
    ensure!(lab.until_protected()? == [0, 1]);
    lab.sql(0, SUM)
}

fn fails(lab: &mut DatabaseLab, arguments: &str, text: &str) -> anyhow::Result<()> {
    let result = lab.stead(&format!("{arguments} {PATIENT}"));
    ensure!(result.as_ref().is_err_and(|error| error.to_string().contains(text)), "{arguments}: {result:?}");
    Ok(())
}
