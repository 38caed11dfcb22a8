//! The binary packets of SSH (RFC 4253 §6), plain or with AES-GCM (RFC 5647), and the fields in them (RFC 4251 §5).
//!
//! **Invariant.** Nothing is allocated for a length that was only claimed: a packet has at most [`PACKET_MAX`] bytes.

use std::io;

use ring::aead::{AES_256_GCM, Aad, LessSafeKey, Nonce, UnboundKey};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};

/// The largest packet that every implementation has to take (RFC 4253 §6.1); no first message comes near it.
const PACKET_MAX: u32 = 35_000;
/// Packets are padded to a multiple of this, without a cipher.
const BLOCK: usize = 8;
const AES_BLOCK: usize = 16;
const PADDING_MIN: usize = 4;

/// Sends one payload.
pub(super) async fn send(stream: &mut (impl AsyncWrite + Unpin), payload: &[u8]) -> io::Result<()> {
    let (length, body) = pad(payload, BLOCK, size_of::<u32>())?;
    stream.write_all(&[&length[..], &body].concat()).await
}

/// Reads the payload of one packet.
pub(super) async fn read(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
    unpad(&read_packet(stream, 0).await?.1)
}

/// One direction of an encrypted connection.
pub(super) struct Cipher {
    key: LessSafeKey,
    /// The nonce: a fixed part, and a counter of packets.
    nonce: ([u8; 4], u64),
}

impl Cipher {
    /// Uses the first 12 bytes of `nonce`.
    pub(super) fn new(key: &[u8; 32], nonce: &[u8; 32]) -> Self {
        let key = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, key).expect("the key has 256 bits"));
        let (fixed, rest) = nonce.split_first_chunk().expect("it has 32 bytes");
        Self { key, nonce: (*fixed, u64::from_be_bytes(*rest.first_chunk().expect("it has 32 bytes"))) }
    }

    pub(super) async fn send(
        &mut self,
        stream: &mut (impl AsyncWrite + Unpin),
        payload: &[u8],
    ) -> io::Result<()> {
        let (length, mut body) = pad(payload, AES_BLOCK, 0)?;
        let nonce = self.next_nonce();
        let sealed = self.key.seal_in_place_append_tag(nonce, Aad::from(length), &mut body);
        sealed.map_err(|_| io::Error::other("cannot encrypt an SSH packet"))?;
        stream.write_all(&[&length[..], &body].concat()).await
    }

    pub(super) async fn read(&mut self, stream: &mut (impl AsyncRead + Unpin)) -> io::Result<Vec<u8>> {
        let (length, mut body) = read_packet(stream, AES_256_GCM.tag_len()).await?;
        let nonce = self.next_nonce();
        let opened = self.key.open_in_place(nonce, Aad::from(length), &mut body);
        unpad(opened.map_err(|_| malformed("an SSH packet was altered"))?)
    }

    fn next_nonce(&mut self) -> Nonce {
        let (fixed, counter) = self.nonce;
        self.nonce.1 = counter.wrapping_add(1);
        Nonce::try_assume_unique_for_key(&[&fixed[..], &counter.to_be_bytes()].concat())
            .expect("it has 12 bytes")
    }
}

/// The length field and the rest of a packet. With `before` further bytes, the rest fills whole blocks.
fn pad(payload: &[u8], block: usize, before: usize) -> io::Result<([u8; 4], Vec<u8>)> {
    let unpadded = before + 1 + payload.len() + PADDING_MIN;
    let padding = PADDING_MIN + (block - unpadded % block) % block;
    let body = [&[u8::try_from(padding).map_err(io::Error::other)?], payload, &vec![0; padding]].concat();
    Ok((u32::try_from(body.len()).map_err(io::Error::other)?.to_be_bytes(), body))
}

/// The length field, and the rest of a packet with its tag.
async fn read_packet(
    stream: &mut (impl AsyncRead + Unpin),
    tag_bytes: usize,
) -> io::Result<([u8; 4], Vec<u8>)> {
    let length = stream.read_u32().await?;
    if !(12..=PACKET_MAX).contains(&length) {
        return Err(malformed("invalid SSH packet length"));
    }
    let mut body = vec![0; usize::try_from(length).map_err(io::Error::other)? + tag_bytes];
    stream.read_exact(&mut body).await?;
    Ok((length.to_be_bytes(), body))
}

fn unpad(body: &[u8]) -> io::Result<Vec<u8>> {
    let padding = body.first().copied().map_or(0, usize::from);
    let end = body.len().checked_sub(padding).filter(|end| padding >= PADDING_MIN && *end > 1);
    let payload = end.and_then(|end| body.get(1..end));
    payload.map(<[u8]>::to_vec).ok_or_else(|| malformed("invalid SSH packet padding"))
}

