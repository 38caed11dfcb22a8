//! The scratch server that a dump is restored into.
//!
//! **Invariant.** A dump is a program from another server. It runs in a [unit](super::unit), or else as `nobody` without a network, also in a container, and
//! none of its processes outlives the proof.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::path::Path;

use stead_proto::features::backup::spec::Proof;
use stead_proto::features::database::spec::Engine;
use stead_proto::id::Name;
use stead_proto::site::Site;
use tokio::process::Command;

use super::error::Error;
use super::program::Program;
use super::unit;
use crate::features::database::programs_of;
use crate::features::files::{FIRST_DAMAGE, UNPACK_MIRROR};

/// `initdb` needs a user that has a name.
const NOBODY: u32 = 65_534;

const POSTGRES_SETTINGS: &str = "
listen_addresses = ''
dynamic_shared_memory_type = mmap
shared_buffers = 32MB
wal_level = minimal
max_wal_senders = 0
max_wal_size = 256MB
max_locks_per_transaction = 1024
max_parallel_workers = 0
fsync = off
full_page_writes = off
autovacuum = off
jit = off";

/// Restores its input as docs/backups.md tells an operator to. The first trap is
/// for an agent that has died. Every dump tries to create the role that exists already. From PostgreSQL 16 on, it also names
/// who has granted each role, which fails for a first superuser of another name.
const RESTORE_POSTGRES: &str = r#"
trap 'kill -KILL 0' EXIT
export PGDATA="$PWD/data" PGHOST="$PWD" PGUSER=postgres
initdb --no-sync --auth=trust --username=postgres --encoding=UTF8 --locale=C < /dev/null > /dev/null
cat >> data/postgresql.conf << END
$SETTINGS
unix_socket_directories = '$PWD'
END
trap 'pg_ctl stop --silent --mode=immediate || true; kill -KILL 0' EXIT
pg_ctl start --silent --timeout=600 --log=log < /dev/null || { tail -n 3 log >&2; exit; }
psql -Xq --dbname=postgres > /dev/null 2> errors || { tail -n 3 errors >&2; exit; }
if grep -v -e 'role "postgres" already exists' -e 'permission denied to grant privileges as role' errors | grep -m 1 ERROR: >&2; then exit; fi"#;

/// Prints the answer to `$QUERY`.
pub(super) const ASK_POSTGRES: &str = r#"
answer=$(PGDATABASE=$DATABASE psql -XAtq --command="$QUERY" < /dev/null)
pg_ctl stop --silent --mode=immediate
echo "$answer""#;

/// Both for MariaDB or MySQL, with one of the next two between these parts. The server stays open when the dump
/// replaces its accounts, because it does not read them again.
const RESTORE_MYSQLD: [&str; 2] = [
    r#"
trap 'kill -KILL 0' EXIT
own="--no-defaults --datadir=$PWD/data --tmpdir=$PWD --socket=$PWD/socket --log-error=$PWD/log --skip-networking --innodb-use-native-aio=0"
client="--no-defaults --socket=$PWD/socket --binary-mode --max-allowed-packet=1G -Ns"
fail() { grep -m 1 ERROR log >&2; exit; }"#,
    r#"
$server --event-scheduler=OFF --innodb-flush-log-at-trx-commit=0 --innodb-doublewrite=0 --max-allowed-packet=1G < /dev/null > /dev/null 2>&1 &
until $client -e 'do 0' 2> /dev/null; do
    kill -0 $! || fail
    sleep 0.1
done
$client > /dev/null
answer=$($client --database="$DATABASE" --execute="$QUERY" < /dev/null)
echo "$answer""#,
];
const BEGIN_MARIADB: &str = r#"
mariadb-install-db $own --skip-test-db --skip-name-resolve < /dev/null > /dev/null 2>&1 || fail
server="mariadbd $own --skip-grant-tables" client="mariadb $client --skip-ssl --skip-print-query-on-error""#;
const BEGIN_MYSQL: &str = r#"
server="mysqld $own --skip-log-bin --loose-mysqlx=0 --secure-file-priv=NULL" client="mysql $client --user=root"
$server --initialize-insecure < /dev/null > /dev/null 2>&1 || fail"#;

