//! `stead services`.

use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::{Document, Service};
use crate::render::{Paint, Table};
use crate::view;
use crate::words::span;
use clap::Args;
use serde::Serialize;

/// List the services and their health on each server
#[derive(Debug, Args)]
#[command(after_long_help = "\
STATE is the result of the health check: `healthy`, `ailing` (it fails and is being started), `down` or
`unknown`. A service that runs only on the holder is `standby` on the other servers.

Examples:
  stead services
  stead services --json | jq '.services[].nodes[] | select(.state == \"down\")'")]
pub(super) struct ServicesArgs;

/// `services`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Services {
    /// The services, by name.
    pub(super) services: Vec<Service>,
}

impl Document for Services {
    const KIND: &'static str = "services";
}

pub(super) async fn run(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (_, exit) = state(&agreement)?;
    let services = Services { services: view::services(&agreement) };
    session.output.document(&services, |all| render(&all.services, session.output.paint))?;
    Ok(exit)
}

pub(super) fn render(services: &[Service], paint: Paint) -> String {
    if services.is_empty() {
        return "The site has no services yet: add [service.NAME] to site.toml and run `stead apply site.toml`.\n".into();
    }
    let mut table = Table::new(["service", "node", "state", "check", "restart", "reason"]);
    for service in services {
        for at in &service.nodes {
            let reason = at.reason.clone().unwrap_or_default();
            let age = at.age_ms.map(|ms| format!(" (as of {} ago)", span(ms))).unwrap_or_default();
            table.row([
                service.name.clone(),
                at.node.clone(),
                at.state.to_string(),
                service.check.clone(),
                service.restart.clone().unwrap_or_default(),
                format!("{reason}{age}").trim().into(),
            ]);
        }
    }
    table.render(paint)
}
