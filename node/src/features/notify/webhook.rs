//! Sends a notification as an HTTP `POST`, in the format of ntfy, Slack, Discord or Telegram, or as stead's
//! own JSON.

use serde_json::{Value, json};
use stead_proto::features::notify::{Notification, Secret, Style, Undelivered};
use stead_proto::time::Span;

use super::{DELIVER_WITHIN, secret};
use crate::base::web;

/// Characters of a text; Discord takes 2,000, Telegram 4,096.
const TEXT_MAX: usize = 1_800;
/// How much of an error response is read.
const WHY_BYTES_MAX: u64 = 4_096;
/// How many characters of an error response are reported.
const WHY_MAX: usize = 200;

#[derive(Debug, PartialEq)]
struct Request {
    headers: Vec<(&'static str, String)>,
    body: String,
}

pub(super) fn post(url: &Secret, style: &Style, notification: &Notification) -> Result<(), Undelivered> {
    let url = secret::read(url).map_err(|error| error.to_string())?;
    let Request { headers, body } = request(style, notification);
    let agent = web::client(DELIVER_WITHIN);
    let mut sent = agent.post(url.as_str()).header("Idempotency-Key", &notification.key);
    for (name, value) in &headers {
        sent = sent.header(*name, value);
    }
    let mut answer = sent.send(&body).map_err(|error| web::reason(&error))?;
    if answer.status().is_success() {
        return Ok(());
    }
    let wait =
        answer.headers().get("Retry-After").and_then(|value| value.to_str().ok()).map_or(Span::ZERO, wait);
    let why = answer.body_mut().with_config().limit(WHY_BYTES_MAX).read_to_string().unwrap_or_default();
    Err(Undelivered { why: refusal(&answer.status().to_string(), &why, url.as_str()), wait })
}

/// Parses `Retry-After` in seconds. A date (RFC 9110 §10.2.3) yields zero, so the usual backoff applies.
fn wait(retry_after: &str) -> Span {
    Span::from_ms(retry_after.trim().parse::<u64>().unwrap_or_default().saturating_mul(1_000))
}

/// The server's error on one line, with the secret URL removed.
fn refusal(status: &str, why: &str, url: &str) -> String {
    let why = why.replace(url, "…");
    let why: String = why.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(WHY_MAX).collect();
    let why: String = why.chars().filter(|c| !c.is_control()).collect();
    format!("the server answered {status}{}{why}", if why.is_empty() { "" } else { ": " })
}

fn request(style: &Style, notification: &Notification) -> Request {
    let text: String = notification.text.trim_end().chars().take(TEXT_MAX).collect();
    let title = &notification.title;
    let as_json = |value: Value| Request {
        headers: vec![("Content-Type", "application/json".into())],
        body: value.to_string(),
    };
    let sign = if notification.urgent { "\u{26a0}\u{fe0f} " } else { "" };
    match style {
        Style::Ntfy => Request {
            headers: vec![
                ("Title", header(&format!("stead: {title}"))),
                ("Priority", if notification.urgent { "high" } else { "default" }.into()),
                ("Tags", if notification.urgent { "warning" } else { "information_source" }.into()),
            ],
            body: text,
        },
        Style::Slack => {
            as_json(json!({ "text": format!("{sign}*stead: {}*\n{}", slack(title), slack(&text)) }))
        }
        Style::Discord => as_json(json!({
            "content": format!("{sign}**stead: {title}**\n{text}"),
            // Text supplied by a node must not trigger mentions.
            "allowed_mentions": { "parse": [] },
        })),
        Style::Telegram(chat) => as_json(json!({
            "chat_id": chat,
            "text": format!("{sign}stead: {title}\n{text}"),
            "disable_notification": !notification.urgent,
        })),
        Style::Json => as_json(json!({
            "schema": 1,
            "kind": "notice",
            "key": notification.key,
            "title": title,
            "text": text,
            "urgent": notification.urgent,
        })),
    }
}

/// A header's value: visible ASCII, on one line.
fn header(text: &str) -> String {
    text.chars().map(|c| if c.is_ascii_graphic() || c == ' ' { c } else { '?' }).take(200).collect()
}

/// Slack's three reserved characters.
fn slack(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::notify::Channel;

    fn notification(title: &str, text: &str) -> Notification {
        let channel = Channel::Webhook { url: Secret::Here("http://127.0.0.1/".into()), style: Style::Json };
        Notification {
            to: "me".parse().unwrap(),
            channel,
            key: "abc-20-1-begun".into(),
            title: title.into(),
            text: text.into(),
            urgent: true,
        }
    }

    #[test]
    fn each_service_gets_what_it_documents() {
        let notification = notification("b was cut off", "- a testifies: <it> & more\n");
        let all = [Style::Json, Style::Ntfy, Style::Slack, Style::Discord, Style::Telegram("-100".into())];
        let told: Vec<String> =
            all.iter().map(|style| format!("{:#?}", request(style, &notification))).collect();
        insta::assert_snapshot!(told.join("\n"));
    }

    #[test]
    fn retry_after_is_parsed_as_seconds() {
        for (said, seconds) in [("30", 30), (" 5 ", 5), ("Wed, 21 Oct 2015 07:28:00 GMT", 0), ("-1", 0)] {
            assert_eq!(wait(said), Span::from_ms(seconds * 1_000), "{said:?}");
        }
    }

    #[test]
    fn a_refusal_has_the_servers_words_on_one_line_and_no_secret() {
        let url = "https://api.example.org/bot123:secret/send";
        let said = format!("{{\"description\":\r\n  \"chat not found\", \"at\": \"{url}\"}}");
        assert_eq!(
            refusal("400 Bad Request", &said, url),
            "the server answered 400 Bad Request: {\"description\": \"chat not found\", \"at\": \"…\"}"
        );
        assert_eq!(
            refusal("503 Service Unavailable", " \n", url),
            "the server answered 503 Service Unavailable"
        );
    }

    #[test]
    fn untrusted_text_injects_no_header_or_mention() {
        let bad = notification("x\r\nX-Evil: 1 \u{202e}", "@everyone");
        let Request { headers, .. } = request(&Style::Ntfy, &bad);
        assert_eq!(headers[0].1, "stead: x??X-Evil: 1 ?");
        assert!(request(&Style::Discord, &bad).body.contains("\"parse\":[]"));
        let long = notification("x", &"ü".repeat(10_000));
        assert!(request(&Style::Telegram(String::new()), &long).body.len() < 8_000);
    }
}