/// Runs the script `$1` in a container named `$2`, in the directory `$3`, with the image of the container `$0`.
const IN_IMAGE: &str = r#"
image=$(docker container inspect --format '{{.Image}}' "$0")
exec docker run --rm --interactive --name "$2" --network none --user "$USER_ID:$USER_ID" --cap-drop ALL --read-only --tmpfs /tmp \
    --security-opt no-new-privileges --oom-score-adj 500 --cpu-shares 64 --log-driver none --no-healthcheck --volume "$3:/scratch" --workdir /scratch \
    --env DATABASE --env QUERY --env SETTINGS --env LC_ALL=C --entrypoint '' "$image" sh -ec "$1""#;
/// The extension of a file beside the directory. It tells that such a container may still run.
const CONTAINER_MARK: &str = "container";

/// Unpacks its input, and prints the number of files.
const UNPACK: &str =
    "tar --extract --no-same-permissions; cat > /dev/null; find . -type f -printf . | wc --bytes";

/// Follows the unpacking of a mirror: checks each SQLite database, whatever its name, and prints the number of files.
const CHECK_MIRROR: &str = r#"
files=$(find . -type f -printf . | wc --bytes)
printf '%s' "$ACKNOWLEDGED" | while IFS= read -r path; do find "./$path" -maxdepth 0 -type f -delete 2> /dev/null || true; done
find . -type f -printf '%s %P\n' | awk '$1 > 0 && $1 % 512 == 0' | cut -d ' ' -f 2- > ../candidates
while IFS= read -r path; do
    [ -f "./$path" ] && [ "$(head -c 15 "./$path" | tr -d '\0')" = 'SQLite format 3' ] || continue
    command -v sqlite3 > /dev/null || { echo 'error: sqlite3 is missing. Install it there' >&2; exit 1; }
    check_sqlite "./$path" "the database $path, which is not in \`acknowledged\`," < /dev/null
done < ../candidates
echo "$files""#;

/// Unpacks and checks the archive of a SQLite database. The query comes first, because the second check rewrites the schema.
const UNPACK_SQLITE: &str = r#"
tar --extract --to-stdout > database
cat > /dev/null
answer=$(sqlite3 database "$QUERY")
check_sqlite database 'the database'
echo "$answer""#;

/// Defines `check_sqlite FILE WORDS`, which ends the script if that is damaged.
const CHECK_SQLITE: &str = r#"
first_damage() { damage=$(sqlite3 "$1" "$FIRST_DAMAGE" 2>&1); }
check_sqlite() {
    first_damage "$1" || case $damage in
        *'no such collation'* | *'unknown function'* | *'no such function'*) sqlite3 "$1" "$PLAIN_SCHEMA"; first_damage "$1" ;;
        *) false ;;
    esac || damage=${damage:-sqlite3 has ended without a result}
    [ -z "$damage" ] || { echo "error: $2 is damaged:" $damage >&2; exit 1; }
}"#;

/// Declares each table and index as a table that needs no collation or function, so that `sqlite3` can check all pages. Of the
/// tables, only those without a rowid have `index_info`.
const PLAIN_SCHEMA: &str = "pragma writable_schema = on;
create temp table trees as
  select rootpage, type = 'index' or exists (select 1 from pragma_index_info(it.name)) as has_no_rowid
  from sqlite_master it where rootpage > 0;
delete from sqlite_master;
insert into sqlite_master
  select 'table', 't' || rootpage, 't' || rootpage, rootpage,
    'create table t' || rootpage || case when has_no_rowid then '(a primary key) without rowid' else '(a)' end
  from trees";
const SQLITE_VARIABLES: [(&str, &str); 2] = [("FIRST_DAMAGE", FIRST_DAMAGE), ("PLAIN_SCHEMA", PLAIN_SCHEMA)];

