//! `stead endpoints`.

use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Document, Endpoint};
use crate::{render, view};
use clap::Args;
use serde::Serialize;

/// List the endpoints and the servers that serve them
#[derive(Debug, Args)]
#[command(after_long_help = "\
An endpoint is a public address or name of the site. Its HOLDER serves it while the voters confirm this with
their PROMISES. NEXT would take over if the holder failed. NEEDS lists the services that must be healthy.

STATE is `served`, `holding page` (a service fails, so visitors see the error page), `unsure` (the holder and
the voters disagree), `vacant` (no server serves it) or `contested` (several servers report that they serve
it).

Examples:
  stead endpoints
  stead endpoints --json | jq -r '.endpoints[] | [.name, .holder] | @tsv'")]
pub(super) struct EndpointsArgs;

/// `endpoints`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Endpoints {
    /// The endpoints, by name.
    endpoints: Vec<Endpoint>,
}

impl Document for Endpoints {
    const KIND: &'static str = "endpoints";
}

pub(super) async fn run(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (_, exit) = state(&agreement)?;
    let endpoints = Endpoints { endpoints: view::endpoints(&agreement) };
    session.output.document(&endpoints, |all| render::endpoints(&all.endpoints, session.output.paint))?;
    Ok(exit)
}
