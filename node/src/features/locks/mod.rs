//! Asks providers whether they have locked a server, with the tokens that this node has for other purposes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use stead_proto::features::rebuild::spec::{Account, PROVIDERS};
use stead_proto::id::NodeId;
use stead_proto::mesh::Observation;
use stead_proto::site::Driver;
use stead_proto::state::State;

use crate::features::{Context, blocking};
use crate::servers::{self, Machine};

/// A lock counts when two lists in a row show it, because a snapshot or a migration also locks a machine.
const ASK_EVERY: Duration = Duration::from_secs(600);

/// The locked servers in the last two lists of one account.
#[derive(Debug, Default)]
struct Lists([BTreeSet<NodeId>; 2]);

pub(crate) async fn run(mut context: Context) {
    let (me, mut all, mut told) = (context.me, BTreeMap::<Account, Lists>::new(), BTreeMap::new());
    loop {
        context.state_where(|state| !told.is_empty() || !accounts(state, me).is_empty()).await;
        tokio::time::sleep(ASK_EVERY).await;
        let state = context.states.borrow().clone();
        let accounts = accounts(&state, me);
        all.retain(|account, _| accounts.contains(account));
        for account in accounts {
            let asked = account.clone();
            match blocking(move || servers::list(&asked)).await {
                Ok(machines) => all.entry(account).or_default().add(locked(&state, &machines)),
                Err(why) => tracing::debug!(%why, "cannot ask a provider for locked servers"),
            }
        }
        let lasting = all
            .iter()
            .flat_map(|(account, lists)| lists.lasting().map(|node| (node, account.service.clone())));
        let lasting: BTreeMap<NodeId, String> = lasting.collect();
        if lasting != told {
            told.clone_from(&lasting);
            context.publish(Observation::Locked(lasting)).await;
        }
    }
}

/// The accounts with machines for which `node` has a token.
pub(crate) fn accounts(state: &State, node: NodeId) -> BTreeSet<Account> {
    let (site, name) = (&state.site, state.members.get(&node).map(|member| &member.name));
    let account = |service: &String, token_file: &String, server: &Option<String>| Account {
        service: service.clone(),
        token_file: token_file.clone(),
        server: server.clone(),
    };
    let fence = site.fence.iter().filter(|policy| policy.by.iter().any(|by| Some(by) == name));
    let mut all = BTreeSet::from_iter(
        fence
            .flat_map(|policy| &policy.steps)
            .map(|step| account(&step.service, &step.token_file, &step.server)),
    );
    for spec in site.endpoints.values().filter(|_| state.has_tokens(node)) {
        if let Driver::FloatingIp(it) = &spec.driver {
            all.insert(account(&it.service, &it.token_file, &it.server));
        }
    }
    all.extend(builder_accounts(state, node).cloned());
    all.retain(|account| PROVIDERS.contains(&account.service.as_str()));
    all
}

/// The accounts at which `node` creates servers. None, unless it is the builder.
fn builder_accounts(state: &State, node: NodeId) -> impl Iterator<Item = &Account> {
    let policy = state.site.rebuild.as_ref().filter(|_| state.builder() == Some(node));
    policy.into_iter().flat_map(|policy| policy.accounts())
}

fn locked(state: &State, machines: &[Machine]) -> BTreeSet<NodeId> {
    let addresses = BTreeSet::from_iter(
        machines.iter().filter(|machine| machine.is_locked).flat_map(|machine| &machine.addresses),
    );
    let members = state.members.values();
    members
        .filter(|member| member.addresses.iter().any(|at| addresses.contains(&at.ip().to_canonical())))
        .map(|member| member.id)
        .collect()
}

impl Lists {
    fn add(&mut self, locked: BTreeSet<NodeId>) {
        let [before, last] = &mut self.0;
        *before = std::mem::replace(last, locked);
    }

    fn lasting(&self) -> impl Iterator<Item = NodeId> {
        let [before, last] = &self.0;
        before.intersection(last).copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_counts_from_its_second_list_until_it_is_gone() {
        let mut lists = Lists::default();
        let lasting = [&[1][..], &[], &[1], &[1, 2], &[2]].map(|locked| {
            lists.add(locked.iter().copied().map(NodeId).collect());
            Vec::from_iter(lists.lasting().map(|node| node.0))
        });
        assert_eq!(lasting, [vec![], vec![], vec![], vec![1], vec![2]]);
    }
}
