//! A directory and a SQLite database on a and b, with real agents. The unit tests of `node/src/features/files` cover the rules.

use std::collections::BTreeMap;

use anyhow::ensure;
use stead_lab::lab::database::first_copy::Uploads;
use stead_lab::lab::database::{DatabaseLab, Disks};
use stead_proto::features::database::spec::Engine;
use stead_proto::features::files::spec::{FilesKind, FilesSpec, Intake};
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_test_attribute::needs;

use crate::backups::PATIENT;
use crate::databases::{PROGRAM, run};

const UPLOADS: &str = "/run/database/uploads";

#[needs(root, "pg_lsclusters", "restic")]
#[test]
fn uploads_survive_the_loss_of_a_server_and_none_is_merged_silently() {
    run(|lab| {
        let name: Name = "uploads".parse()?;
        lab.server(0)?.shell(&format!("mkdir -p {UPLOADS}/2027"))?;
        inside(lab, 0, "seq 400000 > 2027/large; echo old > both.txt; echo old > deleted")?;
        lab.share("uploads", UPLOADS, FilesKind::Directory, 1_000)?;
        lab.until_status_says(&format!("b cannot copy uploads: {UPLOADS} does not exist"))?;
        lab.server(1)?.shell(&format!("mkdir {UPLOADS}"))?;
        until(lab, 1, "seq 400000 | cmp - 2027/large; test -f both.txt; test -f deleted")?;

        lab.mesh.set_partitioned(0, true)?;
        inside(lab, 0, "echo a > both.txt; echo a > last-upload")?;
        lab.server(0)?.kill()?;
        inside(lab, 1, "echo b > both.txt; rm deleted")?;
        lab.mesh.set_partitioned(0, false)?;
        lab.server(0)?.boot()?;
        for server in [0, 1] {
            until(
                lab,
                server,
                "test -f last-upload; test ! -e deleted; test \"$(sort both* | xargs)\" = 'a b'",
            )?;
        }
        lab.until_status_says("has two versions of a file in uploads")?;
        lab.until_status_says("mesh ok")?;
        lab.until("the log has the notice", |lab| {
            Ok(lab.stead("incidents")?.contains("directory uploads needs attention").then_some(()))
        })?;

        lab.write_password(2)?;
        lab.back_up(|spec| (spec.of, spec.proof.query, spec.proof.least) = (name.clone(), None, 4))?;
        lab.until("c makes the backup", |lab| lab.stead("backup run uploads --prove").map(Some))?;
        let restore =
            "restic --repo /run/backups/stead/uploads/repository dump --tag complete latest dump.tar";
        ensure!(lab.with_restic(&format!("{restore} | tar -xO ./2027/large | tail -n 1"))? == "400000");

        let node = lab.mesh.player(0)?.id;
        lab.until("b takes nothing more from a", |lab| {
            // A leader that isolates itself may not answer.
            let _unknown = lab.mesh.order(1, Act::Isolate { node, reason: "hostile".into() });
            Ok(lab.mesh.status(1)?.own.files.remove(&name).filter(|seen| seen.behind_ms.is_empty()))
        })
        .map(drop)
    });
}

#[needs(root, "pg_lsclusters", "mkfs.ext4")]
#[test]
fn a_power_cut_during_the_first_copy_changes_no_file() {
    let result = cut_power_during_the_first_copy();
    assert!(result.is_ok(), "{result:?}");
}

fn cut_power_during_the_first_copy() -> anyhow::Result<()> {
    let mut lab = DatabaseLab::begin(PROGRAM.as_ref(), Engine::Postgres, Disks::Large)?;
    let uploads = Uploads { name: "uploads", files: 2_000, file_bytes: 100, is_mirror: false };
    uploads.make(&mut lab)?;
    let original = uploads.checksum(&mut lab, 0)?;
    uploads.share(&mut lab)?;
    // By its report, b has stored its index, which is on another disk.
    lab.until("b has some files", |lab| Ok((uploads.arrived(lab)?.files > 0).then_some(())))?;
    lab.server(1)?.cut_power()?;
    lab.server(1)?.boot()?;
    lab.until("b has all files", |lab| {
        let seen = uploads.arrived(lab)?;
        ensure!(seen.files == uploads.files && seen.has_all(2) && seen.problem.is_none(), "{seen:?}");
        Ok(Some(()))
    })?;
    assert_eq!([uploads.checksum(&mut lab, 0)?, uploads.checksum(&mut lab, 1)?], [original.as_str(); 2]);
    lab.end()
}

