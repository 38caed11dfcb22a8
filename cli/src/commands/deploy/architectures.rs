//! Which servers must have the same architecture. All others may differ.

use crate::exit::Failure;
use stead_proto::features::database::spec::Engine;
use stead_proto::id::Name;
use stead_proto::roster::Role;
use stead_proto::site::Site;

pub(super) struct Machine {
    pub(super) name: Name,
    pub(super) role: Role,
    /// As `uname -m` prints it.
    pub(super) architecture: String,
}

/// Fails if two of these servers differ, and the site copies something between them that fits only one architecture.
pub(super) fn check(site: &Site, machines: &[Machine]) -> Result<(), Failure> {
    let pairs = machines.iter().flat_map(|one| machines.iter().map(move |other| (one, other)));
    for (one, other) in pairs.filter(|(one, other)| one.architecture != other.architecture) {
        if let Some(what) = shared(site, one, other) {
            return Err(Failure::Failed(format!(
                "{} is {} and {} is {}, but {what} needs one architecture. Nothing was changed.",
                one.name, one.architecture, other.name, other.architecture
            )));
        }
    }
    Ok(())
}

/// PostgreSQL's copies have the primary's very files, and a release may have programs. MariaDB and MySQL send statements and rows.
pub(super) fn shared(site: &Site, one: &Machine, other: &Machine) -> Option<String> {
    let database = site.databases.iter().find(|(_, spec)| {
        spec.engine() == Engine::Postgres && spec.on.contains(&one.name) && spec.on.contains(&other.name)
    });
    let has_release = site.release.is_some() && one.role.serves() && other.role.serves();
    database.map(|(name, _)| format!("the database {name}")).or(has_release.then(|| "[release]".into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::name;
    use crate::site_file::SiteFile;

    #[test]
    fn only_postgresql_and_a_release_need_one_architecture() {
        let refusal = |text: &str, arm: &str| {
            let machines =
                [("a", Role::Voter), ("b", Role::Voter), ("w", Role::Witness)].map(|(it, role)| Machine {
                    name: name(it),
                    role,
                    architecture: if it == arm { "aarch64" } else { "x86_64" }.into(),
                });
            check(&SiteFile::parse("site.toml", text).unwrap().site, &machines)
                .err()
                .map(|error| error.to_string())
        };
        let database = |unit| format!("[database.main]\non = ['a', 'b']\nunit = '{unit}.service'");
        for text in [database("postgresql@17-main"), "[release]\npaths = ['/srv/shop']".into()] {
            assert!(refusal(&text, "b").unwrap().contains("aarch64"));
            assert_eq!(refusal(&text, "w"), None);
        }
        assert_eq!(refusal(&database("mariadb"), "b"), None);
        assert_eq!(refusal("[files.up]\non = ['a', 'b']\npath = '/srv/up'", "b"), None);
    }
}
