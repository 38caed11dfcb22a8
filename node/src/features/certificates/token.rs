//! The uses of a certificate's DNS token: by this server if it has the token, and otherwise by the token server.
//!
//! **Invariant.** The token server changes only challenges of the site's certificates. No server can delete another's, or use up the DNS
//! service's quota, which a takeover needs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use base64ct::{Base64UrlUnpadded, Encoding as _};
use stead_proto::admin::{Answer, Request};
use stead_proto::id::{Name, NodeId};
use stead_proto::site::tokens::TokenUse;
use stead_proto::site::values::Secret;
use stead_proto::state::State;

use super::account::{Account, base64, derive_secret};
use super::error::Error;
use super::job::Job;
use crate::api::Failure;
use crate::dns::{Challenge, TextChange};

/// A server may change each of the site's challenges so often in this time. An order needs two changes, and one more every two minutes.
const CHANGES_MAX: usize = 20;
const CHANGES_COUNT_FOR: Duration = Duration::from_secs(3_600);

/// On the token server: the recent changes of challenges by each server.
#[derive(Clone, Debug, Default)]
pub(crate) struct TokenUses(Arc<Mutex<BTreeMap<NodeId, Changes>>>);

/// When each was made, and its value.
type Changes = Vec<(Instant, String)>;

impl TokenUses {
    /// Uses the token for `peer`. Blocks.
    pub(crate) fn grant(
        &self,
        state: &State,
        peer: NodeId,
        certificate: &Name,
        wanted: TokenUse,
    ) -> Result<Option<Secret>, Failure> {
        if let Some(why) = self.refusal(state, peer, certificate, &wanted) {
            return Err(Failure::Refused(why.into()));
        }
        carry_out(state, certificate, wanted)
    }

    fn refusal(
        &self,
        state: &State,
        peer: NodeId,
        certificate: &Name,
        wanted: &TokenUse,
    ) -> Option<&'static str> {
        if !state.permits_token_use(peer, certificate, wanted) {
            return Some("this server may not use the token for that");
        }
        let TokenUse::Challenge { value, .. } = wanted else { return None };
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.values_mut().for_each(|changes| changes.retain(|(at, _)| at.elapsed() < CHANGES_COUNT_FOR));
        if all.iter().any(|(node, changes)| *node != peer && changes.iter().any(|(_, other)| other == value))
        {
            return Some("that is another server's challenge");
        }
        let (names, changes) = (
            state.site.certificates.values().map(|spec| spec.names.len()).sum::<usize>(),
            all.entry(peer).or_default(),
        );
        if changes.len() >= CHANGES_MAX * names {
            return Some("this server has asked too often in the last hour");
        }
        changes.push((Instant::now(), value.clone()));
        None
    }
}

impl Job {
    pub(super) fn account_of(&self, node: NodeId) -> Result<Account, Error> {
        let secret =
            self.use_token(TokenUse::Account(node)).map_err(|failure| Error::Token(failure.to_string()))?;
        let Some(Secret::Here(text)) = secret else { return Err(Error::Key) };
        Account::of(&Base64UrlUnpadded::decode_vec(&text).map_err(|_| Error::Key)?)
    }

    /// Both changes can be repeated.
    pub(super) fn change_challenge(
        &self,
        Challenge { host, value }: &Challenge,
        change: TextChange,
    ) -> Result<(), Failure> {
        self.use_token(TokenUse::Challenge {
            host: host.clone(),
            value: value.clone(),
            is_wanted: change == TextChange::Add,
        })
        .map(drop)
    }

    fn use_token(&self, wanted: TokenUse) -> Result<Option<Secret>, Failure> {
        let state = self.state();
        let Some(tokens) = state.site.tokens.as_ref().filter(|_| !state.has_tokens(self.context.me)) else {
            return carry_out(&state, &self.name, wanted);
        };
        let failed = |why: &str| Failure::Transient(format!("{} has the token, and fails: {why}", tokens.on));
        let server = state.token_server().ok_or_else(|| failed("it is no member"))?;
        let answer =
            self.runtime.block_on((self.context.ask)(server, Request::UseToken(self.name.clone(), wanted)));
        if let Answer::Unavailable { why, .. } = &answer {
            return Err(failed(why));
        }
        if let Answer::TokenUsed(secret) = answer {
            Ok(secret)
        } else {
            Err(failed("its answer does not fit"))
        }
    }
}

fn carry_out(state: &State, certificate: &Name, wanted: TokenUse) -> Result<Option<Secret>, Failure> {
    let dns = &state
        .site
        .certificates
        .get(certificate)
        .ok_or_else(|| Failure::Refused("the certificate has left the site".into()))?
        .dns;
    match wanted {
        TokenUse::Account(node) => {
            let secret = derive_secret(&dns.token_file, state.cluster, node)
                .map_err(|error| Failure::Refused(error.to_string()))?;
            Ok(Some(Secret::Here(base64(secret))))
        }
        TokenUse::Challenge { host, value, is_wanted } => Challenge { host, value }
            .change(dns, if is_wanted { TextChange::Add } else { TextChange::Delete })
            .map(|()| None),
    }
}
