//! The kernel side of flood protection. [`sensors`] count SYNs, [`syn_limit`] limits outbound SYNs, and
//! [`syn_proxy`] filters inbound SYNs.

pub mod sensors;
pub mod syn_limit;
pub mod syn_proxy;
