//! Runs one health check of one service, with a timeout.
//!
//! **Invariant.** A local failure does not count against the application. Running out of ports, descriptors
//! or memory, or a timer that fired late because the node stalled, is [`Outcome::Inconclusive`].

use super::dial::{connect, connect_half_open};
use super::find_listener::{EndpointPorts, Found, find};
use super::own_requests::{TURN_AWAITED_FOR, Turn};
use super::passive_check::{Location, is_listened_on};
use super::{exec, http, job_check, tls};
use rustix::io::Errno;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::Duration;
use stead_proto::health::Probed;
use stead_proto::service::{Check, Service};
use stead_proto::site::answers::{CERTIFICATE_REQUIRED, Head};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::UnixStream;
use tokio::time::{Instant, sleep, timeout};

/// A timer later than this means that the node stalled, not the application.
pub(super) const TIMER_LATE_MAX: Duration = Duration::from_millis(50);
/// A job's page is requested again if it takes so many times as long as before, and at least so long.
const LATE_FACTOR: u32 = 4;
const LATE_AFTER_MIN: Duration = Duration::from_secs(1);

#[derive(Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// The application's result, and its location if it was found.
    Found(Probed, Option<Location>),
    /// An HTTP check has got a status, which has yet to be judged.
    Answered(Head, Location),
    /// This node could not run the check.
    Inconclusive(String),
}

/// Probes `service` once. After its turn has come, it takes at most `timeout_ms`, unless the node stalls. `usual` is how long the last
/// probe took. `doubt` ends when the application is not known to live.
pub(super) async fn probe(
    service: &Service,
    fronts: &EndpointPorts,
    usual: Duration,
    doubt: impl Future<Output = ()>,
) -> Outcome {
    let _turn = take_turn(service).await;
    let limit = Duration::from_millis(service.timeout_ms.into());
    let started = Instant::now();
    let late_after = usual.saturating_mul(LATE_FACTOR).clamp(LATE_AFTER_MIN.min(limit), limit);
    let may_repeat =
        service.job.is_some() && matches!(service.check, Check::Http { .. }) && late_after < limit;
    let answer = Box::pin(async {
        // After an error, the command tells a failure of this node from one of the job.
        if let Some(job) = service.job_without_own_check()
            && let Ok(probed) = job_check::run(job).await
        {
            return Ok(Outcome::Found(probed, None));
        }
        tokio::select! {
            biased;
            result = run(&service.check, fronts) => result,
            result = repeat(&service.check, fronts, late_after, doubt), if may_repeat => result,
        }
    });
    let Ok(result) = timeout(limit, answer).await else {
        let late = started.elapsed().saturating_sub(limit);
        return if late > TIMER_LATE_MAX {
            Outcome::Inconclusive(format!("this node stalled for {} ms", late.as_millis()))
        } else {
            Outcome::Found(Probed::Timeout, None)
        };
    };
    result.unwrap_or_else(|error| evaluate(&error))
}

/// What the server of an HTTP check answers for a page that it cannot have.
pub(super) async fn stray_page(service: &Service, fronts: &EndpointPorts) -> Option<Head> {
    let mut check = service.check.clone();
    let Check::Http { path, .. } = &mut check else { return None };
    *path = http::stray_path();
    let _turn = take_turn(service).await;
    let outcome = timeout(Duration::from_millis(service.timeout_ms.into()), run(&check, fronts)).await;
    if let Ok(Ok(Outcome::Answered(head, _))) = outcome { Some(head) } else { None }
}

/// A check with a short timeout is there to move the site within a second. Others wait for it, and it waits for none.
async fn take_turn(service: &Service) -> Option<Turn> {
    if !matches!(service.check, Check::Http { .. }) {
        return None;
    }
    let is_patient = Duration::from_millis(service.timeout_ms.into()) >= TURN_AWAITED_FOR;
    Some(Turn::take(if is_patient { TURN_AWAITED_FOR } else { Duration::ZERO }).await)
}

/// A proxy lets a request hang whose container has just gone, and does not stop before that request has ended. It answers the next one
/// at once. The pauses double, because an application that is overloaded must not get much more to do. One that lives gets nothing.
async fn repeat(
    check: &Check,
    fronts: &EndpointPorts,
    mut pause: Duration,
    doubt: impl Future<Output = ()>,
) -> io::Result<Outcome> {
    sleep(pause).await;
    doubt.await;
    loop {
        if let Ok(result) = timeout(pause, run(check, fronts)).await {
            return result;
        }
        pause *= 2;
    }
}

/// The target of a check, for messages. Empty for a command, whose output explains the failure.
pub(super) fn asked(check: &Check, location: Option<&Location>) -> String {
    let at = |port: &u16| match location {
        Some(Location::Port(at)) => *at,
        Some(Location::Socket(_)) | None => SocketAddr::from((Ipv4Addr::LOCALHOST, *port)),
    };
    match check {
        Check::Http { socket: Some(path), .. } | Check::Socket { path } => path.clone(),
        Check::Http { port, path, tls, .. } => {
            format!("{}://{}{path}", if *tls { "https" } else { "http" }, at(port))
        }
        Check::Tcp { port } => at(port).to_string(),
        Check::Exec { .. } => String::new(),
    }
}

