//! Keeps the site's firewall in the kernel: the confirmed rules, a trial, and the bans.
//!
//! **Invariant.** The table outlives the agent. Without `[firewall]` there is none, and this task sleeps.

pub(crate) mod rules;
mod saved;
pub(crate) mod table;

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use stead_proto::features::firewall::FirewallSeen;
use stead_proto::features::firewall::bans::{self, Bans};
use stead_proto::features::firewall::spec::Firewall;
use stead_proto::mesh::Observation;
use stead_proto::roster::bounded_text;
use stead_proto::state::State;
use stead_proto::time::{Instant, Span};
use tokio::sync::watch;
use tokio::task::block_in_place;

use super::Context;
use crate::base::clock;
use crate::base::config::Config;
use crate::host::inspection::Findings;
use crate::host::{Root, logins};
use crate::log_events;
use crate::transport::Transport;
use rules::Rules;
use saved::Saved;
use table::{LoadError, Table};

/// How often failed logins are read, and a failed load is repeated.
const LOOK_EVERY: Duration = Duration::from_secs(2);
/// Limits the work if another program keeps deleting the table.
const RESTORE_AFTER: Duration = Duration::from_millis(50);
/// How long a restoration is reported.
const REPORTED_FOR: Span = Span::from_ms(60_000);

pub(crate) struct Keeper {
    context: Context,
    /// Knows the addresses of peers and operators.
    transport: Transport,
    bans: watch::Receiver<Bans>,
    findings: Findings,
    root: Root,
    file: PathBuf,
    saved: Saved,
    table: Table,
    /// What the table was last made from.
    rules: Rules,
    failed_logins: logins::FailedLogins,
    restored_at: Option<Instant>,
    reported: Option<FirewallSeen>,
}

impl Keeper {
    pub(crate) fn new(
        context: Context,
        config: &Config,
        instance: &str,
        transport: Transport,
        bans: watch::Receiver<Bans>,
        findings: Findings,
    ) -> Self {
        let (table, file) =
            (crate::nft::table_name("firewall", instance), config.data_dir.join("firewall.nft"));
        Self {
            context,
            transport,
            bans,
            findings,
            root: Root::of_this_server(),
            saved: Saved::read(&file),
            file,
            table: Table::new(table.clone()),
            rules: Rules {
                table,
                uplink: config.uplink.clone(),
                mesh_port: config.listen.port(),
                ..Rules::default()
            },
            failed_logins: logins::FailedLogins::default(),
            restored_at: None,
            reported: None,
        }
    }

    pub(crate) async fn run(mut self) {
        let mut is_first = true;
        loop {
            let state = self.context.states.borrow_and_update().clone();
            let problem = if state.applied < self.saved.applied {
                self.table.load(self.saved.script.clone()).await.err()
            } else {
                let is_forced = std::mem::take(&mut is_first) || !self.table.is_intact();
                self.follow(&state, is_forced).await.err()
            };
            self.report(problem.map(|error| error.to_string())).await;
            let changed = tokio::select! {
                changed = self.context.states.changed() => changed,
                changed = self.bans.changed() => changed,
                () = tokio::time::sleep(LOOK_EVERY), if self.reported.is_some() => Ok(()),
                is_certain = self.table.changed() => {
                    if is_certain {
                        tracing::warn!(event = %log_events::FIREWALL_RESTORED, "another program changed the firewall: restoring it");
                        self.restored_at = Some(clock::now());
                    }
                    tokio::time::sleep(RESTORE_AFTER).await;
                    Ok(())
                }
            };
            if changed.is_err() {
                return std::future::pending().await;
            }
        }
    }

