//! A connection to a running Redis, in its protocol RESP2.
//!
//! **Invariant.** Nothing is sent before the other end is known to be that Redis, and each answer is bounded in size and time.

use std::io::{self, BufRead as _, BufReader, Read, Write as _};
use std::net::TcpStream;
use std::time::{Duration, Instant};

use socket2::{Domain, SockAddr, Socket, Type};
use stead_proto::features::files::unsaved::SaveObstacle;

use super::logins::Logins;
use super::process::{Address, Process};

const ANSWER_WITHIN: Duration = Duration::from_secs(5);
const CONNECT_WITHIN: Duration = Duration::from_secs(1);
const ANSWER_BYTES_MAX: u64 = 64 << 10;
const ADDRESSES_MAX: usize = 8;

pub(super) struct Connection {
    socket: Socket,
    logins: Logins,
}

/// From `INFO persistence`.
#[derive(Debug)]
pub(super) struct Persistence {
    /// Since the start of the last save.
    pub(super) changes: u64,
    pub(super) has_log: bool,
    pub(super) is_loading: bool,
    pub(super) is_saving: bool,
    pub(super) is_rewriting_log: bool,
    pub(super) has_last_save_failed: bool,
}

enum Reply {
    /// Of a list, this is the last element.
    Text(String),
    Error(String),
}

/// Reads an answer, until a deadline.
struct Answer<'a> {
    socket: &'a Socket,
    end: Instant,
}

impl Connection {
    pub(super) fn open(process: Process, logins: &Logins) -> Result<Self, SaveObstacle> {
        let mut obstacle = SaveObstacle::Unreachable;
        for address in process.addresses().into_iter().take(ADDRESSES_MAX) {
            let Ok(socket) = connect(process, &address) else { continue };
            let mut connection = Self { socket, logins: logins.clone() };
            match connection.log_in() {
                Ok(()) => return Ok(connection),
                Err(SaveObstacle::Refused) => obstacle = SaveObstacle::Refused,
                Err(_) => {}
            }
        }
        Err(obstacle)
    }

    pub(super) fn persistence(&mut self) -> Result<Persistence, SaveObstacle> {
        let Reply::Text(info) = self.ask("INFO", &["persistence"])? else {
            return Err(SaveObstacle::Refused);
        };
        let field = |name: &str| info.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
        let is_set = |name: &str| field(name) == Some("1");
        let changes = field("rdb_changes_since_last_save").and_then(|number| number.parse().ok());
        Ok(Persistence {
            changes: changes.ok_or(SaveObstacle::Refused)?,
            has_log: is_set("aof_enabled"),
            is_loading: is_set("loading"),
            is_saving: is_set("rdb_bgsave_in_progress"),
            is_rewriting_log: is_set("aof_rewrite_in_progress"),
            has_last_save_failed: field("rdb_last_bgsave_status") != Some("ok"),
        })
    }

    /// Whether it has rules for dumps. `None` if it does not tell.
    pub(super) fn saves_by_itself(&mut self) -> Result<Option<bool>, SaveObstacle> {
        Ok(match self.ask("CONFIG", &["GET", "save"])? {
            Reply::Text(rules) => Some(!rules.is_empty()),
            Reply::Error(_) => None,
        })
    }

    /// Returns `false` if it is busy with another save, or with its log.
    pub(super) fn begin_save(&mut self) -> Result<bool, SaveObstacle> {
        match self.ask("BGSAVE", &[])? {
            Reply::Text(_) => Ok(true),
            Reply::Error(why) if why.contains("in progress") || why.contains("child process") => Ok(false),
            Reply::Error(why) if why.starts_with("NO") || why.contains("unknown command") => {
                Err(SaveObstacle::Refused)
            }
            Reply::Error(_) => Err(SaveObstacle::Fails),
        }
    }

