//! Reads and writes `[pages.ENDPOINT]`.

use crate::files::document::{Table, Value, ms_text};
use crate::files::site_file::toml_text::{Lines, key, list, quoted};
use stead_proto::features::pages::spec::{Aspect, EVERY_MS, PagesSpec};
use stead_proto::id::Name;

pub(crate) fn read(table: &Table<'_>) -> PagesSpec {
    let usual = PagesSpec::default();
    let ignore = table.get("ignore").and_then(|value| value.list("[\"title\"]")).unwrap_or_default();
    let spec = PagesSpec {
        paths: table.get("paths").and_then(|value| value.texts("[\"/\", \"/shop/\"]")).unwrap_or(usual.paths),
        every_ms: table.get("every").and_then(|value| value.ms(EVERY_MS, "5s")).unwrap_or(usual.every_ms),
        ignore: ignore.iter().filter_map(aspect).collect(),
    };
    table.finish();
    spec
}

fn aspect(value: &Value<'_>) -> Option<Aspect> {
    let word = value.text()?;
    let aspect = Aspect::ALL.into_iter().find(|aspect| word.trim().eq_ignore_ascii_case(aspect.as_str()));
    if aspect.is_none() {
        value.complain(format!("{word:?} cannot be ignored; write \"certificate\", \"size\" or \"title\""));
    }
    aspect
}

pub(crate) fn write(endpoint: &Name, spec: &PagesSpec) -> String {
    let mut lines = Lines::under(&format!("[pages.{}]", key(endpoint)));
    lines.set("paths", list(&spec.paths));
    lines.set("every", quoted(&ms_text(spec.every_ms)));
    let ignored: Vec<String> = spec.ignore.iter().map(|aspect| aspect.as_str().into()).collect();
    lines.set("ignore", list(&ignored));
    lines.0
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    const ENDPOINT: &str =
        "[endpoint.www]\naddress = '192.0.2.1'\nhost = 'www.example.org'\nports = [25, 80, 443]\n";

    fn urls(section: &str) -> Vec<String> {
        let site = SiteFile::parse("site.toml", &format!("{ENDPOINT}{section}")).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        site.pages_of(&"www".parse().unwrap()).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn the_first_path_is_fetched_on_each_port_and_the_others_on_the_main_one() {
        let front = ["https://www.example.org/", "http://www.example.org/", "port 25"];
        assert_eq!(urls(""), front);
        let listed = urls("[pages.www]\npaths = ['/', '/shop/?a=1']\nevery = '1m'\nignore = ['Title']\n");
        assert_eq!(listed, [&front[..], &["https://www.example.org/shop/?a=1"]].concat());
        assert_eq!(urls("[pages.www]\npaths = []\n"), [""; 0]);
    }

    #[test]
    fn all_errors_of_pages_are_reported_at_once() {
        let text = "[pages.www]\npaths = ['shop', '/a b', '/', '/']\nevery = '1ms'\nignore = ['status']\n[pages.blog]\n";
        let problems = SiteFile::parse("site.toml", &format!("{ENDPOINT}{text}")).unwrap_err();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
