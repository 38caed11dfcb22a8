//! Fetches the pages that the core asks for.
//!
//! **Invariant.** Only `GET` is sent, and only to this server or to the peer that the core names. No name is resolved, so a
//! redirect cannot lead a request elsewhere.

mod certificate;
mod redirect;
mod remembered;
mod response;
#[cfg(test)]
mod tests;

use std::io;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use stead_proto::features::pages::fetch::{Answer, FETCH_WITHIN, Fetch, Route};
use stead_proto::features::pages::problem::Problem;
use stead_proto::features::pages::spec::{Page, Protocol};
use stead_proto::site::Site;
use stead_proto::site::answers::{FORBIDDEN, UNAVAILABLE};
use tokio::io::AsyncWriteExt as _;
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::service::find_listener::{Found, find};
use crate::service::own_requests::{TURN_AWAITED_FOR, Turn};
use crate::service::{EndpointPorts, dial, http, tls};
use response::Received;

const REDIRECTS_MAX: usize = 8;
/// Three attempts to send a SYN.
const CONNECT_WITHIN: Duration = Duration::from_secs(5);
/// The header of PROXY protocol version 2 for a connection that is not forwarded.
const PROXY_LOCAL: &[u8] = b"\r\n\r\n\0\r\nQUIT\n\x20\0\0\0";

pub(crate) async fn fetch(site: &Site, fetch: &Fetch, data_dir: &Path) -> Result<Answer, Problem> {
    let Fetch { page, route, .. } = fetch;
    let visit = async {
        match *route {
            Route::Here if page.protocol != Protocol::Unknown => follow(site, fetch).await,
            Route::Here | Route::HereWithoutRequest => greet(site, fetch).await,
            Route::Direct(_, address) => {
                let connected = dial::connect_half_open(SocketAddr::new(address, page.port), None);
                timeout(CONNECT_WITHIN, connected).await.map_err(|_| Problem::Timeout)?.map_err(refusal)?;
                Ok(Answer::default())
            }
            Route::Forwarded(_, address) => {
                // Unlike the connections of `dial`, this one is not recognised as a check.
                let stream = TcpStream::connect((address, page.port)).await.map_err(refusal)?;
                Ok(get(stream, page, &[]).await?.0)
            }
        }
    };
    let within = Duration::from_millis(FETCH_WITHIN.as_ms());
    // A connection without a request troubles nobody, and one to another server may hang.
    let sends_request = matches!(route, Route::Here | Route::Forwarded(..));
    let _turn = if sends_request { Some(Turn::take(TURN_AWAITED_FOR).await) } else { None };
    let mut answer = timeout(within, visit).await.map_err(|_| Problem::Timeout)??;
    if let (Route::Here, Some(response)) = (route, &answer.response) {
        answer.has_been_a_page = remembered::has_been_a_page(data_dir, page, response).await;
        answer.is_deliberate = match response.status {
            UNAVAILABLE => {
                site.endpoints.get(&fetch.endpoint).is_some_and(|spec| site.checks_applications_of(spec))
            }
            FORBIDDEN if answer.has_been_a_page => {
                timeout(CONNECT_WITHIN, stray_status(site, fetch)).await == Ok(Some(FORBIDDEN))
            }
            _ => false,
        };
    }
    Ok(answer)
}

/// An allow-list refuses even a page that does not exist. A web server that has lost its files does not find that one.
async fn stray_status(site: &Site, fetch: &Fetch) -> Option<u16> {
    let path = format!("{}{}", fetch.page.path.split('?').next()?.trim_end_matches('/'), http::stray_path());
    let stray = Fetch { page: Page { path, ..fetch.page.clone() }, ..fetch.clone() };
    Some(Box::pin(follow(site, &stray)).await.ok()?.response?.status)
}

/// Gets a page from this server, and follows its redirects until one leaves the server or leads to the main page.
async fn follow(site: &Site, fetch: &Fetch) -> Result<Answer, Problem> {
    let pages = site.pages_of(&fetch.endpoint);
    let main = pages.first().filter(|main| **main != fetch.page);
    let mut visited = vec![fetch.page.clone()];
    let mut cookies = Vec::new();
    while let Some(page) = visited.last().filter(|_| visited.len() <= REDIRECTS_MAX) {
        let Some(stream) = connect(site, fetch, page.port).await? else { return Ok(Answer::default()) };
        let (mut answer, received) = get(stream, page, &cookies).await?;
        let Some(location) = received.location else { return Ok(answer) };
        let next = redirect::target(page, &location);
        match next.clone().filter(|next| redirect::stays(next, &pages) && Some(next) != main) {
            Some(next) => visited.push(next),
            None => {
                answer
                    .response
                    .iter_mut()
                    .for_each(|response| response.title = redirect::label(next.as_ref(), &location));
                return Ok(answer);
            }
        }
        cookies.extend(received.cookies);
    }
    Err(Problem::RedirectLoop)
}

/// Finds the application, and reads its certificate if it has one.
async fn greet(site: &Site, fetch: &Fetch) -> Result<Answer, Problem> {
    let page = &fetch.page;
    if page.protocol != Protocol::Https {
        let port = proxy_port(site, fetch, page.port).unwrap_or(page.port);
        return match find(port, &EndpointPorts::of(site), dial::connect_half_open).await.map_err(refusal)? {
            Found::Answers(..) | Found::Waits(_) => Ok(Answer::default()),
            Found::Elsewhere(_) => Err(Problem::Refused),
        };
    }
    let Some(stream) = connect(site, fetch, page.port).await? else { return Ok(Answer::default()) };
    let stream = tls::wrap(stream, Some(&page.host)).await.map_err(|_| Problem::Handshake)?;
    Ok(Answer { certificate: certificate::judge(stream.get_ref().1, &page.host), ..Answer::default() })
}

/// `None` if the application listens only on an address that another server holds.
async fn connect(site: &Site, fetch: &Fetch, port: u16) -> Result<Option<TcpStream>, Problem> {
    if let Some(port) = proxy_port(site, fetch, port) {
        let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port)).await.map_err(refusal)?;
        stream.write_all(PROXY_LOCAL).await.map_err(refusal)?;
        return Ok(Some(stream));
    }
    match find(port, &EndpointPorts::of(site), dial::connect).await.map_err(refusal)? {
        Found::Answers(stream, _) => Ok(Some(stream)),
        Found::Waits(_) => Ok(None),
        Found::Elsewhere(_) => Err(Problem::Refused),
    }
}

/// The port at which the forwarder delivers the visitors of `port`, if it is another one.
fn proxy_port(site: &Site, fetch: &Fetch, port: u16) -> Option<u16> {
    site.endpoints.get(&fetch.endpoint)?.forward.as_ref()?.proxy_protocol.get(&port).copied()
}

async fn get(stream: TcpStream, page: &Page, cookies: &[String]) -> Result<(Answer, Received), Problem> {
    let (certificate, received) = if page.protocol == Protocol::Https {
        let stream = tls::wrap(stream, Some(&page.host)).await.map_err(|_| Problem::Handshake)?;
        (certificate::judge(stream.get_ref().1, &page.host), response::get(stream, page, cookies).await?)
    } else {
        (None, response::get(stream, page, cookies).await?)
    };
    Ok((Answer { certificate, response: Some(received.response.clone()), ..Answer::default() }, received))
}

fn refusal(error: io::Error) -> Problem {
    if error.kind() == io::ErrorKind::TimedOut { Problem::Timeout } else { Problem::Refused }
}
