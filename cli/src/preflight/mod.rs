//! Checks a site against its providers and DNS services, for `deploy`, `init` and `apply --check`.
//!
//! **Invariant.** Only [`live`] changes anything, and every token that could not be tested is reported as untested.

pub(crate) mod advice;
pub(crate) mod live;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::Path;

use stead_node::dns::{self, Findings};
use stead_node::features::fence;
use stead_node::floating;
use stead_proto::features::fence::spec::FencePolicy;
use stead_proto::id::Name;
use stead_proto::roster::Role;
use stead_proto::site::{Driver, EndpointSpec, Site};

use crate::output::{note, warn};

/// A current or planned server of the mesh.
#[derive(Clone, Debug)]
pub(crate) struct Server {
    pub(crate) name: Name,
    pub(crate) role: Role,
    /// IP addresses or host names, with or without a port.
    pub(crate) addresses: Vec<String>,
    /// The DMI system vendor; empty if unknown.
    pub(crate) vendor: String,
}

/// Checks the site that was read from `file`. Blocks; endpoints are checked in parallel.
pub(crate) fn check(site: &Site, file: &Path, servers: &[Server]) -> Findings {
    let mut all = advice::for_site(site, servers);
    std::thread::scope(|scope| {
        let endpoints = site
            .endpoints
            .iter()
            .map(|(name, spec)| (format!("endpoint {name}"), scope.spawn(|| endpoint(spec, file, servers))));
        let fence =
            site.fence.iter().map(|policy| ("fence".into(), scope.spawn(|| fencing(policy, file, servers))));
        for (part, running) in endpoints.chain(fence).collect::<Vec<_>>() {
            let found = running.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            all.warnings.extend(found.warnings.iter().map(|text| format!("{part}: {text}")));
            all.notes.extend(found.notes.iter().map(|text| format!("{part}: {text}")));
        }
    });
    all
}

