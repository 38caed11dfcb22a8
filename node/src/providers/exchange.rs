//! One HTTP request to a provider or a DNS service. In an agent, a [helper](crate::companion::helper) sends it.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use ureq::http::{Request, StatusCode, request::Builder};

use crate::base::web::{self, Error};
use crate::companion::helper::{Kind, Service};

/// How much longer than the request itself the helper may take.
const MARGIN: Duration = Duration::from_secs(5);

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
    let answer = match HELPER.call(&exchange, within + MARGIN) {
        Some(answer) => answer.unwrap_or_else(|error| {
            Answer::Failed(format!("the helper that sends requests has failed: {error}"))
        }),
        None => send(&web::client(within), exchange),
    };
    match answer {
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
