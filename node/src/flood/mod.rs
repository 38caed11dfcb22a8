//! SYN floods in the kernel: sensors count, the limit holds what goes out, the proxy filters what comes in.

pub mod sensors;
pub mod syn_limit;
pub mod syn_proxy;
