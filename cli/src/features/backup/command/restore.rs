//! `stead backup restore`.
//!
//! **Invariant.** It changes no database and overwrites no file. A file appears only once it is complete.

use crate::agreement::Agreement;
use crate::arg_values::moment;
use crate::commands::shared::lookup::backup_named;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::features::backup::json::Snapshot;
use crate::features::backup::view;
use crate::json::Document;
use crate::words::{date, list, now_unix_ms, size};
use crate::{output, progress};
use clap::Args;
use serde::Serialize;
use std::cell::Cell;
use std::io::{self, IsTerminal as _, Write};
use std::path::{Path, PathBuf};
use stead_node::base::replace::{self, Replacement};
use stead_node::features::backup::{Program, Recovery, Repository};
use stead_proto::features::backup::{self, Archive, SetAside};
use stead_proto::features::database::spec::{DatabaseSpec, Engine};
use stead_proto::id::Name;
use stead_proto::site::Site;

/// Write a snapshot to a file
#[derive(Debug, Args)]
#[command(after_long_help = "\
Run it as root on a server that makes this backup. A database comes as SQL, and a directory as a tar archive.
The site itself is not changed.

Examples:
  stead backup restore main --output main.sql
  stead backup restore main --snapshot 4f2a91c0 --output main.sql
  stead backup restore main --at '2027-03-01 14:05' --output main.sql
  stead backup restore uploads --set-aside web1 --output unsent.tar")]
