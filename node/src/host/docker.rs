//! Asks Docker about a container, or has it make, start or stop one. Visitors may be waiting, so this uses Docker's socket where there is one:
//! the program `docker` needs longer to start than the answer takes.
//!
//! **Invariant.** A Docker that somebody has stopped is not asked. systemd would start it again for any connection to its socket.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::time::Duration;

use serde_json::Value;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::UnixStream;
use tokio::process::Command;
use tokio::sync::OnceCell;
use tokio::time::{Instant, timeout};

use super::docker_events::Events;
use super::recent::Freshness;
use super::units::Unit;
use super::work;
use crate::base::program;

const ANSWER_WITHIN: Duration = Duration::from_secs(10);
const ANSWER_BYTES_MAX: u64 = 16 << 20;
const HEADERS_MAX: usize = 32;

/// Whether somebody has stopped Docker, or is stopping it, and no longer ago than anybody's work is waited for.
pub(crate) async fn is_stopped() -> bool {
    /// The questions about all containers come together.
    const ANSWER_KEPT_FOR: Duration = Duration::from_millis(100);
    static LAST: tokio::sync::Mutex<Option<(Instant, bool)>> = tokio::sync::Mutex::const_new(None);
    let mut last = LAST.lock().await;
    if let Some((_, is_stopped)) = last.filter(|(at, _)| at.elapsed() < ANSWER_KEPT_FOR) {
        return is_stopped;
    }
    let is_recent = |age: Duration| age < work::AWAITED_FOR;
    let unit = Unit::of("docker.service", Freshness::New).await;
    let is_stopped =
        unit.is_ok_and(|unit| unit.is_stopped_in_order() && unit.deactivated_for().is_some_and(is_recent));
    *last = Some((Instant::now(), is_stopped));
    is_stopped
}

/// For those who run the program `docker`.
pub(crate) async fn ensure_not_stopped() -> io::Result<()> {
    if is_stopped().await {
        let text = "Docker was stopped. Start it with `systemctl start docker`";
        return Err(io::Error::new(io::ErrorKind::NotConnected, text));
    }
    Ok(())
}

/// Returns JSON.
pub(crate) async fn inspect(container: &str) -> io::Result<String> {
    match socket_for(container).await {
        Some(socket) => request(socket, &format!("GET /containers/{container}/json"), "").await,
        None => run(&["container", "inspect", "--format={{json .}}", container]).await,
    }
}

/// See [`Events::count`].
pub(super) async fn changes() -> Option<u64> {
    static EVENTS: Mutex<Events> = Mutex::new(Events::new());
    let socket = socket_for("").await?;
    let is_subscribed = EVENTS.lock().ok()?.is_subscribed();
    if !is_subscribed && is_stopped().await {
        return None;
    }
    EVENTS.lock().ok()?.count(socket)
}

/// The containers that run, as JSON. `None` on a server without Docker.
pub(super) async fn list() -> io::Result<Option<String>> {
    const USUAL_SOCKET: &str = "/run/docker.sock";
    if !Path::new(USUAL_SOCKET).exists() {
        return Ok(None);
    }
    request(USUAL_SOCKET.as_ref(), "GET /containers/json", "").await.map(Some)
}

pub(crate) async fn start(container: &str) -> io::Result<()> {
    order(container, "start", &["start"], ANSWER_WITHIN).await
}

/// Gives the container the time that it allows itself.
pub(crate) async fn stop(container: &str, deadline: Duration) -> io::Result<()> {
    order(container, "stop", &["stop"], deadline).await
}

pub(crate) async fn stop_or_kill_after(container: &str, grace: Duration) -> io::Result<()> {
    let seconds = grace.as_secs().to_string();
    order(container, &format!("stop?t={seconds}"), &["stop", "-t", &seconds], grace + ANSWER_WITHIN).await
}

/// `signal` is a name such as TERM.
pub(crate) async fn kill(container: &str, signal: &'static str) -> io::Result<()> {
    order(
        container,
        &format!("kill?signal={signal}"),
        &["kill", &format!("--signal={signal}")],
        ANSWER_WITHIN,
    )
    .await
}

/// Ends when the container does not run. It fails at once if there is none.
pub(crate) async fn wait(container: &str, deadline: Duration) -> io::Result<()> {
    order(container, "wait", &["wait"], deadline).await
}

/// `path` and `words` are the same order, for the socket and for the program.
async fn order(container: &str, path: &str, words: &[&str], deadline: Duration) -> io::Result<()> {
    let answer = match socket_for(container).await {
        Some(socket) => {
            request_within(socket, &format!("POST /containers/{container}/{path}"), "", deadline).await
        }
        None => program::output_of(Command::new("docker").args(words).arg(container), deadline).await,
    };
    answer.map(drop)
}