/// Starts a program in the new `directory` that restores the data `of` the site. Write the dump to it, and give its
/// first line to [`judge`].
pub(super) fn start(directory: &Path, site: &Site, of: &Name, proof: &Proof) -> Result<Program, Error> {
    let ([begin, end], mirror) = (RESTORE_MYSQLD, site.files.get(of).filter(|spec| spec.mirror().is_some()));
    let acknowledged: String =
        mirror.iter().flat_map(|spec| &spec.acknowledged).flat_map(|path| [path, "\n"]).collect();
    let variables = [&question(proof)[..], &SQLITE_VARIABLES, &[("ACKNOWLEDGED", &acknowledged)]].concat();
    let (script, needed) = match site.databases.get(of).map(|spec| (spec.engine(), &spec.installation)) {
        Some((Engine::Postgres, it)) => {
            ([RESTORE_POSTGRES, ASK_POSTGRES].concat(), programs_of(it).join("initdb"))
        }
        Some((Engine::MariaDb, it)) if it.is_mysql() => {
            ([begin, BEGIN_MYSQL, end].concat(), "/usr/sbin/mysqld".into())
        }
        Some((Engine::MariaDb, _)) => ([begin, BEGIN_MARIADB, end].concat(), "/usr/sbin/mariadbd".into()),
        None if mirror.is_some() => (mirror_script(), "/bin/tar".into()),
        None if is_directory(site, of) => (UNPACK.into(), "/bin/tar".into()),
        None => ([CHECK_SQLITE, UNPACK_SQLITE].concat(), "/usr/bin/sqlite3".into()),
    };
    let mut command = match site.databases.get(of).and_then(|spec| spec.installation.bridged()) {
        Some(bridged) => in_image_of(&bridged.container, directory, &script, &question(proof))?,
        None => command(directory, &script, &needed, &variables)?,
    };
    Program::start(&mut command)
}

fn mirror_script() -> String {
    [UNPACK_MIRROR, [CHECK_SQLITE, CHECK_MIRROR]].concat().concat()
}

/// Like [`command`], with the programs, locales and extensions of that container's image.
fn in_image_of(
    container: &str,
    directory: &Path,
    script: &str,
    variables: &[(&str, &str)],
) -> Result<Command, Error> {
    let made = fs::DirBuilder::new().mode(0o700).create(directory);
    made.and_then(|()| chown(directory, Some(NOBODY), Some(NOBODY))).map_err(Error::at(directory))?;
    fs::write(directory.with_extension(CONTAINER_MARK), "").map_err(Error::at(directory))?;
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", IN_IMAGE, container, script, &unit::name_for(directory)]).arg(directory);
    command
        .envs(variables.iter().copied())
        .env("SETTINGS", POSTGRES_SETTINGS)
        .env("USER_ID", NOBODY.to_string());
    Ok(command)
}

/// Makes `directory`, and a confined command that runs `script` there. It finds the programs beside `needed`.
pub(super) fn command(
    directory: &Path,
    script: &str,
    needed: &Path,
    variables: &[(&str, &str)],
) -> Result<Command, Error> {
    if !needed.exists() {
        let needed = needed.display();
        return Err(Error::Refused(format!(
            "{needed} is missing. Install it there, or leave this server out of `prove.on`"
        )));
    }
    let (made, has_unit) = (fs::DirBuilder::new().mode(0o700).create(directory), unit::is_available());
    let user = Some(if has_unit { unit::USER } else { NOBODY });
    made.and_then(|()| chown(directory, user, user)).map_err(Error::at(directory))?;
    let path = format!("{}:/usr/bin:/bin", needed.with_file_name("").display());
    let variables =
        [variables, &[("PATH", &path), ("LC_ALL", "C"), ("SETTINGS", POSTGRES_SETTINGS)]].concat();
    if has_unit {
        return unit::command(directory, script, &variables).map_err(Error::at(directory));
    }
    let mut command = Command::new("/bin/sh");
    command.args(["-ec", script]).uid(NOBODY).gid(NOBODY).current_dir(directory).env_clear().envs(variables);
    crate::base::sys::confine(&mut command)?;
    Ok(command)
}

pub(super) fn question(proof: &Proof) -> [(&str, &str); 2] {
    [("DATABASE", &proof.database), ("QUERY", proof.query.as_deref().unwrap_or("select 1"))]
}

pub(super) fn judge(answer: &str, site: &Site, of: &Name, proof: &Proof) -> Result<(), Error> {
    let (what, least) = match proof.query {
        Some(_) => ("the query returned", proof.least),
        None if is_directory(site, of) => ("the number of files is", proof.least),
        None => return Ok(()),
    };
    // Only the whole part of a number matters.
    let number = match answer.split('.').next().unwrap_or_default() {
        "t" => Some(1),
        "f" => Some(0),
        digits => digits.parse::<i128>().ok(),
    };
    match number {
        Some(number) if number >= least.into() => Ok(()),
        Some(number) => Err(Error::Refused(format!("{what} {number}, which is less than {least}"))),
        None => Err(Error::Refused("the query must return one number".into())),
    }
}

fn is_directory(site: &Site, name: &Name) -> bool {
    site.files.get(name).is_some_and(|spec| !spec.is_sqlite())
}

