//! `stead accept`: confirms that the operator, not an attacker, changed a node's SSH host key.

use super::shared::change::{confirm, finish, order};
use super::shared::lookup::no_such_node;
use super::shared::session::{Session, settled_state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use clap::Args;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;
use stead_proto::outside::HostKey;

/// Confirm that you changed a server's SSH host key
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
The servers check each other's SSH host keys and remember the first one that they see. A different key may mean that an attacker
controls the server. Until you accept it, that server cannot lead, and serves only if no other server can. Compare the key first, on
the server's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub

Examples:
  stead accept b                          # shows both keys, and asks
  stead accept b --host-key SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU")]
pub(super) struct AcceptArgs {
    /// The server
    node: Name,
    /// The new key [default: the one that the other servers see]
    #[arg(long, value_name = "FINGERPRINT")]
    host_key: Option<HostKey>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(super) async fn run(session: &Session, args: &AcceptArgs) -> Result<Exit, Failure> {
    let AcceptArgs { ref node, host_key: given, yes } = *args;
    session.submitter()?;
    let answers = session.ask().await;
    let (id, known, key) = {
        let agreement = Agreement::of(&answers);
        let state = settled_state(&agreement)?;
        let member = state.member_named(node.as_str()).ok_or_else(|| no_such_node(state, node))?;
        let key = match given {
            Some(key) => key,
            None => observed_key(&agreement, node, member.id)?,
        };
        (member.id, state.host_keys.get(&member.id).copied(), key)
    };
    if known == Some(key) {
        return Err(Failure::Failed(format!(
            "{key} is the host key that the mesh already expects from {node}. Nothing was changed."
        )));
    }
    let was = known.map_or_else(|| "none was known before".into(), |known| format!("it was {known}"));
    let question = format!(
        "The mesh will expect the SSH host key {key} from {node} ({was}). First compare it on the \
         server's console with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`."
    );
    confirm(&question, yes).await?;
    let text = format!(
        "the mesh now expects the host key {key} from {node}; within ten minutes the server may lead and serve again"
    );
    let done = order(session, Act::AcceptHostKey { node: id, key }, &answers, text).await?;
    finish(session, &done)
}

/// The host key that the other nodes observe. Fails if they observe none, or several.
fn observed_key(agreement: &Agreement<'_>, name: &Name, node: NodeId) -> Result<HostKey, Failure> {
    let statuses =
        agreement.answers.keys().filter(|other| **other != node).filter_map(|id| agreement.status_of(*id));
    let reach = statuses.flat_map(|status| &status.own.reach).filter(|(peer, _)| *peer == node);
    let mut seen: Vec<HostKey> = reach.filter_map(|(_, reach)| reach.host_key()).collect();
    seen.sort_unstable();
    seen.dedup();
    match seen[..] {
        [key] => Ok(key),
        [] => Err(Failure::Failed(format!(
            "no other server sees a host key of {name}. Check that they can reach its SSH server on the port in `[watch]` of \
             site.toml, or give the key with --host-key"
        ))),
        [..] => {
            let all: Vec<String> = seen.iter().map(ToString::to_string).collect();
            Err(Failure::Failed(format!(
                "the other servers see different host keys of {name}: {}. Give the right one with --host-key",
                all.join(", ")
            )))
        }
    }
}
