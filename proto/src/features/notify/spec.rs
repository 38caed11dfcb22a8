//! `[notify]`: who is notified of incidents, and how.

use crate::id::Name;
use crate::limits::{MAILBOXES_MAX, NOTIFY_MAX, NOTIFY_TEXT_BYTES_MAX};
use crate::site::SettingError;
pub use crate::site::values::Secret;
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// A notification channel.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Channel {
    /// An HTTP request (POST).
    Webhook {
        /// Secret, because the URL alone allows posting.
        url: Secret,
        style: Style,
    },
    /// A message by SMTP (RFC 5321).
    Mail {
        /// The mail server, `host:port`.
        server: String,
        security: Security,
        /// The user name and the password.
        login: Option<(String, Secret)>,
        from: String,
        to: Vec<String>,
    },
}

/// How a connection to a mail server is protected.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Security {
    /// Implicit TLS (RFC 8314, port 465).
    Tls,
    /// Mandatory STARTTLS (RFC 3207, port 587).
    StartTls,
    /// No encryption: for a server on the same machine.
    None,
}

/// The format of a webhook request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Style {
    /// stead's own JSON.
    Json,
    /// ntfy: the text, with title and priority as headers.
    Ntfy,
    /// Slack and compatible services.
    Slack,
    Discord,
    /// Telegram's `sendMessage`, to this chat.
    Telegram(String),
}

/// Returns all validation errors of the recipients.
pub(crate) fn check(recipients: &BTreeMap<Name, Channel>) -> Vec<SettingError> {
    let mut errors = Vec::new();
    if recipients.len() > NOTIFY_MAX {
        let text = format!("{} recipients; at most {NOTIFY_MAX}", recipients.len());
        errors.push(SettingError { key: "notify".into(), text });
    }
    for (name, channel) in recipients {
        let mut report_error =
            |key: &str, text: String| errors.push(SettingError { key: format!("notify.{name}.{key}"), text });
        match channel {
            Channel::Webhook { url, style } => {
                check_url(url, "webhook", &mut report_error);
                if let Style::Telegram(chat) = style {
                    check_text(chat, "chat", &mut report_error);
                }
            }
            Channel::Mail { server, login, from, to, .. } => {
                let port = server.rsplit_once(':').and_then(|(_, port)| port.parse::<u16>().ok());
                if port.is_none_or(|port| port == 0) {
                    report_error("server", "write host and port, such as \"smtp.example.org:587\"".into());
                }
                check_text(server, "server", &mut report_error);
                if let Some((user, password)) = login {
                    check_text(user, "user", &mut report_error);
                    check_secret(password, "password", &mut report_error);
                }
                if to.is_empty() || to.len() > MAILBOXES_MAX {
                    report_error("mail", format!("name 1 to {MAILBOXES_MAX} addresses"));
                }
                let all = to.iter().map(|to| ("mail", to)).chain([("from", from)]);
                for (key, address) in all {
                    check_text(address, key, &mut report_error);
                    if !address.contains('@') || address.contains([' ', '<', '>', ',']) {
                        report_error(
                            key,
                            format!("{address:?} is no address; write for example \"me@example.org\""),
                        );
                    }
                }
            }
        }
    }
    errors
}

pub(super) fn check_url(url: &Secret, key: &str, report_error: &mut impl FnMut(&str, String)) {
    check_secret(url, key, report_error);
    if let Secret::Here(url) = url
        && !(url.starts_with("https://") || url.starts_with("http://"))
    {
        report_error(key, "begin it with https://, or with http:// for a server of your own".into());
    }
}

fn check_secret(secret: &Secret, key: &str, report_error: &mut impl FnMut(&str, String)) {
    match secret {
        Secret::Here(text) => check_text(text, key, report_error),
        Secret::File(path) => {
            let key = format!("{key}_file");
            check_text(path, &key, report_error);
            if !path.starts_with('/') {
                report_error(&key, "write an absolute path; the file has to be on every node".into());
            }
        }
    }
}

fn check_text(text: &str, key: &str, report_error: &mut impl FnMut(&str, String)) {
    if text.is_empty() || text.len() > NOTIFY_TEXT_BYTES_MAX || text.chars().any(char::is_control) {
        report_error(key, format!("write 1 to {NOTIFY_TEXT_BYTES_MAX} bytes on one line"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::string::ToString;

    fn keys(channel: Channel) -> Vec<String> {
        let all = BTreeMap::from([("me".parse().unwrap(), channel)]);
        check(&all).into_iter().map(|error| error.key).collect()
    }

    #[test]
    fn invalid_recipients_fail_validation() {
        let hook =
            |url: &str| keys(Channel::Webhook { url: Secret::Here(url.to_string()), style: Style::Ntfy });
        assert_eq!(hook("https://ntfy.example.org/me"), Vec::<String>::new());
        assert_eq!(hook("ntfy.example.org/me"), ["notify.me.webhook"]);
        assert_eq!(hook("https://x\r\nEvil: 1"), ["notify.me.webhook"]);
        let file = Channel::Webhook { url: Secret::File("hook.url".into()), style: Style::Json };
        assert_eq!(keys(file), ["notify.me.webhook_file"]);
        let mail = Channel::Mail {
            server: "smtp.example.org".into(),
            security: Security::StartTls,
            login: Some((String::new(), Secret::File("/etc/stead/mail".into()))),
            from: "stead".into(),
            to: Vec::new(),
        };
        assert_eq!(keys(mail), ["notify.me.server", "notify.me.user", "notify.me.mail", "notify.me.from"]);
    }

    #[test]
    fn a_secret_is_not_printed() {
        let channel = Channel::Webhook {
            url: Secret::Here("https://hooks.example.org/T0/secret".into()),
            style: Style::Slack,
        };
        assert!(!format!("{channel:?}").contains("secret"));
    }
}