/// These disks lose what was not synced.
#[needs(root, "pg_lsclusters", "mkfs.ext4")]
#[test]
fn a_mirror_is_whole_after_a_power_cut_in_a_switch_and_after_a_full_disk_on_either_side() {
    let result = cut_power_and_fill_disks_of_a_mirror();
    assert!(result.is_ok(), "{result:?}");
}

fn cut_power_and_fill_disks_of_a_mirror() -> anyhow::Result<()> {
    let mut lab = DatabaseLab::begin(PROGRAM.as_ref(), Engine::Postgres, Disks::Large)?;
    let uploads = Uploads { name: "uploads", files: 2_000, file_bytes: 100, is_mirror: true };
    let (path, fill) = (uploads.path(), "fallocate -l 2G /run/database/ballast 2> /dev/null || true");
    let until_equal = |lab: &mut DatabaseLab, what| {
        lab.until(what, |lab| {
            let seen = uploads.arrived(lab)?;
            ensure!(uploads.is_complete(&seen) && seen.problem.is_none(), "{seen:?}");
            Ok((uploads.checksum(lab, 0)? == uploads.checksum(lab, 1)?).then_some(()))
        })
    };
    uploads.make(&mut lab)?;
    uploads.share(&mut lab)?;
    lab.server(1)?.shell(&format!("timeout 120 sh -c 'until [ -e {path}/1 ]; do sleep 0.01; done'"))?;
    lab.server(1)?.cut_power()?;
    lab.server(1)?.boot()?;
    until_equal(&mut lab, "b has finished the switch")?;

    let before = uploads.checksum(&mut lab, 1)?;
    lab.server(1)?.shell_as("root", fill)?;
    lab.server(0)?.shell(&format!("echo more | tee -a {path}/1/*"))?;
    let problem = lab.until("b reports its full disk", |lab| Ok(uploads.arrived(lab)?.problem))?;
    ensure!(problem.contains("cannot copy") && uploads.checksum(&mut lab, 1)? == before, "{problem}");

    lab.server(0)?.shell_as("root", &format!("{fill}; echo more >> {path}/2/aa"))?;
    lab.server(1)?.shell_as("root", "rm /run/database/ballast")?;
    until_equal(&mut lab, "b follows a, whose disk is full")?;
    lab.end()
}

#[needs(root, "pg_lsclusters")]
#[test]
fn the_third_server_of_a_mirror_follows_the_next_holder() {
    let result = lose_the_holder_of_three();
    assert!(result.is_ok(), "{result:?}");
}

fn lose_the_holder_of_three() -> anyhow::Result<()> {
    let mut lab = DatabaseLab::begin(PROGRAM.as_ref(), Engine::Postgres, Disks::Shared)?;
    let uploads = Uploads { name: "uploads", files: 5, file_bytes: 100, is_mirror: true };
    let (path, on): (_, Vec<Name>) = (uploads.path(), vec!["a".parse()?, "b".parse()?, "c".parse()?]);
    uploads.make(&mut lab)?;
    uploads.share(&mut lab)?;
    lab.server(2)?.shell(&format!("mkdir {path}"))?;
    lab.until("the site names c", |lab| {
        lab.mesh
            .change_site(|site| site.files.values_mut().for_each(|spec| spec.on.clone_from(&on)))
            .map(Some)
    })?;
    let write_on = |lab: &mut DatabaseLab, holder: usize| {
        let name = format!("{path}/of-{holder}");
        lab.until("the others have the holder's file", |lab| {
            lab.server(holder)?.shell(&format!("test -e {name} || touch {name}"))?;
            (1..3).try_for_each(|other| lab.server(other)?.shell(&format!("ls {name}")).map(drop)).map(Some)
        })
    };
    write_on(&mut lab, 0)?;

    lab.order(&Act::Drain { node: lab.mesh.player(1)?.id, drained: false })?;
    lab.server(0)?.kill()?;

    write_on(&mut lab, 1)?;
    assert_eq!(
        lab.server(2)?.shell(&format!("cd {path}; echo * 1/*"))?,
        "1 of-0 of-1 1/aa 1/ab 1/ac 1/ad 1/ae"
    );
    lab.end()
}

