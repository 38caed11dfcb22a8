//! A health check that runs a command. Exit status 0 is success.
//!
//! **Invariant.** However the probe ends, no process of the command's group survives it.

use super::output::Tail;
use super::process::start_check;
use super::start_failure;
use std::io;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::time::Duration;
use stead_proto::health::Probed;
use stead_proto::limits::TEXT_BYTES_MAX;
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe;
use tokio::time::timeout;

/// How long to wait for the remaining output of a failed command.
const FINAL_OUTPUT_TIMEOUT: Duration = Duration::from_millis(50);

/// Runs `command` to its end. Cancelling kills it and all that it started.
pub(crate) async fn run(command: &[String]) -> io::Result<Probed> {
    let (mut group, mut output) = match start_check(command) {
        Ok(started) => started,
        Err(error) => {
            let program = command.first().map_or("", String::as_str);
            return start_failure::explain(program, &error).map(Probed::Bad).ok_or(error);
        }
    };
    let mut tail = Tail::default();
    let reading = async {
        read(&mut output, &mut tail).await;
        std::future::pending::<()>().await;
    };
    tokio::select! {
        () = group.ended() => {}
        () = reading => {}
    }
    group.kill();
    let status = group.wait().await?;
    if !status.success() {
        // Output may remain in the pipe. EOF comes at once, unless a daemon inherited the pipe.
        let _ = timeout(FINAL_OUTPUT_TIMEOUT, read(&mut output, &mut tail)).await;
    }
    Ok(evaluate(status, &tail))
}

/// Reads to the end of the output.
async fn read(output: &mut pipe::Receiver, tail: &mut Tail) {
    let mut chunk = [0; 4_096];
    while let Ok(bytes @ 1..) = output.read(&mut chunk).await {
        tail.push(chunk.get(..bytes).unwrap_or_default());
    }
}

fn evaluate(status: ExitStatus, tail: &Tail) -> Probed {
    if status.success() {
        return Probed::Ok;
    }
    let how = match (status.code(), status.signal()) {
        (Some(code), _) => format!("status {code}: "),
        (None, Some(signal)) => format!("killed by signal {signal}: "),
        (None, None) => "failed: ".to_owned(),
    };
    let output_tail = tail.text(TEXT_BYTES_MAX.saturating_sub(how.len()));
    Probed::Bad(if output_tail.is_empty() { format!("{how}no output") } else { how + &output_tail })
}
