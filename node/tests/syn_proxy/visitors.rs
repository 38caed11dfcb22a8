//! A small web server on the endpoint's addresses, with short and long-lived clients.
#![allow(unreachable_pub)]

use super::common::{Bench, VIP4, VIP6};
use socket2::{Domain, Protocol, Socket, Type};
use std::{
    io::{self, Read as _, Write as _},
    net::{IpAddr, SocketAddr, TcpStream},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    thread::{self, JoinHandle},
    time::{Duration, Instant},
};

pub const PORT: u16 = 8080;
pub const BACKLOG: i32 = 128;
/// After this a visitor gives up.
const TIMEOUT: Duration = Duration::from_secs(3);
const PAGE_BYTES: usize = 4_096;
const VISITORS: usize = 4;
/// Slow enough that no source port is reused within a test: a server prefers known clients.
const PAUSE: Duration = Duration::from_millis(5);
const CHUNK_BYTES: usize = 16 * 1024;
const CHUNK_PAUSE: Duration = Duration::from_millis(5);

pub fn vip(ipv6: bool) -> SocketAddr {
    let address: IpAddr = if ipv6 { VIP6.into() } else { VIP4.into() };
    SocketAddr::new(address, PORT)
}

/// Listens on both addresses, for as long as the test's namespace lives.
///
/// `page\n` is answered with a page; `download\n` with numbered bytes without an end; `echo\n` with every byte
/// that follows.
pub fn serve() {
    [false, true].map(vip).into_iter().for_each(serve_at);
}

pub fn serve_at(at: SocketAddr) {
    let listener = Socket::new(Domain::for_address(at), Type::STREAM, Some(Protocol::TCP)).unwrap();
    listener.bind(&at.into()).unwrap();
    listener.listen(BACKLOG).unwrap();
    thread::spawn(move || {
        while let Ok((visitor, _)) = listener.accept() {
            thread::spawn(move || answer(visitor.into()));
        }
    });
}

fn answer(mut visitor: TcpStream) -> io::Result<()> {
    let mut request = Vec::new();
    while request.last() != Some(&b'\n') {
        let mut byte = [0];
        visitor.read_exact(&mut byte)?;
        request.push(byte[0]);
    }
    match request.as_slice() {
        b"page\n" => {
            visitor.write_all(&[b'.'; PAGE_BYTES])?;
            // The visitor leaves first.
            visitor.read(&mut [0]).map(drop)
        }
        b"download\n" => {
            let mut at = 0;
            loop {
                visitor.write_all(&numbered(at, CHUNK_BYTES))?;
                at += CHUNK_BYTES;
                thread::sleep(CHUNK_PAUSE);
            }
        }
        _ => {
            let mut buffer = [0; CHUNK_BYTES];
            loop {
                let count = visitor.read(&mut buffer)?;
                if count == 0 {
                    return Ok(());
                }
                visitor.write_all(&buffer[..count])?;
            }
        }
    }
}

/// Bytes that encode their stream offset, with a period that divides no window.
fn numbered(from: usize, count: usize) -> Vec<u8> {
    (from..from + count).map(|at| u8::try_from(at % 251).unwrap()).collect()
}

/// The visitors' latencies and failures.
#[derive(Default)]
pub struct Goodput {
    pub served_us: Vec<u64>,
    pub failures: Vec<String>,
    pub lasted: Duration,
}

impl Goodput {
    pub fn per_second(&self) -> f64 {
        u32::try_from(self.served_us.len()).map_or(f64::MAX, f64::from) / self.lasted.as_secs_f64()
    }

    pub fn report(&self) -> String {
        let mut sorted = self.served_us.clone();
        sorted.sort_unstable();
        let at = |percent: usize| {
            sorted
                .get((sorted.len().max(1) - 1) * percent / 100)
                .map_or("-".into(), |us| format!("{}.{:02}", us / 1_000, us % 1_000 / 10))
        };
        format!(
            "{:7.1} requests/s, {:3} failures, p50 {} ms, p99 {} ms, max {} ms",
            self.per_second(),
            self.failures.len(),
            at(50),
            at(99),
            at(100)
        )
    }
}

/// Clients at the peer that fetch the page in a loop, with a new connection each time.
pub struct Visitors {
    stop: Arc<AtomicBool>,
    served: Arc<AtomicU64>,
    threads: Vec<JoinHandle<Goodput>>,
}

