//! A minimal web site for the lab: one page that names its server.
//!
//! It runs as a subcommand of `stead`, so that the demo needs no other program. It speaks HTTP/1.1 with one
//! request per connection, and answers every path.
//!
//! **Invariant.** The number of threads and open connections is bounded.

use std::collections::VecDeque;
use std::io::{self, Read, Write};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, TcpListener, TcpStream};
use std::path::PathBuf;
use std::sync::Arc;
use std::thread;
use std::time::Duration;
use stead_proto::id::Name;

/// Each connection has a thread, because a visitor that was cut off after the handshake never sends its request.
const THREADS_MAX: usize = 512;
const HUNG_MAX: usize = 256;
const REQUEST_BYTES_MAX: usize = 8 << 10;
const CLIENT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Clone, Debug)]
pub struct SampleSite {
    /// The TCP port, on all addresses of both families.
    pub port: u16,
    /// Sent in the `X-Served-By` header and in the page.
    pub name: Name,
    /// While this file exists the site hangs: it accepts connections and never answers.
    pub hang_while: Option<PathBuf>,
}

/// Serves until the process ends. Fails if the port cannot be bound.
pub fn serve(site: &SampleSite) -> io::Result<!> {
    answer_all(&listen(site.port)?, site)
}

/// Binds a dual-stack socket, or IPv4 only if the kernel lacks IPv6.
fn listen(port: u16) -> io::Result<TcpListener> {
    let both = SocketAddr::new(IpAddr::V6(Ipv6Addr::UNSPECIFIED), port);
    let listener = match TcpListener::bind(both) {
        Err(error) if error.raw_os_error() == Some(libc::EAFNOSUPPORT) => {
            TcpListener::bind(SocketAddr::new(IpAddr::V4(Ipv4Addr::UNSPECIFIED), port))
        }
        result => result,
    }?;
    // The usual backlog of 128 drops SYNs after a pause of a third of a second, which tests would take for an outage.
    rustix::net::listen(&listener, 4_096)?;
    Ok(listener)
}

fn page(name: &Name) -> String {
    let body = format!("<!doctype html><title>stead</title><p>served by {name}\n");
    let length = body.len();
    format!(
        "HTTP/1.1 200 OK\r\nX-Served-By: {name}\r\nContent-Type: text/html; charset=utf-8\r\n\
         Content-Length: {length}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n{body}"
    )
}

fn answer_all(listener: &TcpListener, site: &SampleSite) -> ! {
    let (page, mut hung) = (Arc::new(page(&site.name)), VecDeque::new());
    loop {
        // An aborted connection or a lack of descriptors is temporary.
        let Ok((stream, _)) = listener.accept() else {
            thread::sleep(Duration::from_millis(1));
            continue;
        };
        if site.hang_while.as_ref().is_some_and(|file| file.exists()) {
            hung.push_back(stream);
            if hung.len() > HUNG_MAX {
                hung.pop_front();
            }
        } else if Arc::strong_count(&page) <= THREADS_MAX {
            hung.clear();
            let page = page.clone();
            // Without a thread, the connection is closed.
            let _detached = thread::Builder::new().spawn(move || answer(&stream, &page));
        }
    }
}

fn answer(mut stream: &TcpStream, page: &str) -> io::Result<()> {
    stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    stream.set_write_timeout(Some(CLIENT_TIMEOUT))?;
    stream.set_nodelay(true)?;
    let mut request: Vec<u8> = Vec::new();
    let mut part = [0; 1024];
    while !request.windows(4).any(|end| end == b"\r\n\r\n") {
        let length = stream.read(&mut part)?;
        if length == 0 || request.len() > REQUEST_BYTES_MAX {
            return Ok(());
        }
        request.extend(part.iter().take(length));
    }
    stream.write_all(page.as_bytes())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clients_that_send_nothing_delay_no_other() {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).unwrap();
        let at = listener.local_addr().unwrap();
        let site = SampleSite { port: at.port(), name: "a".parse().unwrap(), hang_while: None };
        thread::spawn(move || answer_all(&listener, &site));
        let _silent = Vec::from_iter((0..100).map(|_| TcpStream::connect(at).unwrap()));
        let (mut client, mut page) = (TcpStream::connect(at).unwrap(), String::new());
        client.set_read_timeout(Some(5 * CLIENT_TIMEOUT)).unwrap();
        client.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
        client.read_to_string(&mut page).unwrap();
        assert!(page.contains("served by a"), "{page}");
    }

    #[test]
    fn the_page_is_as_long_as_it_says_and_names_its_server() {
        let page = page(&"web-1".parse().unwrap());
        let (head, body) = page.split_once("\r\n\r\n").unwrap();
        assert!(head.contains(&format!("Content-Length: {}\r\n", body.len())), "{head}");
        assert!(head.contains("X-Served-By: web-1\r\n") && body.contains("served by web-1"), "{page}");
    }
}
