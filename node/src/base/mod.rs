//! What every part of the agent may use: the clock, keys, files, programs and system calls.

#[cfg(target_os = "linux")]
pub(crate) mod attributes;
pub mod ciphers;
pub mod clock;
pub mod config;
pub mod container_definition;
pub(crate) mod disk;
pub(crate) mod http_request;
pub mod identity;
#[cfg(target_os = "linux")]
pub(crate) mod no_follow;
#[cfg(target_os = "linux")]
pub(crate) mod process;
pub mod program;
pub mod random;
pub mod replace;
#[cfg(target_os = "linux")]
pub(crate) mod seccomp;
pub(crate) mod secret_file;
pub mod seed;
#[cfg(target_os = "linux")]
pub mod sys;
#[cfg(target_os = "linux")]
pub(crate) mod systemd;
pub mod text;
pub mod web;
