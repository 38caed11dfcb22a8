//! Backups of a real PostgreSQL with a real restic. The primary is on a, its copy on b, and c makes the backups.

use anyhow::ensure;
use chaos_tests::lab::database::DatabaseLab;
use chaos_tests::lab::database::backup::PASSWORD_FILE;
use serde_json::Value;
use stead_proto::backup::BackupStep;
use stead_test_needs::{ROOT, needs};

use crate::databases::{PROGRAM, run};

/// A busy machine must not look like a mesh that does not answer.
const PATIENT: &str = "--timeout 90s";
const SUM: &str = "select count(*), sum(number) from entries";

#[test]
fn a_backup_is_proven_and_restored_with_and_without_stead() {
    needs!(ROOT, "pg_lsclusters", "restic");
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
        ensure!(["b", "c"].iter().all(|node| snapshots.iter().any(|it| it["node"] == *node)), "{listed}");
        ensure!(snapshots.iter().all(|it| it["from"] == "b"), "the primary was dumped: {listed}");
        let seen = lab.backup_seen()?;
        ensure!(
            seen.problem.is_none() && seen.proven_unix_ms == seen.newest.as_ref().map(|it| it.unix_ms),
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
        Ok(())
    });
}

#[test]
fn a_hostile_server_can_neither_delete_nor_poison_a_backup() {
    needs!(ROOT, "pg_lsclusters", "restic");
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
                seen.snapshots == count && seen.newest.as_ref().is_some_and(|it| it.from == from),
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

/// Replaces `pg_dumpall` on b.
fn send_instead_of_a_dump(lab: &mut DatabaseLab, script: &str) -> anyhow::Result<()> {
    let install = format!(
        "file=$(mktemp -p /run/backups); chmod 755 $file; cat > $file << 'END'\n#!/bin/sh\n{script}\nEND\n\
         mount --bind $file \"$(command -v pg_dumpall)\""
    );
    lab.server(1)?.shell_as("root", &install).map(drop)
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
