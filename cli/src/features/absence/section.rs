//! Reads and writes `[accounting]` and `[away]`.

use crate::files::document::Table;
use crate::files::site_file::toml_text::{Lines, list};
use stead_proto::features::absence::accounting::Accounting;
use stead_proto::features::absence::waivers::Waivers;

pub(crate) fn read(table: &Table<'_>) -> Accounting {
    let texts = table.get("leave_out").and_then(|value| value.texts("[\"/srv/old\"]")).unwrap_or_default();
    table.finish();
    Accounting { leave_out: texts.iter().map(|text| tidy(text).into()).collect() }
}

pub(crate) fn read_waivers(table: &Table<'_>) -> Waivers {
    let texts = table.get("waive").and_then(|value| value.texts("[\"worker.service\"]")).unwrap_or_default();
    table.finish();
    Waivers { items: texts.iter().map(|text| tidy(text).into()).collect() }
}

/// One entry of `leave_out` or `waive`, as people type it.
pub(crate) fn tidy(label: &str) -> &str {
    label.trim().trim_end_matches('/')
}

pub(crate) fn write(Accounting { leave_out }: &Accounting) -> String {
    let mut lines = Lines::under("[accounting]");
    lines.set("leave_out", list(&Vec::from_iter(leave_out.iter().cloned())));
    lines.0
}

pub(crate) fn write_waivers(Waivers { items }: &Waivers) -> Option<String> {
    if items.is_empty() {
        return None;
    }
    let mut lines = Lines::under("[away]");
    lines.set("waive", list(&Vec::from_iter(items.iter().cloned())));
    Some(lines.0)
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    #[test]
    fn the_section_is_written_back_even_if_it_is_empty() {
        for (text, count) in
            [("[accounting]", 0), ("[accounting]\nleave_out = [' /srv/old/', '/srv/old', 'container a']", 2)]
        {
            let site = SiteFile::parse("site.toml", text).unwrap().site;
            assert_eq!(site.accounting.as_ref().unwrap().leave_out.len(), count);
            assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        }
        assert!(SiteFile::parse("site.toml", "[accounting]\nleave_out = ['/']").is_err());
    }

    #[test]
    fn waivers_are_read_as_people_type_them_and_written_back() {
        let text = "[away]\nwaive = [' /srv/cache/', 'container mailer ']";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(Vec::from_iter(&site.away.items), ["/srv/cache", "container mailer"]);
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        assert!(SiteFile::parse("site.toml", "[away]\nwaive = ['/']").is_err());
    }
}