impl Visitors {
    pub fn start(bench: &Bench, ipv6: bool) -> Self {
        let (stop, served) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let come = || {
            let (stop, served) = (stop.clone(), served.clone());
            thread::spawn(move || {
                let (start, mut results) = (Instant::now(), Goodput::default());
                while !stop.load(Ordering::Relaxed) {
                    let asked = Instant::now();
                    match visit(vip(ipv6)) {
                        Ok(()) => {
                            results.served_us.push(u64::try_from(asked.elapsed().as_micros()).unwrap());
                            served.fetch_add(1, Ordering::Relaxed);
                        }
                        Err(error) => results.failures.push(format!(
                            "{error} after {:?}, {:?} from the start",
                            asked.elapsed(),
                            start.elapsed()
                        )),
                    }
                    thread::sleep(PAUSE);
                }
                results.lasted = start.elapsed();
                results
            })
        };
        let threads = bench.at_peer(|| (0..VISITORS).map(|_| come()).collect());
        Self { stop, served, threads }
    }

    /// How many were served so far.
    pub fn served(&self) -> u64 {
        self.served.load(Ordering::Relaxed)
    }

    pub fn stop(self) -> Goodput {
        self.stop.store(true, Ordering::Relaxed);
        let mut all = Goodput::default();
        for thread in self.threads {
            let results = thread.join().unwrap();
            all.served_us.extend(results.served_us);
            all.failures.extend(results.failures);
            all.lasted = all.lasted.max(results.lasted);
        }
        all
    }
}

/// One visit, in the namespace of this thread.
pub fn visit(to: SocketAddr) -> io::Result<()> {
    let mut stream = dial(to, "page\n")?;
    let mut page = [0; PAGE_BYTES];
    stream.read_exact(&mut page)?;
    if page == [b'.'; PAGE_BYTES] { Ok(()) } else { Err(io::Error::other("a wrong page")) }
}

fn dial(to: SocketAddr, request: &str) -> io::Result<TcpStream> {
    let mut stream = TcpStream::connect_timeout(&to, TIMEOUT)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

/// A visitor at the peer with a long download, each byte of which is compared.
pub struct Download {
    stop: Arc<AtomicBool>,
    received: Arc<AtomicU64>,
    thread: Option<JoinHandle<Result<u64, String>>>,
}

impl Download {
    pub fn start(bench: &Bench, ipv6: bool) -> Self {
        let (stop, received) = (Arc::new(AtomicBool::new(false)), Arc::new(AtomicU64::new(0)));
        let (stopped, counted) = (stop.clone(), received.clone());
        let stream = bench.at_peer(|| dial(vip(ipv6), "download\n").unwrap());
        let thread = Some(thread::spawn(move || download(stream, &stopped, &counted)));
        Self { stop, received, thread }
    }

    pub fn received(&self) -> u64 {
        self.received.load(Ordering::Relaxed)
    }

    /// Ends it; how many bytes came, or what went wrong.
    pub fn stop(mut self) -> Result<u64, String> {
        self.stop.store(true, Ordering::Relaxed);
        self.thread.take().unwrap().join().unwrap()
    }
}

impl Drop for Download {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

fn download(mut stream: TcpStream, stop: &AtomicBool, received: &AtomicU64) -> Result<u64, String> {
    let (mut at, mut buffer) = (0, vec![0; CHUNK_BYTES]);
    while !stop.load(Ordering::Relaxed) {
        let count = stream.read(&mut buffer).map_err(|error| format!("after {at} bytes: {error}"))?;
        if count == 0 || buffer[..count] != numbered(at, count) {
            return Err(format!("after {at} bytes: EOF or wrong bytes"));
        }
        at += count;
        received.store(u64::try_from(at).unwrap(), Ordering::Relaxed);
    }
    Ok(u64::try_from(at).unwrap())
}

/// An idle connection from the peer.
pub struct Idler(TcpStream);

impl Idler {
    pub fn start(bench: &Bench, ipv6: bool) -> Self {
        let mut idler = Self(bench.at_peer(|| dial(vip(ipv6), "echo\n").unwrap()));
        idler.echo().unwrap();
        idler
    }

    /// Sends a few bytes and checks their echo.
    pub fn echo(&mut self) -> io::Result<()> {
        self.0.write_all(b"hello")?;
        let mut heard = [0; 5];
        self.0.read_exact(&mut heard)?;
        if &heard == b"hello" { Ok(()) } else { Err(io::Error::other("wrong echo")) }
    }
}
