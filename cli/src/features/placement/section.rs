//! Reads and writes `patience`, `start`, `home` and `home_after` in `[endpoint.NAME]`.

use crate::files::document::{Table, Value, ms_text};
use crate::files::site_file::toml_text::{Lines, quoted};
use stead_proto::features::placement::spec::{
    HOME_AFTER_MS, HOME_AFTER_MS_DEFAULT, Home, PATIENCE_MS, Patience, Placement,
};

/// `None` if all have their defaults.
pub(crate) fn read(table: &Table<'_>) -> Option<Placement> {
    let (server, after) = (table.get("home"), table.get("home_after"));
    if let (None, Some(after)) = (&server, &after) {
        after.complain("only used with `home`; add for example home = \"web1\"");
    }
    let after_ms = after.and_then(|value| value.ms(HOME_AFTER_MS, "10m")).unwrap_or(HOME_AFTER_MS_DEFAULT);
    let placement = Placement {
        patience: table.get("patience").and_then(|value| patience(&value)),
        starts_once: table.get("start").is_some_and(|value| is_once(&value)),
        home: server
            .and_then(|value| value.parse("server name", "\"web1\""))
            .map(|server| Home { server, after_ms }),
    };
    (placement != Placement::default()).then_some(placement)
}

fn patience(value: &Value<'_>) -> Option<Patience> {
    if value.text()?.trim().eq_ignore_ascii_case("auto") {
        return Some(Patience::Auto);
    }
    value.ms(PATIENCE_MS, "auto").map(Patience::Ms)
}

fn is_once(value: &Value<'_>) -> bool {
    let word = value.text().unwrap_or("always").trim().to_ascii_lowercase();
    if word != "once" && word != "always" {
        value.complain(format!("{word:?} is unknown; write \"once\" or \"always\""));
    }
    word == "once"
}

pub(crate) fn write(lines: &mut Lines, Placement { patience, starts_once, home }: &Placement) {
    match patience {
        Some(Patience::Auto) => lines.set("patience", quoted("auto")),
        Some(Patience::Ms(ms)) => lines.set("patience", quoted(&ms_text(*ms))),
        None => {}
    }
    if *starts_once {
        lines.set("start", quoted("once"));
    }
    if let Some(Home { server, after_ms }) = home {
        lines.set("home", quoted(server.as_str()));
        lines.set("home_after", quoted(&ms_text(*after_ms)));
    }
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    const ENDPOINT: &str = "[endpoint.www]\naddress = '192.0.2.1'\nports = [80]\n";
    const DATABASE: &str = "[database.main]\non = ['a', 'b']\nunit = 'mariadb'\nrelay = false\n";

    #[test]
    fn the_keys_are_written_back_and_their_absence_changes_nothing() {
        let others = "[charter]\nlast_server = true\n[service.page]\nrun = 'holder'\ncheck.tcp = 80\n";
        for keys in [
            "patience = 'Auto'\nstart = 'Once'\nhome = 'a'",
            "patience = '20s'\nhome = 'b'\nhome_after = '1h'",
        ] {
            let site =
                SiteFile::parse("site.toml", &format!("{ENDPOINT}{keys}\n{DATABASE}{others}")).unwrap().site;
            assert!(site.placement.len() == 1 && site.charter.last_server);
            assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        }
        assert!(
            SiteFile::parse("site.toml", &format!("{ENDPOINT}start = 'always'"))
                .unwrap()
                .site
                .placement
                .is_empty()
        );
    }

    #[test]
    fn all_errors_are_reported_at_once() {
        let text = format!(
            "{ENDPOINT}patience = 'long'\nstart = 'never'\nhome_after = '1s'\n{DATABASE}alone = 'wait'"
        );
        let problems = SiteFile::parse("site.toml", &text).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
