//! `stead incidents`: the list of incidents, one in detail, or its evidence.

mod evidence;

use super::shared::lookup;
use super::shared::session::{Global, Session, on_runtime, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Document, Incident};
use crate::output::Output;
use crate::words::now_unix_ms;
use crate::{render, view};
use clap::Args;
use serde::Serialize;
use std::path::PathBuf;

/// List incidents, or show one in detail
#[derive(Debug, Args)]
#[command(after_long_help = "\
--evidence shows why a server was isolated: which servers accused it, and the signed reports that prove it. --export writes
this evidence to a file. --verify checks such a file without a mesh: every signature, the number of accusers, and the proof
itself. Add --genesis to check that the file is from your mesh.

Examples:
  stead incidents
  stead incidents 97
  stead incidents 97 --evidence --export b.json
  stead incidents --verify b.json --genesis ./mesh/a/genesis.bin")]
pub(super) struct IncidentsArgs {
    /// The number of an incident, to show it in detail
    id: Option<u64>,
    /// List only open incidents
    #[arg(long, conflicts_with = "id")]
    open: bool,
    /// Show the evidence against an isolated server
    #[arg(long, requires = "id")]
    evidence: bool,
    /// Write the evidence to a file
    #[arg(long, value_name = "FILE", requires = "evidence")]
    export: Option<PathBuf>,
    /// Verify a file that --export wrote
    #[arg(long, value_name = "FILE", conflicts_with_all = ["id", "open"])]
    verify: Option<PathBuf>,
    /// Your copy of the mesh's genesis.bin
    #[arg(long, value_name = "FILE", requires = "verify")]
    genesis: Option<PathBuf>,
}

/// `incidents`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Incidents {
    /// The newest first.
    pub(super) incidents: Vec<Incident>,
}

impl Document for Incidents {
    const KIND: &'static str = "incidents";
}

pub(super) fn run(args: &IncidentsArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    if let Some(file) = &args.verify {
        return evidence::verify(output, file, args.genesis.as_deref());
    }
    on_runtime(Session::open(global, *output)?, async |session| match args.id {
        Some(id) if args.evidence => evidence::show(session, id, args.export.as_deref()).await,
        Some(id) => show(session, id).await,
        None => list(session, args.open).await,
    })
}

async fn list(session: &Session, only_open: bool) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let (state, exit) = state(&Agreement::of(&answers))?;
    let mut incidents = view::incidents(state);
    incidents.retain(|incident| incident.open || !only_open);
    let incidents = Incidents { incidents };
    let paint = session.output.paint;
    session.output.document(&incidents, |all| render::incidents(&all.incidents, paint, now_unix_ms()))?;
    Ok(exit)
}

async fn show(session: &Session, id: u64) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let (state, exit) = state(&Agreement::of(&answers))?;
    let found = lookup::incident(state, id)?;
    let incident = view::incident(state, found);
    let paint = session.output.paint;
    session.output.document(&incident, |incident| render::incident(incident, paint, now_unix_ms()))?;
    Ok(exit)
}
