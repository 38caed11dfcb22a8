//! With stead, the application must fare no worse than without: whatever it does, and whatever is in its database.

use std::fs::{self, Permissions};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown, symlink};
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use stead_proto::features::files::brake::FileIdentity;
use stead_test_attribute::needs;

use super::{Application, Engine, NAME, ONE_ROW, STATEMENTS, Server, TABLES, pair};
use crate::features::files::databases::shell::{self, Connection};
use crate::features::files::sandbox::Purpose;

const COUNT: &str = "select count(*) from notes";
/// Closing the file drops the process's locks on it.
const DOWNLOAD: &str = "select length(readfile(file)) from pragma_database_list";
const DEPLOY: u32 = 61_001;
const WEB: u32 = 61_002;

#[needs("sqlite3")]
#[test]
fn the_log_of_an_application_that_has_lost_its_lock_stays_on_both_servers() {
    let (mut holder, mut other) = pair(TABLES);
    for server in [&mut holder, &mut other] {
        server.run(&format!("{COUNT}; {DOWNLOAD}"));
    }
    for rows in ["1", "2"] {
        holder.run(ONE_ROW);
        holder.forget();
        holder.publish();
        other.take(&holder);
        assert!(holder.path("shop.db-wal").exists() && other.path("shop.db-wal").exists());
        assert_eq!(other.run(COUNT), rows);
    }
    holder.application.as_mut().unwrap().0.kill().unwrap();
    holder.application = None;
    assert_eq!(holder.run(COUNT), "2");
}

#[needs("sqlite3")]
#[test]
fn a_log_that_another_program_has_deleted_is_noticed() {
    let (mut holder, _) = pair(TABLES);
    holder.run(DOWNLOAD);
    assert!(!holder.sqlite().has_lost_log());
    Application::start(&holder).run(COUNT);
    assert!(holder.sqlite().has_lost_log());
    holder.application = None;
    assert!(!holder.sqlite().has_lost_log());
}

#[needs("sqlite3")]
#[test]
fn no_write_of_an_application_without_a_busy_timeout_fails_and_each_copy_is_whole() {
    for (mode, reopen) in [("wal", true), ("delete", true), ("delete", false), ("truncate", false)] {
        let (mut holder, mut other) = (Server::new(), Server::new());
        let setting = format!("pragma journal_mode = {mode}");
        holder.run(&format!(
            "{TABLES}; {setting}; create table total as select 0 as rows; create table large as select randomblob(3000000)"
        ));
        let (mut writer, has_ended) = (holder.application.take().unwrap(), AtomicBool::new(false));
        let open = if reopen { format!(".open {}\n", holder.spec.path) } else { String::new() };
        let close = if reopen { ";\n.open :memory:\nselect 1" } else { "" };
        let request =
            format!("{open}.timeout 0\nbegin; {ONE_ROW}; update total set rows = rows + 1; commit{close}");
        std::thread::scope(|scope| {
            scope.spawn(|| {
                for _ in 0..40 {
                    writer.run(&request);
                    // The time between two visitors.
                    std::thread::sleep(Duration::from_millis(15));
                }
                has_ended.store(true, Ordering::Relaxed);
            });
            for _ in (0..200).take_while(|_| !has_ended.load(Ordering::Relaxed)) {
                holder.forget();
                holder.publish();
                other.take(&holder);
                let check = "select count(*) = (select rows from total) from notes; pragma integrity_check";
                assert_eq!(other.run(check), "1\nok", "{mode}");
            }
        });
        holder.publish();
        other.take(&holder);
        assert_eq!(other.run(COUNT), "40", "{mode}");
    }
}

#[needs("sqlite3")]
#[test]
fn what_a_crash_has_left_is_copied_as_sqlite_would_recover_it_and_stays_as_it_is() {
    let unfinished =
        "pragma cache_size = 5; begin; update notes set text = randomblob(900); delete from notes";
    for (mode, stale_index) in [("delete", false), ("wal", false), ("wal", true)] {
        let (mut holder, mut other) = (Server::new(), Server::new());
        holder.run(&format!("{TABLES}; pragma journal_mode = {mode}"));
        let index = fs::read(holder.path("shop.db-shm"));
        holder.run(&format!("{}; {unfinished}", STATEMENTS[1]));
        holder.application.as_mut().unwrap().0.kill().unwrap();
        holder.application = None;
        if stale_index {
            fs::write(holder.path("shop.db-shm"), index.unwrap()).unwrap();
        }
        let files = |server: &Server| {
            ["", "-journal", "-wal", "-shm"]
                .map(|ending| fs::read(server.path(&format!("{NAME}{ending}"))).ok())
        };
        let before = files(&holder);
        holder.publish();
        assert!(files(&holder) == before, "{mode}");
        other.take(&holder);
        assert_eq!(other.run(&format!("{COUNT}; pragma integrity_check")), "200\nok", "{mode}");
    }
}

