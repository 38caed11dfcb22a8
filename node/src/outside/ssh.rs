//! Fetches an SSH server's host key with one key exchange.
//!
//! Uses curve25519-sha256 (RFC 8731) over RFC 4253, for Ed25519 host keys (RFC 8709), which OpenSSH has
//! generated since 6.5. The server must sign the exchange, which proves that it has the private key.
//!
//! A full SSH client would add a second set of ciphers and a hundred crates. The program `ssh` would need the node's key in
//! a file, and would parse a hostile server's packets in C, as root.

use std::io;

use ring::agreement::{EphemeralPrivateKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::rand::{SecureRandom as _, SystemRandom};
use ring::signature::{self, ED25519};
use sha2::{Digest as _, Sha256};
use stead_proto::outside::HostKey;
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _,
    BufReader,
};
use tokio::net::TcpStream;

use super::ssh_packet::{Fields, malformed, put, put_number, read, send};

/// The client's identification string.
const CLIENT: &str = concat!("SSH-2.0-stead_", env!("CARGO_PKG_VERSION"));
/// The longest line before the first packet, including CRLF (RFC 4253 §4.2).
const LINE_MAX: u64 = 255;
/// The limit on banner lines before the server's identification string.
const LINES_MAX: usize = 32;
/// The limit on `IGNORE` and `DEBUG` messages before the reply.
const IGNORED_MAX: usize = 8;

const DISCONNECT: u8 = 1;
const IGNORE: u8 = 2;
const DEBUG: u8 = 4;
const KEXINIT: u8 = 20;
const ECDH_INIT: u8 = 30;
const ECDH_REPLY: u8 = 31;

const HOST_KEY: &str = "ssh-ed25519";
const EXCHANGES: [&str; 2] = ["curve25519-sha256", "curve25519-sha256@libssh.org"];
/// The cipher of a login. It is the first of [`CIPHERS`], so a server that has it chooses it.
const CIPHER: &str = "aes256-gcm@openssh.com";
/// The others are never used, but a server rejects a client with no cipher in common.
const CIPHERS: &str =
    "aes256-gcm@openssh.com,chacha20-poly1305@openssh.com,aes128-gcm@openssh.com,aes256-ctr,aes128-ctr";
const MACS: &str = "hmac-sha2-256-etm@openssh.com,hmac-sha2-512-etm@openssh.com,hmac-sha2-256,hmac-sha2-512";

/// The result of a key exchange (RFC 4253 §7.2).
#[derive(Debug)]
pub(super) struct Exchanged {
    pub(super) host_key: HostKey,
    /// The exchange hash, which is also the session's ID.
    pub(super) hash: [u8; 32],
    /// The shared secret, as an `mpint`. `None` if the server does not have [`CIPHER`].
    pub(super) secret: Option<Vec<u8>>,
}

/// The server's host key. The caller sets the deadline.
///
/// # Errors
/// If the server does not prove that it has an Ed25519 host key.
pub(super) async fn host_key(stream: TcpStream) -> io::Result<HostKey> {
    let mut stream = BufReader::new(stream);
    // Close without DISCONNECT, which intrusion blockers count as an attack.
    Ok(exchange(&mut stream).await?.host_key)
}

pub(super) async fn exchange(stream: &mut (impl AsyncBufRead + AsyncWrite + Unpin)) -> io::Result<Exchanged> {
    stream.write_all(format!("{CLIENT}\r\n").as_bytes()).await?;
    let server = identification(stream).await?;
    let random = SystemRandom::new();
    let ours = offer(&random)?;
    send(stream, &ours).await?;
    let theirs = read(stream).await?;
    let Offer { guesses, has_cipher } = accepts(&theirs)
        .ok_or_else(|| malformed("the server does not offer an Ed25519 host key with curve25519-sha256"))?;

    let secret = EphemeralPrivateKey::generate(&X25519, &random)
        .map_err(|_| io::Error::other("cannot generate an ephemeral key"))?;
    let public =
        secret.compute_public_key().map_err(|_| io::Error::other("cannot compute the public key"))?;
    let mut first = vec![ECDH_INIT];
    put(&mut first, public.as_ref());
    send(stream, &first).await?;
    if guesses {
        read(stream).await?;
    }
    let reply = reply(stream).await?;
    let Reply { key, public: their_public, signature } =
        Reply::read(&reply).ok_or_else(|| malformed("malformed key exchange reply"))?;

    let mut covered = Vec::new();
    for part in [CLIENT.as_bytes(), &server, &ours, &theirs, key, public.as_ref(), their_public] {
        put(&mut covered, part);
    }
    let mut shared = Vec::new();
    let agreed = agree_ephemeral(secret, &UnparsedPublicKey::new(&X25519, their_public), |agreed| {
        put_number(&mut shared, agreed);
    });
    agreed.map_err(|_| malformed("key agreement failed"))?;
    let hash: [u8; 32] = Sha256::new().chain_update(covered).chain_update(&shared).finalize().into();
    let verified = ed25519(key, 32).zip(ed25519(signature, 64)).is_some_and(|(key, signature)| {
        signature::UnparsedPublicKey::new(&ED25519, key).verify(&hash, signature).is_ok()
    });
    if !verified {
        return Err(malformed("the server does not have the private key for its host key"));
    }
    Ok(Exchanged {
        host_key: HostKey(Sha256::digest(key).into()),
        hash,
        secret: has_cipher.then_some(shared),
    })
}

