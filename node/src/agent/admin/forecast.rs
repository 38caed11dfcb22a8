//! Answers `stead away`: this server's disks and data, the tokens that it needs, and the certificates that it presents.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use stead_proto::features::absence::forecast::{Forecast, SecretFile, ServedCertificate};
use stead_proto::id::NodeId;
use stead_proto::roster::bounded_text;
use stead_proto::site::{EndpointSpec, Site, TLS_PORTS};
use stead_proto::state::State;
use tokio::task::JoinError;
use zeroize::Zeroizing;

use crate::api::{self, Api, Failure, unix_ms};
use crate::features::absence::{accounting, disks, stores};
use crate::features::certificates::Leaf;
use crate::features::rebuild::secrets;
use crate::features::{blocking, locks};
use crate::service::EndpointPorts;
use crate::service::find_listener::{Found, find};
use crate::{dns, servers, service};

const HANDSHAKE_WITHIN: Duration = Duration::from_secs(2);

pub(crate) async fn of(me: NodeId, data_dir: PathBuf, state: Arc<State>) -> Result<Forecast, JoinError> {
    let certificates = if state.is_server(me) { certificates(&state.site).await } else { Vec::new() };
    let paths = disks::paths(&data_dir, &state, me).await;
    let unaccounted = accounting::look(me, state.clone()).await;
    blocking(move || {
        Ok(Forecast {
            disks: disks::forecast(&data_dir, paths),
            secrets: secret_files(&state, me),
            certificates,
            stores: if state.is_server(me) { stores::of_this_server(&state, me) } else { Vec::new() },
            unaccounted,
        })
    })
    .await
}

/// The gate closes the public address on a standby, so this asks at the loopback address, or wherever else the application listens.
async fn certificates(site: &Site) -> Vec<ServedCertificate> {
    let mut found = Vec::new();
    let public_ports = EndpointPorts::of(site);
    let names = site.endpoints.values().flat_map(|spec| {
        let aliases = spec.aliases.iter().map(|alias| Some(alias.host.as_str()));
        [spec.host.as_deref()].into_iter().chain(aliases).map(move |host| (spec, host))
    });
    for (spec, host) in names.collect::<Vec<_>>() {
        let Some(port) = spec.ports.iter().find(|port| TLS_PORTS.contains(port)) else { continue };
        let handshake = async {
            let Ok(Found::Answers(stream, _)) = find(*port, &public_ports, service::dial::connect).await
            else {
                return None;
            };
            let stream = service::tls::wrap(stream, host).await.ok()?;
            Leaf::parse(stream.get_ref().1.peer_certificates()?.first()?)
        };
        if let Ok(Some(leaf)) = tokio::time::timeout(HANDSHAKE_WITHIN, handshake).await {
            let host = host.map_or_else(|| spec.address.to_string(), String::from);
            found.push(ServedCertificate {
                host,
                expires_unix_ms: leaf.lifetime.until_s.saturating_mul(1_000),
            });
        }
    }
    found
}

fn secret_files(state: &State, me: NodeId) -> Vec<SecretFile> {
    let mut files: BTreeMap<&str, SecretFile> =
        needed(state, me).into_iter().map(|path| (path, read(path))).collect();
    for account in locks::accounts(state, me) {
        // A floating IP's token need not list servers, and the agent checks that one all the time.
        let is_shared = state.site.token_files().contains(account.token_file.as_str());
        let file =
            files.get_mut(account.token_file.as_str()).filter(|file| file.problem.is_none() && !is_shared);
        if let Some(file) = file {
            file.problem = servers::list(&account).err().map(|failure| failure.to_string());
        }
    }
    for template in state
        .site
        .rebuild
        .iter()
        .filter(|_| state.builder() == Some(me))
        .flat_map(|policy| policy.templates())
    {
        if let Some(file) =
            files.get_mut(template.account.token_file.as_str()).filter(|file| file.problem.is_none())
        {
            file.problem = servers::check(template).err().map(|failure| failure.to_string());
        }
    }
    let of_endpoints = state.site.endpoints.values().flat_map(EndpointSpec::domains).map(|(dns, _)| dns);
    let services = of_endpoints.chain(state.site.certificates.values().map(|spec| &spec.dns));
    for service in services.filter(|service| service.service == "cloudflare") {
        if let Some(file) =
            files.get_mut(service.token_file.as_str()).filter(|file| file.expires_unix_ms.is_none())
        {
            file.expires_unix_ms = expiry_at_cloudflare(service.server.as_deref(), &file.path).ok().flatten();
        }
    }
    let mut files = Vec::from_iter(files.into_values());
    files.extend(for_new_servers(state, me));
    files.iter_mut().for_each(|file| file.problem = file.problem.as_deref().map(bounded_text));
    files
}

