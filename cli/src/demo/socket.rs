//! A blocking client for an agent's local socket.

use std::io::{Read, Write};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use stead_proto::admin::{Answer, Request};
use stead_proto::codec;
use stead_proto::limits::ADMIN_FRAME_BYTES_MAX;

/// Longer than an operator command may take.
const TIMEOUT: Duration = Duration::from_secs(8);

/// Sends one request and waits for the answer.
pub fn ask(socket: &Path, request: &Request) -> anyhow::Result<Answer> {
    let mut stream = UnixStream::connect(socket)?;
    stream.set_read_timeout(Some(TIMEOUT))?;
    stream.set_write_timeout(Some(TIMEOUT))?;
    let mut answer = None;
    for frame in request.frames()? {
        let last = answer.insert(exchange(&mut stream, &frame)?);
        if !last.is_of_older_release() {
            break;
        }
    }
    answer.context("no wire version can encode this request")
}

fn exchange(stream: &mut UnixStream, frame: &[u8]) -> anyhow::Result<Answer> {
    stream.write_all(&u32::try_from(frame.len())?.to_le_bytes())?;
    stream.write_all(frame)?;
    let mut length = [0; 4];
    stream.read_exact(&mut length)?;
    let length = usize::try_from(u32::from_le_bytes(length))?;
    if length > ADMIN_FRAME_BYTES_MAX {
        bail!("the answer is too large: {length} bytes");
    }
    let mut frame = vec![0; length];
    stream.read_exact(&mut frame)?;
    Ok(codec::decode(&frame, ADMIN_FRAME_BYTES_MAX)?)
}
