//! The holding page: the error page that visitors get when an endpoint has no healthy node.
//!
//! Every HTTP request gets `503 Service Unavailable` with `Retry-After`. Search engines then retry later,
//! whereas a refused connection or a 404 makes them drop the site.
//!
//! | the application | with BPF | without |
//! |---|---|---|
//! | is gone, its port is free | steered | bound |
//! | hangs and holds its port | steered | [`HoldingError::PortTaken`] |
//! | wants its port again | takes it | cannot, until [`HoldingPage::stop`] |
//!
//! *Steered*: a BPF socket lookup program redirects connections to our loopback socket and leaves the port
//! free. This is always tried first, since an application cannot restart while its port is taken. *Bound*: we
//! listen on the port itself, so stop the page before restarting the application. In both cases
//! `dnat_override.rs` prevents forwarding to containers.
//!
//! **TLS.** With a certificate, the page answers a TLS handshake on every port. Without one, there is no page
//! on [`TLS_PORTS`]: they are refused when steered and untouched when bound, and a handshake on another port is
//! closed. HTTPS visitors then see their browser's error message.
//!
//! **Invariant.** The page can start before the node has the address, and answers as soon as the address
//! arrives. After `stop`, all connections reach the application.

mod dnat_override;
mod page;
mod process;
mod server;
mod steer;
mod tls;

pub use crate::base::http_request::HEAD_BYTES_MAX;
pub(crate) use page::{ChosenBy, Response, Responses, document, escape};
pub use page::{Page, RETRY_AFTER_S};
pub(crate) use process::run_helper;
pub use server::{CLIENT_TIME_MAX, CLIENTS_MAX};
pub use tls::{Pem, TlsKeys};

use crate::kernel::KernelError;
use crate::log_events;
use dnat_override::DnatOverride;
use socket2::{Domain, Protocol, Socket, Type};
use std::collections::BTreeSet;
use std::fs::File;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;
use stead_proto::site::TLS_PORTS;
use steer::{PortAction, Steering};
use tokio::sync::watch;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

/// Ports of one address that may be held.
pub const PORTS_MAX: usize = 16;

const BACKLOG: i32 = 1_024;
/// Loading a program takes milliseconds; a kernel that takes longer is not waited for.
const STEER_TIME_MAX: Duration = Duration::from_secs(2);

/// How the connections come to the page.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Means {
    /// By the kernel's socket lookup; the ports stay free for the application.
    Steered,
    /// By listening on them; the application cannot have them before [`HoldingPage::stop`].
    Bound,
}

#[derive(Debug, thiserror::Error)]
pub enum HoldingError {
    #[error(
        "no port for the error page: give the endpoint a port other than {TLS_PORTS:?}, such as 80, or add a [certificate]"
    )]
    NoPort,
    #[error("the error page supports at most {PORTS_MAX} ports, got {0}: remove some")]
    TooManyPorts(usize),
    /// The application holds the port, and the connections cannot be steered around it.
    #[error(
        "port {port} is taken by another program, and its connections cannot be redirected because BPF \
         is not available ({why}): run the agent with CAP_BPF and CAP_NET_ADMIN on Linux 5.9 or newer, \
         or stop that program"
    )]
    PortTaken {
        port: u16,
        /// Why the BPF program failed to load.
        why: String,
    },
    #[error("cannot listen on {at}: {source}")]
    Listen { at: SocketAddr, source: io::Error },
    #[error("the kernel did not load its program in time")]
    Slow,
    #[error("cannot start its server: {0}")]
    Start(io::Error),
    #[error("cannot open /proc/thread-self/ns/net: {0}: mount /proc for the agent")]
    Namespace(io::Error),
}

/// A running holding page. Dropping it stops it soon; [`HoldingPage::stop`] waits for that.
#[derive(Debug)]
pub struct HoldingPage {
    steering: Option<Steering>,
    dnat_override: Option<DnatOverride>,
    servers: JoinSet<()>,
    served: Arc<AtomicU64>,
    has_tls: bool,
}

/// Shows `page` on `ports` of `address`, which need not be on this node yet. Works in the network namespace of
/// the calling thread.
///
/// # Errors
/// [`HoldingError`], and nothing is held.
pub async fn serve(address: IpAddr, ports: &[u16], page: &Page) -> Result<HoldingPage, HoldingError> {
    serve_with_tls(address, ports, page, &TlsKeys::default()).await
}

