//! Helpers: unprivileged processes that read from the network for the agent, and end with it.
//!
//! Each kind has a user of its own. It gets a listening socket as its standard input, and a connection to the agent as its standard
//! output, on which it first says that it has given up root.
//!
//! **Invariant.** The agent does a helper's work itself only if no helper can be started, never because one has failed at it.

use std::io::{self, BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::{AsFd as _, OwnedFd};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::{Path, PathBuf};
use std::process::{Child, Stdio};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use serde::{Serialize, de::DeserializeOwned};

use super::{handle, sandbox};
use crate::kernel::divert::FORWARDER_USER;

const START_WITHIN: Duration = Duration::from_secs(10);
/// The largest answer of a provider, with room for its escapes.
const MESSAGE_BYTES_MAX: u64 = 16 << 20;

/// The agent's runtime directory. Unset in any other program, which then starts no helper.
static HOME: OnceLock<PathBuf> = OnceLock::new();

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// The error page and the status page.
    Pages,
    /// The checks of other servers.
    Checks,
    /// Requests to providers and DNS services.
    Providers,
}

/// A running helper. It is killed when this is dropped.
#[derive(Debug)]
pub(crate) struct Helper {
    child: Child,
    pub(crate) control: UnixStream,
}

/// A helper that answers one request on each connection. It is started when it is first needed, and again after its end.
#[derive(Debug)]
pub(crate) struct Service(Kind, Mutex<Option<Helper>>);

/// Lets this process start helpers, if it is root.
pub(crate) fn enable(run_dir: &Path) {
    if rustix::process::geteuid().is_root() {
        HOME.get_or_init(|| run_dir.into());
    }
}

pub(crate) fn is_enabled() -> bool {
    HOME.get().is_some()
}

/// Makes this process the helper of this name. Returns its kind, its listening socket and its connection to the agent.
pub(crate) fn enter(name: &str) -> io::Result<(Kind, OwnedFd, UnixStream)> {
    let kind = [Kind::Pages, Kind::Checks, Kind::Providers].into_iter().find(|kind| kind.name() == name);
    let kind = kind.ok_or_else(|| io::Error::other("only the agent starts a helper"))?;
    let (listener, mut control) = (
        io::stdin().as_fd().try_clone_to_owned()?,
        UnixStream::from(io::stdout().as_fd().try_clone_to_owned()?),
    );
    let (title, nothing) =
        (std::ffi::CString::new(format!("stead-{name}"))?, rustix::thread::CapabilitySet::empty());
    // Looking up a name needs other sockets.
    let enter = if kind == Kind::Providers { sandbox::give_up_root } else { sandbox::enter };
    let entered = enter(&title, kind.user(), nothing);
    write(&mut control, &entered.as_ref().err().map(ToString::to_string))?;
    entered.map(|()| (kind, listener, control))
}

impl Kind {
    const fn name(self) -> &'static str {
        match self {
            Self::Pages => "pages",
            Self::Checks => "checks",
            Self::Providers => "providers",
        }
    }

    /// They follow those of the forwarder and the relay, and belong to no account.
    pub(crate) const fn user(self) -> u32 {
        match self {
            Self::Pages => FORWARDER_USER - 2,
            Self::Checks => FORWARDER_USER - 3,
            Self::Providers => FORWARDER_USER - 4,
        }
    }
}

impl Helper {
    /// `None` if the caller has to do the work itself. Blocks.
    pub(crate) fn start(kind: Kind, listener: impl FnOnce(&Path) -> io::Result<OwnedFd>) -> Option<Self> {
        let started = listener(HOME.get()?).and_then(|listener| {
            let ((control, its_end), mut command) = (UnixStream::pair()?, handle::command("helper"));
            command.arg(kind.name()).stdin(listener).stdout(OwnedFd::from(its_end)).stderr(Stdio::null());
            let helper = Self { child: command.into_std().spawn()?, control };
            helper.control.set_read_timeout(Some(START_WITHIN))?;
            read::<Option<String>>(&helper.control)?.map_or(Ok(helper), |why| Err(io::Error::other(why)))
        });
        started.inspect_err(|error| tracing::warn!(%error, "cannot start the helper for {}, so the agent does that as root", kind.name())).ok()
    }
}

impl Drop for Helper {
    fn drop(&mut self) {
        // Both fail only if it has ended.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Service {
    pub(crate) const fn new(kind: Kind) -> Self {
        Self(kind, Mutex::new(None))
    }

    /// `None` if the caller has to do the work itself. A helper that does not answer `within` is replaced. Blocks.
    pub(crate) fn call<A: DeserializeOwned>(
        &self,
        request: &impl Serialize,
        within: Duration,
    ) -> Option<io::Result<A>> {
        let answered = self.connect()?.and_then(|mut stream| {
            stream.set_read_timeout(Some(within))?;
            stream.set_write_timeout(Some(within))?;
            write(&mut stream, request)?;
            read(&stream)
        });
        if answered.as_ref().is_err_and(|error| error.kind() == io::ErrorKind::WouldBlock) {
            self.1.lock().unwrap_or_else(PoisonError::into_inner).take();
        }
        Some(answered)
    }

    fn connect(&self) -> Option<io::Result<UnixStream>> {
        let (path, mut running) = (
            super::control::path(HOME.get()?, self.0.name()),
            self.1.lock().unwrap_or_else(PoisonError::into_inner),
        );
        if !running.as_mut().is_some_and(|helper| matches!(helper.child.try_wait(), Ok(None))) {
            *running = Helper::start(self.0, |home| Ok(super::control::bind(home, self.0.name())?.into()));
        }
        running.as_ref().map(|_| UnixStream::connect(path))
    }
}

/// Answers each connection on a thread of its own, until the agent has ended.
pub(crate) fn answer_all<R: DeserializeOwned + 'static, A: Serialize + 'static>(
    listener: UnixListener,
    mut control: UnixStream,
    answer: fn(R) -> A,
) -> io::Result<()> {
    std::thread::Builder::new().spawn(move || {
        for mut stream in listener.incoming().map_while(Result::ok) {
            // The agent sees a connection that has ended.
            let _ = std::thread::Builder::new()
                .spawn(move || read(&stream).and_then(|request| write(&mut stream, &answer(request))));
        }
    })?;
    control.read(&mut [0]).map(drop)
}

/// One line of JSON.
pub(crate) fn write(stream: &mut UnixStream, value: &impl Serialize) -> io::Result<()> {
    stream.write_all((serde_json::to_string(value)? + "\n").as_bytes())
}

/// The other side must wait for an answer before it writes again.
fn read<T: DeserializeOwned>(stream: &UnixStream) -> io::Result<T> {
    let mut line = Vec::new();
    BufReader::new(stream.take(MESSAGE_BYTES_MAX)).read_until(b'\n', &mut line)?;
    Ok(serde_json::from_slice(&line)?)
}
