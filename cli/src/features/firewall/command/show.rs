//! `stead firewall show`.

use crate::agreement::Agreement;
use crate::commands::shared::inspections;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::{Document, FirewallState};
use crate::render::{Paint, Table};
use crate::view;
use crate::words::{list, terminal_safe};
use serde::Serialize;
use std::collections::BTreeSet;

/// The text names only so many banned addresses.
const BANNED_SHOWN_MAX: usize = 10;

/// `firewall show`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Shown {
    /// The confirmed rules; `null` if the site has no firewall.
    allow: Option<Vec<String>>,
    servers: Vec<Server>,
}

impl Document for Shown {
    const KIND: &'static str = "firewall";
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Server {
    /// The node's name.
    node: String,
    state: FirewallState,
    /// The sources that it bans for failed logins.
    banned: Vec<String>,
    /// Other firewalls there that refuse connections by default.
    other_firewalls: Vec<String>,
}

pub(super) async fn run(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let mut inspections = inspections::of_all(session, &answers).await;
    let servers = view::hosts(&agreement).into_iter().map(|host| {
        let inspection = state
            .member_named(&host.node)
            .and_then(|member| inspections.remove(&member.id))
            .unwrap_or_default();
        Server {
            node: host.node,
            state: host.firewall,
            banned: inspection.banned.iter().map(ToString::to_string).collect(),
            other_firewalls: inspection.other_firewalls.iter().map(|name| terminal_safe(name)).collect(),
        }
    });
    let allow =
        state.site.firewall.as_ref().map(|firewall| firewall.allow.iter().map(ToString::to_string).collect());
    let shown = Shown { allow, servers: servers.collect() };
    session.output.document(&shown, |shown| render(shown, session.output.paint))?;
    Ok(if shown.servers.iter().any(|server| server.state == FirewallState::Failing) {
        Exit::Degraded
    } else {
        exit
    })
}

fn render(Shown { allow, servers }: &Shown, paint: Paint) -> String {
    let rules = match allow {
        Some(rules) => format!("Open, besides the mesh's own ports:\n  {}\n", rules.join("\n  ")),
        None => "The site has no firewall. `stead firewall suggest` prints rules for site.toml.\n".into(),
    };
    let mut table = Table::new(["server", "firewall", "also filtered by"]);
    for Server { node, state, other_firewalls, .. } in servers {
        table.row([node.clone(), state.to_string(), other_firewalls.join(", ")]);
    }
    let banned = BTreeSet::from_iter(servers.iter().flat_map(|server| &server.banned));
    let mut named = Vec::from_iter(banned.iter().take(BANNED_SHOWN_MAX).map(ToString::to_string));
    named.extend(
        banned
            .len()
            .checked_sub(BANNED_SHOWN_MAX)
            .filter(|more| *more > 0)
            .map(|more| format!("{more} more")),
    );
    let banned = if named.is_empty() {
        String::new()
    } else {
        format!("\nBanned for failed logins: {}\n", list(&named))
    };
    format!("{rules}\n{}{banned}", table.render(paint))
}
