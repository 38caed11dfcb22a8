//! `stead notify`: lists the recipients of notifications, and tests delivery.

use super::json::Recipient;
use super::json::RecipientState;
use crate::agreement::Agreement;
use crate::commands::shared::change::{order, until_within};
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::render::{Paint, Table};
use crate::words::span;
use clap::Args;
use serde::Serialize;
use std::time::Duration;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;
use stead_proto::state::State;

/// Timeout for a test notification, including DNS lookups and slow mail servers.
const ARRIVE_WITHIN: Duration = Duration::from_secs(40);

/// List the recipients of notifications, or send them a test
#[derive(Debug, Args)]
#[command(after_long_help = "\
The recipients are in site.toml, under [notify.NAME]. A notification that cannot be delivered is retried, first after 10 seconds,
later every hour, also if the sending server dies. --test sends a test to every recipient (role caretaker or admin); the exit code
is 3 if one did not arrive.

Examples:
  stead notify
  stead notify --test
  stead notify --json | jq -r '.recipients[] | select(.failing) | [.name, .failing] | @tsv'")]
pub(crate) struct NotifyArgs {
    /// Send a test to every recipient, and wait until it arrives
    #[arg(long)]
    test: bool,
}

/// `notify`: the recipients and their delivery state.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Recipients {
    /// The recipients, by name.
    recipients: Vec<Recipient>,
}

impl Document for Recipients {
    const KIND: &'static str = "recipients";
}

pub(crate) async fn run(session: &Session, args: &NotifyArgs) -> Result<Exit, Failure> {
    if args.test { test(session).await } else { show(session).await }
}

async fn show(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let all = Recipients { recipients: super::view::recipients(&agreement, state) };
    session.output.document(&all, |all| render(&all.recipients, session.output.paint))?;
    Ok(if all.recipients.iter().any(|one| one.state == RecipientState::Failing) {
        Exit::Degraded
    } else {
        exit
    })
}

async fn test(session: &Session) -> Result<Exit, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    if state(&Agreement::of(&answers))?.0.site.notify.is_empty() {
        return Err(Failure::Usage(
            "no one is notified: add [notify.NAME] to site.toml, then run `stead apply site.toml`".into(),
        ));
    }
    let done = order(session, Act::TryNotices, &answers, "sending a test notification".into()).await?;
    if !session.output.is_json() {
        crate::output::note(&format!("{}; waiting until it has arrived", done.text));
    }
    let settled = |agreement: &Agreement<'_>| {
        let Some(state) = agreement.state() else { return false };
        agreement.quorum
            && super::view::recipients(agreement, state)
                .iter()
                .all(|one| !is_test_pending(state, &one.name) || one.state == RecipientState::Failing)
    };
    let within = session.timeout().unwrap_or(ARRIVE_WITHIN);
    until_within(session, within, "waiting until the test notification has arrived", settled).await;
    let answers = session.ask_again().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let all = Recipients { recipients: super::view::recipients(&agreement, state) };
    session.output.document(&all, |all| render(&all.recipients, session.output.paint))?;
    let arrived = all.recipients.iter().all(|one| !is_test_pending(state, &one.name));
    Ok(if arrived { Exit::Ok } else { Exit::Degraded })
}

/// Whether a test notification to this recipient is still undelivered.
fn is_test_pending(state: &State, name: &str) -> bool {
    let recipient = state.site.notify.keys().find(|known| known.as_str() == name);
    recipient.is_some_and(|to| {
        state.pending_notifications(to).iter().any(|one| one.incident.matter == IncidentKind::Trial)
    })
}

fn render(recipients: &[Recipient], paint: Paint) -> String {
    if recipients.is_empty() {
        return "No one is notified of incidents. Add [notify.NAME] to site.toml, then run `stead apply site.toml`.\n".into();
    }
    let mut table = Table::new(["recipient", "by", "to", "state", "why"]);
    for one in recipients {
        let why = match (&one.failing, one.failing_ms) {
            (Some(why), Some(ms)) => format!("for {}: {why}", span(ms)),
            _ => String::new(),
        };
        table.row([one.name.clone(), one.by.into(), one.to.clone(), one.state.to_string(), why]);
    }
    table.render(paint)
}
