//! The scratch server that a dump is restored into.
//!
//! **Invariant.** A dump is a program from another server. It runs as `nobody` without a network, and none of its
//! processes outlives the proof.

use std::fs;
use std::os::unix::fs::{DirBuilderExt as _, chown};
use std::path::Path;

use stead_proto::site::backup::Proof;
use tokio::process::Command;

use super::error::Error;
use super::program::Program;

/// `initdb` needs a user that has a name.
const NOBODY: u32 = 65_534;

/// Restores its input as docs/backups.md tells an operator to, and prints the answer to `$QUERY`. The first trap is
/// for an agent that has died. Every dump tries to create the role that exists already.
const RESTORE: &str = r#"
trap 'kill -KILL 0' EXIT
export PGDATA="$PWD/data" PGHOST="$PWD" PGUSER=postgres
initdb --no-sync --auth=trust --username=postgres --encoding=UTF8 --locale=C < /dev/null > /dev/null
cat >> data/postgresql.conf << END
listen_addresses = ''
unix_socket_directories = '$PWD'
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
jit = off
END
trap 'pg_ctl stop --silent --mode=immediate || true; kill -KILL 0' EXIT
pg_ctl start --silent --timeout=600 --log=log < /dev/null || { tail -n 3 log >&2; exit; }
psql -Xq --dbname=postgres > /dev/null 2> errors || { tail -n 3 errors >&2; exit; }
if grep -v 'role "postgres" already exists' errors | grep -m 1 ERROR: >&2; then exit; fi
answer=$(PGDATABASE=$DATABASE psql -XAtq --command="$QUERY" < /dev/null)
pg_ctl stop --silent --mode=immediate
echo "$answer""#;

/// Unpacks its input, and prints the number of files.
const UNPACK: &str =
    "tar --extract --no-same-permissions; cat > /dev/null; find . -type f -printf . | wc --bytes";

/// Starts a program in the new `directory` that restores a database with PostgreSQL's `programs`, or else an archive. Write the
/// dump to it. Its first line is the number to [`judge`].
pub(super) fn start(directory: &Path, programs: Option<&Path>, proof: &Proof) -> Result<Program, Error> {
    if let Some(initdb) = programs.map(|programs| programs.join("initdb")).filter(|initdb| !initdb.exists()) {
        let initdb = initdb.display();
        return Err(Error::Refused(format!(
            "{initdb} is missing. Install PostgreSQL there, or leave this server out of `prove.on`"
        )));
    }
    let made = fs::DirBuilder::new().mode(0o700).create(directory);
    made.and_then(|()| chown(directory, Some(NOBODY), Some(NOBODY))).map_err(Error::at(directory))?;
    let mut command = Command::new("/bin/sh");
    command
        .args(["-ec", programs.map_or(UNPACK, |_| RESTORE)])
        .uid(NOBODY)
        .gid(NOBODY)
        .current_dir(directory)
        .env_clear();
    command
        .env("PATH", format!("{}:/usr/bin:/bin", programs.unwrap_or(Path::new("/bin")).display()))
        .env("LC_ALL", "C");
    command.env("DATABASE", &proof.database).env("QUERY", proof.query.as_deref().unwrap_or("select"));
    crate::sys::confine(&mut command)?;
    Program::start(&mut command)
}

pub(super) fn judge(what: &str, answer: &str, least: u64) -> Result<(), Error> {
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

/// `rm` follows no link, and copes with a tree of any depth.
pub(super) async fn remove(directory: &Path) -> Result<(), Error> {
    Program::start(Command::new("rm").args(["-rf", "--one-file-system", "--"]).arg(directory))?
        .finish()
        .await
        .map(drop)
}