/// As [`serve`], and also over TLS unless `keys` is empty.
pub async fn serve_with_tls(
    address: IpAddr,
    ports: &[u16],
    page: &Page,
    keys: &TlsKeys,
) -> Result<HoldingPage, HoldingError> {
    let has_tls = !keys.is_empty();
    let closed: &[u16] = if has_tls { &[] } else { &TLS_PORTS };
    let address = address.to_canonical();
    let ports: BTreeSet<u16> = ports.iter().copied().collect();
    if ports.len() > PORTS_MAX {
        return Err(HoldingError::TooManyPorts(ports.len()));
    }
    if ports.iter().all(|port| closed.contains(port)) {
        return Err(HoldingError::NoPort);
    }
    let (steering, listeners) = match steer(address, &ports, closed).await? {
        Ok((steering, listener)) => (Some(steering), vec![listener]),
        Err(why) => {
            tracing::warn!(%address, %why, "cannot redirect connections to the error page in the kernel: binding its ports instead");
            (None, bind(address, &ports, closed, &why.to_string())?)
        }
    };
    let mut holding = HoldingPage {
        steering,
        dnat_override: None,
        servers: JoinSet::new(),
        served: Arc::default(),
        has_tls,
    };
    let (_, responses) = watch::channel(Arc::new(page.responses()));
    for listener in listeners {
        let server = process::start(listener, keys.clone(), responses.clone(), holding.served.clone()).await;
        holding.servers.spawn(server.map_err(HoldingError::Start)?);
    }
    // This takes a moment, so the servers start first.
    holding.dnat_override = DnatOverride::start(address, &ports).await.unwrap_or_else(|error| {
        tracing::debug!(%address, %error, "visitors may be forwarded to containers, past the holding page");
        None
    });
    tracing::info!(
        event = %log_events::PAGE_UP,
        %address, ?ports, means = ?holding.means(), "the error page is shown"
    );
    Ok(holding)
}

/// A server for other prepared responses, on a port of its own. It stops when it is dropped.
pub(crate) async fn serve_at(
    at: SocketAddr,
    keys: &TlsKeys,
    responses: watch::Receiver<Arc<Responses>>,
) -> io::Result<impl Future<Output = ()> + use<>> {
    process::start(listen(at)?, keys.clone(), responses, Arc::default()).await
}

impl HoldingPage {
    #[must_use]
    pub const fn means(&self) -> Means {
        if self.steering.is_some() { Means::Steered } else { Means::Bound }
    }

    #[must_use]
    pub const fn has_tls(&self) -> bool {
        self.has_tls
    }

    /// Whether one of its helpers has ended since the last call.
    pub fn has_failed(&mut self) -> bool {
        self.servers.try_join_next().is_some()
    }

    /// How many visits were answered.
    #[must_use]
    pub fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }

    /// Takes the page away. When this returns, connections go to the application again and all ports are free.
    pub async fn stop(mut self) {
        drop(self.steering.take());
        if let Some(dnat_override) = self.dnat_override.take() {
            dnat_override.end().await;
        }
        self.servers.shutdown().await;
    }
}

type Steered = Result<(Steering, TcpListener), KernelError>;

/// The outer error is fatal. After the inner error the caller falls back to binding.
async fn steer(address: IpAddr, ports: &BTreeSet<u16>, closed: &[u16]) -> Result<Steered, HoldingError> {
    let loopback: IpAddr = match address {
        IpAddr::V4(_) => Ipv4Addr::LOCALHOST.into(),
        IpAddr::V6(_) => Ipv6Addr::LOCALHOST.into(),
    };
    let namespace = File::open("/proc/thread-self/ns/net").map_err(HoldingError::Namespace)?;
    let listener = match listen(SocketAddr::new(loopback, 0)) {
        Ok(listener) => listener,
        Err(source) => return Ok(Err(KernelError::Listen { address: loopback, source })),
    };
    let action =
        |port: &u16| (*port, if closed.contains(port) { PortAction::Refuse } else { PortAction::Steer });
    let actions: Vec<(u16, PortAction)> = ports.iter().map(action).collect();
    let loading = spawn_blocking(move || {
        let steering = Steering::attach(address, &actions, &listener, &namespace)?;
        Ok::<_, KernelError>((steering, listener))
    });
    // A busy kernel is no reason to bind: the application could not start on its ports any more.
    let loaded = timeout(STEER_TIME_MAX, loading).await.map_err(|_| HoldingError::Slow)?;
    Ok(loaded.unwrap_or_else(|crash| Err(KernelError::Io(crash.into()))))
}

fn bind(
    address: IpAddr,
    ports: &BTreeSet<u16>,
    closed: &[u16],
    why: &str,
) -> Result<Vec<TcpListener>, HoldingError> {
    let bind_one = |port: &u16| {
        let at = SocketAddr::new(address, *port);
        listen(at).map_err(|source| {
            if source.kind() == io::ErrorKind::AddrInUse {
                HoldingError::PortTaken { port: *port, why: why.to_owned() }
            } else {
                HoldingError::Listen { at, source }
            }
        })
    };
    ports.iter().filter(|port| !closed.contains(port)).map(bind_one).collect()
}

/// A listening socket whose address need not be there (`IP_FREEBIND`), and whose finished connections do
/// not keep the application from taking its port (`SO_REUSEADDR`).
fn listen(at: SocketAddr) -> io::Result<TcpListener> {
    let socket = Socket::new(Domain::for_address(at), Type::STREAM.nonblocking(), Some(Protocol::TCP))?;
    socket.set_reuse_address(true)?;
    match at {
        SocketAddr::V4(_) => socket.set_freebind_v4(true)?,
        SocketAddr::V6(_) => {
            socket.set_only_v6(true)?;
            socket.set_freebind_v6(true)?;
        }
    }
    socket.bind(&at.into())?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}
