//! Finds out which packages and secret files the servers lack for a site, and delivers them.
//!
//! **Invariant.** What cannot be delivered stops nothing else, and becomes a next step for the operator.

use super::Reached;
use super::secrets::{Secret, by_path};
use crate::agreement::Agreement;
use crate::commands::shared::change::until_within;
use crate::commands::shared::session::Session;
use crate::json::RoutingState;
use crate::output::{note, warn};
use crate::words::list;
use crate::{progress, view};
use futures_util::future::{join_all, try_join_all};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::Duration;
use stead_deploy::servers::RemoteError;
use stead_deploy::servers::supplies::{find_files, install, missing_programs, package_of, place_secret};
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::id::Name;
use stead_proto::site::Site;

pub(crate) const NFT: &str = "nft";
pub(crate) const RESTIC: &str = "restic";
pub(crate) const SQLITE: &str = "sqlite3";
/// An agent of release 0.10.0 looks for its token every 10 s.
const TOKEN_USED_WITHIN: Duration = Duration::from_secs(15);

/// Whether missing packages are installed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Packages {
    Install,
    Leave,
}

#[derive(Default)]
pub(crate) struct Supplies {
    secrets: Vec<Secret>,
    /// The programs that each server lacks.
    programs: BTreeMap<Name, BTreeSet<String>>,
    /// The servers whose agent has started before nft was installed.
    to_restart: Vec<String>,
}

/// The programs that the agent of this server runs for the site.
pub(crate) fn programs_needed_on(site: &Site, server: &Name) -> Vec<&'static str> {
    let is_sqlite = |name: &Name| site.files.get(name).is_some_and(FilesSpec::is_sqlite);
    let may_have_sqlite =
        |name: &Name| is_sqlite(name) || site.files.get(name).is_some_and(|spec| spec.mirror().is_some());
    let backups = || site.backups.values().filter(|backup| backup.servers.contains(server));
    let shares_sqlite = site.files.iter().any(|(name, spec)| is_sqlite(name) && spec.on.contains(server));
    let mut programs = vec![NFT];
    let is_offsite = site.offsite.as_ref().is_some_and(|offsite| offsite.by == *server);
    programs.extend((is_offsite || backups().next().is_some()).then_some(RESTIC));
    programs.extend(
        (shares_sqlite
            || backups().any(|backup| may_have_sqlite(&backup.of) && backup.proof.on.contains(server)))
        .then_some(SQLITE),
    );
    programs
}

