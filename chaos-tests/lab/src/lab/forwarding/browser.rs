//! Visitors that cache the addresses of the name for its TTL, and request the sample site again and again.
//!
//! **Invariant.** The cache is filled just before the fault, which is the worst case.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::net::{IpAddr, TcpStream};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::ensure;
use stead::demo::lab_mesh::SITE_PORT;

use super::{ForwardingLab, TIMEOUT, VISITOR};

const TTL: Duration = Duration::from_secs(60);
/// The delay that RFC 8305 recommends before the next address is tried.
const NEXT_AFTER: Duration = Duration::from_millis(250);
const GIVE_UP_AFTER: Duration = Duration::from_secs(2);
const PAUSE: Duration = Duration::from_millis(2);

/// When a client tries the next address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fallback {
    /// After a refusal or a short silence.
    AfterTimeout,
    OnRefusal,
    Never,
}

/// What one visitor saw.
#[derive(Clone, Copy, Debug, Default)]
pub struct Seen {
    /// The longest time between two complete pages, which includes a pause of 2 ms.
    pub gap: Duration,
    pub served: u64,
    pub failed: u64,
}

/// Requests the page, and returns the whole response.
pub fn get(mut stream: TcpStream) -> io::Result<String> {
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n")?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    Ok(response)
}

/// Runs `fault` while visitors use the site, until each is served again. A visitor is its behaviour, and the
/// server that it tries first if the name lists it.
pub fn during<const N: usize>(
    lab: &mut ForwardingLab,
    visitors: [(Fallback, usize); N],
    fault: impl FnOnce(&mut ForwardingLab) -> anyhow::Result<()>,
) -> anyhow::Result<[Seen; N]> {
    let (cache, cached_at) = (Mutex::new(Vec::from_iter(lab.mesh.resolve()?)), Instant::now());
    let (seen, stop, host) =
        (visitors.map(|_| Mutex::new(Seen::default())), AtomicBool::new(false), lab.host(VISITOR)?);
    let firsts =
        visitors.iter().map(|(_, server)| lab.mesh.home(*server)).collect::<anyhow::Result<Vec<_>>>()?;
    let until_all_are_served = |lab: &mut ForwardingLab| {
        let (before, end) = (seen.each_ref().map(|seen| lock(seen).served), Instant::now() + TTL + TIMEOUT);
        while seen.iter().zip(before).any(|(seen, before)| lock(seen).served < before + 5) {
            ensure!(Instant::now() < end, "a visitor is not served\n{}", lab.stage().logs());
            if cached_at.elapsed() >= TTL {
                *lock(&cache) = Vec::from_iter(lab.mesh.resolve()?);
            }
            std::thread::sleep(5 * PAUSE);
        }
        Ok(())
    };
    std::thread::scope(|scope| {
        for (((fallback, _), first), seen) in visitors.into_iter().zip(firsts).zip(&seen) {
            let (host, cache, stop) = (&host, &cache, &stop);
            scope.spawn(move || host.run(|| browse(fallback, first, cache, seen, stop)));
        }
        let _stop = StopOnDrop(&stop);
        until_all_are_served(lab).and_then(|()| fault(lab)).and_then(|()| until_all_are_served(lab))
    })?;
    Ok(seen.map(|seen| *lock(&seen)))
}

/// Ends the visitors also after a panic, which would otherwise wait for them for ever.
struct StopOnDrop<'a>(&'a AtomicBool);

impl Drop for StopOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

fn browse(
    fallback: Fallback,
    first: IpAddr,
    cache: &Mutex<Vec<IpAddr>>,
    seen: &Mutex<Seen>,
    stop: &AtomicBool,
) {
    let mut served_at = Instant::now();
    while !stop.load(Ordering::Relaxed) {
        let mut addresses = lock(cache).clone();
        addresses.sort_by_key(|address| *address != first);
        let page = connect(fallback, &addresses).and_then(get);
        if page.is_ok_and(|page| page.starts_with("HTTP/1.1 200") && page.contains("<p>served by")) {
            let mut seen = lock(seen);
            (seen.gap, seen.served, served_at) =
                (seen.gap.max(served_at.elapsed()), seen.served + 1, Instant::now());
        } else {
            lock(seen).failed += 1;
        }
        std::thread::sleep(PAUSE);
    }
}

fn connect(fallback: Fallback, addresses: &[IpAddr]) -> io::Result<TcpStream> {
    let patience = if fallback == Fallback::AfterTimeout { NEXT_AFTER } else { GIVE_UP_AFTER };
    for address in addresses {
        match (TcpStream::connect_timeout(&(*address, SITE_PORT).into(), patience), fallback) {
            (Ok(stream), _) => return stream.set_read_timeout(Some(GIVE_UP_AFTER)).map(|()| stream),
            (Err(_), Fallback::AfterTimeout) => {}
            (Err(error), Fallback::OnRefusal) if error.kind() == ErrorKind::ConnectionRefused => {}
            (Err(error), Fallback::OnRefusal | Fallback::Never) => return Err(error),
        }
    }
    Err(ErrorKind::HostUnreachable.into())
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
