//! Equivocation: a compromised node sends one peer different reports than the others.

use bytes::Bytes;
use stead_proto::codec;
use stead_proto::id::{ClusterId, NodeId};
use stead_proto::limits::REPORT_FRAME_BYTES_MAX;
use stead_proto::report::Report;
use stead_proto::sign::{SecretKey, Signed};

#[derive(Debug)]
pub struct Equivocator {
    /// The peer that gets the altered reports.
    pub peer: NodeId,
    /// The server's key.
    pub key: SecretKey,
    pub cluster: ClusterId,
}

impl Equivocator {
    /// The altered report, if `to` is the deceived peer.
    #[must_use]
    pub fn shown(&self, to: NodeId, report: &Bytes) -> Option<Bytes> {
        let signed: Signed<Report> = codec::decode(report, REPORT_FRAME_BYTES_MAX).ok()?;
        let report = signed.verify(self.cluster).ok().filter(|_| to == self.peer)?;
        let other = Report { unix_ms: report.unix_ms + 1, ..report };
        let other = self.key.sign(self.cluster, &other).ok()?;
        codec::encode(&other, REPORT_FRAME_BYTES_MAX).ok().map(Bytes::from)
    }
}