#[needs(root, "pg_lsclusters", "restic", "sqlite3")]
#[test]
fn sqlite_follows_the_endpoint_and_unsent_changes_are_set_aside() {
    run(|lab| {
        let (name, kind): (Name, _) = ("shop".parse()?, FilesKind::Sqlite { endpoint: "www".parse()? });
        let sql = |text: &str| format!("sqlite3 -cmd '.timeout 30000' shop.db \"{text}\"");
        let has =
            |notes: &str| format!("test \"$({})\" = {notes}", sql("select group_concat(note) from entries"));
        let write = |note: &str| sql(&format!("insert into entries values ('{note}')"));
        (0..2).try_for_each(|i| lab.server(i)?.shell(&format!("mkdir {UPLOADS}")).map(drop))?;
        inside(
            lab,
            0,
            &sql(
                "pragma journal_mode = wal; create table entries (note); create table large as select randomblob(3000000)",
            ),
        )?;
        hold(lab, 0)?;
        lab.share("shop", &format!("{UPLOADS}/shop.db"), kind, 1_000)?;
        for (note, all) in [("first", "first"), ("second", "first,second")] {
            inside(lab, 0, &write(note))?;
            until(lab, 1, &format!("test -s shop.db; {}", has(all)))?;
        }

        lab.mesh.set_partitioned(0, true)?;
        inside(lab, 0, &write("unsent"))?;
        lab.server(0)?.kill()?;
        hold(lab, 1)?;
        inside(lab, 1, &format!("cp .stead-shop.db.snapshot ../before; {}", write("next")))?;
        until(lab, 1, "! cmp -s .stead-shop.db.snapshot ../before")?;
        lab.mesh.set_partitioned(0, false)?;
        lab.server(0)?.boot()?;
        until(lab, 0, &has("first,second,next"))?;
        ensure!(
            inside(lab, 0, "sqlite3 shop.db.lost-* 'select group_concat(note) from entries'")?
                == "first,second,unsent"
        );
        lab.until_status_says("a has set aside unsent changes of shop")?;

        lab.write_password(2)?;
        lab.back_up(|spec| (spec.of, spec.proof.least) = (name.clone(), 3))?;
        lab.until("c makes the backup", |lab| lab.stead("backup run shop --prove").map(Some))?;

        lab.until("c makes another one", |lab| lab.stead("backup run shop").map(Some))?;
        let context = lab.mesh.directory.join("operator/mesh.toml");
        let unsent = lab.with_restic(&format!(
            "cd /run/backups
             test $(restic --repo stead/shop/repository snapshots --tag set-aside | grep -c from=a) = 1
             {PROGRAM} --context {} backup restore shop --set-aside a {PATIENT} --output - | tar --extract
             sqlite3 shop.db.lost-* 'select group_concat(note) from entries'",
            context.display()
        ))?;
        ensure!(unsent == "first,second,unsent", "the backup has {unsent}");
        Ok(())
    });
}

