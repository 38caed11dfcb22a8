//! Parses `[status]`, `[abuse]` and an endpoint's `holding`.

use crate::files::document::Table;
use stead_proto::notify::Channel;
use stead_proto::site::public::{AbuseSpec, StatusPageSpec, Translation};
use stead_proto::site::{HoldingText, Site};

const STATUS_PORT_DEFAULT: u16 = 8099;

pub(super) fn status(table: &Table<'_>) -> StatusPageSpec {
    let spec = StatusPageSpec {
        port: table.get("port").and_then(|value| value.number(1..=u16::MAX)).unwrap_or(STATUS_PORT_DEFAULT),
        title: text(table, "title").unwrap_or_else(|| "Status".into()),
        message: text(table, "message").unwrap_or_default(),
        publish: table
            .get("publish")
            .and_then(|it| it.texts("[\"/usr/local/bin/upload\"]"))
            .unwrap_or_default(),
    };
    table.finish();
    spec
}

/// `None` if a key is missing or invalid. That is reported.
pub(super) fn abuse(table: &Table<'_>, site: &Site) -> Option<AbuseSpec> {
    let name = table.require("name", "\"Ann Example\"").and_then(|value| value.text());
    let contact = table.require("contact", "\"me@example.org\"").and_then(|value| value.text());
    let to = text(table, "to");
    let mailing = Vec::from_iter(site.notify.iter().filter(|(_, it)| matches!(it, Channel::Mail { .. })));
    let only = mailing.first().filter(|_| mailing.len() == 1).map(|(name, _)| (*name).clone());
    let via = table.get("via").map_or(only, |value| value.parse("name", "\"me\""));
    if to.is_some() && via.is_none() {
        table.complain(
            "to",
            "needs a mail server: set `via` to the name of a [notify] section that sends mail",
        );
    }
    table.finish();
    Some(AbuseSpec { name: name?.into(), contact: contact?.into(), mail: to.zip(via) })
}

pub(super) fn holding(table: Table<'_>) -> HoldingText {
    let mut holding = HoldingText::default();
    holding.title = text(&table, "title").unwrap_or(holding.title);
    holding.message = text(&table, "message").unwrap_or(holding.message);
    if let Some(value) = table.get("retry_after")
        && let Some(ms) = value.ms(1_000..=86_400_000, "2m")
    {
        holding.retry_after_s = ms / 1_000;
        if ms % 1_000 != 0 {
            value.complain("must be a whole number of seconds; write for example \"2m\"");
        }
    }
    holding.language = text(&table, "language").as_deref().map(language);
    for (tag, value) in table.named_tables("in") {
        let Some(table) = value.table() else { continue };
        let [title, message] =
            ["title", "message"].map(|key| table.require(key, "\"…\"").and_then(|it| it.text()));
        table.finish();
        let translation = title
            .zip(message)
            .map(|(title, message)| Translation { title: title.into(), message: message.into() });
        holding.translations.extend(translation.map(|it| (language(tag), it)));
    }
    table.finish();
    holding
}

/// `pt_BR` is `pt-br`.
fn language(tag: &str) -> String {
    tag.to_ascii_lowercase().replace('_', "-")
}

fn text(table: &Table<'_>, key: &'static str) -> Option<String> {
    table.get(key).and_then(|value| value.text()).map(Into::into)
}