/// [`check`] from async code, with a progress line.
pub(crate) async fn check_with_progress(site: &Site, file: &Path, servers: Vec<Server>) -> Findings {
    let (site, file) = (site.clone(), file.to_owned());
    let checking = tokio::task::spawn_blocking(move || check(&site, &file, &servers));
    let checked = crate::progress::during("checking DNS services and providers", checking).await;
    checked.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

/// Prints findings as notes, separate from the command's result.
pub(crate) fn print(findings: &Findings) {
    findings.warnings.iter().for_each(|text| warn(text));
    findings.notes.iter().for_each(|text| note(&format!("note: {text}")));
}

/// The addresses at which the visitors of an endpoint arrive now. Blocks.
pub(crate) fn visited_addresses(spec: &EndpointSpec, file: &Path) -> BTreeSet<IpAddr> {
    let Some((records, host)) = spec.domain() else { return [spec.address].into() };
    let mut records = records.clone();
    locate(&mut records.token_file, file, &mut Findings::default());
    dns::addresses_of(&records, host)
}

fn endpoint(spec: &EndpointSpec, file: &Path, servers: &[Server]) -> Findings {
    let mut found = Findings::default();
    if !spec.driver.is_routed() {
        return found;
    }
    let serving = resolve(servers.iter().filter(|server| server.role.serves()));
    if let Driver::FloatingIp(floating) = &spec.driver {
        let mut floating = floating.clone();
        if locate(&mut floating.token_file, file, &mut found) && serving.is_empty() {
            found.notes.push(
                "the floating IP was not tested, because no server is known yet: run `stead deploy \
                 --check` to test it"
                    .into(),
            );
        }
        found.warnings.extend(floating::survey(&floating, spec.address, &serving));
        found.notes.extend(advice::token_risk(&floating.service));
    }
    for (records, host) in spec.domains() {
        let mut records = records.clone();
        locate(&mut records.token_file, file, &mut found);
        // The name may point to the floating IP already.
        let addresses = serving.values().flatten().flat_map(|address| [*address, spec.address]).collect();
        let Findings { warnings, notes } = dns::inspect(&records, host, &addresses);
        found.warnings.extend(warnings);
        found.notes.extend(advice::token_risk(&records.service).into_iter().chain(notes));
    }
    let mut said = BTreeSet::new();
    found.notes.retain(|note| said.insert(note.clone()));
    found
}

fn fencing(policy: &FencePolicy, file: &Path, servers: &[Server]) -> Findings {
    let mut found = Findings::default();
    let learners = servers.iter().filter(|server| policy.by.contains(&server.name) && !server.role.votes());
    found.warnings.extend(
        learners
            .map(|server| format!("{} has no vote, so it never fences: list a voter in `by`", server.name)),
    );
    let mut steps = policy.steps.clone();
    steps.retain_mut(|step| locate(&mut step.token_file, file, &mut found));
    if steps.len() < policy.steps.len() {
        // Surveying only some accounts would wrongly report the servers of the others as unknown.
        let untested: BTreeSet<&str> = steps.iter().map(|step| step.token_file.as_str()).collect();
        found.notes.extend(untested.iter().map(|token| {
            format!("the token {token} was not tested, because another fence token is missing")
        }));
    } else if !steps.is_empty() {
        found.warnings.extend(fence::survey(&steps, &policy.by, &resolve(servers.iter())));
    }
    found
}

/// Looks for a token on this machine, next to the site file or at its server path. If found, updates
/// `token_file` and returns true.
fn locate(token_file: &mut String, site_file: &Path, found: &mut Findings) -> bool {
    let on_servers = Path::new(token_file);
    let beside = site_file.with_file_name(on_servers.file_name().unwrap_or_default());
    let Some(here) = [&beside, on_servers].into_iter().find(|path| path.is_file()) else {
        found
            .notes
            .push(format!("the token was not tested: to test it, save a copy as {}", beside.display()));
        return false;
    };
    *token_file = here.display().to_string();
    true
}

fn resolve<'a>(servers: impl Iterator<Item = &'a Server>) -> BTreeMap<Name, BTreeSet<IpAddr>> {
    let of = |address: &String| {
        let found = address.to_socket_addrs().or_else(|_| (address.as_str(), 0).to_socket_addrs());
        found.into_iter().flatten().map(|at| at.ip().to_canonical())
    };
    servers.map(|server| (server.name.clone(), server.addresses.iter().flat_map(of).collect())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::site_file::SiteFile;

    #[test]
    fn a_token_is_found_beside_the_site_file_or_named_as_untested() {
        let directory = tempfile::tempdir().unwrap();
        let [site, copy] = ["site.toml", "dns.token"].map(|name| directory.path().join(name));
        let (mut token_file, mut found) = ("/nowhere/dns.token".to_owned(), Findings::default());
        assert!(!locate(&mut token_file, &site, &mut found));
        assert!(found.notes.concat().contains(copy.to_str().unwrap()), "{found:?}");
        std::fs::write(&copy, "secret").unwrap();
        assert!(locate(&mut token_file, &site, &mut found));
        assert_eq!((Path::new(&token_file), found.notes.len()), (copy.as_path(), 1));
    }

    #[test]
    fn every_fence_token_is_named_as_untested_if_one_is_missing() {
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("present.token"), "secret").unwrap();
        let text = "[fence]\nby = ['a']\nuntil = '2999-01-01'\n\
                    power_off = { service = 'hetzner', token_file = '/nowhere/present.token' }\n\
                    revoke = { service = 'cloudflare', token_file = '/nowhere/missing.token' }\n";
        let policy = SiteFile::parse("site.toml", text).unwrap().site.fence.unwrap();

        let found = fencing(&policy, &directory.path().join("site.toml"), &[]);

        for token in ["present.token", "missing.token"] {
            let names_it = |note: &String| note.contains(token);
            assert!(found.notes.iter().any(names_it), "{token}: {found:?}");
        }
        assert!(found.warnings.is_empty(), "{found:?}");
    }
}