async fn run(check: &Check, fronts: &EndpointPorts) -> io::Result<Outcome> {
    match check {
        Check::Http { path, host, tls, socket: Some(socket), .. } => {
            let stream = UnixStream::connect(socket).await?;
            page(stream, *tls, path, host.as_deref(), Location::Socket(socket.clone())).await
        }
        Check::Http { port, path, host, tls, socket: None, .. } => {
            match find(*port, fronts, connect).await? {
                Found::Answers(stream, at) => {
                    page(stream, *tls, path, host.as_deref(), Location::Port(at)).await
                }
                silent @ (Found::Waits(_) | Found::Elsewhere(_)) => Ok(evaluate_listener(&silent)),
            }
        }
        Check::Tcp { port } => Ok(evaluate_listener(&find(*port, fronts, connect_half_open).await?)),
        Check::Exec { command } => Ok(Outcome::Found(exec::run(command).await?, None)),
        Check::Socket { path } => {
            if !is_listened_on(path) {
                drop(UnixStream::connect(path).await?);
            }
            Ok(Outcome::Found(Probed::Ok, Some(Location::Socket(path.clone()))))
        }
    }
}

/// The result that follows from the listening address alone.
fn evaluate_listener<T>(found: &Found<T>) -> Outcome {
    match found {
        Found::Answers(_, at) | Found::Waits(at) => Outcome::Found(Probed::Ok, Some(Location::Port(*at))),
        Found::Elsewhere(at) => {
            let text = format!(
                "the application listens only on {at}, which visitors do not use: make it listen on all \
                 addresses"
            );
            Outcome::Found(Probed::Bad(text), None)
        }
    }
}

async fn page(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    has_tls: bool,
    path: &str,
    host: Option<&str>,
    location: Location,
) -> io::Result<Outcome> {
    let request = http::request(path, host);
    let answer = if has_tls {
        async { http::head(tls::wrap(stream, host).await?, &request).await }.await
    } else {
        http::head(stream, &request).await
    };
    match answer {
        Ok(Ok(head)) => Ok(Outcome::Answered(head, location)),
        Ok(Err(probed)) => Ok(Outcome::Found(probed, Some(location))),
        Err(error) if tls::demands_certificate(&error) => {
            Ok(Outcome::Answered(Head { status: CERTIFICATE_REQUIRED, has_retry_after: false }, location))
        }
        Err(error) => Err(error),
    }
}

fn evaluate(error: &io::Error) -> Outcome {
    const OURS: [Errno; 6] =
        [Errno::MFILE, Errno::NFILE, Errno::NOBUFS, Errno::NOMEM, Errno::ADDRNOTAVAIL, Errno::AGAIN];
    match Errno::from_io_error(error) {
        // `ENOENT`: the Unix socket does not exist.
        Some(Errno::CONNREFUSED | Errno::NOENT) => Outcome::Found(Probed::Refused, None),
        Some(errno) if OURS.contains(&errno) => Outcome::Inconclusive(error.to_string()),
        Some(_) => Outcome::Found(Probed::Bad(error.to_string()), None),
        None if error.get_ref().is_some_and(|inner| inner.is::<rustls::Error>()) => {
            Outcome::Found(Probed::Bad(format!("TLS with the application failed: {error}")), None)
        }
        None => Outcome::Found(Probed::Bad(error.to_string()), None),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::jobs::spec::{Job, JobTarget};
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
    use tokio::net::TcpListener;

    #[tokio::test]
    async fn a_request_that_hangs_in_a_proxy_is_repeated_and_closed_unless_the_page_is_always_slow() {
        for (usual, is_repeated) in [(Duration::ZERO, true), (Duration::from_secs(1), false)] {
            let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
            let check = Check::http(proxy.local_addr().unwrap().port(), "/");
            let mut service = Service::new("shop".parse().unwrap(), check);
            service.job = Some(Job { endpoint: "www".parse().unwrap(), target: JobTarget::Check });
            service.timeout_ms = 4_000;
            let serve = async {
                let (mut hanging, _) = proxy.accept().await.unwrap();
                let answer_the_next = async {
                    let (mut next, _) = proxy.accept().await.unwrap();
                    next.write_all(b"HTTP/1.1 404 Not Found\r\n\r\n").await.unwrap();
                    std::future::pending::<()>().await;
                };
                let mut request = Vec::new();
                tokio::select! {
                    _closed = hanging.read_to_end(&mut request) => {}
                    () = answer_the_next => {}
                }
            };
            let fronts = EndpointPorts::default();
            let (outcome, ()) = tokio::join!(probe(&service, &fronts, usual, async {}), serve);
            assert_eq!(matches!(outcome, Outcome::Answered(..)), is_repeated, "{outcome:?}");
        }
    }

    #[tokio::test]
    async fn two_checks_never_ask_at_the_same_time() {
        let application = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let check = Check::http(application.local_addr().unwrap().port(), "/");
        let service = Service { timeout_ms: 20_000, ..Service::new("shop".parse().unwrap(), check) };
        let fronts = EndpointPorts::default();
        let serve = async {
            for _ in 0..2 {
                let (mut stream, _) = application.accept().await.unwrap();
                // The time of making the page.
                assert!(timeout(Duration::from_millis(100), application.accept()).await.is_err());
                stream.write_all(b"HTTP/1.1 200 OK\r\n\r\n").await.unwrap();
            }
        };
        let ask = || probe(&service, &fronts, Duration::MAX, async {});
        tokio::join!(ask(), ask(), serve);
    }

    #[test]
    fn local_resource_exhaustion_is_inconclusive() {
        for errno in [Errno::MFILE, Errno::ADDRNOTAVAIL, Errno::AGAIN] {
            assert!(matches!(evaluate(&errno.into()), Outcome::Inconclusive(_)), "{errno}");
        }
        assert_eq!(evaluate(&Errno::CONNREFUSED.into()), Outcome::Found(Probed::Refused, None));
        assert!(matches!(evaluate(&Errno::CONNRESET.into()), Outcome::Found(Probed::Bad(_), None)));
    }
}
