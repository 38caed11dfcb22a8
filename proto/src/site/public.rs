//! What the site tells other people: the error page and the status page for visitors, and abuse reports for providers.

use super::Site;
use super::certificate::is_command;
use super::firewall::Ports;
use crate::codec::versions::is_default;
use crate::id::Name;
use crate::limits::{LANGUAGES_MAX, TEXT_BYTES_MAX};
use crate::recipients::Channel;
use crate::service::is_host;
use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

/// The content of the holding page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldingText {
    pub title: String,
    pub message: String,
    /// The value of the `Retry-After` header.
    pub retry_after_s: u32,
    /// The language of `title` and `message`, if it is not English.
    #[serde(default, skip_serializing_if = "is_default")]
    pub language: Option<String>,
    /// By lower-case language tag (RFC 5646).
    #[serde(default, skip_serializing_if = "is_default")]
    pub translations: BTreeMap<String, Translation>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Translation {
    pub title: String,
    pub message: String,
}

/// `[status]`: the status page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StatusPageSpec {
    /// The TCP port on every node.
    pub port: u16,
    pub title: String,
    /// The operator's own words; may be empty.
    pub message: String,
    /// Run as `COMMAND… DIRECTORY` on one node, after each change. Empty if there is none.
    pub publish: Vec<String>,
}

/// `[abuse]`: who signs abuse reports, and who gets them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AbuseSpec {
    /// The operator or his organisation.
    pub name: String,
    /// The mail address for questions.
    pub contact: String,
    /// The only address to which reports are sent, and the recipient of `[notify]` whose mail server sends them.
    pub mail: Option<(String, Name)>,
}

impl Default for HoldingText {
    fn default() -> Self {
        Self {
            title: "Back in a moment".into(),
            message: "This site is being repaired. Nothing is lost; please try again in a few minutes."
                .into(),
            retry_after_s: 120,
            language: None,
            translations: BTreeMap::new(),
        }
    }
}

impl HoldingText {
    pub(super) fn check(&self, report_error: &mut impl FnMut(&str, String)) {
        check_texts("holding", [&self.title, &self.message], report_error);
        if self.translations.len() > LANGUAGES_MAX {
            report_error("holding.in", format!("write at most {LANGUAGES_MAX} languages"));
        }
        let example = "write a language code, such as de or pt-br";
        if !self.language.as_deref().is_none_or(is_language) {
            report_error("holding.language", example.into());
        }
        for (language, text) in self.translations.iter().take(LANGUAGES_MAX) {
            let key = format!("holding.in.{language}");
            check_texts(&key, [&text.title, &text.message], report_error);
            if !is_language(language) {
                report_error(&key, example.into());
            }
        }
    }
}

impl StatusPageSpec {
    pub(super) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        let mut report_error = |key: &str, text| report_error(key.into(), text);
        check_texts("status", [&self.title, &self.message], &mut report_error);
        let port = self.port;
        if port == 0 || port == site.ssh_port() || site.public_ports().contains(&port) {
            report_error("status.port", "write a port that nothing else uses, such as 8099".into());
        } else if site.firewall.as_ref().is_some_and(|it| it.sources(Ports::tcp(port)).next().is_none()) {
            report_error("status.port", format!("the firewall closes it; add \"{port}\" to `allow`"));
        }
        if !self.publish.is_empty() && !is_command(&self.publish) {
            let text = "begin the command with an absolute path, such as [\"/usr/local/bin/upload\"]";
            report_error("status.publish", text.into());
        }
    }
}

impl AbuseSpec {
    pub(super) fn check(&self, site: &Site, report_error: &mut impl FnMut(String, String)) {
        // X-ARF allows 200 characters.
        if !(1..=200).contains(&self.name.len()) || self.name.contains(char::is_control) {
            report_error("abuse.name".into(), "write your name or your organisation's, on one line".into());
        }
        let to = self.mail.iter().map(|(to, _)| ("abuse.to", to));
        for (key, _) in to.chain([("abuse.contact", &self.contact)]).filter(|(_, it)| !is_mailbox(it)) {
            report_error(key.into(), "write one mail address, such as \"me@example.org\"".into());
        }
        if let Some((_, via)) = &self.mail
            && !matches!(site.notify.get(via), Some(Channel::Mail { .. }))
        {
            report_error("abuse.via".into(), "write the name of a [notify] section that sends mail".into());
        }
    }
}

fn check_texts(table: &str, texts: [&String; 2], report_error: &mut impl FnMut(&str, String)) {
    for (key, _) in ["title", "message"].iter().zip(texts).filter(|(_, text)| text.len() > TEXT_BYTES_MAX) {
        report_error(&format!("{table}.{key}"), format!("keep it below {TEXT_BYTES_MAX} bytes"));
    }
}

fn is_language(tag: &str) -> bool {
    let is_part = |part: &str| {
        (1..=8).contains(&part.len()) && part.bytes().all(|it| it.is_ascii_lowercase() || it.is_ascii_digit())
    };
    tag.len() <= 35 && tag.split('-').all(is_part)
}

fn is_mailbox(text: &str) -> bool {
    text.split_once('@').is_some_and(|(user, domain)| {
        let is_plain = user.bytes().all(|it| it.is_ascii_alphanumeric() || b"._+-".contains(&it));
        (1..=64).contains(&user.len()) && is_plain && is_host(domain) && domain.contains('.')
    })
}
