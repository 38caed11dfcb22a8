//! Notices what is taken from this server's accounts, and applies what was taken on its peers.

use std::ops::RangeInclusive;

use stead_proto::features::integrity::baseline::{ChangeKind, FileChange};
use stead_proto::features::integrity::logins::Session;
use stead_proto::features::restrictions::accounts::{Edit, Revocation, losses, surplus};
use stead_proto::features::restrictions::{Credential, Operator, Order};
use stead_proto::id::NodeId;
use stead_proto::report::inspection::Gap;
use stead_proto::state::State;

use super::Keeper;
use crate::base::clock;
use crate::features::restrictions::accounts::Users;
use crate::features::restrictions::following::Round;
use crate::features::restrictions::{Error, operator, orders};
use crate::host::sshd_journal;
use crate::log_events;

/// The end of a login reaches the journal within this time.
const JOURNAL_LAG_MS: u64 = 1_000;
const REVOCATIONS_MAX: usize = 128;

impl Keeper {
    /// Only what happens where the operator works counts: on the first server, and on the holder. Blocks.
    pub(super) fn notice_revocations(&mut self, round: &Round, users: &Users) {
        let accounts = users.accounts();
        // The files could not be read.
        if !accounts.contains_key("root") {
            return;
        }
        let mut lost = losses(self.store.accounts.as_ref().unwrap_or(&accounts), &accounts);
        if !round.is_holder && round.first != round.me {
            lost.clear();
        }
        let mut sessions = None;
        let mut noticed = Vec::new();
        for (user, loss) in lost {
            let (item, unix_ms) = users.item_and_time(&self.root, &user, &loss);
            if clock::unix_ms().abs_diff(unix_ms) < JOURNAL_LAG_MS {
                return;
            }
            let sessions = sessions.get_or_insert_with(|| sshd_journal::sessions(&self.root));
            let is_by_operator = is_by_operator(&round.state, round.me, item, unix_ms, sessions);
            noticed.push(Revocation { user, loss, unix_ms, is_by_operator });
        }
        let revocations = &mut self.store.revocations;
        revocations.retain(|revocation| revocation.holds_in(&accounts));
        revocations.extend(noticed);
        revocations.drain(..revocations.len().saturating_sub(REVOCATIONS_MAX));
        self.store.accounts = Some(accounts);
    }

    /// Returns what still opens this server. Blocks.
    pub(super) fn apply_revocations(
        &mut self,
        round: &Round,
        users: &Users,
        operator: &Operator,
    ) -> Result<Vec<Gap>, Error> {
        let (state, own_name) = (&round.state, round.state.name_of(round.me));
        let first_surplus = self.first_surplus(round, users, operator);
        let mut edits = first_surplus.clone().unwrap_or_default();
        let mut gaps = Vec::new();
        let mut settled = Vec::new();
        let mut locking_since = None;
        for (peer, published) in round.peers.iter().filter(|(peer, _)| state.is_server(**peer)) {
            for revocation in published.revocations.iter().take(REVOCATIONS_MAX) {
                let Revocation { user, loss, .. } = revocation;
                let actions = users.account(user).map(|account| loss.actions(account)).unwrap_or_default();
                let wanted =
                    Vec::from_iter(actions.into_iter().map(|action| Edit { user: user.clone(), action }));
                if wanted.is_empty() || self.store.settled.contains(revocation) {
                    settled.push(revocation.clone());
                    continue;
                }
                let start =
                    format!("{own_name} still has {loss} of {user}, which {} has not", state.name_of(*peer));
                if !revocation.is_by_operator || round.suspects.contains(peer) {
                    gaps.push(Gap::MoreOpen(format!(
                        "{start}. stead cannot tell that you have removed it, in a login with an accepted key. If you have, do the same on {own_name}."
                    )));
                    continue;
                }
                let (locking, harmless): (Vec<_>, Vec<_>) =
                    wanted.into_iter().partition(|edit| edit.locks_out(operator));
                if !locking.is_empty() {
                    locking_since = Some(revocation.unix_ms);
                    gaps.push(Gap::MoreOpen(format!(
                        "{start}. That is how you log in to {own_name}, so stead leaves it. Log in there with another key, or do the same there."
                    )));
                }
                edits.extend(harmless);
            }
        }
        // A peer that does not answer may have some of the earlier ones.
        self.store.settled.retain(|revocation| !settled.contains(revocation));
        self.store.settled.extend(settled);
        self.store.settled.drain(..self.store.settled.len().saturating_sub(4 * REVOCATIONS_MAX));

        if !edits.is_empty() {
            self.edit_accounts(users, edits)?;
        }
        self.store.has_compared_accounts |= first_surplus.is_some();
        if operator.credential == Credential::Password {
            locking_since.get_or_insert(0);
        }
        if let Some(unix_ms) = locking_since.filter(|_| round.is_thorough)
            && let Some(newer) =
                operator::with_other_key(&self.root, users, &round.peer_addresses, operator, unix_ms)
        {
            self.store.lasting.operator = Some(newer);
        }
        Ok(gaps)
    }

    /// The edits of the one comparison with the first server, if that is due. They catch up on what was revoked before an agent looked.
    fn first_surplus(&self, round: &Round, users: &Users, operator: &Operator) -> Option<Vec<Edit>> {
        let first = round.trusted_first()?.accounts.as_ref().filter(|_| !self.store.has_compared_accounts)?;
        // A first server that has joined later has got its accounts from this one, perhaps without their keys.
        if round.first > round.me {
            return Some(Vec::new());
        }
        let mut edits = Vec::new();
        for (user, loss) in surplus(&users.accounts(), first, operator) {
            let actions = users.account(&user).map(|account| loss.actions(account)).unwrap_or_default();
            edits.extend(actions.into_iter().map(|action| Edit { user: user.clone(), action }));
        }
        Some(edits)
    }

    fn edit_accounts(&mut self, users: &Users, edits: Vec<Edit>) -> Result<(), Error> {
        self.announce(users.items_after(&self.root, &edits))?;
        let edited = orders::give::<()>(&Order::EditAccounts(edits.clone()), &self.context.run_dir);
        // These are no revocations of this server.
        self.store.accounts = Some(self.users().accounts());
        edited?;
        for Edit { user, action } in edits {
            tracing::info!(event = %log_events::RESTRICTIONS_CHANGED, user, ?action, "took from an account what another server has revoked");
        }
        Ok(())
    }
}

/// Whether the operator was logged in as an administrator at some moment of `unix_ms`. Blocks.
pub(super) fn was_operator_there(
    state: &State,
    me: NodeId,
    unix_ms: &RangeInclusive<u64>,
    sessions: &[Session],
) -> bool {
    let starts =
        sessions.iter().map(|session| *session.unix_ms.start()).filter(|start| unix_ms.contains(start));
    starts.chain([*unix_ms.start()]).any(|moment| is_by_operator(state, me, String::new(), moment, sessions))
}

fn is_by_operator(state: &State, me: NodeId, item: String, unix_ms: u64, sessions: &[Session]) -> bool {
    let change =
        FileChange { name: item, kind: ChangeKind::Removed, now: None, unix_ms, grants_access: false };
    state.baselines.of.get(&me).is_some_and(|baseline| baseline.is_made_by_operator(&change, sessions))
}