/// The files with secrets that the site expects on `node`.
fn needed(state: &State, node: NodeId) -> BTreeSet<&str> {
    let member = state.members.get(&node);
    member.map(|member| state.site.files_needed_on(&member.name, member.role)).unwrap_or_default()
}

/// On the builder: the copies of the tokens that a new server needs.
fn for_new_servers(state: &State, me: NodeId) -> Vec<SecretFile> {
    let directory = state.site.rebuild.as_ref().and_then(|policy| policy.secrets.as_ref());
    let Some(directory) = directory.filter(|_| state.builder() == Some(me)) else { return Vec::new() };
    if let Err(why) = secrets::read(Path::new(directory)) {
        return vec![SecretFile {
            path: directory.clone(),
            problem: Some(why.to_string()),
            expires_unix_ms: None,
        }];
    }
    let paths = state.trusted().filter(|node| *node != me).flat_map(|node| needed(state, node));
    // A CA's certificate is no secret, so the machine's image may have it.
    let is_ca =
        |path| state.site.certificates.values().any(|spec| spec.ca_root_file.as_deref() == Some(path));
    let names: BTreeSet<&str> =
        paths.filter(|path| !is_ca(*path)).filter_map(|path| path.rsplit('/').next()).collect();
    names.into_iter().map(|name| read(&format!("{directory}/{name}"))).collect()
}

/// Most services do not tell when a token expires, so the operator may add a line `expires = 2027-03-01` to its file.
fn read(path: &str) -> SecretFile {
    let text = crate::base::small_file::read_to_string(path)
        .map(Zeroizing::new)
        .map_err(|error| error.kind().to_string());
    let expiry = text.and_then(|text| {
        if text.trim_start_matches('\u{feff}').trim().is_empty() {
            return Err("the file is empty".into());
        }
        let day =
            api::setting(&text, "expires").map(|day| format!("{}T00:00:00Z", day.trim_matches(['"', '\''])));
        day.map(|day| unix_ms(&day).ok_or("write its expiry like this: expires = 2027-03-01".to_owned()))
            .transpose()
    });
    SecretFile { path: path.into(), expires_unix_ms: expiry.clone().ok().flatten(), problem: expiry.err() }
}

fn expiry_at_cloudflare(url: Option<&str>, token_file: &str) -> Result<Option<u64>, Failure> {
    let api = Api::open("Cloudflare", dns::CLOUDFLARE_URL, url, token_file)?;
    // The token may belong to an account instead of a user.
    let answer = api.read("/user/tokens/verify").or_else(|failure| {
        let zones = api.read("/zones")?;
        let account = api::text(&zones, "/result/0/account/id").ok_or(failure)?;
        api.read(&format!("/accounts/{account}/tokens/verify"))
    })?;
    Ok(api::text(&answer, "/result/expires_on").and_then(unix_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_file_may_say_when_it_expires_however_it_was_saved() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let of = |text: &str| {
            std::fs::write(&file, text).unwrap();
            let SecretFile { problem, expires_unix_ms, .. } = read(file.path().to_str().unwrap());
            (problem.is_some(), expires_unix_ms)
        };
        for text in ["token\nexpires = 2027-03-01", "\u{feff}token\r\n\r\n Expires=\"2027-03-01\" \r\n"] {
            assert_eq!(of(text), (false, Some(1_803_859_200_000)), "{text:?}");
        }
        assert_eq!(
            [of("token\n"), of("\r\n"), of("token\nexpires = March")],
            [(false, None), (true, None), (true, None)]
        );
    }
}
