//! Tells whether any container has changed, from Docker's stream of events. Their content does not matter.

use std::io::{self, ErrorKind, Read as _, Write as _};
use std::path::Path;

use socket2::{Domain, SockAddr, Socket, Type};

use crate::base::clock;

/// Without those of `docker exec`, by which Docker's own health checks run.
const FILTERS: &str = r#"{"type":["container"],"event":["create","start","pause","unpause","update","rename","die","destroy"]}"#;
const READ_BYTES_MAX: u64 = 1 << 20;

pub(super) struct Events {
    stream: Option<Socket>,
    /// The count at the start of that stream.
    subscribed_at: u64,
    count: u64,
}

impl Events {
    pub(super) const fn new() -> Self {
        Self { stream: None, subscribed_at: 0, count: 0 }
    }

    /// A number that rises with each change. `None` while changes could go unnoticed. It never blocks.
    pub(super) fn count(&mut self, socket: &Path) -> Option<u64> {
        let mut news = Vec::new();
        let read = self.stream.as_ref().map(|stream| stream.take(READ_BYTES_MAX).read_to_end(&mut news));
        self.count += u64::from(!news.is_empty());
        if !matches!(read, Some(Err(error)) if error.kind() == ErrorKind::WouldBlock) {
            (self.stream, self.subscribed_at) = (subscribe(socket).ok(), self.count);
        }
        // Docker sends its headers at once, and closes the connection after an error.
        (self.count > self.subscribed_at).then_some(self.count)
    }
}

fn subscribe(socket: &Path) -> io::Result<Socket> {
    let mut stream = Socket::new(Domain::UNIX, Type::STREAM.nonblocking(), None)?;
    stream.connect(&SockAddr::unix(socket)?)?;
    let filters = String::from_iter(url::form_urlencoded::byte_serialize(FILTERS.as_bytes()));
    // Docker begins to listen only after it has answered.
    let since = clock::unix_ms() / 1_000;
    let request = format!("GET /events?since={since}&filters={filters} HTTP/1.0\r\nHost: docker\r\n\r\n");
    stream.write_all(request.as_bytes())?;
    Ok(stream)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::os::unix::net::UnixListener;

    #[test]
    fn the_count_stands_only_while_docker_listens_and_is_silent() {
        let directory = tempfile::tempdir().unwrap();
        let (socket, mut events) = (directory.path().join("docker.sock"), Events::new());
        assert_eq!(events.count(&socket), None);
        let (docker, mut counts) = (UnixListener::bind(&socket).unwrap(), Vec::new());
        for _start in 0..2 {
            assert_eq!([events.count(&socket), events.count(&socket)], [None; 2]);
            let (mut stream, _) = docker.accept().unwrap();
            for text in ["HTTP/1.0 200 OK\r\n\r\n", "", "{\"Action\":\"die\"}\n"] {
                stream.write_all(text.as_bytes()).unwrap();
                counts.push(events.count(&socket).unwrap());
            }
            stream.shutdown(std::net::Shutdown::Both).unwrap();
        }
        assert_eq!(counts, [1, 1, 2, 3, 3, 4]);
    }
}
