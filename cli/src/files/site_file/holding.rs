//! Parses an endpoint's `holding`.

use super::toml_text::text;
use crate::files::document::Table;
use stead_proto::site::HoldingText;
use stead_proto::site::holding::Translation;

pub(crate) const STATUS_PORT_DEFAULT: u16 = 8099;

pub(crate) fn read(table: Table<'_>) -> HoldingText {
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
            ["title", "message"].map(|key| table.require(key, "\"…\"").and_then(|value| value.text()));
        table.finish();
        let translation = title
            .zip(message)
            .map(|(title, message)| Translation { title: title.into(), message: message.into() });
        holding.translations.extend(translation.map(|texts| (language(tag), texts)));
    }
    table.finish();
    holding
}

/// `pt_BR` is `pt-br`.
fn language(tag: &str) -> String {
    tag.to_ascii_lowercase().replace('_', "-")
}