#[needs(root, "sqlite3")]
#[test]
fn an_application_that_does_not_own_its_directory_can_write_on_both_servers() {
    for (directory_mode, file_mode) in [(0o775, 0o644), (0o2770, 0o600), (0o777, 0o640)] {
        let [mut holder, mut other] = [(); 2].map(|()| {
            let directory = tempfile::tempdir().unwrap();
            let group = if directory_mode == 0o777 { DEPLOY } else { WEB };
            chown(&directory, Some(DEPLOY), Some(group)).unwrap();
            fs::set_permissions(&directory, Permissions::from_mode(directory_mode)).unwrap();
            Server::at(directory)
        });
        let as_application = |server: &Server, sql: &str| {
            let output =
                Command::new("sqlite3").args([&server.spec.path, sql]).uid(WEB).gid(WEB).output().unwrap();
            assert!(output.status.success(), "{directory_mode:o}: {output:?}");
            String::from_utf8(output.stdout).unwrap()
        };
        as_application(&holder, TABLES);
        fs::set_permissions(holder.path(NAME), Permissions::from_mode(file_mode)).unwrap();
        for _ in 0..2 {
            as_application(&holder, ONE_ROW);
            holder.publish();
            other.take(&holder);
            as_application(&other, "vacuum; delete from notes where id = 1");
            other.publish();
            holder.forget();
            holder.take(&other);
        }
        assert_eq!(as_application(&holder, COUNT), as_application(&other, COUNT));
        let file = fs::metadata(holder.path(NAME)).unwrap();
        assert_eq!((file.uid(), file.mode() & 0o777), (WEB, file_mode));
    }
}

#[needs("sqlite3")]
#[test]
fn an_index_in_the_applications_own_order_is_no_damage_and_a_wrong_plain_one_is() {
    for (collation, is_damaged) in [("nocase", false), ("own", false), ("binary", true)] {
        let mut holder = Server::new();
        holder.run("create table names (name); insert into names values ('a'), ('B'), ('c'), ('D')");
        holder.publish();
        let made_with = if is_damaged { "nocase" } else { "binary" };
        holder.run(&format!(
            "create index by_name on names (name collate {made_with});\n.dbconfig defensive off\npragma writable_schema = on;
            update sqlite_master set sql = 'create index by_name on names (name collate {collation})' where name = 'by_name'"
        ));
        assert_eq!(holder.is_suspect(FileIdentity::Replaced), is_damaged, "{collation}");
    }
}

#[needs("sqlite3")]
#[test]
fn a_table_that_only_the_application_can_read_hides_no_other() {
    let (mut holder, _) = pair(&format!("{TABLES}; {}", STATEMENTS[1]));
    holder.run(
        "create table first (name primary key) without rowid;\n.dbconfig defensive off\npragma writable_schema = on;
        update sqlite_master set sql = 'create table first (name collate own primary key) without rowid' where name = 'first'",
    );
    assert!(!holder.is_suspect(FileIdentity::Same));
    holder.run("delete from notes");
    assert!(holder.is_suspect(FileIdentity::Same));
}

#[needs("sqlite3")]
#[test]
fn a_queue_that_runs_empty_is_passed_on() {
    let (mut holder, _) = pair(TABLES);
    for sql in [
        STATEMENTS[1],
        "delete from notes where id <= 150",
        "delete from notes",
        STATEMENTS[1],
        "delete from notes",
    ] {
        holder.run(sql);
        assert!(!holder.is_suspect(FileIdentity::Same), "{sql}");
        holder.publish();
    }
}

#[needs("sqlite3")]
#[test]
fn an_agent_that_starts_again_still_tells_a_full_queue_from_rows_that_stay() {
    for (first_state, is_mistake) in
        [(TABLES.to_owned(), false), (format!("{TABLES}; {}", STATEMENTS[1]), true)]
    {
        let (mut holder, _) = pair(&first_state);
        holder.run(STATEMENTS[1]);
        holder.publish();
        holder.restart_agent();
        holder.run("delete from notes");
        assert_eq!(holder.is_suspect(FileIdentity::Same), is_mistake);
    }
}

