//! Reads and writes `[tokens]`.

use super::toml_text::{Lines, key, quoted};
use super::{SiteFile, named_value, to_problem};
use crate::document::{Problem, Table};
use stead_proto::site::Site;
use stead_proto::site::tokens::Tokens;

const ADDRESSES_EXAMPLE: &str = "[\"203.0.113.7\", \"2001:db8::7\"]";

pub(super) fn read(table: &Table<'_>, site: &mut Site) {
    if table.get("everywhere").and_then(|value| value.flag()) == Some(true) {
        return table.finish();
    }
    let on = table.require("on", "\"tiny\"").and_then(|value| value.parse("server name", "\"tiny\""));
    let addresses = table.named_tables("addresses").into_iter().filter_map(|(name, value)| {
        Some((
            named_value(name, &value)?,
            value.parse_all("address", ADDRESSES_EXAMPLE)?.into_iter().collect(),
        ))
    });
    let addresses = addresses.collect();
    table.finish();
    if let Some(on) = on {
        set(site, Tokens { on, addresses });
    }
}

pub(super) fn write(tokens: &Tokens) -> String {
    let mut lines = Lines::under("[tokens]");
    lines.set("on", quoted(tokens.on.as_str()));
    for (server, addresses) in &tokens.addresses {
        let addresses = Vec::from_iter(addresses.iter().map(|address| quoted(&address.to_string())));
        lines.set(&format!("addresses.{}", key(server)), format!("[{}]", addresses.join(", ")));
    }
    lines.0
}

/// The other servers of a backup prove it in place of the token server.
fn set(site: &mut Site, tokens: Tokens) {
    for name in Vec::from_iter(site.dumps_run_on(&tokens.on).cloned()) {
        let proofs = site.backups.get_mut(&name).map(|spec| &mut spec.proof.on);
        proofs.into_iter().filter(|on| on.len() > 1).for_each(|on| on.retain(|server| *server != tokens.on));
    }
    site.tokens = Some(Box::new(tokens));
}

impl SiteFile {
    /// The file with this section, unless it has its own. So a file that does not mention the tokens leaves them where they are.
    ///
    /// # Errors
    /// What the site does not allow with a token server.
    pub(crate) fn or_with_tokens(&self, tokens: Option<&Tokens>) -> Result<Self, Vec<Problem>> {
        let mut file = self.clone();
        if let Some(tokens) = tokens.filter(|_| !self.names_tokens) {
            file.text = format!("{}\n\n{}", self.text.trim_end(), write(tokens));
            set(&mut file.site, tokens.clone());
        }
        let problems =
            Vec::from_iter(file.site.check().into_iter().map(|error| to_problem(&self.lines, error)));
        if problems.is_empty() { Ok(file) } else { Err(problems) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DATABASE: &str = "[database.main]\non = ['a', 'b']\nunit = 'mariadb.service'\n[backup.main]\n";

    #[test]
    fn a_file_without_the_section_keeps_the_token_server_of_the_mesh() {
        let parse = |text: &str| SiteFile::parse("site.toml", text);
        let named = parse(&format!(
            "{DATABASE}to = ['b', 'c']\n[tokens]\non = 'c'\naddresses.a = ['192.0.2.1', '2001:db8::1']\n"
        ))
        .unwrap();
        assert_eq!(parse(&crate::site_file::write(&named.site)).unwrap().site, named.site);
        let tokens = named.site.tokens.as_deref();
        let silent = parse(&format!("{DATABASE}to = ['b', 'c']\n")).unwrap().or_with_tokens(tokens).unwrap();
        assert_eq!([&silent.site, &parse(&silent.text).unwrap().site], [&named.site; 2]);
        assert_eq!(
            parse("[tokens]\neverywhere = true").unwrap().or_with_tokens(tokens).unwrap().site.tokens,
            None
        );
        let problems = parse(&format!("{DATABASE}to = ['c']\n")).unwrap().or_with_tokens(tokens).unwrap_err();
        insta::assert_snapshot!(problems[0].text, @"c has the tokens, so it must not run a dump; add another server, which proves the backup");
    }
}
