//! One HTTP request to a provider or a DNS service. In an agent, a [helper](crate::companion::helper) sends it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ureq::http::{Request, StatusCode, request::Builder};

use crate::base::web::{self, Error};
#[cfg(target_os = "linux")]
use crate::companion::helper::{Kind, Service};

/// How much longer than the request itself the helper may take.
const MARGIN: Duration = Duration::from_secs(5);

#[cfg(target_os = "linux")]
static HELPER: Service = Service::new(Kind::Providers);
/// By their timeouts. They keep connections open, which saves a takeover some handshakes.
static CLIENTS: Mutex<BTreeMap<Duration, ureq::Agent>> = Mutex::new(BTreeMap::new());

#[derive(Serialize, Deserialize)]
pub(crate) struct Exchange {
    method: String,
    url: String,
    headers: Vec<(String, Vec<u8>)>,
    /// With its content type.
    body: Option<(String, String)>,
    within: Duration,
    bytes_max: u64,
}

#[derive(Serialize, Deserialize)]
pub(crate) enum Answer {
    /// The status and the text.
    Response(u16, String),
    Failed(String),
}

/// As [`web::exchange`]. Blocks.
pub(crate) fn exchange(
    within: Duration,
    request: Builder,
    body: Option<(&str, String)>,
    bytes_max: u64,
) -> Result<(StatusCode, String), Error> {
    let (head, ()) = request.body(())?.into_parts();
    let headers =
        head.headers.iter().map(|(name, value)| (name.to_string(), value.as_bytes().into())).collect();
    let body = body.map(|(kind, body)| (kind.into(), body));
    let exchange = Exchange {
        method: head.method.to_string(),
        url: head.uri.to_string(),
        headers,
        body,
        within,
        bytes_max,
    };
    match send_in_helper(&exchange).unwrap_or_else(|| send(&web::client(within), exchange)) {
        Answer::Response(status, text) => {
            Ok((StatusCode::from_u16(status).map_err(|_| Error::Incomplete)?, text))
        }
        Answer::Failed(why) => Err(Error::Unreachable(why)),
    }
}

pub(crate) fn answer_in_helper(exchange: Exchange) -> Answer {
    let within = exchange.within;
    let client = CLIENTS
        .lock()
        .unwrap_or_else(PoisonError::into_inner)
        .entry(within)
        .or_insert_with(|| web::client(within))
        .clone();
    send(&client, exchange)
}

/// `None` outside an agent.
#[cfg(target_os = "linux")]
fn send_in_helper(exchange: &Exchange) -> Option<Answer> {
    let failed = |error| Answer::Failed(format!("the helper that sends requests has failed: {error}"));
    Some(HELPER.call(exchange, exchange.within + MARGIN)?.unwrap_or_else(failed))
}

#[cfg(not(target_os = "linux"))]
const fn send_in_helper(_: &Exchange) -> Option<Answer> {
    None
}

fn send(client: &ureq::Agent, Exchange { method, url, headers, body, bytes_max, .. }: Exchange) -> Answer {
    let request = headers
        .into_iter()
        .fold(Request::builder().method(method.as_str()).uri(url), |request, (name, value)| {
            request.header(name, value)
        });
    let (kind, text) = body.unzip();
    let answer = web::exchange(client, request, kind.as_deref().zip(text), bytes_max);
    answer.map_or_else(
        |error| Answer::Failed(error.to_string()),
        |(status, text)| Answer::Response(status.as_u16(), text),
    )
}
