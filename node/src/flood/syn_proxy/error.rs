//! Warnings and errors of the SYN proxy.
//!
//! **Invariant.** Each message states the consequence and the remedy.

use super::{
    cookies::CookieWarning,
    rules::{BYPASS_MAX, TABLE},
};
use crate::kernel::NftError;
use crate::nft;
use crate::sock_diag::DiagError;
use std::{fmt, io};

/// The consequence of running without the proxy.
const COOKIES_ONLY: &str = "SYN cookies alone handle a flood: visitors get in, but every SYN loads the listener, and visitors \
     without TCP timestamps lose window scaling and SACK";

/// A warning about this host for the operator.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProxyWarning {
    Cookies(CookieWarning),
    /// The SYN proxy is unavailable.
    NoProxy {
        why: NftError,
    },
    /// An earlier agent exited with the proxy on. It is now off.
    Abandoned {
        /// How many addresses and ports it guarded.
        guarded: usize,
    },
}

impl fmt::Display for ProxyWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Cookies(warning) => warning.fmt(f),
            Self::NoProxy { why } => write!(f, "{}; {COOKIES_ONLY}", no_proxy(why)),
            Self::Abandoned { guarded } => write!(
                f,
                "an earlier agent left the SYN proxy on for {guarded} addresses and ports; it is now \
                 off, and turns on again if the flood continues"
            ),
        }
    }
}

impl ProxyWarning {
    /// The consequence of a missing feature, and the remedy.
    pub(crate) fn fallback_reason(&self) -> Option<(&'static str, String)> {
        match self {
            Self::NoProxy { why } => Some((COOKIES_ONLY, no_proxy(why))),
            Self::Cookies(warning) => Some(("", warning.to_string())),
            Self::Abandoned { .. } => None,
        }
    }
}

fn no_proxy(why: &NftError) -> String {
    match why {
        NftError::Missing => why.to_string(),
        NftError::Timeout => nft::TRIED_AGAIN.into(),
        NftError::Refused(_) => {
            format!("no synproxy ({why}): needs a kernel with CONFIG_NFT_SYNPROXY (`modprobe nft_synproxy`)")
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SynProxyError {
    #[error("the SYN proxy has no address and port to protect; set ports for the endpoint's services")]
    Nothing,
    #[error("{0} addresses and ports are too many for the SYN proxy; {COOKIES_ONLY}")]
    TooMany(usize),
    #[error(
        "the SYN proxy stays off: {0} connections are open and it can preserve only {BYPASS_MAX}; {COOKIES_ONLY}"
    )]
    Crowded(usize),
    /// The kernel or nft has no synproxy.
    #[error("{why}; {COOKIES_ONLY}", why = no_proxy(.0))]
    NoProxy(NftError),
    /// A firewall drops the visitors' ACKs before they reach the proxy.
    #[error(
        "the SYN proxy was turned off because no ACK reached it: a firewall rule drops unknown ACKs \
         before the input hook. In `nft list ruleset`, find `ct state invalid drop` or `new` without SYN \
         at prerouting, and exempt the endpoint's ports; {COOKIES_ONLY}"
    )]
    Starved,
    /// The proxy answers no SYN of one address family.
    #[error(
        "the SYN proxy answers no SYN over {family}, so it is off for {family} until the agent restarts. \
         The kernel drops SYNs whose checksum the network card did not verify (IPv6, up to at least \
         Linux 6.18): check rx-checksumming in `ethtool -k`; {COOKIES_ONLY}"
    )]
    Mute {
        /// `IPv4` or `IPv6`.
        family: &'static str,
    },
    #[error("cannot list the open connections for the SYN proxy: {0}")]
    Connections(#[from] DiagError),
    #[error("nft failed ({0}), so the SYN proxy is unchanged: see `nft list table {TABLE}`")]
    Nft(NftError),
    #[error("cannot restore net.ipv4.tcp_syncookies to 0 ({0}); it stays 1, which is harmless")]
    Cookies(io::Error),
}
