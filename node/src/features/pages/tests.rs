//! Fetches pages from a web server on the loopback address.

use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};

use stead_proto::features::pages::fetch::{Fetch, Response, Route};
use stead_proto::features::pages::problem::Problem;
use stead_proto::service::{Check, Service};
use stead_proto::site::{Driver, EndpointSpec, HoldingText, Site};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpListener;

use super::response::BYTES_MAX;

/// The result of the front page, and the requests that the server got. `{port}` in an answer stands for its port.
async fn visit(answer: impl Fn(&str) -> String + Send + 'static) -> (Result<Response, Problem>, Vec<String>) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (port, requests) = (listener.local_addr().unwrap().port(), Arc::new(Mutex::new(Vec::new())));
    let seen = requests.clone();
    let server = tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut request = Vec::new();
            while !request.ends_with(b"\r\n\r\n") && stream.read_buf(&mut request).await.unwrap() > 0 {}
            let request = String::from_utf8(request).unwrap();
            let answer = answer(&request).replace("{port}", &port.to_string());
            seen.lock().unwrap().push(request);
            // The client stops reading a huge page.
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    let site = site(port);
    let endpoint = "www".parse().unwrap();
    let fetch = Fetch { page: site.pages_of(&endpoint).remove(0), endpoint, route: Route::Here };
    let data = tempfile::tempdir().unwrap();
    let result = super::fetch(&site, &fetch, data.path()).await.map(|answer| answer.response.unwrap());
    server.abort();
    (result, requests.lock().unwrap().clone())
}

fn site(port: u16) -> Site {
    let web = Service::new("web".parse().unwrap(), Check::http(port, "/health"));
    let endpoint = EndpointSpec {
        address: Ipv4Addr::new(192, 0, 2, 10).into(),
        ports: vec![port],
        host: Some("www.example.org".into()),
        services: [web.name.clone()].into(),
        driver: Driver::Vip,
        lease_ms: 300,
        prefer: Vec::new(),
        holding: HoldingText::default(),
        forward: None,
        aliases: Vec::new(),
        lease_mode: Default::default(),
    };
    Site {
        endpoints: [("www".parse().unwrap(), endpoint)].into(),
        services: [(web.name.clone(), web)].into(),
        ..Site::default()
    }
}

async fn result_of(answer: &str) -> Result<Response, Problem> {
    let answer = answer.to_owned();
    visit(move |_| answer.clone()).await.0
}

fn redirect(to: &str) -> String {
    format!("HTTP/1.1 302 Found\r\nLocation: {to}\r\nSet-Cookie: seen=1; Path=/\r\nContent-Length: 0\r\n\r\n")
}

#[tokio::test]
async fn a_page_is_the_same_however_it_is_framed() {
    let (head, body) = (
        "HTTP/1.1 200 OK\r\ncontent-TYPE: Text/HTML; charset=utf-8\r\n",
        "<TITLE lang=de>\n Grüße\x1b &amp;\tmehr </Title>",
    );
    let (first, second) = body.split_at(9);
    let expected = Response {
        status: 200,
        media_type: "text/html".into(),
        title: "Grüße &amp; mehr".into(),
        bytes: body.len().try_into().unwrap(),
        has_retry_after: false,
    };
    for answer in [
        format!("{head}Content-Length: {}\r\n\r\n{body}", body.len()),
        format!("{head}\r\n{body}"),
        format!("{head}a line that is no header\r\n\r\n{body}"),
        format!("HTTP/1.1 103 Early Hints\r\nLink: </a.css>\r\n\r\n{head}\r\n{body}"),
        format!(
            "{head}Transfer-Encoding: chunked\r\n\r\n9\r\n{first}\r\n{:x};a=b\r\n{second}\r\n0\r\n\r\n",
            second.len()
        ),
    ] {
        assert_eq!(result_of(&answer).await.as_ref(), Ok(&expected), "{answer:?}");
    }
}

#[tokio::test]
async fn a_broken_answer_is_named() {
    for (answer, problem) in [
        ("", Problem::Incomplete),
        ("HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\nshort", Problem::Incomplete),
        (
            "HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\nffffffffffffffff\r\nshort",
            Problem::Incomplete,
        ),
        ("SSH-2.0-OpenSSH\r\n", Problem::NotHttp),
        (&redirect("/"), Problem::RedirectLoop),
    ] {
        assert_eq!(result_of(answer).await, Err(problem), "{answer:?}");
    }
}

#[tokio::test]
async fn only_the_start_of_a_huge_page_is_read() {
    let answer =
        format!("HTTP/1.1 200 OK\r\nContent-Length: 99999999999\r\n\r\n{}", "x".repeat(8 * BYTES_MAX));
    assert_eq!(usize::try_from(result_of(&answer).await.unwrap().bytes).unwrap(), BYTES_MAX);
}

#[tokio::test]
async fn redirects_on_this_server_are_followed_with_their_cookies() {
    let (result, requests) = visit(|request| match request.split(' ').nth(1).unwrap() {
        "/" => redirect("http://EXAMPLE.org:{port}/de/start"),
        "/de/start" => redirect("log in?next=%2F#top"),
        _ => "HTTP/1.1 401 Unauthorized\r\n\r\n<title>Log in</title>".into(),
    })
    .await;
    assert_eq!(result.map(|response| (response.status, response.title)), Ok((401, "Log in".into())));
    assert!(
        requests[2].starts_with("GET /de/log%20in?next=%2F HTTP/1.1\r\nHost: example.org:"),
        "{requests:?}"
    );
    assert!(requests[1].contains("\r\nCookie: seen=1\r\n") && !requests[0].contains("Cookie"));
}

#[tokio::test]
async fn a_redirect_to_another_server_or_port_is_named_without_its_token() {
    for to in ["https://login.example.org/start", "http://www.example.org:9/start", "app://start"] {
        let (result, requests) = visit(move |_| redirect(&format!("{to}?token=secret"))).await;
        assert_eq!((result.unwrap().title.as_str(), requests.len()), (to, 1));
    }
}

#[tokio::test]
async fn a_url_that_has_been_a_page_is_remembered_on_disk() {
    let data = tempfile::tempdir().unwrap();
    let [one, other] = [80, 81].map(|port| site(port).pages_of(&"www".parse().unwrap()).remove(0));
    for (page, status, expected) in
        [(&one, 404, false), (&one, 502, false), (&one, 200, true), (&one, 404, true), (&other, 404, false)]
    {
        let response = Response { status, bytes: 100, ..Response::default() };
        assert_eq!(super::remembered::has_been_a_page(data.path(), page, &response).await, expected);
    }
}
