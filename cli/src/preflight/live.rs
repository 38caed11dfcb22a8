//! `stead apply --check --live`: uses the operator's own DNS service and CA for real, before the site depends on them.
//!
//! **Invariant.** It touches no record that visitors or a mesh read, and deletes what it has written, also after Ctrl-C.

use super::locate;
use crate::exit::Failure;
use crate::progress;
use crate::words::{now_unix_ms, span};
use serde::Serialize;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use stead_node::dns::{Challenge, Findings, NameServers, TextChange};
use stead_node::features::certificates::trial;
use stead_proto::dns::Dns;
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::site::Site;

const LABEL: &str = "_stead-test";
/// A failover that takes longer is of little use.
const VISIBLE_WITHIN: Duration = Duration::from_secs(300);
const ASK_EVERY: Duration = Duration::from_millis(250);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(crate) struct LiveTest {
    /// Such as `DNS for www.example.org` or `certificate www`.
    pub(crate) what: String,
    pub(crate) passed: bool,
    pub(crate) text: String,
}

/// One test for each name and each certificate of the site that was read from `file`.
pub(crate) async fn run(site: &Site, file: &Path) -> Result<Vec<LiveTest>, Failure> {
    let (site, file, is_cancelled) = (site.clone(), file.to_owned(), Arc::new(AtomicBool::new(false)));
    let tests = async {
        let flag = is_cancelled.clone();
        let mut testing = tokio::task::spawn_blocking(move || test_all(&site, &file, &flag));
        tokio::select! {
            tests = progress::during("writing test records, and ordering certificates", &mut testing) => return tests,
            _ = tokio::signal::ctrl_c() => is_cancelled.store(true, Ordering::Relaxed),
        }
        testing.await
    };
    let tests = tests.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()));
    match (is_cancelled.load(Ordering::Relaxed), tests.is_empty()) {
        (true, _) => Err(Failure::Failed("interrupted".into())),
        (false, true) => Err(Failure::Usage(
            "--live has nothing to test: the site has neither `dns` nor a [certificate]".into(),
        )),
        (false, false) => Ok(tests),
    }
}

fn test_all(site: &Site, file: &Path, is_cancelled: &AtomicBool) -> Vec<LiveTest> {
    let names = site.endpoints.values().flat_map(|spec| spec.domains());
    let names =
        names.map(|(dns, host)| (format!("DNS for {host}"), test_record(dns, host, file, is_cancelled)));
    let certificates = site
        .certificates
        .iter()
        .map(|(name, spec)| (format!("certificate {name}"), test_order(spec, file, is_cancelled)));
    let results = names.chain(certificates).take_while(|_| !is_cancelled.load(Ordering::Relaxed));
    results
        .map(|(what, result)| LiveTest {
            what,
            passed: result.is_ok(),
            text: result.unwrap_or_else(|why| why),
        })
        .collect()
}

fn test_record(dns: &Dns, host: &str, file: &Path, is_cancelled: &AtomicBool) -> Result<String, String> {
    let (dns, record) = (
        with_local_token(dns, file)?,
        Challenge { host: format!("{LABEL}.{host}"), value: format!("test-{}", now_unix_ms()) },
    );
    let (name, servers) = (&record.host, NameServers::find(&dns).map_err(|error| error.to_string())?);
    let until = |is_there: bool| {
        let begun = Instant::now();
        loop {
            let seen = record.visibility(&servers).map_err(|error| error.to_string())?;
            let Some((server, _)) = seen.iter().find(|(_, has)| *has != Some(is_there)) else {
                return Ok(begun.elapsed());
            };
            if begun.elapsed() >= VISIBLE_WITHIN || is_cancelled.load(Ordering::Relaxed) {
                return Err(format!(
                    "the name server {server} does not show the change of {name} within {} s",
                    VISIBLE_WITHIN.as_secs()
                ));
            }
            std::thread::sleep(ASK_EVERY);
        }
    };
    let added = record
        .change(&dns, TextChange::Add)
        .map_err(|failure| format!("cannot write the TXT record {name}: {failure}"));
    let took = added.clone().and_then(|()| until(true));
    // A request that has failed may still have written it.
    let deleted = record.change(&dns, TextChange::Delete);
    added?;
    deleted.map_err(|failure| {
        format!("cannot delete the TXT record {name}, so delete it yourself: {failure}")
    })?;
    let took = span(took?.as_millis().try_into().unwrap_or(u64::MAX));
    until(false)
        .map(|_| format!("{name} was written, read and deleted. All name servers had it after {took}"))
}

fn test_order(spec: &CertificateSpec, file: &Path, is_cancelled: &AtomicBool) -> Result<String, String> {
    let mut spec = CertificateSpec { dns: with_local_token(&spec.dns, file)?, ..spec.clone() };
    spec.ca_root_file.iter_mut().for_each(|root| _ = locate(root, file, &mut Findings::default()));
    let scratch =
        tempfile::tempdir().map_err(|error| format!("cannot create a temporary directory: {error}"))?;
    trial::order(&spec, scratch.path(), is_cancelled)
        .map(|ca| format!("{ca} has issued it"))
        .map_err(|error| error.to_string())
}

fn with_local_token(dns: &Dns, file: &Path) -> Result<Dns, String> {
    let (mut dns, mut found) = (dns.clone(), Findings::default());
    if locate(&mut dns.token_file, file, &mut found) { Ok(dns) } else { Err(found.notes.concat()) }
}
