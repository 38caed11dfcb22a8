//! A named lock that one agent at a time can hold in a network namespace.
//!
//! The lock is an abstract Unix socket (unix(7)). Its name is unique per network namespace, and the kernel
//! frees it however the process ends. It needs no file.
//!
//! **Invariant.** An unprivileged user cannot lock an agent out. Any user can bind the name, so unless its
//! owner is root or our own user, the lock counts as acquired.

use crate::base::sys::listener_of;
use socket2::{Domain, SockAddr, Socket, Type};
use std::{fmt, io, thread, time::Duration};

/// An exiting agent, or its child before `exec`, holds the lock for a moment.
const TRIES: u32 = 20;
const PAUSE: Duration = Duration::from_millis(10);
/// Connections are never accepted, so each query for the holder stays queued until the lock is released.
const BACKLOG: i32 = 4_096;

/// Holds the lock until it is dropped.
#[derive(Debug)]
pub(crate) struct InstanceLock {
    /// `None` if a process that is not an agent has the name.
    _socket: Option<Socket>,
}

/// Another agent holds the lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct LockHeld {
    process: Option<u32>,
}

impl fmt::Display for LockHeld {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.process {
            Some(process) => write!(f, "another agent (process {process})"),
            None => f.write_str("another agent (in another container)"),
        }
    }
}

impl InstanceLock {
    /// Takes the lock in this thread's network namespace, waiting at most [`TRIES`] × [`PAUSE`].
    pub(crate) fn take(name: &str) -> Result<Self, LockHeld> {
        for _ in 1..TRIES {
            if let Some(successor) = Self::take_over(name) {
                return Ok(successor);
            }
            thread::sleep(PAUSE);
        }
        match listen(name) {
            Ok(socket) => Ok(Self { _socket: Some(socket) }),
            Err(error) => match holder(name) {
                Some(taken) => Err(taken),
                None => {
                    tracing::warn!(name, %error, "cannot take the lock: a second agent on this server would go unnoticed");
                    Ok(Self { _socket: None })
                }
            },
        }
    }

    /// Takes the lock if it is free, without waiting or querying its holder.
    pub(crate) fn take_over(name: &str) -> Option<Self> {
        listen(name).ok().map(|socket| Self { _socket: Some(socket) })
    }
}

fn address(name: &str) -> io::Result<SockAddr> {
    SockAddr::unix(format!("\0{name}"))
}

fn listen(name: &str) -> io::Result<Socket> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.bind(&address(name)?)?;
    socket.listen(BACKLOG)?;
    Ok(socket)
}

/// The process that holds the name, if it could be an agent.
fn holder(name: &str) -> Option<LockHeld> {
    let socket = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None).ok()?;
    socket.connect(&address(name).ok()?).ok()?;
    let (process, user) = listener_of(&socket).ok()?;
    let own = rustix::process::geteuid().as_raw();
    [0, own].contains(&user).then_some(LockHeld { process })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_lock_is_exclusive_and_released_on_drop() {
        let name = format!("stead_seat_test_{}", std::process::id());
        let first = InstanceLock::take(&name).unwrap();
        for _ in 0..3 {
            let taken = InstanceLock::take(&name).unwrap_err();
            assert_eq!(taken, LockHeld { process: Some(std::process::id()) });
        }
        assert!(InstanceLock::take_over(&name).is_none());
        drop(first);
        assert!(InstanceLock::take(&name).is_ok());
    }

    #[test]
    fn a_socket_that_does_not_listen_does_not_hold_the_lock() {
        let name = format!("stead_seat_squatter_{}", std::process::id());
        let squatter = Socket::new(Domain::UNIX, Type::STREAM, None).unwrap();
        squatter.bind(&address(&name).unwrap()).unwrap();
        assert!(InstanceLock::take(&name).is_ok());
    }
}