#[needs("sqlite3")]
#[test]
fn the_name_of_a_table_is_no_command() {
    let (mut holder, _) = pair(&format!("{TABLES}; {}", STATEMENTS[1]));
    let planted = holder.path("planted").display().to_string();
    let name = format!("notes\"; select writefile(''{planted}'', ''x'') as \"y\" from \"notes");
    holder.run(&format!(
        "create table \"{}\" (a);\n.dbconfig defensive off\npragma writable_schema = on;
        update sqlite_master set name = cast(name as blob) where name = '{name}'",
        name.replace('"', "\"\"").replace("''", "'")
    ));
    assert!(!holder.is_suspect(FileIdentity::Replaced));
    assert!(!holder.path("planted").exists());
    let tree = &holder.copy.database.tree;
    let depth = super::super::contents::Depth::Rows;
    let contents =
        super::super::contents::examine(&holder.runtime, tree, ".stead-shop.db.changed", depth).unwrap();
    assert_eq!((contents.rows.len(), contents.is_partial), (2, false), "{contents:?}");
}

#[needs("sqlite3")]
#[test]
fn sqlite3_reaches_nothing_outside_its_directory_whatever_it_is_told() {
    let (server, outside) = (pair(TABLES).0, tempfile::tempdir().unwrap());
    let secret = outside.path().join("secret.db").display().to_string();
    fs::copy(server.path(".stead-shop.db.snapshot"), &secret).unwrap();
    symlink(server.path(".stead-shop.db.snapshot"), server.path("link")).unwrap();
    let run = |purpose, commands: &str| {
        let sqlite3 = server.copy.database.tree.command("sqlite3", purpose).unwrap();
        Connection::open(&server.runtime, sqlite3, ":memory:").unwrap().query(commands).unwrap_or_default()
    };
    let length_of = |file: &str| run(Purpose::WriteDatabase, &format!("select length(readfile('{file}'))"));
    assert!(!length_of(&shell::path(NAME)).is_empty());
    assert_eq!([length_of(&secret), length_of("/etc/passwd"), length_of("/proc/1/cmdline")], [""; 3]);

    let restored =
        |file| run(Purpose::WriteDatabase, &format!(".restore {}\n{COUNT}", shell::unchanging(file)));
    assert_eq!([restored(".stead-shop.db.snapshot"), restored("link")], ["0", ""]);

    run(Purpose::WriteDatabase, &format!("select writefile('{secret}.new', 'x')"));
    run(Purpose::WriteDatabase, ".shell touch started\nselect 1");
    run(Purpose::ReadDatabase, "select writefile('written', 'x')");
    assert_eq!(fs::read_dir(&outside).unwrap().count(), 1);
    assert!(!server.path("started").exists() && !server.path("written").exists());
}

#[needs(root, "sqlite3")]
#[test]
fn a_volume_is_copied_and_archived_without_a_right_to_the_directories_above_it() {
    let hidden = tempfile::tempdir().unwrap();
    fs::set_permissions(&hidden, Permissions::from_mode(0o700)).unwrap();
    let volume = tempfile::tempdir_in(&hidden).unwrap();
    chown(&volume, Some(WEB), Some(WEB)).unwrap();
    let (mut other, (holder, _)) = (Server::at(volume), pair(&format!("{TABLES}; {ONE_ROW}")));
    other.take(&holder);
    assert_eq!(other.run(COUNT), "1");

    let archive = || {
        other.runtime.block_on(async {
            crate::features::files::dump_command(&other.spec).unwrap().output().await.unwrap()
        })
    };
    let made = archive();
    assert!(
        made.status.success() && made.stdout.starts_with(b"shop.db\0"),
        "{:?}",
        String::from_utf8_lossy(&made.stderr)
    );
    fs::remove_file(other.path(".stead-shop.db.snapshot")).unwrap();
    symlink(NAME, other.path(".stead-shop.db.snapshot")).unwrap();
    assert!(!archive().status.success());
}

impl Server {
    fn sqlite(&mut self) -> &mut super::super::sqlite::Sqlite {
        let Engine::Sqlite(sqlite) = &mut self.copy.database.engine else { panic!("it is Redis") };
        sqlite
    }

    /// Makes the next look a whole copy.
    fn forget(&mut self) {
        self.sqlite().forget();
    }

    fn is_suspect(&mut self, file: FileIdentity) -> bool {
        self.forget();
        self.copy.look(&self.runtime).unwrap();
        self.copy.is_suspect(&self.runtime, file).unwrap()
    }
}
