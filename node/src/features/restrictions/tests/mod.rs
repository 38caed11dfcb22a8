//! Tests against the real netfilter and the real sshd.

mod logins;
mod ports;
mod stored;