    /// Takes the first login that may read the state.
    fn log_in(&mut self) -> Result<(), SaveObstacle> {
        match self.ask("INFO", &["persistence"])? {
            Reply::Text(_) => return Ok(()),
            // Its protected mode allows only loopback.
            Reply::Error(why) if why.starts_with("DENIED") => return Err(SaveObstacle::Unreachable),
            Reply::Error(_) => {}
        }
        for login in self.logins.all.clone() {
            let arguments = Vec::from_iter(login.iter().map(String::as_str));
            let is_accepted = matches!(self.ask("AUTH", &arguments)?, Reply::Text(_));
            if is_accepted && self.persistence().is_ok() {
                return Ok(());
            }
        }
        Err(SaveObstacle::Refused)
    }

    fn ask(&mut self, command: &str, arguments: &[&str]) -> Result<Reply, SaveObstacle> {
        let name = self.logins.name_of(command);
        if name.is_empty() {
            return Ok(Reply::Error("unknown command".into()));
        }
        let mut request = format!("*{}\r\n", arguments.len() + 1);
        for word in [name].iter().chain(arguments) {
            request.push_str(&format!("${}\r\n{word}\r\n", word.len()));
        }
        let answer = Answer { socket: &self.socket, end: Instant::now() + ANSWER_WITHIN };
        (&self.socket)
            .write_all(request.as_bytes())
            .and_then(|()| read_reply(&mut BufReader::new(answer.take(ANSWER_BYTES_MAX))))
            .map_err(|_| SaveObstacle::Unreachable)
    }
}

impl Read for Answer<'_> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        if Instant::now() >= self.end {
            return Err(io::ErrorKind::TimedOut.into());
        }
        self.socket.read(buffer)
    }
}

/// Redis may have put a link in the place of its socket, and the address of a container may mean something else outside it.
fn connect(process: Process, address: &Address) -> io::Result<Socket> {
    let (socket, is_redis) = match address {
        Address::Unix(path) => {
            let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
            socket.connect_timeout(&SockAddr::unix(path)?, CONNECT_WITHIN)?;
            let listener = rustix::net::sockopt::socket_peercred(&socket)?.pid;
            (socket, listener.as_raw_nonzero().get() == process.id)
        }
        Address::Tcp(address) => {
            let stream = TcpStream::connect_timeout(address, CONNECT_WITHIN)?;
            let has_arrived = process.has_connection(stream.local_addr()?.port(), address.port());
            (stream.into(), has_arrived)
        }
    };
    if !is_redis {
        return Err(io::ErrorKind::ConnectionRefused.into());
    }
    socket.set_read_timeout(Some(ANSWER_WITHIN))?;
    socket.set_write_timeout(Some(ANSWER_WITHIN))?;
    Ok(socket)
}

fn read_reply(answer: &mut BufReader<impl Read>) -> io::Result<Reply> {
    let line = read_line(answer)?;
    let Some(count) = line.strip_prefix('*') else { return read_value(answer, &line) };
    let mut last = Reply::Error("an empty list".into());
    for _ in 0..count.parse::<u64>().map_err(io::Error::other)? {
        let line = read_line(answer)?;
        last = read_value(answer, &line)?;
    }
    Ok(last)
}

fn read_value(answer: &mut BufReader<impl Read>, line: &str) -> io::Result<Reply> {
    match line.split_at_checked(1) {
        Some(("+" | ":", text)) => Ok(Reply::Text(text.into())),
        Some(("-", why)) => Ok(Reply::Error(why.into())),
        Some(("$", length)) => {
            let mut text = String::new();
            answer.by_ref().take(length.parse().map_err(io::Error::other)?).read_to_string(&mut text)?;
            read_line(answer)?;
            Ok(Reply::Text(text))
        }
        Some(_) | None => Err(io::ErrorKind::InvalidData.into()),
    }
}

fn read_line(answer: &mut BufReader<impl Read>) -> io::Result<String> {
    let mut line = String::new();
    answer.read_line(&mut line)?;
    line.strip_suffix("\r\n").map(String::from).ok_or(io::ErrorKind::UnexpectedEof.into())
}
