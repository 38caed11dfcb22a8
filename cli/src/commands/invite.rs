//! `stead invite`: creates a one-time ticket for a new server.

use super::shared::change::order;
use super::shared::session::{Session, ms, state};
use crate::agreement::Agreement;
use crate::arg_values::{NodeRole, probation};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::ticket;
use crate::words::{date, now_unix_ms};
use clap::Args;
use serde::Serialize;
use std::time::Duration;
use stead_node::base::identity::Identity;
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::roster::Role;

/// Create a one-time ticket with which a new server can join
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
The ticket is valid for one server with this name and role, for one hour unless --for says otherwise. The new server needs
nothing but this one line.

Examples:
  stead invite d                          # then, on the new server: stead join TICKET
  stead invite w --role witness --for 2d
  stead invite d --json | jq -r .ticket | ssh root@web4 stead join -")]
pub(super) struct InviteArgs {
    /// The name of the new server
    name: Name,
    /// Its role
    #[arg(long, value_enum, default_value = "voter")]
    role: NodeRole,
    /// How long the ticket is valid, from 1m to 30d
    #[arg(long = "for", value_name = "TIME", default_value = "1h", value_parser = ticket_lifetime)]
    lasts: Duration,
}

fn ticket_lifetime(text: &str) -> Result<Duration, String> {
    probation(text)
        .ok()
        .filter(|time| time.as_secs() <= 30 * 86_400)
        .ok_or_else(|| "write a time from 1m to 30d, such as 1h or 2d".into())
}

/// `invite`: a ticket for one server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Invited {
    /// The new server's name.
    name: String,
    /// `voter`, `witness` or `learner`.
    role: &'static str,
    /// When the ticket expires.
    until_unix_ms: u64,
    /// The ticket: a secret that can be used once.
    ticket: String,
}

impl Document for Invited {
    const KIND: &'static str = "invited";
}

pub(super) async fn run(session: &Session, args: &InviteArgs) -> Result<Exit, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let (name, role) = (args.name.clone(), Role::from(args.role));
    let identity = Identity::generate().map_err(|error| Failure::Failed(error.to_string()))?;
    let until_unix_ms = agreement.unix_ms(now_unix_ms()).saturating_add(ms(args.lasts));
    let ticket = ticket::new(state.cluster, &identity, name.clone(), role, session.contacts(state));
    let text = ticket.text().map_err(|error| Failure::Failed(error.to_string()))?;
    let act = Act::Invite { ticket: identity.public(), name: name.clone(), role, until_unix_ms };
    order(session, act, &answers, String::new()).await?;
    let invited =
        Invited { name: name.to_string(), role: role.as_str(), until_unix_ms, ticket: text.to_string() };
    session.output.document(&invited, render)?;
    Ok(Exit::Ok)
}

fn render(invited: &Invited) -> String {
    let Invited { name, role, until_unix_ms, ticket } = invited;
    format!(
        "{name} can join as a {role}, once, until {}. On that server, as root:\n\n    stead join \
         {ticket}\n\nKeep this line secret like a password: any server can join with it. `stead invite \
         {name}` creates a new ticket and revokes this one.\n",
        date(*until_unix_ms)
    )
}
