//! `stead invite` and `stead join`.

use crate::json::{Invited, Joined};
use crate::words::date;

/// A ticket, and what to do with it.
pub(crate) fn invited(invited: &Invited) -> String {
    let Invited { name, role, until_unix_ms, ticket } = invited;
    format!(
        "{name} can join as a {role}, once, until {}. On that server, as root:\n\n    stead join {ticket}\n\nKeep this line secret \
         like a password: any server can join with it. `stead invite {name}` makes a new one, and this one invalid.\n",
        date(*until_unix_ms)
    )
}

/// What is left to do on the new server.
pub(crate) fn joined(joined: &Joined) -> String {
    let Joined { name, id, role, address, directory } = joined;
    format!(
        "Added {name} to the mesh as a {role} (#{id}). The others connect to it at {address}.\n\nNext, start its agent:\n    \
         systemctl enable --now stead\nor, without the systemd unit:\n    stead agent --config {directory}/agent.toml --first-start \
         {directory}/first-start\n"
    )
}
