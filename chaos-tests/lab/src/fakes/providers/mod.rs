//! In-memory fakes of the APIs of hosting and DNS providers.
//!
//! Requests and responses are validated against the provider's specification (`chaos-tests/api`), so neither
//! driver nor fake can drift from it.
//!
//! **Invariant.** A fake listens on loopback or in a test's own network, and stops when dropped.
#![allow(
    clippy::indexing_slicing,
    clippy::wildcard_enum_match_arm,
    reason = "a missing JSON field reads as null, and a fake that panics fails its test"
)]

mod aws_model;
mod by_lexicon;
mod cloudflare;
mod digitalocean;
mod ec2;
mod hetzner;
mod http;
mod issuer;
mod linode;
mod machines;
mod ovh;
mod records;
mod robot;
mod route53;
mod scaleway;
mod specification;
mod vultr;

pub use by_lexicon::ByLexicon;
pub use cloudflare::Cloudflare;
pub use digitalocean::DigitalOcean;
pub use ec2::Ec2;
pub use hetzner::Hetzner;
pub use http::{Call, Reply};
pub use issuer::Issuer;
pub use linode::Linode;
pub use machines::{Fenced, Fleet, Rentals};
pub use ovh::Ovh;
pub use records::Numbered;
pub use robot::Robot;
pub use route53::Route53;
pub use scaleway::Scaleway;
pub use vultr::Vultr;

use std::collections::VecDeque;
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread::JoinHandle;

/// The token with full access.
pub const TOKEN: &str = "good-token";
/// A read-only token.
pub const READER: &str = "reading-token";

/// An API specification.
pub trait Specified {
    /// Returns the violations.
    fn compare(&self, call: &Call, reply: &Reply) -> Vec<String>;
}

/// Accepts everything.
struct Unspecified;

impl Specified for Unspecified {
    fn compare(&self, _: &Call, _: &Reply) -> Vec<String> {
        Vec::new()
    }
}

/// The behaviour of one provider's API.
pub trait ProviderApi: Send + 'static {
    fn specification() -> Box<dyn Specified>;

    /// Handles a request.
    fn answer(&mut self, call: &Call) -> Reply;

    /// Builds an error in the provider's format.
    fn error(status: u16, code: &str, message: &str) -> Reply;
}

/// A fault that affects one request.
#[derive(Clone, Debug)]
pub enum Fault {
    /// No fault.
    Passes,
    /// Returns this status and body without executing the request.
    Says(u16, String),
    /// Executes the request and drops the response.
    Lost,
    /// Drops the request.
    Dropped,
}

/// A running fake.
#[derive(Debug)]
pub struct Provider<C> {
    inside: Arc<Mutex<Inside<C>>>,
    at: SocketAddr,
    ends: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
}

#[derive(Debug)]
struct Inside<C> {
    company: C,
    faults: VecDeque<Fault>,
    calls: Vec<Call>,
    /// Violations of the specification.
    violations: Vec<String>,
}

impl<C: ProviderApi> Provider<C> {
    /// Begins to listen on the loopback interface.
    pub fn start(company: C) -> io::Result<Self> {
        Self::start_at(company, Ipv4Addr::LOCALHOST.into())
    }

    /// Begins to listen at an address of this thread's network namespace.
    pub fn start_at(company: C, at: IpAddr) -> io::Result<Self> {
        let listener = TcpListener::bind((at, 0))?;
        let (at, ends) = (listener.local_addr()?, Arc::new(AtomicBool::new(false)));
        let inside = Inside { company, faults: VecDeque::new(), calls: Vec::new(), violations: Vec::new() };
        let inside = Arc::new(Mutex::new(inside));
        let (served, ended) = (inside.clone(), ends.clone());
        let thread = std::thread::spawn(move || {
            let specification = C::specification();
            for stream in listener.incoming() {
                if ended.load(Ordering::Acquire) {
                    return;
                }
                if let Ok(stream) = stream {
                    // A client may hang up.
                    let _ = serve(&stream, &served, specification.as_ref());
                }
            }
        });
        Ok(Self { inside, at, ends, thread: Some(thread) })
    }

    /// The address for `server` in the site.
    #[must_use]
    pub fn url(&self) -> String {
        format!("http://{}", self.at)
    }

    /// Queues one fault for each of the next requests.
    pub fn fail(&self, faults: impl IntoIterator<Item = Fault>) {
        lock(&self.inside).faults.extend(faults);
    }

    /// Reads or changes the provider's state directly.
    pub fn with<T>(&self, look: impl FnOnce(&mut C) -> T) -> T {
        look(&mut lock(&self.inside).company)
    }

    /// Takes the requests recorded so far.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        std::mem::take(&mut lock(&self.inside).calls)
    }

    /// Violations of the specification.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        lock(&self.inside).violations.clone()
    }
}

impl<C> Drop for Provider<C> {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        // Connect to wake the thread. From another namespace this fails, and the thread stays detached.
        if TcpStream::connect(self.at).is_ok()
            && let Some(thread) = self.thread.take()
        {
            let _ = thread.join();
        }
    }
}

fn lock<C>(inside: &Mutex<Inside<C>>) -> MutexGuard<'_, Inside<C>> {
    inside.lock().unwrap_or_else(PoisonError::into_inner)
}

fn serve<C: ProviderApi>(
    stream: &TcpStream,
    inside: &Mutex<Inside<C>>,
    specification: &dyn Specified,
) -> io::Result<()> {
    let call = http::read(stream)?;
    let mut inside = lock(inside);
    inside.calls.push(call.clone());
    let fault = inside.faults.pop_front();
    match fault {
        Some(Fault::Says(status, text)) => return http::write(stream, status, &text),
        Some(Fault::Dropped) => return Ok(()),
        Some(Fault::Lost | Fault::Passes) | None => {}
    }
    let may_only_read = call.token.contains(READER) && call.writes();
    // OVH's time endpoint needs no authentication.
    let is_public = call.path.ends_with("/auth/time");
    let reply = if is_public || call.token.contains(TOKEN) || call.token.contains(READER) && !may_only_read {
        inside.company.answer(&call)
    } else if may_only_read {
        C::error(403, "forbidden", "the token may only read")
    } else {
        C::error(401, "unauthorized", "unable to authenticate")
    };
    // Not every provider specifies its response to missing permissions.
    if !may_only_read {
        inside.violations.extend(specification.compare(&call, &reply));
    }
    drop(inside);
    match fault {
        Some(Fault::Lost) => Ok(()),
        _ => http::write(stream, reply.status, &reply.text()),
    }
}
