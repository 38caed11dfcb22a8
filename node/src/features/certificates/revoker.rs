//! Stores the certificates that the servers report, and revokes those of an isolated server.
//!
//! Every server asks the CA in its turn, so no single one has to be alive or honest.
//!
//! **Invariant.** A certificate counts as a node's only if its key has signed that node's ID.

use std::sync::Arc;
use std::time::Instant;

use base64ct::{Base64UrlUnpadded, Encoding as _};
use serde::{Deserialize, Serialize};
use serde_json::json;
use stead_proto::features::certificates::renewal::Backoff;
use stead_proto::features::certificates::revocation::{Owned, Register};
use stead_proto::features::certificates::seen::CertificateClaim;
use stead_proto::id::NodeId;
use stead_proto::roster::bounded_text;
use tokio::sync::broadcast;

use super::account::{Account, base64};
use super::acme::Ca;
use super::error::Error;
use super::files;
use super::job::Job;
use super::order::Client;
use super::x509::Leaf;
use crate::base::clock;
use crate::base::text::hex;
use crate::log_events;

const REGISTER: &str = "peers.json";
/// Between the attempts of two servers.
const STAGGER_S: u64 = 5;
/// A CA that still refuses after this many attempts, which take a day, did not issue the certificate.
const REFUSALS_MAX: u32 = 9;

#[derive(Serialize, Deserialize)]
struct Stored {
    node: NodeId,
    /// In base64.
    leaf: String,
    is_isolated: bool,
}

pub(super) struct Revoker<'a> {
    job: &'a Job,
    claims: broadcast::Receiver<(NodeId, Arc<CertificateClaim>)>,
    register: Register,
    on_disk: Register,
    /// Since when a revocation is due, and the pause in seconds since then.
    due: Option<(Instant, Backoff)>,
}

impl<'a> Revoker<'a> {
    pub(super) fn new(job: &'a Job) -> Self {
        let mut register = Register::default();
        for Stored { node, leaf, is_isolated } in files::load::<Vec<Stored>>(&job.data_file(REGISTER)) {
            let der = Base64UrlUnpadded::decode_vec(&leaf).unwrap_or_default();
            if let Some(leaf) = Leaf::parse(&der) {
                register.add(Owned { is_isolated, ..owned(node, leaf, der) });
            }
        }
        Self { job, claims: job.claims.0.subscribe(), on_disk: register.clone(), register, due: None }
    }

    pub(super) fn step(&mut self) {
        let (Some(rank), state) = (self.job.rank(), self.job.state()) else { return };
        self.take_claims();
        self.job.isolated.borrow().iter().for_each(|node| self.register.isolate(*node));
        let is_removed = |node| node <= state.node_id_max && !state.members.contains_key(&node);
        self.register.prune(clock::unix_ms() / 1_000, is_removed);
        self.save();
        if self.register.due().next().is_none() {
            self.due = None;
            self.job.revocation_error.send_replace(None);
            return;
        }
        let first = Backoff { wait_s: rank.place * STAGGER_S, ..Backoff::default() };
        let (since, backoff) = *self.due.get_or_insert((Instant::now(), first));
        if backoff.is_over(since.elapsed().as_secs()) {
            let retry_after_s = self.revoke_all(backoff.failures);
            self.due = Some((since, backoff.failed(since.elapsed().as_secs(), retry_after_s)));
        }
    }

    fn take_claims(&mut self) {
        for _ in 0..self.claims.len() {
            let Ok((node, claim)) = self.claims.try_recv() else { continue };
            if claim.name != self.job.name || !self.register.accepts(node, &claim.leaf) {
                continue;
            }
            let statement = CertificateClaim::statement(self.job.cluster(), node);
            match Leaf::parse(&claim.leaf).filter(|leaf| leaf.has_signed(statement.as_bytes(), &claim.proof))
            {
                Some(leaf) => self.register.add(owned(node, leaf, claim.leaf.clone())),
                None => tracing::debug!(%node, "a peer reports a certificate without having its key"),
            }
        }
    }

    fn save(&mut self) {
        if self.register == self.on_disk {
            return;
        }
        let stored = |owned: &Owned| Stored {
            node: owned.node,
            leaf: base64(&owned.leaf),
            is_isolated: owned.is_isolated,
        };
        match files::store(
            &self.job.data_file(REGISTER),
            &self.register.iter().map(stored).collect::<Vec<_>>(),
        ) {
            Ok(()) => self.on_disk = self.register.clone(),
            Err(error) => tracing::debug!(%error, "cannot store the certificates of the peers"),
        }
    }

    /// Returns the pause that the CA asks for.
    fn revoke_all(&mut self, failures: u32) -> u64 {
        let mut retry_after_s = 0;
        for owned in self.register.due().cloned().collect::<Vec<_>>() {
            let Err(error) = self.revoke(&owned) else {
                self.register.forget(&owned);
                continue;
            };
            let (certificate, node) = (&self.job.name, self.job.state().name_of(owned.node));
            let why =
                bounded_text(&format!("cannot revoke the certificate {certificate} of {node}: {error}"));
            let gives_up = error.is_final() && failures >= REFUSALS_MAX;
            tracing::warn!(
                event = %log_events::CERTIFICATE_FAILED,
                %certificate, serial = hex(&owned.serial), why, gives_up, "an isolated server may still have a valid certificate"
            );
            if gives_up {
                self.register.forget(&owned);
            }
            self.job.revocation_error.send_replace(Some(why));
            retry_after_s = retry_after_s.max(error.retry_after_s());
        }
        retry_after_s
    }

    fn revoke(&self, owned: &Owned) -> Result<(), Error> {
        let job = self.job;
        let mut ca = Ca::connect(&job.spec)?;
        if owned.expires_s < ca.clock.now_s() {
            return Ok(());
        }
        let account = |node| job.account_of(node);
        match ca.find(account(owned.node)?).and_then(|owner| request_revocation(&mut ca, &owner, owned)) {
            // The server has another token, or has closed its account. Any account that controls the names may
            // revoke too (RFC 8555 §7.6).
            Err(error) if error.is_final() => {
                let account = ca.register(account(job.context.me)?)?;
                let challenges_file = job.data_file("revocation-challenges.json");
                let mut client = Client { job, ca: &mut ca, account, challenges_file };
                let order = client.begin(&job.spec.names, None)?;
                client.authorize(&order)?;
                request_revocation(client.ca, &client.account, owned)?;
            }
            result => result?,
        }
        tracing::info!(
            event = %log_events::CERTIFICATE_REVOKED,
            certificate = %job.name, node = %owned.node, serial = hex(&owned.serial), "the certificate of an isolated server is revoked"
        );
        Ok(())
    }
}

fn owned(node: NodeId, leaf: Leaf, der: Vec<u8>) -> Owned {
    Owned { node, serial: leaf.serial, expires_s: leaf.lifetime.until_s, leaf: der, is_isolated: false }
}

fn request_revocation(ca: &mut Ca, account: &Account, owned: &Owned) -> Result<(), Error> {
    match ca.post(account, &ca.url("/revokeCert")?, Some(&json!({ "certificate": base64(&owned.leaf) }))) {
        Err(error) if error.is("alreadyRevoked") => Ok(()),
        reply => reply.map(drop),
    }
}
