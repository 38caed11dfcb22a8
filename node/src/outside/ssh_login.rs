//! One SSH login with a key (RFC 4252 §7), and one command (RFC 4254 §6.5).
//!
//! A wrong key is offered first, on the same connection. To sshd that is a client with two keys, so it logs no failure.
//!
//! **Invariant.** The node's key signs only for a server that has proved its known host key, and only for this session.

use std::io;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_proto::features::access::{LOGIN_ANSWER, LoginResult};
use stead_proto::outside::HostKey;
use stead_proto::report::outside::ssh_key;
use stead_proto::sign::SecretKey;
use tokio::io::BufReader;
use tokio::net::TcpStream;
use tokio::time::timeout;

use super::ssh::{Exchanged, exchange};
use super::ssh_packet::{Cipher, Fields, malformed, put, read, send};
use crate::base::identity::Identity;

/// For each half: up to the wrong key, and the login itself. A user session may take seconds to start.
const WITHIN: Duration = Duration::from_secs(20);
/// The limit on messages in one session.
const MESSAGES_MAX: usize = 256;
/// The most that a shell's start files may print before the answer.
const OUTPUT_BYTES_MAX: u16 = 32_768;

const SERVICE_REQUEST: u8 = 5;
const SERVICE_ACCEPT: u8 = 6;
const NEWKEYS: u8 = 21;
const USERAUTH_REQUEST: u8 = 50;
const USERAUTH_FAILURE: u8 = 51;
const USERAUTH_SUCCESS: u8 = 52;
const CHANNEL_OPEN: u8 = 90;
const CHANNEL_OPEN_CONFIRMATION: u8 = 91;
const CHANNEL_OPEN_FAILURE: u8 = 92;
const CHANNEL_DATA: u8 = 94;
const CHANNEL_CLOSE: u8 = 97;
const CHANNEL_REQUEST: u8 = 98;

/// An encrypted connection.
struct Session {
    stream: BufReader<TcpStream>,
    id: [u8; 32],
    outgoing: Cipher,
    incoming: Cipher,
    messages_left: usize,
}

/// What the server makes of a key.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Answer {
    Refused,
    Accepted,
    /// Accepted, and a second factor is needed.
    Partial,
}

/// # Errors
/// If the check did not get as far as `key`.
pub(super) async fn log_in(
    stream: TcpStream,
    host_key: HostKey,
    user: &str,
    key: &SecretKey,
) -> io::Result<LoginResult> {
    let wrong = Identity::generate().map_err(io::Error::other)?;
    let begin = async {
        let mut session = Session::open(stream, host_key).await?;
        io::Result::Ok((session.offer(user, wrong.key()).await?, session))
    };
    let (answer, mut session) = timeout(WITHIN, begin).await??;
    if answer != Answer::Refused {
        return Ok(LoginResult::WrongKeyAccepted);
    }
    let login = async {
        io::Result::Ok(match session.offer(user, key).await? {
            Answer::Refused => LoginResult::KeyRefused,
            Answer::Partial => LoginResult::Works,
            Answer::Accepted if session.answers().await? => LoginResult::Works,
            Answer::Accepted => LoginResult::NoShell,
        })
    };
    // sshd just closes the connection if PAM denies the account.
    Ok(timeout(WITHIN, login).await.ok().and_then(Result::ok).unwrap_or(LoginResult::NoShell))
}

impl Session {
    async fn open(stream: TcpStream, known: HostKey) -> io::Result<Self> {
        let mut stream = BufReader::new(stream);
        let Exchanged { host_key, hash, secret } = exchange(&mut stream).await?;
        if host_key != known {
            return Err(malformed("the server has another host key"));
        }
        let secret = secret.ok_or_else(|| malformed("the server does not offer AES-256-GCM"))?;
        send(&mut stream, &[NEWKEYS]).await?;
        if read(&mut stream).await? != [NEWKEYS] {
            return Err(malformed("unexpected SSH message"));
        }
        // RFC 4253 §7.2.
        let derive = |letter: u8| Sha256::digest([&secret[..], &hash, &[letter], &hash].concat()).into();
        let outgoing = Cipher::new(&derive(b'C'), &derive(b'A'));
        let incoming = Cipher::new(&derive(b'D'), &derive(b'B'));
        let mut session = Self { stream, id: hash, outgoing, incoming, messages_left: MESSAGES_MAX };
        session.send(&message(SERVICE_REQUEST, &[b"ssh-userauth"])).await?;
        session.next_of(&[SERVICE_ACCEPT]).await?;
        Ok(session)
    }

    async fn offer(&mut self, user: &str, key: &SecretKey) -> io::Result<Answer> {
        let mut request = message(USERAUTH_REQUEST, &[user.as_bytes(), b"ssh-connection", b"publickey"]);
        request.push(true.into());
        put(&mut request, b"ssh-ed25519");
        put(&mut request, &ssh_key(&key.public()));
        let mut signature = Vec::new();
        put(&mut signature, b"ssh-ed25519");
        put(&mut signature, &key.sign_ssh_login(&self.id, &request));
        put(&mut request, &signature);
        self.send(&request).await?;
        Ok(match self.next_of(&[USERAUTH_SUCCESS, USERAUTH_FAILURE]).await?[..] {
            [USERAUTH_SUCCESS, ..] => Answer::Accepted,
            [.., 0] => Answer::Refused,
            _ => Answer::Partial,
        })
    }

    /// Asks for a command that prints nothing. The key's options put the one that answers in its place.
    async fn answers(&mut self) -> io::Result<bool> {
        // This side's number of the channel, its window, and its largest packet.
        let numbers = [0, OUTPUT_BYTES_MAX, OUTPUT_BYTES_MAX].map(|number| u32::from(number).to_be_bytes());
        self.send(&[message(CHANNEL_OPEN, &[b"session"]), numbers.concat()].concat()).await?;
        let opened = self.next_of(&[CHANNEL_OPEN_CONFIRMATION, CHANNEL_OPEN_FAILURE]).await?;
        let (Some(&CHANNEL_OPEN_CONFIRMATION), Some(channel)) = (opened.first(), opened.get(5..9)) else {
            return Ok(false);
        };
        let mut request = [&[CHANNEL_REQUEST], channel].concat();
        put(&mut request, b"exec");
        request.push(false.into());
        put(&mut request, b"true");
        self.send(&request).await?;
        let mut output = Vec::new();
        while output.len() <= OUTPUT_BYTES_MAX.into() {
            let next = self.next_of(&[CHANNEL_DATA, CHANNEL_CLOSE]).await?;
            let Some(data) = next.get(5..).and_then(|rest| Fields(rest).string()) else { break };
            output.extend(data);
        }
        Ok(String::from_utf8_lossy(&output).contains(LOGIN_ANSWER))
    }

    async fn send(&mut self, payload: &[u8]) -> io::Result<()> {
        self.outgoing.send(&mut self.stream, payload).await
    }

    /// Skips banners, debug messages and requests that need no answer.
    async fn next_of(&mut self, kinds: &[u8]) -> io::Result<Vec<u8>> {
        while self.messages_left > 0 {
            self.messages_left -= 1;
            let payload = self.incoming.read(&mut self.stream).await?;
            if payload.first().is_some_and(|kind| kinds.contains(kind)) {
                return Ok(payload);
            }
        }
        Err(malformed("too many SSH messages"))
    }
}

/// A message that begins with these strings.
fn message(kind: u8, strings: &[&[u8]]) -> Vec<u8> {
    let mut message = vec![kind];
    strings.iter().for_each(|string| put(&mut message, string));
    message
}
