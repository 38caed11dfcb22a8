//! The firewall's table in the kernel: loads it, and notices when another program changes it.

use std::io;
use std::os::fd::OwnedFd;

use rustix::io::Errno;
use rustix::net::netlink::{NETFILTER, SocketAddrNetlink};
use rustix::net::{AddressFamily, RecvFlags, SocketFlags, SocketType};
use tokio::io::unix::AsyncFd;

use super::rules::{BASE_CHAIN, deletion};
use crate::base::sys;
use crate::nfnetlink::{Family, Nfnetlink};
use crate::nft;

/// The bit of `NFNLGRP_NFTABLES`, the group that is told of every change (`linux/netfilter/nfnetlink.h`).
const CHANGES: u32 = 1 << 6;
/// The kernel sends at most this much at once (`NLMSG_GOODSIZE`).
const NOTICE_BYTES_MAX: usize = 8_192;

#[derive(Debug, thiserror::Error)]
pub(crate) enum LoadError {
    #[error(transparent)]
    Nft(#[from] nft::Error),
    #[error(transparent)]
    Crashed(#[from] tokio::task::JoinError),
    #[error("cannot watch nftables: {0}")]
    Watch(#[source] std::io::Error),
    #[error("another program deletes the rules at once")]
    Deleted,
}

#[derive(Debug)]
pub(crate) struct Table {
    name: String,
    /// The script that the kernel has; empty if it has no table, and `None` if that is unknown.
    loaded: Option<String>,
    notices: Option<AsyncFd<OwnedFd>>,
}

impl Table {
    pub(crate) fn new(name: String) -> Self {
        let loaded = (!exists(&name)).then(String::new);
        Self { name, loaded, notices: None }
    }

    pub(crate) fn is_intact(&self) -> bool {
        self.loaded.is_some()
    }

    /// Replaces the rules. An empty script deletes the table.
    pub(crate) async fn load(&mut self, script: String) -> Result<(), LoadError> {
        if self.loaded.as_ref() == Some(&script) {
            return Ok(());
        }
        let is_update = self.loaded.take().is_some() && !script.is_empty();
        let transaction = if is_update { script.clone() } else { deletion(&self.name) + &script };
        self.notices = None;
        let done = tokio::task::spawn_blocking(move || nft::run(&transaction)).await;
        done??;
        if !script.is_empty() {
            self.notices = Some(subscribe().map_err(LoadError::Watch)?);
            if !exists(&self.name) {
                return Err(LoadError::Deleted);
            }
        }
        self.loaded = Some(script);
        Ok(())
    }

    /// Completes when the table may differ from what was loaded. Returns whether that is certain.
    pub(crate) async fn changed(&mut self) -> bool {
        let Some(notices) = &self.notices else { return std::future::pending().await };
        let name = [self.name.as_bytes(), b"\0"].concat();
        let is_certain = loop {
            let Ok(mut ready) = notices.readable().await else { break false };
            match next_notice_names(notices.get_ref(), &name) {
                Ok(true) => break true,
                Ok(false) => {}
                Err(Errno::AGAIN) => ready.clear_ready(),
                // Notices were lost.
                Err(_) => break !exists(&self.name),
            }
        };
        (self.loaded, self.notices) = (None, None);
        is_certain
    }
}

fn next_notice_names(socket: &OwnedFd, name: &[u8]) -> Result<bool, Errno> {
    let mut notice = [0; NOTICE_BYTES_MAX];
    let (length, _) = rustix::net::recv(socket, &mut notice, RecvFlags::empty())?;
    Ok(notice.get(..length).unwrap_or_default().windows(name.len()).any(|bytes| bytes == name))
}

fn subscribe() -> io::Result<AsyncFd<OwnedFd>> {
    let flags = SocketFlags::NONBLOCK | SocketFlags::CLOEXEC;
    let socket = rustix::net::socket_with(AddressFamily::NETLINK, SocketType::RAW, flags, Some(NETFILTER))?;
    rustix::net::bind(&socket, &SocketAddrNetlink::new(0, CHANGES))?;
    sys::await_reads(socket)
}

fn exists(name: &str) -> bool {
    let rules = Nfnetlink::open().and_then(|mut kernel| kernel.hooked_rules(Family::Inet, name, BASE_CHAIN));
    rules.is_ok_and(|rules| rules > 0)
}
