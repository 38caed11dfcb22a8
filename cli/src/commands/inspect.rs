//! `stead inspect`: what a person needs to judge a server before rebuilding it.

use super::shared::inspections::of_one;
use super::shared::lookup::no_such_node;
use super::shared::session::{Session, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::features::integrity::text::file_changes;
use crate::json::{Document, FileChange};
use crate::render::{Paint, Table};
use crate::show::listeners::{OpenTo, open_to};
use crate::view;
use crate::words::{date, terminal_safe};
use clap::Args;
use serde::Serialize;
use stead_proto::id::Name;

/// The text shows only the newest logins.
const LOGINS_SHOWN_MAX: usize = 10;

/// Show a server's changed files, listeners and logins
#[derive(Debug, Args)]
#[command(after_long_help = "\
The answer comes from the server itself, also after its isolation. An intruder with root can falsify it: believe what it shows, but
not that it shows everything. Save it before you reinstall the server.

Examples:
  stead inspect b
  stead inspect b --json > b.json")]
pub(super) struct InspectArgs {
    /// The server
    node: Name,
}

/// `inspect`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Inspected {
    /// The node's name.
    node: String,
    /// The differences from its baseline; `null` if its files are not checked.
    changes: Option<Vec<FileChange>>,
    /// Its sockets, except those on loopback.
    listeners: Vec<Listener>,
    /// The newest first.
    logins: Vec<Login>,
}

impl Document for Inspected {
    const KIND: &'static str = "inspect";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Listener {
    /// `tcp` or `udp`.
    protocol: &'static str,
    /// The address and port.
    at: String,
    /// The executable; empty if it is not visible.
    program: String,
    open_to: OpenTo,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Login {
    user: String,
    /// `null` for the console.
    from: Option<String>,
    unix_ms: u64,
}

pub(super) async fn run(session: &Session, args: &InspectArgs) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let (state, exit) = state(&Agreement::of(&answers))?;
    let id = state.member_named(args.node.as_str()).ok_or_else(|| no_such_node(state, &args.node))?.id;
    let inspection = of_one(session, &answers, id, &args.node).await?;
    let listeners = inspection.listeners.iter().map(|listener| Listener {
        protocol: if listener.is_udp { "udp" } else { "tcp" },
        at: listener.at.to_string(),
        program: terminal_safe(&listener.program),
        open_to: open_to(state, listener),
    });
    let logins = inspection.logins.iter().map(|login| Login {
        user: terminal_safe(&login.user),
        from: login.from.map(|from| from.to_string()),
        unix_ms: login.unix_ms,
    });
    let inspected = Inspected {
        node: args.node.to_string(),
        changes: inspection
            .changes
            .as_ref()
            .map(|all| all.iter().map(|change| view::file_change(state, id, change)).collect()),
        listeners: listeners.collect(),
        logins: logins.collect(),
    };
    session.output.document(&inspected, |inspected| render(inspected, session.output.paint))?;
    Ok(exit)
}

fn render(Inspected { node, changes, listeners, logins }: &Inspected, paint: Paint) -> String {
    let changes = match changes.as_deref() {
        None => format!("The system files of {node} are not checked, or not yet.\n"),
        Some([]) => format!("The system files, SSH keys and accounts of {node} match its baseline.\n"),
        Some(changes) => format!(
            "{}\nIf these changes are yours, run `stead accept {node}`. If not, run `stead isolate {node}`.\n",
            file_changes(changes, paint)
        ),
    };
    let mut sockets = Table::new(["listens on", "open to", "program"]);
    for Listener { protocol, at, program, open_to } in listeners {
        sockets.row([format!("{protocol} {at}"), open_to.to_string(), program.clone()]);
    }
    let mut recent = Table::new(["login", "user", "from"]);
    for Login { user, from, unix_ms } in logins.iter().take(LOGINS_SHOWN_MAX) {
        recent.row([date(*unix_ms), user.clone(), from.clone().unwrap_or_else(|| "the console".into())]);
    }
    let recent = if logins.is_empty() { "No logins are recorded.\n".into() } else { recent.render(paint) };
    [changes, sockets.render(paint), recent].join("\n")
}