    /// Loads the rules of `state`, if they are new or that is forced.
    async fn follow(&mut self, state: &State, is_forced: bool) -> Result<(), LoadError> {
        let now = clock::now();
        let members = state.members.values().filter(|member| !state.is_isolated(member.id));
        let peers = members.flat_map(|member| &member.addresses).map(|at| at.ip().to_canonical());
        let seen = state.members.keys().filter(|node| !state.is_isolated(**node));
        let lasting = Rules {
            ssh_port: state.site.ssh_port(),
            peers: peers.chain(seen.flat_map(|node| self.transport.seen_at(*node))).collect(),
            public_ports: state.site.public_ports(),
            confirmed: state.site.firewall.clone(),
            trial: None,
            bans: Bans::default(),
            ..self.rules.clone()
        };
        let begun = state.firewall_trial().map_or(0, |(index, _)| *index).max(self.saved.trial);
        let saved = Saved { applied: state.applied, trial: begun, script: lasting.script(now) };
        let rules =
            Rules { trial: self.trial(state, now), bans: self.bans(state, &lasting.peers, now), ..lasting };
        let mut loaded = Ok(());
        if is_forced || rules != self.rules {
            loaded = self.table.load(rules.script(now)).await;
            self.findings.banned.send_replace(rules.bans.0.keys().copied().collect());
            self.rules = rules;
        }
        if (saved.trial, &saved.script) != (self.saved.trial, &self.saved.script) {
            tracing::info!(event = %log_events::FIREWALL_CHANGED, is_trial = self.rules.trial.is_some(), "the firewall has new rules");
            self.saved = saved.clone();
            let file = self.file.clone();
            if let Ok(Err(error)) = tokio::task::spawn_blocking(move || saved.write(&file)).await {
                tracing::warn!(%error, "cannot save the firewall rules: after a reboot, they apply a few seconds later");
            }
        }
        loaded
    }

    fn trial(&self, state: &State, now: Instant) -> Option<(Firewall, Instant)> {
        let (index, trial) = state.firewall_trial()?;
        if *index > self.saved.trial {
            return Some((trial.firewall.clone(), now.after(Span::from_ms(trial.lasts_ms.into()))));
        }
        self.rules.trial.clone().filter(|(_, end)| now < *end)
    }

    /// An address from which a peer or an operator has connected, or somebody has logged in, is never banned.
    fn bans(&mut self, state: &State, peers: &BTreeSet<IpAddr>, now: Instant) -> Bans {
        let bans = self.bans.borrow_and_update().without(now, &[]);
        if bans.0.is_empty() || !state.site.firewall.as_ref().is_some_and(|firewall| firewall.ban) {
            return Bans::default();
        }
        let mut known = self.transport.others_at(&BTreeSet::new());
        known.extend(peers);
        let bans = bans.without(now, &bans::exempt(&state.site, known));
        // The file of logins is read only for a ban that is not in force yet.
        if bans.0.keys().all(|from| self.rules.bans.0.contains_key(from)) {
            return bans;
        }
        let logins =
            block_in_place(|| logins::successful(&self.root)).into_iter().filter_map(|login| login.from);
        bans.without(now, &bans::exempt(&state.site, logins))
    }

    async fn report(&mut self, problem: Option<String>) {
        let (now, Rules { confirmed, trial, bans, .. }) = (clock::now(), &self.rules);
        let is_banning = confirmed.as_ref().is_some_and(|firewall| firewall.ban);
        let seen = (!self.saved.script.is_empty() || trial.is_some()).then(|| FirewallSeen {
            trial: trial.as_ref().map(|_| self.saved.trial),
            problem: problem.as_deref().map(bounded_text),
            was_restored: self.restored_at.is_some_and(|at| now.since(at) < REPORTED_FOR),
            failed_logins: if is_banning {
                block_in_place(|| self.failed_logins.update(&self.root, now))
            } else {
                Vec::new()
            },
            banned: u32::try_from(bans.0.len()).unwrap_or(u32::MAX),
        });
        if seen == self.reported {
            return;
        }
        if let Some(why) =
            problem.filter(|_| self.reported.as_ref().is_none_or(|before| before.problem.is_none()))
        {
            tracing::warn!(event = %log_events::FIREWALL_FAILED, why, "cannot apply the firewall rules, so ports may be open");
        }
        self.reported.clone_from(&seen);
        self.context.publish(Observation::Firewall(seen.map(Box::new))).await;
    }
}
