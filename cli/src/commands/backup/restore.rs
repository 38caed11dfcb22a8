//! `stead backup restore`.
//!
//! **Invariant.** It changes no database and overwrites no file. A file appears only once it is complete.

use crate::agreement::Agreement;
use crate::commands::shared::lookup::backup_named;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::{Document, Snapshot};
use crate::words::{date, list, now_unix_ms, size};
use crate::{output, progress, view};
use clap::Args;
use serde::Serialize;
use std::cell::Cell;
use std::fs::{self, File};
use std::io::{self, IsTerminal as _, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use stead_node::backup::Repository;
use stead_proto::backup;
use stead_proto::id::Name;
use stead_proto::site::database::{DatabaseSpec, Engine};

/// Write a snapshot to a file
#[derive(Debug, Args)]
#[command(after_long_help = "\
Run it as root on a server that makes this backup. A database comes as SQL, and a directory as a tar archive.
The site itself is not changed.

Examples:
  stead backup restore main --output main.sql
  stead backup restore main --snapshot 4f2a91c0 --output main.sql")]
pub(crate) struct RestoreArgs {
    /// The backup's name in site.toml
    backup: Name,
    /// An ID from `stead backup list BACKUP` [default: this server's newest]
    #[arg(long, value_name = "ID")]
    snapshot: Option<String>,
    /// A file that does not exist yet, or - for the standard output
    #[arg(long, value_name = "FILE")]
    output: PathBuf,
}

/// `backup restore`.
#[derive(Serialize)]
struct Restored {
    snapshot: Snapshot,
    file: String,
}

impl Document for Restored {
    const KIND: &'static str = "restored";
}

/// Deleted when it is dropped, also after Ctrl-C.
struct Partial(PathBuf);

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
    let spec = backup_named(state, name)?;
    let repository = Repository::of(&state.site, name, spec);
    if !repository.path().join("config").exists() {
        let (path, servers) =
            (repository.path(), list(&Vec::from_iter(spec.servers.iter().map(Name::as_str))));
        return Err(Failure::Usage(format!(
            "cannot read {}. Run this as root on a server that has it: {servers}",
            path.display()
        )));
    }
    let snapshot = find(&repository, args).await?;
    let (id, time) = (&snapshot.id, date(snapshot.unix_ms));
    let failed = |error| Failure::Failed(format!("cannot restore snapshot {id} to {file}: {error}"));
    if is_piped {
        copy(&repository, &snapshot, &mut io::stdout()).await.map_err(failed)?;
        output::note(&format!("stead: wrote snapshot {id} of {time}"));
        return Ok(Exit::Ok);
    }
    write_file(&repository, &snapshot, &args.output).await.map_err(failed)?;
    let host = rustix::system::uname().nodename().to_string_lossy().into_owned();
    let restored = Restored { snapshot: view::snapshot(&host, &snapshot), file: file.to_string() };
    let next = match state.site.databases.get(&spec.of).map(DatabaseSpec::engine) {
        None => {
            format!("Unpack it into an empty directory:\n  tar --extract --directory DIRECTORY --file {file}")
        }
        Some(Engine::Postgres) => format!(
            "Load it into a new cluster:\n  runuser -u postgres -- psql --port PORT --quiet postgres < {file}"
        ),
        Some(Engine::MariaDb) => {
            format!("Load it into a new server:\n  mariadb --binary-mode < {file} && mariadb-admin reload")
        }
    };
    session.output.document(&restored, |_| {
        format!("{file} is snapshot {id} of {time} ({}). {next}\n", size(snapshot.bytes))
    })?;
    Ok(Exit::Ok)
}

async fn find(repository: &Repository, args: &RestoreArgs) -> Result<backup::Snapshot, Failure> {
    let listed = progress::during("reading the repository", repository.list()).await;
    let all =
        listed.map_err(|error| Failure::Failed(format!("cannot read the repository: {error}")))?.complete;
    let found = match &args.snapshot {
        Some(id) => all.iter().find(|snapshot| snapshot.id.eq_ignore_ascii_case(id.trim())),
        None => backup::newest(&all, now_unix_ms()).or(all.last()),
    };
    let missing = || {
        format!(
            "this server has no such snapshot: `stead backup list {}` shows where each is stored",
            args.backup
        )
    };
    found.cloned().ok_or_else(|| Failure::Failed(missing()))
}

async fn write_file(repository: &Repository, snapshot: &backup::Snapshot, path: &Path) -> io::Result<()> {
    let name = path.with_added_extension(format!("partial-{}", std::process::id()));
    let (mut file, partial) =
        (File::options().write(true).create_new(true).mode(0o600).open(&name)?, Partial(name));
    copy(repository, snapshot, &mut file).await?;
    file.sync_all()?;
    fs::rename(&partial.0, path)
}

async fn copy(repository: &Repository, snapshot: &backup::Snapshot, to: &mut impl Write) -> io::Result<()> {
    let written = Cell::new(0);
    let copying = async {
        let mut reader = repository.read(snapshot).map_err(io::Error::other)?;
        while let Some(chunk) = reader.read().await.map_err(io::Error::other)? {
            to.write_all(&chunk)?;
            written.set(written.get() + u64::try_from(chunk.len()).unwrap_or_default());
        }
        to.flush()
    };
    progress::during_steps(|| format!("{} of {}", size(written.get()), size(snapshot.bytes)), copying).await
}

impl Drop for Partial {
    fn drop(&mut self) {
        // It is gone if it was complete.
        let _ = fs::remove_file(&self.0);
    }
}