/// `definition` is JSON. The program `docker` has no command for that.
pub(crate) async fn create(container: &str, definition: &str) -> io::Result<()> {
    let socket = socket_for(container).await.ok_or_else(|| io::Error::other("Docker has no socket"))?;
    request(socket, &format!("POST /containers/create?name={container}"), definition).await.map(drop)
}

/// Whether an error says that there is no such container. Without its socket, Docker says nothing, and containers may still run.
pub(crate) fn is_missing(error: &io::Error) -> bool {
    error.kind() != io::ErrorKind::NotConnected && error.to_string().contains("No such")
}

/// The one that `docker` uses. `None` if that is no Unix socket, or if the name would need quoting.
async fn socket_for(container: &str) -> Option<&'static Path> {
    static SOCKET: OnceCell<Option<PathBuf>> = OnceCell::const_new();
    let find = async || {
        let host = run(&["context", "inspect", "--format={{.Endpoints.docker.Host}}"]).await.ok()?;
        host.trim().strip_prefix("unix://").map(PathBuf::from)
    };
    let is_plain = container.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte));
    SOCKET.get_or_init(find).await.as_deref().filter(|_| is_plain)
}

async fn run(words: &[&str]) -> io::Result<String> {
    program::output_of(Command::new("docker").args(words), ANSWER_WITHIN).await
}

async fn request(socket: &Path, method_and_path: &str, json: &str) -> io::Result<String> {
    request_within(socket, method_and_path, json, ANSWER_WITHIN).await
}

/// With HTTP/1.0, the body comes in one piece, and ends with the connection.
async fn request_within(
    socket: &Path,
    method_and_path: &str,
    json: &str,
    deadline: Duration,
) -> io::Result<String> {
    ensure_not_stopped().await?;
    let mut answer = Vec::new();
    let exchange = async {
        let mut stream = UnixStream::connect(socket).await?;
        let headers =
            format!("Host: docker\r\nContent-Type: application/json\r\nContent-Length: {}", json.len());
        stream.write_all(format!("{method_and_path} HTTP/1.0\r\n{headers}\r\n\r\n{json}").as_bytes()).await?;
        stream.take(ANSWER_BYTES_MAX).read_to_end(&mut answer).await
    };
    let result = timeout(deadline, exchange).await.unwrap_or_else(|late| Err(late.into()));
    result.map_err(|error| {
        let text = format!("Docker does not answer at {}: {error}", socket.display());
        io::Error::new(io::ErrorKind::NotConnected, text)
    })?;
    body_of(&answer)
}

fn body_of(answer: &[u8]) -> io::Result<String> {
    let mut headers = [httparse::EMPTY_HEADER; HEADERS_MAX];
    let mut response = httparse::Response::new(&mut headers);
    let Ok(httparse::Status::Complete(length)) = response.parse(answer) else {
        return Err(io::Error::other("Docker's answer is incomplete"));
    };
    let body = String::from_utf8_lossy(answer.get(length..).unwrap_or_default());
    // 304 says that the container has started or stopped already.
    if matches!(response.code, Some(200..300 | 304)) {
        return Ok(body.into());
    }
    let error: Value = serde_json::from_str(&body).unwrap_or_default();
    let message = error.get("message").and_then(Value::as_str).unwrap_or(body.trim());
    Err(io::Error::other(format!("Docker says: {message}")))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_missing_socket_is_no_missing_container() {
        let directory = tempfile::tempdir().unwrap();
        let silence = request(&directory.path().join("docker.sock"), "GET /containers/db/json", "").await;
        assert!(!is_missing(&silence.unwrap_err()));
        let answer = body_of(b"HTTP/1.0 404 Not Found\r\n\r\n{\"message\":\"No such container: db\"}");
        assert!(is_missing(&answer.unwrap_err()));
    }

    #[test]
    fn only_a_whole_answer_of_success_has_a_body() {
        let read = |answer: &str| body_of(answer.as_bytes()).map_err(|error| error.to_string());
        assert_eq!(read("HTTP/1.0 200 OK\r\nServer: Docker\r\n\r\n{}"), Ok("{}".into()));
        assert_eq!(read("HTTP/1.0 304 Not Modified\r\n\r\n"), Ok(String::new()));
        let missing = read("HTTP/1.0 404 Not Found\r\n\r\n{\"message\":\"No such container: db\"}\n");
        assert_eq!(missing, Err("Docker says: No such container: db".into()));
        assert!(read("HTTP/1.0 200 OK\r\n").is_err() && read("").is_err());
    }
}
