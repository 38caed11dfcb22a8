//! Reads and writes `[release]`.

use crate::files::document::Table;
use crate::files::site_file::reload;
use crate::files::site_file::toml_text::{Lines, list};
use std::collections::BTreeSet;
use stead_proto::features::release::spec::ReleaseSpec;

const UNIT_SUFFIXES: [&str; 5] = [".service", ".timer", ".socket", ".path", ".target"];

pub(crate) fn read(table: &Table<'_>) -> ReleaseSpec {
    let texts = |key, example, tidy: fn(&str) -> String| -> BTreeSet<String> {
        let texts = table.get(key).and_then(|value| value.texts(example)).unwrap_or_default();
        texts.iter().map(|text| tidy(text.trim())).collect()
    };
    let path = |text: &str| text.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(text).into();
    let unit = |name: &str| {
        let has_suffix = UNIT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        format!("{name}{}", if has_suffix { "" } else { ".service" })
    };
    let spec = ReleaseSpec {
        paths: texts("paths", "[\"/srv/shop\"]", path),
        ignore: texts("ignore", "[\"/srv/shop/cache\"]", path),
        packages: texts("packages", "[\"nginx\"]", str::to_ascii_lowercase),
        units: texts("units", "[\"shop.service\"]", unit),
        images: texts("images", "[\"shop:latest\"]", str::to_owned),
        reload: table.get("reload").and_then(|value| reload::read(&value.table()?)),
    };
    table.finish();
    spec
}

pub(crate) fn write(spec: &ReleaseSpec) -> String {
    let mut lines = Lines::under("[release]");
    let ReleaseSpec { paths, ignore, packages, units, images, reload } = spec;
    for (key, names) in
        [("paths", paths), ("ignore", ignore), ("packages", packages), ("units", units), ("images", images)]
    {
        lines.set(key, list(&Vec::from_iter(names.iter().cloned())));
    }
    reload.iter().for_each(|reload| lines.set("reload", reload::write(reload)));
    lines.0
}

#[cfg(test)]
mod tests {
    use crate::files::site_file::{SiteFile, write};

    #[test]
    fn a_section_as_people_type_it_is_read_and_written_again() {
        let text = "[release]\npaths = ['/srv/shop/', ' /etc/nginx']\nignore = ['tmp/', '*.cache']\npackages = ['Nginx']\n\
                    units = ['php8.4-fpm', 'mail.timer']\nimages = ['shop:latest']\nreload = { command = ['/bin/true'] }\n";
        let site = SiteFile::parse("site.toml", text).unwrap().site;
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        insta::assert_snapshot!(super::write(&site.release.unwrap()));
    }

    #[test]
    fn all_errors_of_a_release_are_reported_at_once() {
        let text = "[release]\npaths = ['/', '/etc', '/etc/ssh/sshd_config', 'srv', '/srv/a.log']\nignore = ['cache/tmp', '/srv/*/tmp']\n\
                    packages = ['nginx-', '--purge']\nunits = ['postgresql@17-main', 'a b']\nimages = ['--help']\n";
        let problems =
            [text, "[release]\n"].map(|text| SiteFile::parse("site.toml", text).unwrap_err()).concat();
        insta::assert_snapshot!(problems.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n"));
    }
}
