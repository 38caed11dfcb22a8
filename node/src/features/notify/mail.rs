//! Sends a notification by SMTP.

use std::net::IpAddr;

use lettre::address::Envelope;
use lettre::message::header::{ContentType, HeaderName, HeaderValue};
use lettre::message::{Mailbox, MessageBuilder};
use lettre::transport::smtp::authentication::Credentials;
use lettre::transport::smtp::client::{Tls, TlsParameters};
use lettre::transport::smtp::extension::ClientId;
use lettre::{Message, SmtpTransport, Transport as _};
use stead_proto::features::notify::{Notification, Secret, Security};

use super::{DELIVER_WITHIN, secret};
use crate::base::secret_file;

#[derive(Debug)]
pub(crate) struct SmtpSettings<'a> {
    pub(crate) server: &'a str,
    pub(crate) security: Security,
    pub(crate) login: Option<&'a (String, Secret)>,
    pub(crate) from: &'a str,
    pub(crate) to: &'a [String],
}

#[derive(Debug, thiserror::Error)]
pub enum MailError {
    #[error("this recipient has no mail server")]
    NoServer,
    #[error("the mail server's address has no port")]
    NoPort,
    #[error("the mail server's port is not a number")]
    BadPort,
    #[error(transparent)]
    Password(#[from] secret_file::Error),
    #[error("{address:?} is not a valid email address: {source}")]
    Address { address: String, source: lettre::address::AddressError },
    #[error(transparent)]
    Message(#[from] lettre::error::Error),
    #[error("cannot encode a part of the mail")]
    Encoding,
    #[error(transparent)]
    Tls(lettre::transport::smtp::Error),
    /// The answer of the mail server, with a remedy if there is a usual one.
    #[error("{0}")]
    Undelivered(String),
}

pub(crate) fn send(settings: &SmtpSettings<'_>, notification: &Notification) -> Result<(), MailError> {
    submit(settings, &message(settings, notification)?)
}

pub(crate) fn submit(settings: &SmtpSettings<'_>, message: &Message) -> Result<(), MailError> {
    let (host, port) = settings.server.rsplit_once(':').ok_or(MailError::NoPort)?;
    let port: u16 = port.parse().map_err(|_| MailError::BadPort)?;
    let host = host.trim_start_matches('[').trim_end_matches(']');
    let tls = || TlsParameters::new_rustls(host.into()).map_err(MailError::Tls);
    let tls = match settings.security {
        Security::Tls => Tls::Wrapper(tls()?),
        Security::StartTls => Tls::Required(tls()?),
        Security::None => Tls::None,
    };
    let mut transport =
        SmtpTransport::builder_dangerous(host).port(port).tls(tls).timeout(Some(DELIVER_WITHIN));
    if let Some((user, password)) = settings.login {
        transport =
            transport.credentials(Credentials::new(user.clone(), secret::read(password)?.to_string()));
    }
    let transport = transport.hello_name(ClientId::Domain(own_name(settings.from))).build();
    send_to_each(message.envelope(), |envelope| transport.send_raw(envelope, &message.formatted()).map(drop))
        .map_err(|error| MailError::Undelivered(explain(&error.to_string(), host, settings.security)))
}

/// Puts the cause and the remedy in the place of a library's words. The mail server's own replies stay as they are.
fn explain(why: &str, host: &str, security: Security) -> String {
    let is_local = host == "localhost" || host.parse::<IpAddr>().is_ok_and(|address| address.is_loopback());
    let is_reply = why.starts_with("transient error") || why.starts_with("permanent error");
    let has = |words| !is_reply && why.contains(words);
    let plain = "For a server on the same machine, set security = \"none\"";
    if has("invalid peer certificate") {
        let remedy = if is_local { plain } else { "Write the name that is in its certificate into `server`" };
        format!("the certificate of {host} is self-signed, expired, or for another name. {remedy}")
    } else if has("STARTTLS is not supported") {
        format!(
            "{host} does not offer STARTTLS. {}",
            if is_local { plain } else { "Try port 465 with security = \"tls\"" }
        )
    } else if has("corrupt message") && security == Security::Tls {
        format!("{host} does not begin with TLS on that port. Set security = \"starttls\", or use port 465")
    } else if has("Connection refused") {
        format!("{host} refuses connections to that port. Check `server`, and that the mail server runs")
    } else if has("failed to lookup address") {
        format!("the name {host} cannot be resolved. Check `server`")
    } else if has("timed out") || has("temporarily unavailable") {
        format!("{host} does not answer in time. Many providers block the ports 25 and 465: try 587")
    } else {
        why.into()
    }
}

/// Sends to each recipient separately, since one rejected mailbox would fail a shared transaction. A
/// permanent rejection is an error only if no recipient got the message.
fn send_to_each(
    all: &Envelope,
    mut send: impl FnMut(&Envelope) -> Result<(), lettre::transport::smtp::Error>,
) -> Result<(), MailError> {
    let (mut taken, mut refused, mut delayed) = (false, None, None);
    for to in all.to() {
        let one = Envelope::new(all.from().cloned(), vec![to.clone()])?;
        match send(&one) {
            Ok(()) => taken = true,
            Err(error) if error.is_permanent() => {
                let why = error_text(&error);
                tracing::warn!(why, "the mail server refuses one of several mailboxes");
                refused = Some(why);
            }
            Err(error) => delayed = Some(error_text(&error)),
        }
    }
    match delayed.or(refused.filter(|_| !taken)) {
        Some(why) => Err(MailError::Undelivered(why)),
        None => Ok(()),
    }
}

/// The EHLO name. Relays reject unqualified names and private addresses.
fn own_name(from: &str) -> String {
    let own = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default();
    let domain = from.trim_end_matches('>').rsplit_once('@').map_or("localhost", |(_, domain)| domain);
    if own.trim().contains('.') { own.trim().into() } else { domain.into() }
}

/// The error text, including the server's reply.
fn error_text(error: &lettre::transport::smtp::Error) -> String {
    let all = causes(error);
    // The library's prefix adds no information.
    all.strip_prefix("internal client error: ").unwrap_or(&all).to_owned()
}

fn causes(error: &dyn std::error::Error) -> String {
    let error_text = error.to_string();
    match error.source().map(causes) {
        Some(deeper) if !error_text.contains(&deeper) => format!("{error_text}: {deeper}"),
        _ => error_text,
    }
}

fn message(settings: &SmtpSettings<'_>, notification: &Notification) -> Result<Message, MailError> {
    let domain = settings.from.rsplit_once('@').map_or("stead", |(_, domain)| domain);
    // Most mail clients merge duplicates that have the same ID.
    let id = format!("<{}.{}@{domain}>", notification.key, notification.to);
    let start: MessageBuilder = Message::builder().message_id(Some(id)).from(mailbox(settings.from)?);
    let mut builder = start.subject(format!("stead: {}", one_line(&notification.title)));
    for to in settings.to {
        builder = builder.to(mailbox(to)?);
    }
    let builder = builder.header(ContentType::TEXT_PLAIN);
    let signature = "\n-- \nSent by stead, the automatic failover for your site.\n";
    let message = builder.body(format!("{}{signature}", notification.text));
    let mut message = message?;
    // Suppresses out-of-office replies.
    let name = HeaderName::new_from_ascii_str("Auto-Submitted");
    message.headers_mut().insert_raw(HeaderValue::new(name, "auto-generated".into()));
    Ok(message)
}

pub(crate) fn mailbox(address: &str) -> Result<Mailbox, MailError> {
    address.parse().map_err(|source| MailError::Address { address: address.into(), source })
}

pub(crate) fn one_line(text: &str) -> String {
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(200).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use stead_proto::features::notify::{Channel, Style};

    #[test]
    fn a_failure_of_the_library_gets_a_remedy_and_a_reply_stays() {
        let of = |why, host| explain(why, host, Security::StartTls);
        let refused = "network error: invalid peer certificate: UnknownIssuer";
        assert!(
            of(refused, "localhost").ends_with("security = \"none\"")
                && !of(refused, "example.org").contains("none")
        );
        let reply = "transient error (451): the lookup timed out";
        assert_eq!(of(reply, "localhost"), reply);
    }

    #[test]
    fn a_message_has_the_right_headers_and_no_injected_ones() {
        let channel = Channel::Webhook { url: Secret::Here("http://127.0.0.1/".into()), style: Style::Json };
        let notification = Notification {
            to: "me".parse().unwrap(),
            channel,
            key: "abc-20-1-begun".into(),
            title: "b\r\nBcc: all@example.org".into(),
            text: "- es läuft\n.\nQUIT\n".into(),
            urgent: true,
        };
        let to = ["me@example.org".to_owned(), "friend@example.org".to_owned()];
        let settings = SmtpSettings {
            server: "smtp.example.org:587",
            security: Security::StartTls,
            login: None,
            from: "stead@example.org",
            to: &to,
        };
        let text = String::from_utf8(message(&settings, &notification).unwrap().formatted()).unwrap();
        assert!(text.contains("Message-ID: <abc-20-1-begun.me@example.org>\r\n"), "{text}");
        assert!(text.contains("To: me@example.org, friend@example.org\r\n"), "{text}");
        assert!(!text.contains("\r\nBcc:"), "{text}");
        assert!(text.contains("Auto-Submitted: auto-generated\r\n"), "{text}");
        let bad = SmtpSettings { from: "nobody", ..settings };
        assert!(message(&bad, &notification).is_err());
    }
}
