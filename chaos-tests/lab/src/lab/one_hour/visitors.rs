//! Visitors who resolve the name, keep the answer for its TTL, and write one row each by HTTPS, with curl.
//!
//! Each starts on time, whatever happens to the earlier ones. He tries the next address if he cannot connect.

use std::collections::BTreeSet;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use stead_deploy::lab::{LabError, LabHost};
use stead_node::dns::NameServers;

use super::shop::Shop;
use crate::name_servers::HOST;

pub(super) const VISIT_EVERY: Duration = Duration::from_millis(500);
/// A visit that takes longer than 3 s has failed.
const CURL: &str =
    "--silent --fail --noproxy * --connect-timeout 1.5 --max-time 3 --cacert issuer.pem --resolve";

type Thread = JoinHandle<Result<anyhow::Result<()>, LabError>>;

pub(super) struct Visitors {
    pub(super) acknowledged: BTreeSet<u32>,
    pub(super) failed: u32,
    /// The machine that has served the last visit.
    pub(super) served_by: Option<String>,
    /// The number of each visit that has ended, and the machine if it has succeeded.
    results: Receiver<(u32, Option<String>)>,
    /// Dropping the sender ends the thread.
    running: Option<(Sender<()>, Thread)>,
}

impl Visitors {
    pub(super) fn start(shop: &Shop) -> anyhow::Result<Self> {
        let ((stop, stopped), (ended, results)) = (channel(), channel());
        let (dns, directory) = (shop.dns.clone(), shop.hosts.directory.clone());
        let visit = move || {
            let servers = NameServers::find(&dns).map_err(|why| anyhow!(why))?;
            let (begun, mut cached, mut open) = (Instant::now(), (String::new(), Instant::now()), Vec::new());
            for number in 0.. {
                let pause = (begun + VISIT_EVERY * number).saturating_duration_since(Instant::now());
                if stopped.recv_timeout(pause) != Err(RecvTimeoutError::Timeout) {
                    break;
                }
                if Instant::now() >= cached.1 {
                    cached = resolve(&servers)?;
                }
                let mut curl = Command::new("curl");
                curl.args(CURL.split(' '))
                    .args([format!("{HOST}:443:{}", cached.0), format!("https://{HOST}/{number}")]);
                open.push((number, curl.current_dir(&directory).stdout(Stdio::piped()).spawn()?));
                let done =
                    open.extract_if(.., |(_, curl): &mut (u32, Child)| !matches!(curl.try_wait(), Ok(None)));
                done.into_iter().try_for_each(|visit| finish(visit, &ended))?;
            }
            open.into_iter().try_for_each(|visit| finish(visit, &ended))
        };
        let thread = shop.hosts.lab.namespace(LabHost::Visitor)?.start_thread("visitors", visit)?;
        Ok(Self {
            acknowledged: BTreeSet::new(),
            failed: 0,
            served_by: None,
            results,
            running: Some((stop, thread)),
        })
    }

    /// Counts the visits that have ended.
    pub(super) fn collect(&mut self) {
        for (number, machine) in self.results.try_iter() {
            self.failed += u32::from(machine.is_none());
            self.acknowledged.extend(machine.is_some().then_some(number));
            self.served_by = machine.or(self.served_by.take());
        }
    }

    pub(super) fn stop(&mut self) -> anyhow::Result<()> {
        let (stop, thread) = self.running.take().context("the visitors have stopped")?;
        drop(stop);
        thread.join().map_err(|_| anyhow!("the visitors have panicked"))???;
        self.collect();
        Ok(())
    }
}

/// The addresses as a list for curl, and until when they may be used.
fn resolve(servers: &NameServers) -> anyhow::Result<(String, Instant)> {
    let records = servers.query_records(HOST).map_err(|why| anyhow!(why))?.unwrap_or_default();
    let addresses = Vec::from_iter(records.addresses.iter().map(ToString::to_string));
    Ok((addresses.join(","), Instant::now() + Duration::from_secs(records.ttl_s.into())))
}

fn finish((number, curl): (u32, Child), ended: &Sender<(u32, Option<String>)>) -> anyhow::Result<()> {
    let output = curl.wait_with_output()?;
    Ok(ended
        .send((number, output.status.success().then(|| String::from_utf8_lossy(&output.stdout).into())))?)
}
