//! Serves one listening socket in a [helper](crate::companion::helper), so that root reads nothing from a visitor.
//!
//! The agent sends a line with the responses and the certificates whenever they change. The helper answers with its number of visits.

use std::collections::BTreeMap;
use std::io;
use std::net::TcpListener;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use stead_proto::id::Name;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::sync::watch;

use super::page::Responses;
use super::server::{self, Listener};
use super::tls::{Pem, TlsKeys};
use crate::companion::helper::{self, Helper, Kind};

const COUNT_EVERY: Duration = Duration::from_millis(100);

type Content = (Responses, BTreeMap<Name, Pem>);

/// The result serves until it is dropped, which also frees the port, or until the helper has ended.
pub(super) async fn start(
    listener: TcpListener,
    keys: TlsKeys,
    responses: watch::Receiver<Arc<Responses>>,
    served: Arc<AtomicU64>,
) -> io::Result<BoxFuture<'static, ()>> {
    let (socket, user) = (listener.try_clone()?, Some(Kind::Pages.user()));
    let give_away = move |_: &_| std::os::unix::fs::fchown(&socket, user, user).map(|()| socket.into());
    let helper = if helper::is_enabled() {
        tokio::task::spawn_blocking(|| Helper::start(Kind::Pages, give_away)).await?
    } else {
        None
    };
    let Some(helper) = helper else {
        return Ok(Box::pin(server::serve(Listener::new(listener)?, keys, responses, served)));
    };
    Ok(Box::pin(async move {
        let ended = instruct(&helper, &keys, responses, &served).await;
        tracing::warn!(?ended, "the helper of a page has ended, and is started again");
    }))
}

async fn instruct(
    helper: &Helper,
    keys: &TlsKeys,
    mut responses: watch::Receiver<Arc<Responses>>,
    served: &AtomicU64,
) -> io::Result<()> {
    let (mut from_helper, mut to_helper) = without_blocking(helper.control.try_clone()?)?.into_split();
    let send = async {
        loop {
            let has_new_keys = keys.changed();
            let content: Content = (Responses::clone(&responses.borrow_and_update()), keys.all());
            to_helper.write_all((serde_json::to_string(&content)? + "\n").as_bytes()).await?;
            tokio::select! {
                () = has_new_keys => {}
                Ok(()) = responses.changed() => {}
            }
        }
    };
    let count = async {
        loop {
            served.store(from_helper.read_u64().await?, Ordering::Relaxed);
        }
    };
    tokio::select! {
        ended = send => ended,
        ended = count => ended,
    }
}

/// The helper's side. It ends with the agent.
pub(crate) fn run_helper(listener: TcpListener, control: std::os::unix::net::UnixStream) -> io::Result<()> {
    tokio::runtime::Builder::new_current_thread().enable_io().enable_time().build()?.block_on(async {
        let (from_agent, mut to_agent) = without_blocking(control)?.into_split();
        let (keys, responses, served) = (TlsKeys::default(), watch::Sender::default(), Arc::new(AtomicU64::default()));
        let (mut lines, mut listener, mut told) = (BufReader::new(from_agent).lines(), Some(Listener::new(listener)?), 0);
        loop {
            tokio::select! {
                line = lines.next_line() => {
                    let Some(line) = line? else { return Ok(()) };
                    let (next, pems): Content = serde_json::from_str(&line)?;
                    keys.replace_all(pems);
                    responses.send_replace(Arc::new(next));
                    if let Some(listener) = listener.take() {
                        tokio::spawn(server::serve(listener, keys.clone(), responses.subscribe(), served.clone()));
                    }
                }
                () = tokio::time::sleep(COUNT_EVERY) => {
                    if std::mem::replace(&mut told, served.load(Ordering::Relaxed)) != told {
                        to_agent.write_u64(told).await?;
                    }
                }
            }
        }
    })
}

fn without_blocking(stream: std::os::unix::net::UnixStream) -> io::Result<UnixStream> {
    stream.set_nonblocking(true).and_then(|()| UnixStream::from_std(stream))
}
