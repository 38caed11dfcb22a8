//! `stead remove NODE --wipe`: deletes what `stead deploy` installed, after the node is removed.
//!
//! **Invariant.** The server is identified by its node key. Nothing is deleted if that key belongs to another
//! node or to a current member. The key is deleted last, so an interrupted wipe can be run again.

use super::RemoveArgs;
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::Output;
use crate::progress;
use serde::Serialize;
use stead_deploy::servers::steps::{self, Lock};
use stead_deploy::servers::{Host, Ssh, Survey};
use stead_proto::id::{Name, PublicKey};
use stead_proto::roster::Member;
use stead_proto::state::State;

/// `remove --wipe`: stead was deleted from a server.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Wiped {
    /// The removed node's name.
    node: String,
    /// The ssh destination.
    destination: String,
}

impl Document for Wiped {
    const KIND: &'static str = "wiped";
}

/// A server that is to be wiped.
pub(super) struct Server {
    host: Host,
    /// `None` if the server is already wiped.
    key: Option<PublicKey>,
    _lock: Lock,
}

impl Server {
    /// With `--wipe`, connects to the server and reads its public key.
    pub(super) async fn reach(args: &RemoveArgs) -> Result<Option<Self>, Failure> {
        let Some(destination) = &args.wipe else { return Ok(None) };
        let destination = if destination.is_empty() { args.node.as_str() } else { destination };
        let ssh = Ssh::new(&args.ssh).map_err(|error| {
            Failure::Failed(format!(
                "cannot create a directory for ssh sockets: {error}. Nothing was changed."
            ))
        })?;
        let reached = async {
            let mut host = Host::connect(ssh, destination).await?;
            if Survey::of(&host).await?.needs_sudo() {
                host.use_sudo();
            }
            let lock = steps::lock(&host).await?;
            let key = steps::existing_key(&host).await?;
            Ok(Self { host, key, _lock: lock })
        };
        let reached = progress::during(&format!("connecting to {destination}"), reached).await;
        reached.map(Some).map_err(|error: stead_deploy::servers::RemoteError| {
            Failure::Failed(format!("{error}\nNothing was changed."))
        })
    }

    /// A sentence for the confirmation prompt.
    pub(super) fn question(&self) -> String {
        format!(
            "The agent on {} will be deleted, with its systemd unit, key, configuration and data.",
            self.host.destination()
        )
    }

    /// Fails if the server is not the node to remove.
    pub(super) fn check(&self, state: &State, node: &Name, member: Option<&Member>) -> Result<(), Failure> {
        check(state, node, member, self.key, self.host.destination())
    }

    pub(super) async fn wipe(self, node: &Name, output: &Output) -> Result<Exit, Failure> {
        let destination = self.host.destination().to_string();
        let wiped = progress::during(&format!("wiping {destination}"), steps::wipe(&self.host)).await;
        wiped.map_err(|error| {
            Failure::Failed(format!(
                "{error}\n{node} was removed from the mesh. Run the same command again to delete its data"
            ))
        })?;
        output.document(&Wiped { node: node.to_string(), destination }, render)?;
        Ok(Exit::Ok)
    }
}

fn check(
    state: &State,
    node: &Name,
    member: Option<&Member>,
    key: Option<PublicKey>,
    destination: &str,
) -> Result<(), Failure> {
    let Some(key) = key else { return Ok(()) };
    let refused = |why: String| Err(Failure::Failed(format!("{destination} {why}. Nothing was changed.")));
    match (state.members.values().find(|member| member.key == key), member) {
        (Some(found), _) if found.name == *node => Ok(()),
        (Some(other), _) => refused(format!("is {}, which belongs to the mesh", other.name)),
        (None, Some(_)) => refused(format!("is not {node}: it has another key")),
        (None, None) if state.former_keys.contains(&key) => Ok(()),
        (None, None) => refused("has a key that never belonged to this mesh".into()),
    }
}

fn render(wiped: &Wiped) -> String {
    format!("Deleted stead, its key and its data on {} ({}).\n", wiped.destination, wiped.node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::agreement::Agreement;
    use crate::sample;

    #[test]
    fn only_the_server_of_a_node_that_leaves_or_has_left_is_wiped() {
        let answers = sample::healthy();
        let mut state = Agreement::of(&answers).state().unwrap().clone();
        let members: Vec<Member> = state.members.values().cloned().collect();
        let (a, b) = (&members[0], &members[1]);
        let (former, unknown) = (PublicKey([77; 32]), PublicKey([78; 32]));
        state.former_keys.push(former);
        let gone: Name = "gone".parse().unwrap();
        let check = |node, member, key| check(&state, node, member, key, "root@x");
        assert_eq!(check(&b.name, Some(b), Some(b.key)), Ok(()));
        assert_eq!(check(&b.name, Some(b), None), Ok(()));
        assert_eq!(check(&gone, None, Some(former)), Ok(()));
        assert_eq!(check(&gone, None, None), Ok(()));
        insta::assert_snapshot!(check(&b.name, Some(b), Some(a.key)).unwrap_err(), @"root@x is a, which belongs to the mesh. Nothing was changed.");
        insta::assert_snapshot!(check(&b.name, Some(b), Some(former)).unwrap_err(), @"root@x is not b: it has another key. Nothing was changed.");
        insta::assert_snapshot!(check(&gone, None, Some(b.key)).unwrap_err(), @"root@x is b, which belongs to the mesh. Nothing was changed.");
        insta::assert_snapshot!(check(&gone, None, Some(unknown)).unwrap_err(), @"root@x has a key that never belonged to this mesh. Nothing was changed.");
    }
}
