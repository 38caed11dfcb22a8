//! The stead agent: the I/O around stead-proto.
//!
//! Tasks here only translate: what comes in becomes an event of [`stead_proto::mesh::Mesh`], what it wants
//! done becomes a system call, a datagram or a proposal. See [`agent`] for the way through.

pub mod agent;
mod api;
mod aws;
pub mod ciphers;
pub mod clock;
pub mod config;
pub mod consensus;
pub mod dns;
pub mod fence;
pub mod floating;
pub mod guard;
pub mod happening;
mod hetzner;
pub mod holding;
pub mod identity;
pub mod kernel;
pub mod metrics;
mod nfnetlink;
mod nft;
pub mod notify;
pub mod outside;
mod seat;
pub mod service;
pub mod shield;
mod sock_diag;
pub mod storage;
pub mod sys;
pub mod telemetry;
pub mod transport;
pub mod vip;
mod vultr;
pub mod web;
