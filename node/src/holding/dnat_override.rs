//! Stops a container runtime from forwarding visitors past the holding page.
//!
//! Docker and Podman publish ports with DNAT, which runs before the socket lookup. The first DNAT of a
//! connection wins, so an earlier rule maps the destination to itself.
//!
//! **Invariant.** The rule ends with the page or the agent: its table is owned by a running `nft` (`flags
//! owner`, Linux 5.12), which exits when its input closes.

use std::collections::BTreeSet;
use std::io;
use std::net::IpAddr;
use std::process::Stdio;
use std::time::Duration;
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::unix::pipe;
use tokio::process::{Child, Command};
use tokio::task::spawn_blocking;
use tokio::time::timeout;

use crate::nft;

/// How long `nft` may take for an answer.
const ANSWER_MAX: Duration = Duration::from_secs(2);
/// Identifies a DNAT chain. If there is none, our rule would only turn on conntrack needlessly.
const FORWARDS: &str = "type nat hook prerouting";

/// The `nft` process that owns the rule.
#[derive(Debug)]
pub(super) struct DnatOverride(Child);

impl DnatOverride {
    /// Keeps new connections to `ports` of `address` local. Does nothing if the host has no DNAT chain.
    pub(super) async fn start(address: IpAddr, ports: &BTreeSet<u16>) -> io::Result<Option<Self>> {
        let chains = spawn_blocking(|| nft::list(&["list", "chains"]));
        if !timeout(ANSWER_MAX, chains).await??.map_err(io::Error::other)?.contains(FORWARDS) {
            return Ok(None);
        }
        let (reader, writer) = io::pipe()?;
        let mut nft = Command::new("nft");
        // Interactive nft writes a history file to `HOME`.
        nft.arg("--interactive").env("HOME", "/nonexistent").kill_on_drop(true);
        nft.stdin(Stdio::piped()).stdout(writer.try_clone()?).stderr(writer);
        let mut dnat_override = Self(nft.spawn()?);
        drop(nft);
        let answer = pipe::Receiver::from_owned_fd(reader.into())?;
        timeout(ANSWER_MAX, dnat_override.install(answer, address, ports)).await??;
        Ok(Some(dnat_override))
    }

    async fn install(
        &mut self,
        answer: pipe::Receiver,
        address: IpAddr,
        ports: &BTreeSet<u16>,
    ) -> io::Result<()> {
        let family = if address.is_ipv4() { "ip" } else { "ip6" };
        let table = format!("{family} stead_page_{}", address.to_string().replace(['.', ':'], "_"));
        let ports = ports.iter().map(u16::to_string).collect::<Vec<_>>().join(", ");
        let script = format!(
            "add table {table} {{ flags owner; }}\n\
             add chain {table} keep {{ type nat hook prerouting priority dstnat - 10; }}\n\
             add rule {table} keep {family} daddr {address} tcp dport {{ {ports} }} dnat to {family} daddr\n\
             list tables {family}\n"
        );
        let input = self.0.stdin.as_mut().ok_or(io::ErrorKind::BrokenPipe)?;
        input.write_all(script.as_bytes()).await?;
        let mut lines = BufReader::new(answer).lines();
        while let Some(line) = lines.next_line().await? {
            if line.starts_with("Error") {
                return Err(io::Error::other(line));
            }
            if line.strip_prefix("table ") == Some(&table) {
                return Ok(());
            }
        }
        Err(io::ErrorKind::UnexpectedEof.into())
    }

    /// Removes the rule. Forwarding works again when this returns.
    pub(super) async fn end(mut self) {
        if let Err(error) = self.0.kill().await {
            tracing::warn!(%error, "cannot stop nft: visitors cannot reach published ports of containers");
        }
    }
}
