//! A program that reads or writes a dump. It yields processor and memory to the site.

use std::process::Stdio;

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::{ChildStderr, ChildStdout, Command};
use tokio::task::JoinHandle;

use super::error::Error;
use crate::base::program;
use crate::base::sys::BACKGROUND_NICENESS;

/// The unit in which a dump is read and sent.
pub(super) const CHUNK_BYTES: usize = 512 * 1024;
/// What a pipe holds.
const PIPE_BYTES: usize = 64 * 1024;
const OOM_SCORE: &str = "500";
const LINE_BYTES_MAX: u64 = 1_024;
/// Enough for the list of 50,000 snapshots.
const OUTPUT_BYTES_MAX: usize = 32 << 20;

#[derive(Debug)]
pub struct Program {
    running: Box<program::Program>,
    output: ChildStdout,
    message: JoinHandle<String>,
}

impl Program {
    pub(super) fn start(command: &mut Command) -> Result<Self, Error> {
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
        let mut running = program::Program::start(command).map_err(Error::Start)?;
        if let Some(id) = running.id() {
            // Both fail only if it has ended.
            let _ = rustix::process::setpriority_pgrp(Some(id), BACKGROUND_NICENESS);
            let _ = std::fs::write(format!("/proc/{}/oom_score_adj", id.as_raw_nonzero()), OOM_SCORE);
        }
        let (output, errors) = running.stdout.take().zip(running.stderr.take()).expect("both are pipes");
        Ok(Self { running: running.into(), output, message: tokio::spawn(message(errors)) })
    }

    /// The next part of its output. `None` means that it has ended with success. Must not be called again then.
    ///
    /// # Errors
    /// What it printed, if it has failed.
    pub async fn read(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let chunk = read_chunk(&mut self.output).await?;
        self.unless_ended(chunk).await
    }

    /// Like [`Self::read`], but does not wait until the chunk is full.
    pub(super) async fn read_available(&mut self) -> Result<Option<Vec<u8>>, Error> {
        let mut part = Vec::with_capacity(PIPE_BYTES);
        self.output.read_buf(&mut part).await?;
        self.unless_ended(part).await
    }

    async fn unless_ended(&mut self, chunk: Vec<u8>) -> Result<Option<Vec<u8>>, Error> {
        if !chunk.is_empty() {
            return Ok(Some(chunk));
        }
        match self.running.wait().await? {
            status if status.success() => Ok(None),
            status => Err(self.failure(&status.to_string()).await),
        }
    }

    pub(super) async fn write(&mut self, chunk: &[u8]) -> Result<(), Error> {
        let input = self.running.stdin.as_mut().expect("only the last call closes the input");
        match input.write_all(chunk).await {
            Ok(()) => Ok(()),
            Err(error) => Err(self.failure(&error.to_string()).await),
        }
    }

    pub(super) fn end_input(&mut self) {
        drop(self.running.stdin.take());
    }

    /// Ends its input, and returns its output.
    pub(super) async fn finish(mut self) -> Result<Vec<u8>, Error> {
        self.end_input();
        let mut output = Vec::new();
        while let Some(chunk) = self.read().await? {
            output.extend(chunk);
            if output.len() > OUTPUT_BYTES_MAX {
                return Err(Error::Refused("a program has printed too much".into()));
            }
        }
        Ok(output)
    }

    /// Ends its input, and kills all its processes once it has printed a line. Anything less is a failure.
    pub(super) async fn first_line(mut self) -> Result<String, Error> {
        self.end_input();
        let mut line = Vec::new();
        BufReader::new((&mut self.output).take(LINE_BYTES_MAX)).read_until(b'\n', &mut line).await?;
        if line.is_empty() {
            return Err(self.failure("it ended without a result").await);
        }
        Ok(String::from_utf8_lossy(&line).trim().into())
    }

    async fn failure(&mut self, otherwise: &str) -> Error {
        let message = (&mut self.message).await.unwrap_or_default();
        Error::Refused(if message.is_empty() { otherwise.into() } else { message })
    }
}

async fn read_chunk(from: impl AsyncRead + Unpin) -> std::io::Result<Vec<u8>> {
    let mut chunk = Vec::with_capacity(CHUNK_BYTES);
    from.take(CHUNK_BYTES.try_into().unwrap_or(u64::MAX)).read_to_end(&mut chunk).await.map(|_| chunk)
}

/// The first line that names an error, or else the last line.
async fn message(errors: ChildStderr) -> String {
    let is_error = |text: &str| ["error", "ERROR", "Fatal"].iter().any(|word| text.contains(word));
    let (mut errors, mut line, mut message) = (BufReader::new(errors), Vec::new(), String::new());
    while (&mut errors).take(LINE_BYTES_MAX).read_until(b'\n', &mut line).await.is_ok_and(|bytes| bytes > 0) {
        let text = String::from_utf8_lossy(&line).trim().to_owned();
        if !text.is_empty() && !is_error(&message) {
            message = text;
        }
        line.clear();
    }
    message
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_that_ends_with_a_failure_has_no_end() {
        let script = "echo half; printf 'notice\\nerror: first\\nerror: second\\n' >&2; exit 1";
        let mut program = Program::start(Command::new("sh").args(["-c", script])).unwrap();
        assert_eq!(program.read().await.unwrap().unwrap(), b"half\n");
        assert_eq!(program.read().await.unwrap_err().to_string(), "error: first");
    }
}
