//! A report with a valid signature, in the form in which a node keeps it.

use super::{Report, link};
use crate::id::ClusterId;
use crate::sign::{SignError, Signed};
use alloc::sync::Arc;

/// A report that its signer has signed for one mesh. Whether that signer may be trusted is not known yet.
#[derive(Debug)]
pub struct VerifiedReport {
    pub(crate) cluster: ClusterId,
    pub(crate) report: Arc<Report>,
    pub(crate) signed: Arc<Signed<Report>>,
    /// See [`link`].
    pub(crate) link: [u8; 32],
}

impl VerifiedReport {
    /// # Errors
    /// As [`Signed::verify`].
    pub fn new(cluster: ClusterId, signed: Signed<Report>) -> Result<Self, SignError> {
        let report = signed.verify(cluster)?.into();
        Ok(Self { cluster, report, link: link(&signed), signed: signed.into() })
    }
}