pub(crate) struct RestoreArgs {
    /// The backup's name in site.toml
    backup: Name,
    /// An ID from `stead backup list BACKUP` [default: this server's newest]
    #[arg(long, value_name = "ID")]
    snapshot: Option<String>,
    /// Instead, the database as it was at this time; UTC unless it ends with an offset. Needs `point_in_time`
    #[arg(long, value_name = "TIME", conflicts_with = "snapshot", value_parser = moment)]
    at: Option<u64>,
    /// Instead, the files that this server has set aside, such as changes that a takeover has lost
    #[arg(long, value_name = "SERVER", conflicts_with_all = ["snapshot", "at"])]
    set_aside: Option<Name>,
    /// A file that does not exist yet, or - for the standard output
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

/// `backup restore`.
#[derive(Serialize)]
struct Restored {
    /// With `--at`, it has the ID of the base, and the time and the size of the result.
    snapshot: Snapshot,
    file: String,
}

impl Document for Restored {
    const KIND: &'static str = "restored";
}

pub(super) async fn run(session: &Session, args: &RestoreArgs) -> Result<Exit, Failure> {
    let (name, file, is_piped) = (&args.backup, args.output.display(), args.output == Path::new("-"));
    if is_piped && (session.output.is_json() || io::stdout().is_terminal()) {
        return Err(Failure::Usage("`--output -` needs a pipe, and excludes --json".into()));
    }
    if !is_piped && args.output.symlink_metadata().is_ok() {
        return Err(Failure::Usage(format!("{file} exists. Choose another name")));
    }
    let answers = session.ask().await;
    let (state, _) = state(&Agreement::of(&answers))?;
    let spec = backup_named(state, name)?
        .ok_or_else(|| Failure::Usage("`stead restore` reads the offsite backup".into()))?;
    let repository = Repository::of(&state.site, name, spec);
    if !repository.path().join("config").exists() {
        let (path, servers) =
            (repository.path(), list(&Vec::from_iter(spec.servers.iter().map(Name::as_str))));
        return Err(Failure::Usage(format!(
            "cannot read {}. Run this as root on a server that has it: {servers}",
            path.display()
        )));
    }
    let listed = progress::during("reading the repository", repository.list()).await;
    let listing = listed.map_err(|error| Failure::Failed(format!("cannot read the repository: {error}")))?;
    let (snapshot, what) = match args.at {
        Some(at) => {
            let snapshot = recover(&repository, &listing.archive, &state.site, &spec.of, at, args).await?;
            (snapshot, format!("database {} as it was at {}", spec.of, date(at)))
        }
        None => {
            let snapshot = match &args.set_aside {
                Some(server) => find_set_aside(&listing.set_aside, server, name)?,
                None => find(&listing.complete, args)?,
            };
            let failed = |error| {
                Failure::Failed(format!("cannot restore snapshot {} to {file}: {error}", snapshot.id))
            };
            let mut reader = repository.read(&snapshot).map_err(io::Error::other).map_err(failed)?;
            write(&mut reader, &format!("of {}", size(snapshot.bytes)), &args.output)
                .await
                .map_err(failed)?;
            let what = format!("snapshot {} of {}", snapshot.id, date(snapshot.unix_ms));
            (snapshot, what)
        }
    };
    if is_piped {
        output::note(&format!("stead: wrote {what}"));
        return Ok(Exit::Ok);
    }
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let restored = Restored { snapshot: view::snapshot(&host, &snapshot), file: file.to_string() };
    let database = state.site.databases.get(&spec.of);
    let next = match database.map(DatabaseSpec::engine) {
        None if state.site.files.get(&spec.of).is_some_and(|files| files.mirror().is_some()) => {
            format!(
                "Unpack it as root into an empty directory:\n  tar --extract --acls --xattrs --directory DIRECTORY --file {file}"
            )
        }
        None => {
            format!("Unpack it into an empty directory:\n  tar --extract --directory DIRECTORY --file {file}")
        }
        Some(Engine::Postgres) => format!(
            "Load it into a new cluster, not into the site's:\n  runuser -u postgres -- psql --port PORT --quiet postgres < {file}"
        ),
        Some(Engine::MariaDb) if database.is_some_and(|spec| spec.installation.is_mysql()) => {
            format!(
                "Load it on a new, empty server. On one of the site's, this would overwrite the live database:\n  mysql --binary-mode < {file} && mysqladmin reload"
            )
        }
        Some(Engine::MariaDb) => {
            format!(
                "Load it on a new, empty server. On one of the site's, this would overwrite the live database:\n  mariadb --binary-mode < {file} && mariadb-admin reload"
            )
        }
    };
    session
        .output
        .document(&restored, |_| format!("{file} is {what} ({}). {next}\n", size(snapshot.bytes)))?;
    Ok(Exit::Ok)
}

fn find(all: &[backup::Snapshot], args: &RestoreArgs) -> Result<backup::Snapshot, Failure> {
    let found = match &args.snapshot {
        Some(id) => all.iter().find(|snapshot| snapshot.id.eq_ignore_ascii_case(id.trim())),
        None => backup::newest(all, now_unix_ms()).or(all.last()),
    };
    let missing = || {
        format!(
            "this server has no such snapshot: `stead backup list {}` shows where each is stored",
            args.backup
        )
    };
    found.cloned().ok_or_else(|| Failure::Failed(missing()))
}

fn find_set_aside(all: &[SetAside], server: &Name, backup: &Name) -> Result<backup::Snapshot, Failure> {
    let Some(newest) = all.iter().rfind(|archive| archive.snapshot.from == server.as_str()) else {
        return Err(Failure::Failed(format!(
            "this server has no files of {backup} that {server} has set aside. If `stead status` names some, `stead backup run {backup}` fetches them"
        )));
    };
    Ok(newest.snapshot.clone())
}

/// Writes a dump of the database as it was `at` that time, and describes it.
async fn recover(
    repository: &Repository,
    archive: &Archive,
    site: &Site,
    of: &Name,
    at: u64,
    args: &RestoreArgs,
) -> Result<backup::Snapshot, Failure> {
    let failed =
        |why: &dyn ToString| Failure::Failed(format!("cannot restore to {}: {}", date(at), why.to_string()));
    let pieces = archive.until(at).ok_or_else(|| failed(&why_not(archive, at, &args.backup)))?;
    let (read, all) = (Cell::new(0), size(pieces.iter().map(|piece| piece.bytes).sum()));
    let started = Recovery::start(repository, &pieces, site, of, at, |chunk| count(&read, chunk));
    let started =
        progress::during_steps(|| format!("unpacking {} of {all}", size(read.get())), started).await;
    let mut recovery = started.map_err(|error| failed(&error))?;
    let bytes = write(&mut recovery.dump, "dumped after the replay", &args.output)
        .await
        .map_err(|error| failed(&error))?;
    let id = pieces.first().map(|base| base.id.clone()).unwrap_or_default();
    Ok(backup::Snapshot { id, unix_ms: at, bytes, from: String::new() })
}

fn why_not(archive: &Archive, at: u64, backup: &Name) -> String {
    match archive.restorable() {
        _ if at > now_unix_ms() => "that is in the future. A time without an offset is UTC".into(),
        None => format!("this server has no log. That needs `point_in_time` in [backup.{backup}]"),
        Some([_, last]) if at > last => {
            format!("the log here ends at {}. `stead backup run {backup}` fetches the rest", date(last))
        }
        Some([first, _]) => {
            format!("the log here is complete only after {}. Try another server, or a snapshot", date(first))
        }
    }
}

/// Returns the number of bytes. `label` follows it in the progress line.
async fn write(reader: &mut Program, label: &str, path: &Path) -> io::Result<u64> {
    if path == Path::new("-") {
        return copy(reader, label, &mut io::stdout()).await;
    }
    let mut replacement = Replacement::of_shared(path);
    let bytes = copy(reader, label, replacement.create(replace::PRIVATE)?).await?;
    replacement.commit().map(|()| bytes)
}

async fn copy(reader: &mut Program, label: &str, to: &mut impl Write) -> io::Result<u64> {
    let written = Cell::new(0);
    let copying = async {
        while let Some(chunk) = reader.read().await.map_err(io::Error::other)? {
            to.write_all(&chunk)?;
            count(&written, &chunk);
        }
        to.flush().map(|()| written.get())
    };
    progress::during_steps(|| format!("{} {label}", size(written.get())), copying).await
}

fn count(bytes: &Cell<u64>, chunk: &[u8]) {
    bytes.set(bytes.get() + u64::try_from(chunk.len()).unwrap_or_default());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_is_read_as_stead_postgresql_and_date_print_it() {
        let same = [
            "2027-01-15 08:00",
            "2027-01-15 08:00:00Z",
            " 2027-01-15t08:00:00z",
            "2027-01-15 08:00:00.000 UTC",
            "2027-01-15 09:00:00+01",
            "2027-01-15 03:00:00 -0500",
        ];
        assert_eq!(same.map(moment), same.map(|_| Ok(1_800_000_000_000)));
        for bad in ["", "08:00", "2027-01-15", "2027-02-30 08:00", "2027-01-15 08:00 CET", "1969-01-01 00:00"]
        {
            assert!(moment(bad).is_err(), "{bad}");
        }
    }
}
