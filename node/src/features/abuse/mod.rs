//! Sends an abuse report as X-ARF does by mail: a feedback report (RFC 5965) with the text, a notice and the JSON.

use lettre::Message;
use lettre::message::header::{ContentTransferEncoding, ContentType, HeaderName, HeaderValue};
use lettre::message::{Attachment, Body, MultiPart, SinglePart};
use stead_proto::features::notify::Channel;

use crate::features::notify::MailError;
use crate::features::notify::mail::{SmtpSettings, mailbox, one_line, submit};

#[derive(Clone, Debug)]
pub struct AbuseMail {
    pub to: String,
    pub reply_to: String,
    pub subject: String,
    pub text: String,
    /// Names and contents. The first is the X-ARF report.
    pub files: Vec<(&'static str, String)>,
}

/// Uses only the mail server and the sender of `channel`. Blocks.
///
/// # Errors
/// The reason, free of secrets.
pub fn send_abuse_report(channel: &Channel, mail: &AbuseMail) -> Result<(), MailError> {
    let Channel::Mail { server, security, login, from, .. } = channel else {
        return Err(MailError::NoServer);
    };
    let settings = SmtpSettings { server, security: *security, login: login.as_ref(), from, to: &[] };
    let notice =
        format!("Feedback-Type: xarf\nUser-Agent: stead/{}\nVersion: 1\n", env!("CARGO_PKG_VERSION"));
    let notice = SinglePart::builder().header(media_type("message/feedback-report")?).body(notice);
    let mut parts = MultiPart::mixed().singlepart(SinglePart::plain(mail.text.clone())).singlepart(notice);
    for (name, text) in &mail.files {
        // Bytes in Base64 keep their line ends, and so their signatures.
        let body = Body::new_with_encoding(text.clone().into_bytes(), ContentTransferEncoding::Base64);
        let kind = media_type(if name.ends_with(".json") {
            "application/json"
        } else {
            "application/octet-stream"
        })?;
        parts = parts
            .singlepart(Attachment::new((*name).into()).body(body.map_err(|_| MailError::Encoding)?, kind));
    }
    let kind = format!("multipart/report; report-type=feedback-report; boundary=\"{}\"", parts.boundary());
    let parts = String::from_utf8(parts.formatted()).map_err(|_| MailError::Encoding)?;
    // The library has no multipart/report, so its own heading of the parts is replaced. Each part is encoded already.
    let parts = parts.split_once("\r\n\r\n").map(|(_, parts)| parts).unwrap_or_default();
    let body = Body::dangerous_pre_encoded(parts.into(), ContentTransferEncoding::SevenBit);
    let builder = Message::builder().message_id(None).from(mailbox(from)?).to(mailbox(&mail.to)?);
    let builder = builder.reply_to(mailbox(&mail.reply_to)?).subject(one_line(&mail.subject));
    let mut message = builder.header(media_type(&kind)?).body(body)?;
    message
        .headers_mut()
        .insert_raw(HeaderValue::new(HeaderName::new_from_ascii_str("MIME-Version"), "1.0".into()));
    submit(&settings, &message)
}

fn media_type(text: &str) -> Result<ContentType, MailError> {
    ContentType::parse(text).map_err(|_| MailError::Encoding)
}
