//! Reads and writes `[release]`.

use crate::files::document::Table;
use crate::files::site_file::reload;
use crate::files::site_file::toml_text::{Lines, list};
use std::collections::BTreeSet;
use stead_proto::features::release::spec::{Follow, ReleaseSpec};

const UNIT_SUFFIXES: [&str; 5] = [".service", ".timer", ".socket", ".path", ".target"];

pub(crate) fn read(table: &Table<'_>) -> ReleaseSpec {
    let unit = |name: &str| {
        let has_suffix = UNIT_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));
        format!("{name}{}", if has_suffix { "" } else { ".service" })
    };
    let spec = ReleaseSpec {
        paths: texts(table, "paths", "[\"/srv/shop\"]", path),
        ignore: texts(table, "ignore", "[\"/srv/shop/cache\"]", path),
        packages: texts(table, "packages", "[\"nginx\"]", str::to_ascii_lowercase),
        units: texts(table, "units", "[\"shop.service\"]", unit),
        images: texts(table, "images", "[\"shop:latest\"]", str::to_owned),
        reload: table.get("reload").and_then(|value| reload::read(&value.table()?)),
        follow: table.get("follow").and_then(|value| Some(follow(&value.table()?))),
        rehearses: table.get("rehearse").and_then(|value| value.flag()).unwrap_or(false),
    };
    table.finish();
    spec
}

fn follow(table: &Table<'_>) -> Follow {
    let follow = Follow {
        paths: texts(table, "paths", "[\"/srv/shop\"]", path),
        images: texts(table, "images", "[\"shop:latest\"]", str::to_owned),
        except: texts(table, "except", "[\"/srv/shop/compose.yaml\"]", path),
    };
    table.finish();
    follow
}

fn texts(table: &Table<'_>, key: &'static str, example: &str, tidy: fn(&str) -> String) -> BTreeSet<String> {
    let texts = table.get(key).and_then(|value| value.texts(example)).unwrap_or_default();
    texts.iter().map(|text| tidy(text.trim())).collect()
}

fn path(text: &str) -> String {
    text.strip_suffix('/').filter(|rest| !rest.is_empty()).unwrap_or(text).into()
}

pub(crate) fn write(spec: &ReleaseSpec) -> String {
    let mut lines = Lines::under("[release]");
    let ReleaseSpec { paths, ignore, packages, units, images, reload, follow, rehearses } = spec;
    let own =
        [("paths", paths), ("ignore", ignore), ("packages", packages), ("units", units), ("images", images)];
    for (key, names) in own.into_iter().chain(follow.iter().flat_map(lists_of)) {
        lines.set(key, list(&Vec::from_iter(names.iter().cloned())));
    }
    reload.iter().for_each(|reload| lines.set("reload", reload::write(reload)));
    if *rehearses {
        lines.set("rehearse", true);
    }
    lines.0
}

/// Each with its key.
pub(crate) const fn lists_of(follow: &Follow) -> [(&'static str, &BTreeSet<String>); 3] {
    [("follow.paths", &follow.paths), ("follow.images", &follow.images), ("follow.except", &follow.except)]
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
    fn what_follows_is_written_again_and_may_not_be_an_order_for_root() {
        let with = |follow: &str| {
            SiteFile::parse(
                "site.toml",
                &format!("[release]\npaths = ['/srv/shop', '/etc/nginx']\nrehearse = true\n{follow}"),
            )
        };
        let site = with("follow.paths = ['/srv/shop/']\nfollow.except = ['/srv/shop/*.yaml']").unwrap().site;
        assert!(site.rehearses() && site.release.as_ref().unwrap().follow.is_some());
        assert_eq!(SiteFile::parse("again.toml", &write(&site)).unwrap().site, site);
        for wrong in
            ["paths = ['/etc/nginx']", "paths = ['/srv']", "images = ['shop']", "except = ['*.yaml']"]
        {
            assert!(with(&format!("follow.{wrong}")).is_err(), "{wrong}");
        }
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