/// Skips banner lines and returns the server's identification string, without CRLF.
async fn identification(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    for _ in 0..LINES_MAX {
        let mut line = Vec::new();
        (&mut *stream).take(LINE_MAX).read_until(b'\n', &mut line).await?;
        let text = line.strip_suffix(b"\n").ok_or_else(|| malformed("unterminated line"))?;
        let text = text.strip_suffix(b"\r").unwrap_or(text);
        if text.starts_with(b"SSH-2.0-") || text.starts_with(b"SSH-1.99-") {
            return Ok(text.to_vec());
        }
    }
    Err(malformed("not an SSH server"))
}

/// The client's `KEXINIT` message (RFC 4253 §7.1).
fn offer(random: &SystemRandom) -> io::Result<Vec<u8>> {
    let mut cookie = [0; 16];
    random.fill(&mut cookie).map_err(|_| io::Error::other("cannot get random bytes"))?;
    let mut offer = vec![KEXINIT];
    offer.extend(cookie);
    for names in [&EXCHANGES.join(","), HOST_KEY, CIPHERS, CIPHERS, MACS, MACS, "none", "none", "", ""] {
        put(&mut offer, names.as_bytes());
    }
    offer.extend([0; 5]);
    Ok(offer)
}

/// What matters in the server's `KEXINIT`.
struct Offer {
    /// Whether a wrongly guessed packet follows.
    guesses: bool,
    has_cipher: bool,
}

/// `None` if there are no algorithms in common.
fn accepts(offer: &[u8]) -> Option<Offer> {
    let mut fields = Fields(offer);
    if fields.byte()? != KEXINIT {
        return None;
    }
    fields.skip(16)?;
    let (exchanges, host_keys) = (fields.names()?, fields.names()?);
    let has_cipher = [fields.names()?, fields.names()?].iter().all(|ciphers| ciphers.contains(&CIPHER));
    for _ in 0..6 {
        fields.string()?;
    }
    let guesses = fields.byte()? != 0;
    let common = EXCHANGES.iter().any(|ours| exchanges.contains(ours)) && host_keys.contains(&HOST_KEY);
    let right = exchanges.first() == EXCHANGES.first() && host_keys.first() == Some(&HOST_KEY);
    common.then_some(Offer { guesses: guesses && !right, has_cipher })
}

async fn reply(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    for _ in 0..IGNORED_MAX {
        let payload = read(stream).await?;
        match payload.first() {
            Some(&ECDH_REPLY) => return Ok(payload),
            Some(&(IGNORE | DEBUG)) => {}
            Some(&DISCONNECT) => return Err(malformed("the server ended the exchange")),
            _ => return Err(malformed("unexpected SSH message")),
        }
    }
    Err(malformed("too many IGNORE or DEBUG messages"))
}

/// Host key, ephemeral key, signature (RFC 5656 §4).
struct Reply<'a> {
    key: &'a [u8],
    public: &'a [u8],
    signature: &'a [u8],
}

impl<'a> Reply<'a> {
    fn read(payload: &'a [u8]) -> Option<Self> {
        let mut fields = Fields(payload);
        fields.skip(1)?;
        let (key, public, signature) = (fields.string()?, fields.string()?, fields.string()?);
        fields.0.is_empty().then_some(Self { key, public, signature })
    }
}