pub(super) fn malformed(what: &'static str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

/// The fields of a payload, one after the other.
pub(super) struct Fields<'a>(pub(super) &'a [u8]);

impl<'a> Fields<'a> {
    pub(super) fn skip(&mut self, bytes: usize) -> Option<()> {
        self.0 = self.0.get(bytes..)?;
        Some(())
    }

    pub(super) fn byte(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    /// A `string`: its length, then its bytes.
    pub(super) fn string(&mut self) -> Option<&'a [u8]> {
        let (length, rest) = self.0.split_first_chunk::<4>()?;
        let (string, rest) = rest.split_at_checked(usize::try_from(u32::from_be_bytes(*length)).ok()?)?;
        self.0 = rest;
        Some(string)
    }

    /// A `name-list` that has to be ASCII.
    pub(super) fn names(&mut self) -> Option<Vec<&'a str>> {
        let text = std::str::from_utf8(self.string()?).ok()?;
        Some(text.split(',').collect())
    }
}

/// Appends a `string`.
pub(super) fn put(to: &mut Vec<u8>, string: &[u8]) {
    let length = u32::try_from(string.len()).unwrap_or(u32::MAX);
    to.extend(length.to_be_bytes());
    to.extend(string);
}

/// Appends a positive number (`mpint`) from its big-endian bytes.
pub(super) fn put_number(to: &mut Vec<u8>, bytes: &[u8]) {
    let start = bytes.iter().position(|byte| *byte != 0).unwrap_or(bytes.len());
    let digits = bytes.get(start..).unwrap_or_default();
    let sign = digits.first().is_some_and(|first| *first >= 0x80);
    let number: Vec<u8> = sign.then_some(0).into_iter().chain(digits.iter().copied()).collect();
    put(to, &number);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn what_is_sent_is_read_and_padded_to_blocks() {
        for length in 1..70 {
            let payload = vec![7; length];
            let mut wire = Vec::new();
            send(&mut wire, &payload).await.unwrap();
            assert_eq!(wire.len() % BLOCK, 0);
            assert!(wire.len() >= 16);
            assert_eq!(read(&mut &wire[..]).await.unwrap(), payload);
        }
    }

    #[tokio::test]
    async fn an_encrypted_packet_that_is_altered_or_repeated_is_refused() {
        let cipher = || Cipher::new(&[1; 32], &[0xff; 32]);
        let mut wire = Vec::new();
        cipher().send(&mut wire, b"answer").await.unwrap();
        let mut reader = cipher();
        assert_eq!(reader.read(&mut &wire[..]).await.unwrap(), b"answer");
        assert!(reader.read(&mut &wire[..]).await.is_err());
        for place in 0..wire.len() {
            let mut altered = wire.clone();
            altered[place] ^= 1;
            assert!(cipher().read(&mut &altered[..]).await.is_err(), "{place}");
        }
    }

    #[tokio::test]
    async fn malformed_packets_are_rejected_before_allocation() {
        let cases: [&[u8]; 6] = [
            &[0xff, 0xff, 0xff, 0xff, 4],
            &[0, 0, 0, 0, 0],
            &[0, 0, 0, 12, 12, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[0, 0, 0, 12, 255, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[0, 0, 0, 12, 3, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0],
            &[0, 0, 0, 12, 4, 0],
        ];
        for case in cases {
            assert!(read(&mut &case[..]).await.is_err(), "{case:?}");
        }
    }

    /// The examples of RFC 4251 §5.
    #[test]
    fn numbers_are_written_as_the_rfc_shows() {
        let number = |bytes: &[u8]| {
            let mut to = Vec::new();
            put_number(&mut to, bytes);
            to
        };
        assert_eq!(number(&[0, 0]), [0, 0, 0, 0]);
        assert_eq!(number(&[0x80]), [0, 0, 0, 2, 0, 0x80]);
        let long = [0x09, 0xa3, 0x78, 0xf9, 0xb2, 0xe3, 0x32, 0xa7];
        assert_eq!(number(&long), [&[0, 0, 0, 8][..], &long].concat());
        assert_eq!(number(&[&[0][..], &long].concat()), [&[0, 0, 0, 8][..], &long].concat());
    }

    #[test]
    fn a_field_that_claims_more_than_there_is_is_none() {
        assert_eq!(Fields(&[0, 0, 0, 5, 1, 2]).string(), None);
        assert_eq!(Fields(&[0xff, 0xff, 0xff, 0xff]).string(), None);
        assert_eq!(Fields(&[0, 0, 0, 1, 0xff]).names(), None);
    }
}
