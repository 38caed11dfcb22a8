//! The defence against an inbound SYN flood (the nft table `stead_shield`).
//!
//! - [`cookies`]: SYN cookies, which are always on.
//! - [`queues`]: how full the listeners' accept queues are.
//! - [`proxy`]: an nft SYNPROXY in front of the endpoint's ports during a flood.
//! - [`rules`]: its ruleset, as text.
//!
//! Cookies are enough as long as the listener has time to answer the flood. The proxy answers earlier, and
//! only completed handshakes reach the listener. But a proxied connection needs sequence number translation
//! for its whole life (see [`proxy`]), and a visitor whose final ACK is lost may hang (see [`rules`]). So the
//! proxy is only for floods that cookies cannot handle.
//!
//! **Invariant.** Turning the proxy on or off breaks no existing connection or firewall rule. The only sysctl
//! changed is `tcp_syncookies`, which is restored.
//!
//! Deliberately absent: when to turn it on (`stead_proto::detect`'s inbound alarm), and rate limits by source
//! (floods spoof it).

pub mod cookies;
mod counts;
mod error;
pub mod proxy;
pub mod queues;
pub mod rules;
mod tcp_options;

pub use crate::sock_diag::{DiagError, Flow};
pub use counts::{Counts, counts};
pub use error::{ProxyWarning, SynProxyError};
