//! Waits until the name servers send visitors only to the server that is kept.

use super::{MOVED_WITHIN, plan};
use crate::agreement::Agreement;
use crate::commands::shared::session::Session;
use crate::progress;
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::{Duration, Instant};
use stead_node::dns::{LookupError, NameServers};
use stead_proto::dns::Dns;
use stead_proto::roster::Member;
use stead_proto::state::State;

const ASK_EVERY: Duration = Duration::from_secs(1);

/// What the name servers must answer.
#[derive(Clone)]
struct Wanted {
    own: BTreeSet<IpAddr>,
    others: BTreeSet<IpAddr>,
    /// Whether the name must have one of `own`. If the mesh says that it leads there, it may have a proxy's address instead.
    needs_own: bool,
    /// `stead protect` has not added the standby yet, and the zone may be the very thing that is wrong in its site.
    is_unpublished: bool,
}

/// Returns the longest TTL, in seconds.
pub(super) async fn wait(session: &Session, state: &State, kept: &Member) -> Result<u32, String> {
    let addresses = |member: &Member| {
        let in_roster = member.addresses.iter().map(|at| at.ip().to_canonical());
        BTreeSet::from_iter(in_roster.chain(state.signed_addresses(member.id)))
    };
    let (own, answers) = (addresses(kept), session.ask().await);
    let others = &BTreeSet::from_iter(state.members.values().flat_map(addresses)) - &own;
    let (is_unpublished, mut ttl_s) = (crate::stored_text::setup::is_being_protected(state), 0);
    for (endpoint, spec) in &state.site.endpoints {
        let agreement = Agreement::of(&answers);
        let is_routed =
            agreement.recent_report_of(kept.id).is_some_and(|report| plan::is_routed(report, endpoint));
        for (dns, name) in spec.domains() {
            let needs_own = !is_routed && !is_unpublished;
            let wanted = Wanted { own: own.clone(), others: others.clone(), needs_own, is_unpublished };
            let (what, dns, name) =
                (format!("waiting until {name} points only to {}", kept.name), dns.clone(), name.to_owned());
            ttl_s = ttl_s.max(dns.ttl_s);
            let waiting = tokio::task::spawn_blocking(move || wanted.wait(&dns, &name));
            progress::during(&what, waiting).await.map_err(|error| error.to_string()).flatten()?;
        }
    }
    Ok(ttl_s)
}

impl Wanted {
    fn wait(&self, dns: &Dns, name: &str) -> Result<(), String> {
        let begun = Instant::now();
        while !self.is_answered(dns, name).map_err(|error| error.to_string())? {
            if begun.elapsed() >= MOVED_WITHIN {
                return Err(format!("{name} still points to another server"));
            }
            std::thread::sleep(ASK_EVERY);
        }
        Ok(())
    }

    fn is_answered(&self, dns: &Dns, name: &str) -> Result<bool, LookupError> {
        match NameServers::find(dns).and_then(|servers| servers.query_records(name)) {
            Ok(Some(records)) => Ok(records.addresses.is_disjoint(&self.others)
                && !(self.needs_own && records.addresses.is_disjoint(&self.own))),
            Ok(None) => Ok(!self.needs_own),
            // A CNAME follows another name.
            Err(LookupError::HostIsAlias(_)) => Ok(true),
            Err(_) if self.is_unpublished => Ok(true),
            Err(error) => Err(error),
        }
    }
}
