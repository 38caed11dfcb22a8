//! Puts this node's TLS certificates into its reports.

use super::Mesh;
use crate::certificates::renewal::Rank;
use crate::limits::CERTIFICATE_CLAIM_EVERY;
use crate::report::certificates::{CertificateClaim, CertificateSeen};
use alloc::{boxed::Box, vec::Vec};

impl Mesh {
    pub(super) fn take_certificate(&mut self, seen: CertificateSeen, claim: Option<Box<CertificateClaim>>) {
        self.certificates.retain(|name, _| self.state.site.certificates.contains_key(name));
        self.certificates.insert(seen.name.clone(), (seen, claim));
        self.reporter.expedite();
    }

    pub(super) fn certificates_seen(&self) -> Vec<CertificateSeen> {
        self.needed_certificates().map(|(seen, _)| seen.clone()).collect()
    }

    /// A claim is larger than the rest of a report, so most reports have none.
    pub(super) fn certificate_claim(&self, sequence: u64) -> Option<Box<CertificateClaim>> {
        let turn = usize::try_from(sequence % CERTIFICATE_CLAIM_EVERY).ok()?;
        self.needed_certificates().nth(turn)?.1.clone()
    }

    fn needed_certificates(&self) -> impl Iterator<Item = &(CertificateSeen, Option<Box<CertificateClaim>>)> {
        let names = self.state.site.certificates.keys().filter(|_| Rank::of(&self.state, self.me).is_some());
        names.filter_map(|name| self.certificates.get(name))
    }
}
