//! Reads and writes `[notify.NAME]`, a recipient of incident notifications or an outside monitor.

use crate::files::document::{Table, Value, ms_text};
use crate::files::site_file::toml_text::{Lines, key, list, quoted};
use stead_proto::features::notify::heartbeat::{EVERY_MS, Heartbeat};
use stead_proto::features::notify::{Channel, Secret, Security, Style};
use stead_proto::id::Name;
use stead_proto::site::Site;

const TO_EXAMPLE: &str = "[\"me@example.org\"]";
const SERVER_EXAMPLE: &str = "\"smtp.example.org:587\"";
/// The SMTP port with implicit TLS (RFC 8314).
const TLS_PORT: &str = ":465";
const PING_EVERY_MS_DEFAULT: u32 = 60_000;

/// Adds the section to the site, or records its problems.
pub(crate) fn read(name: Name, table: &Table<'_>, site: &mut Site) {
    let Some(url) = secret(table, "ping", "ping_file") else {
        return site.notify.extend(channel(table).map(|channel| (name, channel)));
    };
    let every_ms =
        table.get("every").and_then(|value| value.ms(EVERY_MS, "1m")).unwrap_or(PING_EVERY_MS_DEFAULT);
    table.finish();
    site.heartbeats.extend(url.map(|url| (name, Heartbeat { url, every_ms })));
}

/// Returns `None`, and records a problem, if a required value is missing or invalid.
fn channel(table: &Table<'_>) -> Option<Channel> {
    let hook = secret(table, "webhook", "webhook_file");
    let means = match (hook, table.get("mail")) {
        (Some(hook), None) => webhook(table, hook),
        (None, Some(mail)) => mail_to(table, &mail),
        (Some(_), Some(mail)) => {
            mail.complain(
                "cannot be combined with a webhook; move the webhook to its own [notify.NAME] section",
            );
            None
        }
        (None, None) => {
            table.complain(
                "",
                format!(
                    "has no destination; add webhook = \"https://ntfy.sh/your-topic\", webhook_file, or \
                     mail = {TO_EXAMPLE}"
                ),
            );
            None
        }
    };
    table.finish();
    means
}

fn webhook(table: &Table<'_>, url: Option<Secret>) -> Option<Channel> {
    let chat = table.get("chat").and_then(|value| value.text().map(|text| (value, text.to_owned())));
    let style = match table.get("style").and_then(|value| Some((value.text()?, value))) {
        None => Style::Json,
        Some((word, value)) => match (word, chat.as_ref()) {
            ("json", None) => Style::Json,
            ("ntfy", None) => Style::Ntfy,
            ("slack", None) => Style::Slack,
            ("discord", None) => Style::Discord,
            ("telegram", Some((_, chat))) => Style::Telegram(chat.clone()),
            ("telegram", None) => {
                value.complain("\"telegram\" requires a chat; add for example chat = \"-1001234567890\"");
                return None;
            }
            ("json" | "ntfy" | "slack" | "discord", Some((chat, _))) => {
                chat.complain("only used with style = \"telegram\"; remove this key");
                return None;
            }
            (other, _) => {
                value.complain(format!(
                    "unknown style {other:?}; write \"ntfy\", \"slack\", \"discord\", \"telegram\" or \
                     \"json\""
                ));
                return None;
            }
        },
    };
    Some(Channel::Webhook { url: url?, style })
}

fn mail_to(table: &Table<'_>, mail: &Value<'_>) -> Option<Channel> {
    let to = mail.texts(TO_EXAMPLE);
    let text = |key: &'static str, example: &str| {
        table.require(key, example).and_then(|value| value.text().map(str::to_owned))
    };
    let from = text("from", "\"stead@example.org\"");
    let server = text("server", SERVER_EXAMPLE);
    let security = match table.get("security").and_then(|value| Some((value.text()?, value))) {
        None => server
            .as_ref()
            .map(|server| if server.ends_with(TLS_PORT) { Security::Tls } else { Security::StartTls }),
        Some(("tls", _)) => Some(Security::Tls),
        Some(("starttls", _)) => Some(Security::StartTls),
        Some(("none", _)) => Some(Security::None),
        Some((other, value)) => {
            value.complain(format!(
                "unknown security mode {other:?}; write \"tls\", \"starttls\" or \"none\""
            ));
            None
        }
    };
    let user = table.get("user").and_then(|value| value.text().map(|text| (value, text.to_owned())));
    let login = match (user, secret(table, "password", "password_file")) {
        (None, None) => None,
        (Some((_, user)), Some(password)) => Some((user, password?)),
        (Some((value, _)), None) => {
            value.complain("requires a password; add `password_file`, and put that file on every node");
            return None;
        }
        (None, Some(_)) => {
            table.complain("password", "requires a user; add for example user = \"stead\"");
            return None;
        }
    };
    if let (Some(Security::None), Some(_)) = (security, &login) {
        table.complain("security", "\"none\" would send the password in clear text; write \"starttls\"");
        return None;
    }
    Some(Channel::Mail { server: server?, security: security?, login, from: from?, to: to? })
}

/// Reads a secret given inline (key `here`) or as a path (key `file`). Returns `None` if neither key is set,
/// and `Some(None)` if the value is invalid.
fn secret(table: &Table<'_>, here: &'static str, file: &'static str) -> Option<Option<Secret>> {
    let text = |value: Value<'_>| value.text().map(str::to_owned);
    match (table.get(here), table.get(file)) {
        (None, None) => None,
        (Some(value), None) => Some(text(value).map(Secret::Here)),
        (None, Some(value)) => Some(text(value).map(Secret::File)),
        (Some(_), Some(value)) => {
            value.complain(format!("cannot be combined with `{here}`; remove one of them"));
            Some(None)
        }
    }
}

pub(crate) fn write(name: &Name, channel: &Channel) -> String {
    let mut lines = Lines::under(&format!("[notify.{}]", key(name)));
    match channel {
        Channel::Webhook { url, style } => {
            write_secret(&mut lines, "webhook", url);
            let word = match style {
                Style::Json => "json",
                Style::Ntfy => "ntfy",
                Style::Slack => "slack",
                Style::Discord => "discord",
                Style::Telegram(chat) => {
                    lines.set("chat", quoted(chat));
                    "telegram"
                }
            };
            lines.set("style", quoted(word));
        }
        Channel::Mail { server, security, login, from, to } => {
            lines.set("mail", list(to));
            lines.set("from", quoted(from));
            lines.set("server", quoted(server));
            let word = match security {
                Security::Tls => "tls",
                Security::StartTls => "starttls",
                Security::None => "none",
            };
            lines.set("security", quoted(word));
            if let Some((user, password)) = login {
                lines.set("user", quoted(user));
                write_secret(&mut lines, "password", password);
            }
        }
    }
    lines.0
}

pub(crate) fn write_heartbeat(name: &Name, heartbeat: &Heartbeat) -> String {
    let mut lines = Lines::under(&format!("[notify.{}]", key(name)));
    write_secret(&mut lines, "ping", &heartbeat.url);
    lines.set("every", quoted(&ms_text(heartbeat.every_ms)));
    lines.0
}

fn write_secret(lines: &mut Lines, key: &str, secret: &Secret) {
    match secret {
        Secret::Here(text) => lines.set(key, quoted(text)),
        Secret::File(path) => lines.set(&format!("{key}_file"), quoted(path)),
    }
}
