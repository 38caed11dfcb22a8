//! What a visitor finds at a port of another server.

use std::io::{self, ErrorKind};
use std::net::SocketAddr;

use stead_proto::health::Probed;
use stead_proto::outside::{Front, Question};
use stead_proto::service::StatusRange;
use stead_proto::site::answers::{Head, UNAVAILABLE};
use tokio::net::TcpStream;

use super::certificate;
use crate::service::{dial, http};

pub(super) async fn visit(at: SocketAddr, question: &Question) -> Front {
    let seen = match question {
        Question::Page { path, host, expect } => match dial::connect(at, None).await {
            Ok(stream) => Ok(page(stream, path, host.as_deref(), *expect).await),
            Err(error) => Err(error),
        },
        Question::Certificate { name } => match dial::connect(at, None).await {
            Ok(stream) => Ok(certificate::of(stream, name).await),
            Err(error) => Err(error),
        },
        Question::Open => dial::connect_half_open(at, None).await.map(|()| Front::AsExpected),
    };
    let is_closed = |error: io::Error| error.kind() == ErrorKind::ConnectionRefused;
    seen.unwrap_or_else(|error| if is_closed(error) { Front::Closed } else { Front::Nothing })
}

/// An incomplete status line is inconclusive.
async fn page(stream: TcpStream, path: &str, host: Option<&str>, expect: StatusRange) -> Front {
    let Ok(answer) = http::status_line(stream, &http::request(path, host)).await else {
        return Front::Nothing;
    };
    if !answer.contains(&b'\n') {
        return Front::Nothing;
    }
    // Only the holder can tell whether such an answer is meant, and it counts only while the holder calls itself healthy.
    let is_chosen = |status| status == UNAVAILABLE || Head { status, has_retry_after: false }.is_refusal();
    if http::status(&answer).is_some_and(is_chosen) {
        return Front::AsExpected;
    }
    match http::evaluate(&answer, expect) {
        Probed::Ok => Front::AsExpected,
        Probed::Bad(what) => Front::Other(what),
        Probed::Refused | Probed::Timeout => Front::Nothing,
    }
}