#[needs(root, "pg_lsclusters", "sqlite3")]
#[test]
fn a_mistake_on_the_holder_waits_for_the_operator_and_only_force_moves_it() {
    run(|lab| {
        let on = vec!["a".parse()?, "b".parse()?];
        let directory = FilesSpec {
            acknowledged: Vec::new(),
            intake: Intake::default(),
            on,
            path: format!("{UPLOADS}/photos"),
            every_ms: 1_000,
            kind: FilesKind::Directory,
        };
        let kind = FilesKind::Sqlite { endpoint: "www".parse()? };
        let database = FilesSpec { path: format!("{UPLOADS}/shop.db"), kind, ..directory.clone() };
        let files: BTreeMap<_, _> = [("photos".parse()?, directory), ("shop".parse()?, database)].into();
        let sql = |text: &str| format!("sqlite3 -cmd '.timeout 30000' shop.db \"{text}\"");
        let add = |rows: u32| {
            let table = "pragma journal_mode = wal; create table if not exists notes (n unique)";
            sql(&format!("{table}; insert into notes select random() from generate_series(1, {rows})"))
        };
        let has = |rows: u32| {
            format!("test -s shop.db; test \"$({})\" = {rows}", sql("select count(*) from notes"))
        };
        (0..2).try_for_each(|i| lab.server(i)?.shell(&format!("mkdir -p {UPLOADS}/photos")).map(drop))?;
        inside(lab, 0, &format!("{}; for n in $(seq 40); do echo $n > photos/$n; done", add(500)))?;
        hold(lab, 0)?;
        lab.order(&Act::Drain { node: lab.mesh.player(1)?.id, drained: false })?;
        lab.until("the site has both", |lab| {
            lab.mesh.change_site(|site| site.files.clone_from(&files)).map(Some)
        })?;
        until(lab, 1, &format!("{}; test $(ls photos | wc -l) = 40", has(500)))?;

        inside(lab, 0, &format!("rm shop.db*; {}", add(35)))?;
        lab.until_status_says("a has a database shop that is damaged, replaced or much smaller")?;
        let refusal =
            lab.stead("move www --to b").err().map(|error| format!("{error:#}")).unwrap_or_default();
        ensure!(refusal.contains("a change of shop is held"), "{refusal}");
        let to = lab.mesh.player(1)?.id;
        lab.order(&Act::Move { endpoint: "www".parse()?, to })?;
        lab.until("the move is called off", |lab| {
            Ok(lab.stead("incidents")?.contains("was called off").then_some(()))
        })?;
        ensure!(lab.mesh.holder() == Some(0), "the site has moved");
        lab.stead("move www --to b --force")?;
        until_served_by(lab, 1)?;
        inside(lab, 1, &add(100))?;
        until(
            lab,
            0,
            "test $(sqlite3 'file:.stead-shop.db.snapshot?immutable=1' 'select count(*) from notes') = 600",
        )?;
        inside(lab, 0, &has(35))?;
        lab.stead("files reject shop")?;
        until(lab, 0, &format!("{}; test -s shop.db.rejected", has(600)))?;

        let before = inside(lab, 1, "date -u +%FT%T.%3NZ")?;
        inside(
            lab,
            1,
            "cp .stead-shop.db.snapshot ../new; sqlite3 ../new 'delete from notes where rowid > 500'; mv ../new shop.db",
        )?;
        lab.until_status_says("b has a database shop that is damaged, replaced or much smaller")?;
        lab.until("the change is accepted", |lab| lab.stead("files accept shop --yes").map(Some))?;
        until(lab, 0, &format!("{}; test $({}) = ok", has(500), sql("pragma integrity_check")))?;
        lab.stead(&format!("files restore shop --at {before} --yes"))?;
        (0..2).try_for_each(|server| until(lab, server, &has(600)))?;

        inside(lab, 1, "rm photos/*")?;
        lab.until_status_says("b has lost many files of photos at once")?;
        inside(lab, 0, "test $(ls photos | wc -l) = 40")?;
        lab.stead("files reject photos")?;
        until(lab, 1, "test $(ls photos | wc -l) = 40")?;

        inside(lab, 1, &format!("{}; head -c 30000000 /dev/urandom > photos/last", add(1)))?;
        lab.stead("move www --to a")?;
        inside(lab, 0, &format!("{}; test -s photos/last", has(601))).map(drop)
    });
}

fn until_served_by(lab: &mut DatabaseLab, server: usize) -> anyhow::Result<()> {
    lab.until("the site has moved", |lab| Ok(lab.mesh.holder().filter(|holder| *holder == server).map(drop)))
}

/// Drains all other servers. A mere move could be undone by a late lease, and writes here would then be stray.
fn hold(lab: &mut DatabaseLab, server: usize) -> anyhow::Result<()> {
    let (endpoint, to): (Name, _) = ("www".parse()?, lab.mesh.player(server)?.id);
    let others = lab.mesh.players.iter().map(|player| player.id).filter(|node| *node != to);
    for node in Vec::from_iter([to].into_iter().chain(others)) {
        lab.order(&Act::Drain { node, drained: node != to })?;
    }
    lab.until("only this server may hold the endpoint", |lab| {
        let plan = lab.mesh.status(server)?.state.plans.remove(&endpoint);
        Ok(plan.filter(|plan| plan.seats.iter().map(|seat| seat.node).eq([to])).map(drop))
    })
}

/// Runs a script in the directory, as its owner.
fn inside(lab: &mut DatabaseLab, server: usize, script: &str) -> anyhow::Result<String> {
    lab.server(server)?.shell(&format!("cd {UPLOADS}; {script}"))
}

fn until(lab: &mut DatabaseLab, server: usize, script: &str) -> anyhow::Result<()> {
    lab.until(script, |lab| inside(lab, server, script).map(|_| Some(())))
}