pub(super) async fn remove(directory: &Path) -> Result<(), Error> {
    unit::stop(directory).await;
    if fs::remove_file(directory.with_extension(CONTAINER_MARK)).is_ok() {
        let mut docker = Command::new("docker");
        // It fails if the container has ended by itself.
        let _ = Program::start(docker.args(["rm", "--force", "--volumes", &unit::name_for(directory)]))?
            .finish()
            .await;
    }
    Program::start(&mut crate::base::disk::remove_command([directory]))?.finish().await.map(drop)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::{FileExt as _, PermissionsExt as _};

    use stead_test_attribute::needs;

    use super::*;

    /// Page 3 is the root of the index.
    const TABLES: &str = "pragma page_size = 4096;
        create table names (name, lower as (lower(name)));
        create index by_name on names (name collate nocase);
        create table keys (key text collate nocase primary key) without rowid;
        with recursive numbers(n) as (select 1 union select n + 1 from numbers where n < 3000) insert into names select n from numbers;
        insert into keys select name from names;";
    const WITH_OWN_COLLATION: &str = "pragma writable_schema = on;
        update sqlite_master set sql = replace(replace(sql, 'nocase', 'own'), 'lower(', 'own(')";

    #[needs("sqlite3")]
    #[test]
    fn a_damaged_page_fails_the_proof_even_if_the_database_needs_the_applications_collation() {
        for schema in ["", WITH_OWN_COLLATION] {
            let directory = with_database(&format!("{TABLES}{schema}"));
            assert_eq!(prove(directory.path()), Ok("1\n".into()), "{schema}");

            let file = fs::File::options().write(true).open(directory.path().join("live")).unwrap();
            file.write_all_at(&[0xff; 64], 2 * 4_096 + 8).unwrap();

            let error = prove(directory.path()).unwrap_err();
            assert!(error.contains("the database is damaged"), "{schema}: {error}");
        }
    }

    #[needs("sqlite3")]
    #[test]
    fn a_check_that_dies_without_a_word_fails_the_proof() {
        let directory = with_database(TABLES);
        let dying = directory.path().join("sqlite3");
        // Written by another process, so that no thread of this one can have it open when it starts.
        let script = "#!/bin/sh\ncase $2 in *integrity_check*) exit 137 ;; *) echo 1 ;; esac";
        let mut writer = std::process::Command::new("sh");
        assert!(
            writer.args(["-c", "echo \"$1\" > \"$0\""]).arg(&dying).arg(script).status().unwrap().success()
        );
        fs::set_permissions(&dying, fs::Permissions::from_mode(0o755)).unwrap();

        let error = prove(directory.path()).unwrap_err();

        assert!(error.contains("ended without a result"), "{error}");
    }

    #[needs("sqlite3")]
    #[test]
    fn a_damaged_database_in_a_mirror_fails_the_proof_unless_it_is_acknowledged() {
        let (directory, script) = (with_database(TABLES), mirror_script());
        assert_eq!(prove_by(&script, directory.path()), Ok("1\n".into()));

        let file = fs::File::options().write(true).open(directory.path().join("live")).unwrap();
        file.write_all_at(&[0xff; 64], 2 * 4_096 + 8).unwrap();

        assert!(prove_by(&script, directory.path()).unwrap_err().contains("the database live"));
        assert_eq!(prove_by(&format!("ACKNOWLEDGED='live\n'{script}"), directory.path()), Ok("1\n".into()));
    }

    fn with_database(sql: &str) -> tempfile::TempDir {
        let directory = tempfile::tempdir().unwrap();
        let mut sqlite3 = std::process::Command::new("sqlite3");
        assert!(sqlite3.arg(directory.path().join("live")).arg(sql).status().unwrap().success());
        directory
    }

    /// The answer, or the error. Programs in the directory come first.
    fn prove(directory: &Path) -> Result<String, String> {
        prove_by(&[CHECK_SQLITE, UNPACK_SQLITE].concat(), directory)
    }

    fn prove_by(script: &str, directory: &Path) -> Result<String, String> {
        let script = format!("PATH=$PWD:$PATH; rm -rf tree; tar --create live | {{ {script}; }}");
        let mut shell = std::process::Command::new("sh");
        shell.args(["-ec", &script]).current_dir(directory).envs(SQLITE_VARIABLES).env("QUERY", "select 1");
        let output = shell.output().unwrap();
        if output.status.success() {
            Ok(String::from_utf8_lossy(&output.stdout).into())
        } else {
            Err(String::from_utf8_lossy(&output.stderr).into())
        }
    }
}
