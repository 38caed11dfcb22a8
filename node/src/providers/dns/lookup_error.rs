//! Why name servers could not be found, or asked.

use std::io;
use std::net::SocketAddr;

use domain::base::iana::Rcode;
use domain::base::name::FromStrError;
use domain::base::wire::ParseError;

use crate::api::Failure;

#[derive(Debug, thiserror::Error)]
pub enum LookupError {
    #[error("{text:?} is not a valid domain name: {source}")]
    Name { text: String, source: FromStrError },
    #[error("{0} lists no resolver")]
    NoResolver(&'static str),
    #[error("{server}: {source}")]
    Unreachable { server: SocketAddr, source: io::Error },
    #[error("response code {0}")]
    Code(Rcode),
    #[error(transparent)]
    Malformed(#[from] ParseError),
    #[error("{0} has no NS records for this zone")]
    NoDelegation(SocketAddr),
    #[error("cannot find the name servers of {zone}: {source}")]
    NoServers { zone: String, source: Box<Self> },
    /// The name of the endpoint is a CNAME.
    #[error(transparent)]
    HostIsAlias(Failure),
    #[error("{host} is an alias for {other}: delete that CNAME record")]
    ChallengeIsAlias { host: String, other: String },
}
