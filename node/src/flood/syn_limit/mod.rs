//! The SYN limit (`[guard]` in site.toml): an nftables limit on this host's new outbound connections.
//!
//! - [`rules`]: the ruleset, as text.
//! - [`limiter`]: installation, dead-man timer (the nft set `licence`), throttle, quarantine, repair.
//!   Here *quarantine* is the nft set with which an isolated host restricts itself, not the state of rule P16.
//!
//! **Invariant.** The limit is installed before it is needed and stays if the agent dies. Once the dead-man
//! timer expires, only the default rate and the allow-list leave the host.
//!
//! Deliberately absent: when to throttle, and inbound rules. Root can remove the table:
//! [`limiter::SynLimit::verify`] detects that, and the peers are the next line of defence. AF_XDP bypasses all
//! hooks.

pub mod limiter;
pub mod rules;
