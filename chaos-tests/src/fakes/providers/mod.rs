//! Interfaces of hosting companies and DNS services, each with its state in memory, for drivers to talk to.
//!
//! Every request and every answer is compared with the company's own specification (`chaos-tests/api`), so neither the driver nor the
//! stand-in can drift from it.
//!
//! **Invariant.** A stand-in listens on the loopback interface or in a network that a test has made, and ends when it is dropped.
#![allow(
    clippy::indexing_slicing,
    clippy::wildcard_enum_match_arm,
    reason = "a field that is missing in JSON reads as null, and a stand-in that panics fails its test"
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
pub use machines::{Fenced, Fleet};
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

/// The one token that is good.
pub const TOKEN: &str = "good-token";
/// One that may only read.
pub const READER: &str = "reading-token";

/// A specification that calls and answers can be compared with.
pub trait Specified {
    /// What is not as specified.
    fn compare(&self, call: &Call, reply: &Reply) -> Vec<String>;
}

/// Where nothing is specified, nothing is wrong.
struct Unspecified;

impl Specified for Unspecified {
    fn compare(&self, _: &Call, _: &Reply) -> Vec<String> {
        Vec::new()
    }
}

/// What a company does with a call.
pub trait Company: Send + 'static {
    /// What it says of its own interface.
    fn specification() -> Box<dyn Specified>;

    /// Answers, and changes what has to change.
    fn answer(&mut self, call: &Call) -> Reply;

    /// How it says that something is wrong.
    fn error(status: u16, code: &str, message: &str) -> Reply;
}

/// Something that goes wrong with one call.
#[derive(Clone, Debug)]
pub enum Fault {
    /// Nothing goes wrong with this one.
    Passes,
    /// This comes instead of an answer, and nothing is done.
    Says(u16, String),
    /// It is done, and the answer gets lost.
    Lost,
    /// Neither is done.
    Dropped,
}

/// A company that listens.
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
    /// Where a call or an answer was not as specified.
    violations: Vec<String>,
}

impl<C: Company> Provider<C> {
    /// Begins to listen on the loopback interface.
    ///
    /// # Errors
    /// What the system says.
    pub fn start(company: C) -> io::Result<Self> {
        Self::start_at(company, Ipv4Addr::LOCALHOST.into())
    }

    /// Begins to listen at an address of this thread's network namespace.
    ///
    /// # Errors
    /// What the system says.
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

    /// Lets these go wrong, one with each of the next calls.
    pub fn fail(&self, faults: impl IntoIterator<Item = Fault>) {
        lock(&self.inside).faults.extend(faults);
    }

    /// Looks at the company itself, or changes it behind everybody's back.
    pub fn with<T>(&self, look: impl FnOnce(&mut C) -> T) -> T {
        look(&mut lock(&self.inside).company)
    }

    /// The calls since the last time.
    #[must_use]
    pub fn calls(&self) -> Vec<Call> {
        std::mem::take(&mut lock(&self.inside).calls)
    }

    /// Where a call or an answer was not as specified.
    #[must_use]
    pub fn violations(&self) -> Vec<String> {
        lock(&self.inside).violations.clone()
    }
}

impl<C> Drop for Provider<C> {
    fn drop(&mut self) {
        self.ends.store(true, Ordering::Release);
        // To wake it; from another namespace than its own it is left to itself.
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

fn serve<C: Company>(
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
    // OVH tells its time to everybody.
    let is_public = call.path.ends_with("/auth/time");
    let reply = if is_public || call.token.contains(TOKEN) || call.token.contains(READER) && !may_only_read {
        inside.company.answer(&call)
    } else if may_only_read {
        C::error(403, "forbidden", "the token may only read")
    } else {
        C::error(401, "unauthorized", "unable to authenticate")
    };
    // Not every company specifies how it refuses a token.
    if !may_only_read {
        inside.violations.extend(specification.compare(&call, &reply));
    }
    drop(inside);
    match fault {
        Some(Fault::Lost) => Ok(()),
        _ => http::write(stream, reply.status, &reply.text()),
    }
}
