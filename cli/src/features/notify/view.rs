//! The recipients of notifications and their delivery state.

use super::json::{Recipient, RecipientState};
use crate::agreement::Agreement;
use crate::words::terminal_safe;
use stead_proto::features::notify::{Channel, RecipientSeen, Secret, Style};
use stead_proto::id::Name;
use stead_proto::state::State;

/// All recipients, by name.
pub(crate) fn recipients(agreement: &Agreement<'_>, state: &State) -> Vec<Recipient> {
    // Only the leader sends notifications.
    let leader = agreement.leader.and_then(|leader| agreement.status_of(leader));
    let seen = |name: &Name| leader?.recipients.iter().find(|seen: &&RecipientSeen| seen.to == *name);
    state
        .site
        .notify
        .iter()
        .map(|(name, channel)| {
            let waiting = state.pending_notifications(name).len();
            let failing = seen(name).and_then(|seen| seen.failing.as_ref());
            let (by, to) = describe_channel(channel);
            Recipient {
                name: name.to_string(),
                by,
                to,
                state: match (waiting, failing) {
                    (0, _) => RecipientState::Told,
                    (_, Some(_)) => RecipientState::Failing,
                    (_, None) => RecipientState::Waiting,
                },
                waiting,
                failing: failing.map(|(why, _)| terminal_safe(why)).filter(|_| waiting > 0),
                failing_ms: failing.map(|(_, ms)| *ms).filter(|_| waiting > 0),
            }
        })
        .collect()
}

/// The channel and the destination, without secrets.
fn describe_channel(channel: &Channel) -> (&'static str, String) {
    match channel {
        Channel::Webhook { url, style } => {
            let by = match style {
                Style::Json => "json",
                Style::Ntfy => "ntfy",
                Style::Slack => "slack",
                Style::Discord => "discord",
                Style::Telegram(_) => "telegram",
            };
            let to = match url {
                Secret::File(path) => path.clone(),
                Secret::Here(url) => host(url).into(),
            };
            (by, terminal_safe(&to))
        }
        Channel::Mail { to, .. } => ("mail", terminal_safe(&to.join(", "))),
    }
}

/// The host of a URL, without credentials.
fn host(url: &str) -> &str {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest);
    let authority = rest.split(['/', '?', '#']).next().unwrap_or_default();
    authority.rsplit_once('@').map_or(authority, |(_, host)| host)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn of_an_address_only_the_host_is_shown() {
        let urls =
            ["https://ntfy.sh/secret", "http://me:pw@10.0.0.1:8080?token=1", "https://hooks.example.org#x"];
        assert_eq!(urls.map(host), ["ntfy.sh", "10.0.0.1:8080", "hooks.example.org"]);
    }
}