impl Supplies {
    /// Changes nothing. Secrets are looked for beside `site_file`.
    pub(crate) async fn survey(
        site: &Site,
        site_file: Option<&Path>,
        servers: &[Reached<'_>],
    ) -> Result<Self, RemoteError> {
        let needs = Vec::from_iter(
            servers.iter().map(|server| (server.name, site.files_needed_on(server.name, server.role))),
        );
        let surveys = servers.iter().zip(&needs).map(async |(server, (_, paths))| {
            let files =
                if paths.is_empty() { BTreeMap::new() } else { find_files(server.host, paths).await? };
            let programs = missing_programs(server.host, &programs_needed_on(site, server.name)).await?;
            Ok::<_, RemoteError>(((server.name, files), (server.name.clone(), programs)))
        });
        let (files, programs): (BTreeMap<_, _>, _) = try_join_all(surveys).await?.into_iter().unzip();
        let secret = |(path, names): (&str, Vec<&Name>)| {
            let found =
                |name: &Name| (name.clone(), files.get(name).and_then(|files| files.get(path)).cloned());
            Secret::new(path, site_file, names.into_iter().map(found).collect())
        };
        let secrets: Vec<Secret> = by_path(&needs).into_iter().map(secret).collect();
        secrets.iter().filter_map(Secret::warning).for_each(|text| warn(&format!("{text}.")));
        Ok(Self { secrets, programs, to_restart: Vec::new() })
    }

    /// What [`Self::deliver`] would do on a server.
    pub(crate) fn planned(&self, server: &Name, packages: Packages) -> Vec<String> {
        let programs = self.programs_for(server, packages);
        let installs = programs.iter().map(|program| format!("install {}", package_of(program)));
        let copies = self.secrets.iter().filter_map(|secret| {
            let (local, _) = secret.copy_for(server)?;
            Some(match secret.is_missing_on(server) {
                true => format!("copy {} to {}", local.display(), secret.path),
                false => format!("give {} mode 600", secret.path),
            })
        });
        installs.chain(copies).collect()
    }

    /// Returns what has changed on each server: `packages`, `secrets`.
    pub(crate) async fn deliver(
        &mut self,
        servers: &[Reached<'_>],
        packages: Packages,
    ) -> BTreeMap<Name, Vec<&'static str>> {
        let delivering = join_all(servers.iter().map(|server| self.deliver_to(server, packages)));
        let delivered = progress::during("installing packages and copying secrets", delivering).await;
        let mut changed: BTreeMap<Name, Vec<&'static str>> = BTreeMap::new();
        for (server, Delivered { programs, paths }) in servers.iter().zip(delivered) {
            let lacking = self.programs.entry(server.name.clone()).or_default();
            lacking.retain(|program| !programs.contains(program));
            if server.runs_agent && programs.iter().any(|program| program == NFT) {
                self.to_restart.push(server.name.to_string());
            }
            let copied = self.secrets.iter_mut().filter(|secret| paths.contains(&secret.path));
            copied.for_each(|secret| secret.mark_copied(server.name));
            let kinds =
                [(!programs.is_empty()).then_some("packages"), (!paths.is_empty()).then_some("secrets")];
            changed.insert(server.name.clone(), kinds.into_iter().flatten().collect());
        }
        changed
    }

    /// [`Self::deliver`] in a mesh that runs. A holder without its token hands the site to the first server that has one,
    /// so the others get theirs only when the holders use their own.
    pub(crate) async fn deliver_holders_first(
        &mut self,
        session: &Session,
        servers: &[Reached<'_>],
        packages: Packages,
    ) -> BTreeMap<Name, Vec<&'static str>> {
        if servers.iter().all(|server| self.planned(server.name, packages).is_empty()) {
            return BTreeMap::new();
        }
        let endpoints = view::endpoints(&Agreement::of(&session.ask().await));
        let holds = |server: &Reached<'_>| {
            endpoints.iter().any(|endpoint| endpoint.holder.as_deref() == Some(server.name.as_str()))
        };
        let (holders, others): (Vec<_>, Vec<_>) = servers.iter().copied().partition(holds);
        let mut changed = self.deliver(&holders, packages).await;
        if changed.values().any(|kinds| kinds.contains(&"secrets")) {
            let can_route = |mesh: &Agreement<'_>| {
                let mut routings = view::endpoints(mesh).into_iter().filter_map(|endpoint| endpoint.routing);
                routings.all(|routing| routing.state != RoutingState::Failed)
            };
            until_within(session, TOKEN_USED_WITHIN, "waiting until the token is in use", can_route).await;
        }
        changed.extend(self.deliver(&others, packages).await);
        changed
    }

    /// The secret files that a server lacks.
    pub(crate) fn missing_files(&self, server: &Name) -> Vec<String> {
        let missing = self.secrets.iter().filter(|secret| secret.is_missing_on(server));
        missing.map(|secret| secret.path.clone()).collect()
    }

    /// The programs that any server lacks.
    pub(crate) fn missing_programs(&self) -> BTreeSet<&str> {
        self.programs.values().flatten().map(String::as_str).collect()
    }

    /// The programs and the paths that any server lacks.
    pub(crate) fn missing_names(&self) -> impl Iterator<Item = &str> {
        let missing = self.secrets.iter().filter(|secret| secret.next_step().is_some());
        missing.map(|secret| secret.path.as_str()).chain(self.missing_programs())
    }

    /// One line for each package or file that is still missing.
    pub(crate) fn next_steps(&self) -> Vec<String> {
        let installs = self.missing_programs().into_iter().map(|program| {
            let lacking = self.programs.iter().filter(|(_, programs)| programs.contains(program));
            let lacking = Vec::from_iter(lacking.map(|(server, _)| server.as_str()));
            let loss = if program == NFT {
                " Without it there is no firewall, forwarding or limit on floods."
            } else {
                ""
            };
            format!("Install the package {} on {}.{loss}", package_of(program), list(&lacking))
        });
        let restart = (!self.to_restart.is_empty()).then(|| {
            format!(
                "Run `systemctl restart stead` on {}, one server at a time. Only then do the agents limit floods.",
                list(&self.to_restart)
            )
        });
        installs.chain(self.secrets.iter().filter_map(Secret::next_step)).chain(restart).collect()
    }

    fn programs_for(&self, server: &Name, packages: Packages) -> Vec<&String> {
        self.programs.get(server).into_iter().flatten().filter(|_| packages == Packages::Install).collect()
    }

    async fn deliver_to(&self, server: &Reached<'_>, packages: Packages) -> Delivered {
        let (name, mut delivered) = (server.name, Delivered::default());
        for program in self.programs_for(name, packages) {
            match install(server.host, program).await {
                Ok(()) => {
                    note(&format!("{name}: installed {}", package_of(program)));
                    delivered.programs.push(program.clone());
                }
                Err(error) => warn(&error.to_string()),
            }
        }
        for secret in &self.secrets {
            let Some((local, bytes)) = secret.copy_for(name) else { continue };
            match place_secret(server.host, &secret.path, bytes).await {
                Ok(()) => {
                    note(&format!("{name}: copied {} to {}", local.display(), secret.path));
                    delivered.paths.push(secret.path.clone());
                }
                Err(error) => warn(&error.to_string()),
            }
        }
        delivered
    }
}

#[derive(Default)]
struct Delivered {
    programs: Vec<String>,
    paths: Vec<String>,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample::name;
    use crate::site_file::SiteFile;
    use stead_proto::roster::Role;

    const SITE: &str = "
        [endpoint.www]
        host = 'www.example.org'
        ports = [80]
        dns = { service = 'cloudflare', zone = 'example.org', token_file = '/etc/stead/dns.token' }
        [files.notes]
        on = ['a', 'b']
        sqlite = '/srv/notes.sqlite3'
        [backup.notes]
        to = ['b', 'w']
        [notify.me]
        webhook_file = '/etc/stead/hook.url'
        [fence]
        by = ['w']
        until = '2999-01-01'
        power_off = { service = 'hetzner', token_file = '/etc/stead/fence.token' }";

    #[test]
    fn each_server_needs_only_the_secrets_and_programs_of_its_own_jobs() {
        let site = SiteFile::parse("site.toml", SITE).unwrap().site;
        let needs = |server: &str, role| {
            let files = site.files_needed_on(&name(server), role);
            let files = files.iter().map(|path| path.trim_start_matches("/etc/stead/"));
            Vec::from_iter(files.chain(programs_needed_on(&site, &name(server)))).join(" ")
        };
        assert_eq!(needs("a", Role::Voter), "dns.token hook.url nft sqlite3");
        assert_eq!(needs("b", Role::Voter), "backup.password dns.token hook.url nft restic sqlite3");
        assert_eq!(needs("w", Role::Witness), "backup.password fence.token hook.url nft restic sqlite3");
    }
}
