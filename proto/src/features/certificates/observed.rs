//! This server's TLS certificates, for its reports.

use super::renewal::Rank;
use super::seen::{CertificateClaim, CertificateSeen};
use crate::id::Name;
use crate::limits::CERTIFICATE_CLAIM_EVERY;
use crate::mesh::Context;
use alloc::{boxed::Box, collections::BTreeMap, vec::Vec};

#[derive(Debug, Default)]
pub(crate) struct OwnCertificates(BTreeMap<Name, Own>);

#[derive(Debug)]
struct Own {
    seen: CertificateSeen,
    claim: Option<Box<CertificateClaim>>,
}

impl OwnCertificates {
    pub(crate) fn take(
        &mut self,
        context: Context<'_>,
        seen: CertificateSeen,
        claim: Option<Box<CertificateClaim>>,
    ) {
        self.0.retain(|name, _| context.state.site.certificates.contains_key(name));
        self.0.insert(seen.name.clone(), Own { seen, claim });
    }

    pub(crate) fn seen(&self, context: Context<'_>) -> Vec<CertificateSeen> {
        self.needed(context).map(|own| own.seen.clone()).collect()
    }

    /// The claim for the report after `sequence`. A claim is larger than the rest of a report, so most reports have none.
    pub(crate) fn claim(&self, context: Context<'_>, sequence: u64) -> Option<Box<CertificateClaim>> {
        let turn = usize::try_from(sequence % CERTIFICATE_CLAIM_EVERY).ok()?;
        self.needed(context).nth(turn)?.claim.clone()
    }

    fn needed(&self, Context { me, state, .. }: Context<'_>) -> impl Iterator<Item = &Own> {
        let names = state.site.certificates.keys().filter(move |_| Rank::of(state, me).is_some());
        names.filter_map(|name| self.0.get(name))
    }
}
