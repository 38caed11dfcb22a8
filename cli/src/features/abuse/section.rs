//! Reads and writes `[abuse]`.

use crate::files::document::Table;
use crate::files::site_file::toml_text::{Lines, text};
use stead_proto::features::abuse::spec::AbuseSpec;
use stead_proto::features::notify::Channel;
use stead_proto::site::Site;

/// `None` if a key is missing or invalid. That is reported.
pub(crate) fn read(table: &Table<'_>, site: &Site) -> Option<AbuseSpec> {
    let name = table.require("name", "\"Ann Example\"").and_then(|value| value.text());
    let contact = table.require("contact", "\"me@example.org\"").and_then(|value| value.text());
    let to = text(table, "to");
    let mailing =
        Vec::from_iter(site.notify.iter().filter(|(_, channel)| matches!(channel, Channel::Mail { .. })));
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

pub(crate) fn write(spec: &AbuseSpec) -> String {
    let mut lines = Lines::under("[abuse]");
    let (to, via) = spec.mail.as_ref().map(|(to, via)| (to, via.to_string())).unzip();
    lines.set_texts([
        ("name", Some(&spec.name)),
        ("contact", Some(&spec.contact)),
        ("to", to),
        ("via", via.as_ref()),
    ]);
    lines.0
}
