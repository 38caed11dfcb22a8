//! Point-in-time recovery: replays the log onto a base in a scratch server, which is confined like that of a proof.

use std::path::{Path, PathBuf};
use std::time::Duration;

use stead_proto::features::backup::Piece;
use stead_proto::features::backup::spec::Proof;
use stead_proto::id::Name;
use stead_proto::site::Site;

use super::error::Error;
use super::program::Program;
use super::repository::Repository;
use super::scratch;
use crate::base::program::run_blocking;
use crate::features::database::programs_of;

/// A data directory may have millions of files.
const REMOVE_WITHIN: Duration = Duration::from_secs(3_600);

/// The log may end within a record, which is not replayed.
const UNREPLAYED_BYTES_MAX: u64 = 1 << 20;

/// Unpacks the archives on its input, and replays them until `$TARGET`. PostgreSQL fails if no commit follows that.
/// Without a target, it also stops silently at damage, so it must get as far as `$LSN`.
const RECOVER: &str = r#"
trap 'kill -KILL 0' EXIT
umask 077
export PGDATA="$PWD/data" PGHOST="$PWD" PGDATABASE=postgres
mkdir data
tar --extract --ignore-zeros --no-same-permissions --directory data
rm -f data/standby.signal data/postgresql.auto.conf data/postgresql.conf data/pg_hba.conf
touch data/recovery.signal data/pg_ident.conf
echo 'local all all trust' > data/pg_hba.conf
cat > data/postgresql.conf << END
$SETTINGS
unix_socket_directories = '$PWD'
max_prepared_transactions = 100
hot_standby = off
restore_command = 'false'
recovery_target_action = promote
END
replay() {
    echo "copy (select current_user where pg_last_wal_replay_lsn() - '0/0' >= $2) to '$PWD/user'" |
        postgres --single -c "recovery_target_time=$1" postgres > /dev/null 2> log
}
{ [ -n "$TARGET" ] && replay "$TARGET" 0; } || { ! grep -s FATAL log | grep -qv 'recovery ended before' && replay '' "$LSN"; } ||
    { grep -m 1 -E 'FATAL|PANIC' log >&2; exit; }
[ -s user ] || { echo 'error: the log is damaged, and ends early' >&2; exit; }
export PGUSER="$(cat user)"
trap 'pg_ctl stop --silent --mode=immediate || true; kill -KILL 0' EXIT
pg_ctl start --silent --timeout=600 --log=log < /dev/null || { tail -n 3 log >&2; exit; }"#;

/// Ends with success, and kills what is left a moment later.
const DUMP: &str = r#"
pg_dumpall < /dev/null
pg_ctl stop --silent --mode=immediate
trap '{ sleep 1; kill -KILL 0; } > /dev/null 2>&1 &' EXIT"#;

#[derive(Clone, Copy)]
pub(super) enum Goal<'a> {
    /// Replay everything, and print the answer to the query.
    Proof(&'a Proof),
    /// Stop at this Unix time in milliseconds, and print a dump.
    DumpAt(u64),
}

/// A dump of the database as it was at one moment.
#[derive(Debug)]
pub struct Recovery {
    /// Prints it. Its processes end before their directory is removed.
    pub dump: Program,
    _directory: Removed,
}

#[derive(Debug)]
struct Removed(PathBuf);

impl Recovery {
    /// `pieces` are those that the moment needs. `on_chunk` gets what has been read of them.
    ///
    /// # Errors
    /// If there is no room, or a program fails.
    pub async fn start(
        repository: &Repository,
        pieces: &[&Piece],
        site: &Site,
        of: &Name,
        unix_ms: u64,
        on_chunk: impl Fn(&[u8]),
    ) -> Result<Self, Error> {
        let parent = &repository.directory;
        repository.make_directories()?;
        let opened = std::fs::File::open(parent).map_err(Error::at(parent))?;
        crate::base::disk::ensure_room(&opened, pieces.iter().map(|piece| piece.bytes).sum())
            .map_err(Error::at(parent))?;
        let directory = Removed(parent.join(format!("restore-{}", std::process::id())));
        let mut dump =
            recover(repository, pieces, site, of, &directory.0, Goal::DumpAt(unix_ms), on_chunk).await?;
        dump.end_input();
        Ok(Self { dump, _directory: directory })
    }
}

/// Starts a scratch server in a new directory, and gives it the pieces.
pub(super) async fn recover(
    repository: &Repository,
    pieces: &[&Piece],
    site: &Site,
    of: &Name,
    directory: &Path,
    goal: Goal<'_>,
    on_chunk: impl Fn(&[u8]),
) -> Result<Program, Error> {
    let spec = site.databases.get(of).ok_or_else(|| Error::Refused(format!("there is no database {of}")))?;
    let needed = programs_of(&spec.installation).join("postgres");
    let end =
        pieces.last().map_or(0, |last| last.reach().lsn).saturating_sub(UNREPLAYED_BYTES_MAX).to_string();
    let target;
    let start = |script, variables: &[_]| {
        Program::start(&mut scratch::command(
            directory,
            &[RECOVER, script].concat(),
            &needed,
            &[variables, &[("LSN", end.as_str())]].concat(),
        )?)
    };
    let mut server = match goal {
        Goal::Proof(proof) => start(scratch::ASK_POSTGRES, &scratch::question(proof))?,
        Goal::DumpAt(unix_ms) => {
            let time = i64::try_from(unix_ms).ok().and_then(|ms| jiff::Timestamp::from_millisecond(ms).ok());
            target = time.unwrap_or(jiff::Timestamp::MAX).strftime("%F %T%.3f+00").to_string();
            start(DUMP, &[("TARGET", &target)])?
        }
    };
    for piece in pieces {
        let mut reader = repository.read_piece(piece)?;
        while let Some(chunk) = reader.read().await? {
            server.write(&chunk).await?;
            on_chunk(&chunk);
        }
    }
    Ok(server)
}

impl Drop for Removed {
    /// Also after Ctrl-C, when nothing can be awaited.
    fn drop(&mut self) {
        let _ = run_blocking(&mut crate::base::disk::remove_command([&self.0]), "", REMOVE_WITHIN);
    }
}
