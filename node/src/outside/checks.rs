//! The checks that an agent runs.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use futures_util::future::join_all;
use stead_proto::features::access::{AccessCheck, AccessResult};
use stead_proto::outside::{ExternalCheck, ExternalCheckResult};
use stead_proto::sign::SecretKey;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::{CHECK_TIMEOUT, delegated, ssh_login};
use crate::service::dial;

/// Runs one external check.
pub async fn run_check(check: ExternalCheck) -> ExternalCheckResult {
    match check {
        ExternalCheck::Ssh { node, at, known } => {
            let (shown, at) = delegated::ssh_server(at, known).await;
            ExternalCheckResult::Ssh { node, shown, at }
        }
        ExternalCheck::Front { endpoint, holder, at, question } => {
            let shown = delegated::front(at, question).await;
            ExternalCheckResult::Front { endpoint, port: at.port(), holder, shown }
        }
        ExternalCheck::Peer { endpoint, node, at, question } => {
            let shown = delegated::front(at, question).await;
            ExternalCheckResult::Peer { endpoint, port: at.port(), node, shown }
        }
    }
}

/// Runs one access check. `key` is the node's own.
pub async fn check_access(check: AccessCheck, key: &SecretKey) -> AccessResult {
    match check {
        AccessCheck::Login { node, at, host_key, user } => {
            for at in at {
                let Ok(Ok(stream)) = timeout(CHECK_TIMEOUT, TcpStream::connect(at)).await else { continue };
                match ssh_login::log_in(stream, host_key, &user, key).await {
                    Ok(result) => return AccessResult::Login { node, result: Some(result) },
                    Err(error) => tracing::debug!(%at, %error, "cannot try a login"),
                }
            }
            AccessResult::Login { node, result: None }
        }
        AccessCheck::Ports { node, at, ports } => {
            let connect = |at: SocketAddr| async move {
                timeout(CHECK_TIMEOUT, dial::connect_half_open(at, None)).await.ok()?.ok().map(|()| at.port())
            };
            let all = at.iter().flat_map(|address| ports.iter().map(|port| SocketAddr::new(*address, *port)));
            let open: BTreeSet<u16> =
                join_all(Vec::from_iter(all.map(connect))).await.into_iter().flatten().collect();
            AccessResult::Ports { node, open: open.into_iter().collect() }
        }
    }
}