/// Extracts the raw Ed25519 key or signature, which must be `bytes` long.
fn ed25519(blob: &[u8], bytes: usize) -> Option<&[u8]> {
    let mut fields = Fields(blob);
    let named = fields.string()? == HOST_KEY.as_bytes();
    let held = fields.string()?;
    (named && fields.0.is_empty() && held.len() == bytes).then_some(held)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use ring::signature::{Ed25519KeyPair, KeyPair as _};
    use tokio::io::DuplexStream;

    /// A minimal server that presents the key `shown` and signs with `signer`.
    async fn serve(wire: DuplexStream, shown: &Ed25519KeyPair, signer: &Ed25519KeyPair) -> io::Result<()> {
        let mut wire = BufReader::new(wire);
        let random = SystemRandom::new();
        wire.write_all(b"a banner\r\nSSH-2.0-test\r\n").await?;
        let client = identification(&mut wire).await?;
        let ours = offer(&random)?;
        send(&mut wire, &ours).await?;
        let theirs = read(&mut wire).await?;
        let first = read(&mut wire).await?;
        let their_public = Fields(first.get(1..).unwrap()).string().unwrap();
        let secret = EphemeralPrivateKey::generate(&X25519, &random).unwrap();
        let public = secret.compute_public_key().unwrap();
        let blob = |bytes: &[u8]| {
            let mut blob = Vec::new();
            put(&mut blob, HOST_KEY.as_bytes());
            put(&mut blob, bytes);
            blob
        };
        let key = blob(shown.public_key().as_ref());
        let mut covered = Vec::new();
        for part in [&client[..], b"SSH-2.0-test", &theirs, &ours, &key, their_public, public.as_ref()] {
            put(&mut covered, part);
        }
        agree_ephemeral(secret, &UnparsedPublicKey::new(&X25519, their_public), |agreed| {
            put_number(&mut covered, agreed);
        })
        .unwrap();
        let signature = signer.sign(&Sha256::digest(&covered));
        send(&mut wire, &[IGNORE, 0, 0, 0, 0]).await?;
        let mut reply = vec![ECDH_REPLY];
        for part in [&key[..], public.as_ref(), &blob(signature.as_ref())] {
            put(&mut reply, part);
        }
        send(&mut wire, &reply).await
    }

    fn pair(seed: u8) -> Ed25519KeyPair {
        Ed25519KeyPair::from_seed_unchecked(&[seed; 32]).unwrap()
    }

    async fn seen(shown: u8, signer: u8) -> io::Result<HostKey> {
        let (here, there) = tokio::io::duplex(1 << 16);
        let server = tokio::spawn(async move { serve(there, &pair(shown), &pair(signer)).await });
        let seen = exchange(&mut BufReader::new(here)).await;
        server.await.unwrap().unwrap();
        Ok(seen?.host_key)
    }

    #[tokio::test]
    async fn a_host_key_needs_proof_of_its_private_key() {
        let honest = seen(1, 1).await.unwrap();
        assert_eq!(honest, seen(1, 1).await.unwrap());
        assert_ne!(honest, seen(2, 2).await.unwrap());
        assert!(seen(1, 2).await.unwrap_err().to_string().contains("does not have"));
    }

    proptest! {
        #[test]
        fn no_bytes_of_a_server_make_a_key_or_a_panic(packets in prop::collection::vec(any::<Vec<u8>>(), 0..4), raw in any::<Vec<u8>>()) {
            let runtime = tokio::runtime::Builder::new_current_thread().build().unwrap();
            let seen = runtime.block_on(async {
                let mut bytes_sent = b"SSH-2.0-x\r\n".to_vec();
                let mut offer = offer(&SystemRandom::new()).unwrap();
                send(&mut bytes_sent, &offer).await.unwrap();
                offer.truncate(raw.len());
                for payload in packets.iter().chain([&offer]) {
                    send(&mut bytes_sent, &[&[ECDH_REPLY], &payload[..]].concat()).await.unwrap();
                }
                bytes_sent.extend(&raw);
                let (here, mut there) = tokio::io::duplex(1 << 20);
                there.write_all(&bytes_sent).await.unwrap();
                there.shutdown().await.unwrap();
                let seen = exchange(&mut BufReader::new(here)).await;
                drop(there);
                seen
            });
            prop_assert!(seen.is_err());
        }
    }
}
