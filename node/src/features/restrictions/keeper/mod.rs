//! The agent's loop: the first server measures itself, the other web servers follow it, and a third server looks from outside.
//!
//! **Invariant.** A server keeps refusing what it has learned, whoever is silent or gone.

mod revocations;

use std::path::Path;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use stead_proto::features::restrictions::ports::{Author, Scope};
use stead_proto::features::restrictions::sshd::{Logins, drop_in, keeps_password};
use stead_proto::features::restrictions::{Operator, Order, Origin, Published, Restrictions, first_server};
use stead_proto::id::Digest;
use stead_proto::report::inspection::Gap;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::accounts::Users;
use super::following::Round;
use super::knocks::Knocks;
use super::measuring::{Measuring, Outcome};
use super::sshd::{self, DROP_IN, Inputs, View};
use super::store::{self, DATA_DIR, SCRIPT, Store};
use super::table::{self, LASTING, Surroundings};
use super::{Error, json, operator, orders};
use crate::base::clock;
use crate::base::config::Config;
use crate::features::Context;
use crate::features::firewall::table::Table;
use crate::host::inspection::Findings;
use crate::host::{ROOT_VARIABLE, Root, sshd_journal};
use crate::log_events;
use crate::transport::Transport;
use revocations::was_operator_there;

/// Between two looks at the accounts, which only read files.
const LOOK_EVERY: Duration = Duration::from_secs(3);
/// Between two rounds that also run programs and ask the peers.
const THOROUGH_EVERY: Duration = Duration::from_secs(12);
/// Limits the work if another program keeps deleting a table.
const RESTORE_AFTER: Duration = Duration::from_millis(50);
const OPERATOR_ADDRESSES_MAX: usize = 8;
const OWN_CHANGES_MAX: usize = 1_024;

pub(crate) struct Keeper {
    context: Context,
    root: Root,
    store: Store,
    /// What the disk has.
    saved: Store,
    transport: Transport,
    findings: Findings,
    published: watch::Sender<Option<String>>,
    uplink: String,
    /// The name of the table for forwarded connections.
    forwarded_table: String,
    sshd: Option<Sshd>,
    measuring: Measuring,
    /// Since when the ports may differ from their last measurement.
    unchanged_unix_ms: u64,
    /// Whether this run of the agent has measured them, or has failed to.
    has_measured: bool,
    knocks: Knocks,
    /// `None` until the first server has answered.
    gaps_of_ports: Option<Vec<Gap>>,
    gaps_of_logins: Vec<Gap>,
}

/// What sshd has answered.
struct Sshd {
    inputs: Inputs,
    own: Option<Logins>,
    in_effect: Option<Logins>,
}

/// Sleeps in a site that `stead protect` has not made, and in an agent that does not run on the server itself.
pub(crate) async fn run(mut keeper: Keeper) {
    if keeper.context.data_dir != Path::new(DATA_DIR) || std::env::var_os(ROOT_VARIABLE).is_some() {
        return std::future::pending().await;
    }
    let mut lasting = Table::new(LASTING.into());
    let mut forwarded = Table::new(keeper.forwarded_table.clone());
    let mut thorough_at = Instant::now();
    let mut failure = None;
    loop {
        let is_thorough = Instant::now() >= thorough_at;
        if let Some(round) = Round::begin(&keeper.context, &keeper.transport, is_thorough).await {
            let work = move || (keeper.take_turn(&round), keeper, round);
            let (turn, returned, round) =
                tokio::task::spawn_blocking(work).await.expect("a turn does not panic");
            keeper = returned;
            let loaded = keeper.load_tables(&round, &mut lasting, &mut forwarded).await;
            if is_thorough {
                let pause = if keeper.is_settled(&round) { THOROUGH_EVERY } else { LOOK_EVERY };
                thorough_at = Instant::now() + pause;
                let error = turn.and(loaded).err().map(|error| error.to_string());
                if let Some(why) = error.as_ref().filter(|_| error != failure) {
                    tracing::warn!(event = %log_events::RESTRICTIONS_FAILED, why, "this server may be more open than the first one");
                }
                failure = error;
            }
            keeper.report(&round, failure.as_deref());
        } else {
            // The site was given up, or is no longer one of `stead protect`. The lasting table stays.
            let _ = forwarded.load(String::new()).await;
            keeper.findings.gaps.send_replace(Vec::new());
            keeper.context.state_where(|state| first_server(state).is_some()).await;
        }
        tokio::select! {
            () = sleep(LOOK_EVERY) => {}
            _ = keeper.context.state_where(|state| first_server(state).is_none()) => {}
            _ = lasting.changed() => sleep(RESTORE_AFTER).await,
            _ = forwarded.changed() => sleep(RESTORE_AFTER).await,
        }
    }
}

impl Keeper {
    /// The checks of system files must know stead's own changes before their first scan, so this reads the store at once.
    pub(crate) fn new(
        context: Context,
        config: &Config,
        instance: &str,
        transport: Transport,
        findings: Findings,
        published: watch::Sender<Option<String>>,
    ) -> Self {
        let store = Store::load(&context.data_dir);
        findings.own_changes.send_replace(store.own_changes.clone());
        Self {
            context,
            root: Root::of_this_server(),
            store,
            saved: Store::default(),
            transport,
            findings,
            published,
            uplink: config.uplink.clone(),
            forwarded_table: crate::nft::table_name("restrictions", instance),
            sshd: None,
            measuring: Measuring::default(),
            unchanged_unix_ms: clock::unix_ms(),
            has_measured: false,
            knocks: Knocks::default(),
            gaps_of_ports: None,
            gaps_of_logins: Vec::new(),
        }
    }

    fn users(&self) -> Users {
        Users::read(&self.root, self.sshd.as_ref().and_then(|sshd| sshd.own.as_ref()))
    }

    /// Tells the checks of system files what stead is about to change.
    fn announce(&mut self, items: Vec<(String, Option<Digest>)>) -> Result<(), Error> {
        let own_changes = &mut self.store.own_changes;
        own_changes.retain(|item| !items.contains(item));
        own_changes.extend(items);
        own_changes.drain(..own_changes.len().saturating_sub(OWN_CHANGES_MAX));
        self.save()
    }

    /// One part that fails keeps no other from its work. Blocks.
    fn take_turn(&mut self, round: &Round) -> Result<(), Error> {
        if !round.state.is_server(round.me) {
            if let Some(first) = round.trusted_first() {
                self.knocks.repeat_due(&round.state, round.me, round.first, &first.restrictions);
            }
            return Ok(());
        }
        let asked = if round.is_thorough { self.ask_sshd() } else { Ok(()) };
        let users = self.users();
        // Until sshd has said where the keys are, they would seem to come and go.
        if self.sshd.is_some() {
            self.notice_revocations(round, &users);
        }
        if !round.is_thorough {
            return self.save();
        }
        let operator = self.operator(round, &users);
        if round.first == round.me {
            self.measure(round);
        } else if let Some(gaps) = round.follow_first(&mut self.store.lasting) {
            self.gaps_of_ports = Some(gaps);
        }
        self.gaps_of_logins.clear();
        let restricted = self.restrict_sshd(round, &operator);
        let revoked =
            self.apply_revocations(round, &users, &operator).map(|gaps| self.gaps_of_logins.extend(gaps));
        // Once the baseline has recorded a removal, the next one of that item is somebody else's.
        if let Some(baseline) = round.state.baselines.of.get(&round.me) {
            self.store
                .own_changes
                .retain(|(name, digest)| digest.is_some() || baseline.items.contains_key(name));
        }
        asked.and(restricted).and(revoked).and(self.save())
    }

    fn ask_sshd(&mut self) -> Result<(), Error> {
        let inputs = Inputs::read(&self.root, &self.users());
        if self.sshd.as_ref().is_some_and(|known| known.inputs == inputs) {
            return Ok(());
        }
        let own = inputs.logins(View::WithoutDropIn)?;
        let in_effect =
            if Path::new(DROP_IN).exists() { inputs.logins(View::InEffect)? } else { own.clone() };
        self.sshd = Some(Sshd { inputs, own, in_effect });
        Ok(())
    }

    /// Wherever he uses the mesh from, he may log in from too. So `stead status` ends any lockout by an address.
    fn operator(&mut self, round: &Round, users: &Users) -> Operator {
        let find = || operator::of_last_login(&self.root, users, &round.peer_addresses);
        let operator = self.store.lasting.operator.get_or_insert_with(find);
        for address in round.operator_addresses.iter().take(OPERATOR_ADDRESSES_MAX - 1) {
            if !operator.addresses.contains(address) {
                operator.addresses.push(*address);
            }
        }
        // That of his login stays: it may be a jump host.
        while operator.addresses.len() > OPERATOR_ADDRESSES_MAX {
            operator.addresses.remove(1);
        }
        operator.clone()
    }

    /// On the first server.
    fn measure(&mut self, round: &Round) {
        let Some(key) = round.position().own else { return };
        self.inherit(round);
        let restrictions = &mut self.store.lasting.restrictions;
        if self.store.has_script && !Path::new(SCRIPT).exists() {
            restrictions.ports.retain(|rule| !rule.origin.is_other_than(key));
            self.measuring = Measuring::default();
        }
        let is_drop_in_deleted = self.store.has_drop_in && !Path::new(DROP_IN).exists();
        let is_inherited =
            restrictions.logins.as_ref().is_some_and(|logins| logins.origin.is_other_than(key));
        let in_effect = self.sshd.as_ref().and_then(|sshd| sshd.in_effect.as_ref());
        if is_drop_in_deleted || !is_inherited {
            restrictions.logins =
                in_effect.map(|logins| Logins { origin: Origin::Server(key), ..logins.clone() });
        }
        restrictions.ssh_port = orders::ssh_port(in_effect, round.state.site.ssh_port());

        let now = clock::unix_ms();
        match self.measuring.look(&round.state.site, restrictions.ssh_port, &self.context.run_dir) {
            Ok(Outcome::Unconfirmed) => {
                self.gaps_of_ports = None;
                return;
            }
            Ok(Outcome::Unchanged) => {}
            Ok(Outcome::Measured(measurement)) => {
                let sessions = sshd_journal::sessions(&self.root);
                let was_there =
                    was_operator_there(&round.state, round.me, &(self.unchanged_unix_ms..=now), &sessions);
                let author = if was_there { Author::Operator } else { Author::Unknown };
                restrictions.take_measurement(measurement, Origin::Server(key), author);
            }
            Err(error) => restrictions.problem = Some(error.to_string()),
        }
        self.unchanged_unix_ms = now;
        self.has_measured = true;
        self.gaps_of_ports = Some(Vec::new());
    }

    /// A first server that was rebuilt is open to everybody, and its peers must not follow that. They still know what its predecessor refused.
    fn inherit(&mut self, round: &Round) {
        let mut servers =
            round.state.trusted().filter(|node| *node != round.me && round.state.is_server(*node));
        let Some(key) = round.position().own.filter(|_| !self.store.has_inherited) else { return };
        if !servers.all(|node| round.peers.contains_key(&node)) {
            return;
        }
        let own = &mut self.store.lasting.restrictions;
        for (_, Published { restrictions, .. }) in
            round.peers.iter().filter(|(node, _)| round.state.is_server(**node))
        {
            for rule in restrictions.ports.iter().filter(|rule| rule.origin.is_other_than(key)) {
                if own.rule(rule.service).is_none_or(|known| known.admission.is_public()) {
                    own.set_rule(rule.clone());
                }
            }
            if restrictions.logins.as_ref().is_some_and(|logins| logins.origin.is_other_than(key)) {
                own.logins.clone_from(&restrictions.logins);
            }
        }
        self.store.has_inherited = true;
        self.measuring = Measuring::default();
    }

    fn restrict_sshd(&mut self, round: &Round, operator: &Operator) -> Result<(), Error> {
        let Some(wanted) = self.store.lasting.restrictions.logins.clone() else { return Ok(()) };
        let Some(own) = self.sshd.as_ref().and_then(|sshd| sshd.own.clone()) else { return Ok(()) };
        if round.position().own.map(Origin::Server) == Some(wanted.origin) {
            self.store.has_drop_in = false;
            return Ok(());
        }
        if let Some(text) = sshd::changed_drop_in(&drop_in(&wanted, &own, operator)) {
            self.announce(vec![(DROP_IN.into(), Some(Sha256::digest(&text).into()))])?;
            orders::give::<()>(&Order::WriteSshdSettings(text), &self.context.run_dir)?;
            tracing::info!(event = %log_events::RESTRICTIONS_CHANGED, "sshd has the restrictions of the first server");
            self.ask_sshd()?;
        }
        self.store.has_drop_in = Path::new(DROP_IN).exists();

        let (name, user) = (round.state.name_of(round.me), &operator.user);
        let in_effect = self.sshd.as_ref().and_then(|sshd| sshd.in_effect.as_ref());
        if in_effect.is_some_and(|in_effect| !drop_in(&wanted, in_effect, operator).is_empty()) {
            self.gaps_of_logins.push(Gap::MoreOpen(format!(
                "The sshd of {name} allows more than that of the first server, because it does not obey {DROP_IN}. Begin /etc/ssh/sshd_config with `Include {DROP_IN}`."
            )));
        }
        if keeps_password(&wanted, operator) {
            self.gaps_of_logins.push(Gap::MoreOpen(format!(
                "{name} takes a password for {user}, unlike the first server, because that is how you log in there. Log in once with a key."
            )));
        }
        for check in own.lacking_checks(&wanted) {
            self.gaps_of_logins.push(Gap::MoreClosed(format!(
                "Only {user} can log in to {name}, because the first server has {check}, which stead cannot copy. Set it up on {name} too."
            )));
        }
        Ok(())
    }

    async fn load_tables(
        &mut self,
        round: &Round,
        lasting: &mut Table,
        forwarded: &mut Table,
    ) -> Result<(), Error> {
        let Some(operator) = self.store.lasting.operator.as_ref().filter(|_| round.state.is_server(round.me))
        else {
            return Ok(());
        };
        let site = &round.state.site;
        let own = self.sshd.as_ref().and_then(|sshd| sshd.own.as_ref());
        let around = Surroundings {
            uplink: self.uplink.clone(),
            ssh_ports: own.map_or_else(|| [site.ssh_port()].into(), |own| own.ports.clone()),
            public_ports: site.public_ports(),
            peers: round.peer_addresses.clone(),
            operator: operator.addresses.clone(),
        };
        let enforced =
            self.store.lasting.restrictions.enforced(&self.store.lasting.outside, round.position());
        let script = table::script(LASTING, Scope::AllConnections, &enforced, &around);
        let refused = |error: crate::features::firewall::table::LoadError| Error::Program {
            program: "nft".into(),
            complaint: error.to_string(),
        };
        lasting.load(script.clone()).await.map_err(refused)?;
        forwarded
            .load(table::script(&self.forwarded_table, Scope::Forwarded, &enforced, &around))
            .await
            .map_err(refused)?;
        if !round.is_thorough {
            return Ok(());
        }
        let (run_dir, has_script) = (self.context.run_dir.clone(), !script.is_empty());
        crate::features::blocking(move || {
            store::save_script(&script)?;
            if has_script && !store::is_loaded_at_boot() {
                orders::give(&Order::LoadPortsAtBoot, &run_dir)
            } else {
                Ok(())
            }
        })
        .await?;
        self.store.has_script = has_script;
        Ok(())
    }

    /// Whether nothing waits for the next round.
    fn is_settled(&self, round: &Round) -> bool {
        let has_heard = round.first == round.me || round.peers.contains_key(&round.first);
        !round.state.is_server(round.me) || self.gaps_of_ports.is_some() || !has_heard
    }

    fn report(&self, round: &Round, failure: Option<&str>) {
        let lasting = &self.store.lasting;
        let is_reference = round.first == round.me && self.has_measured && self.store.has_inherited;
        let mut restrictions: Restrictions =
            lasting.restrictions.clone().with_filtered_ports_closed(&lasting.outside);
        if is_reference {
            // With what it has inherited, and what the operator has added.
            let in_effect = self.sshd.as_ref().and_then(|sshd| sshd.in_effect.clone());
            let origin = round.position().own.map_or(Origin::Provisional, Origin::Server);
            if failure.is_none() && in_effect.is_some() {
                restrictions.logins = in_effect.map(|logins| Logins { origin, ..logins });
            }
        }
        let published = Published {
            restrictions,
            accounts: self.store.accounts.clone().filter(|_| is_reference),
            revocations: self.store.revocations.clone(),
            knocks: self.knocks.all(),
        };
        self.published.send_replace(Some(json(&published)));

        let (name, first) = (round.state.name_of(round.me), round.state.name_of(round.first));
        let mut gaps = self.gaps_of_logins.clone();
        gaps.extend(self.gaps_of_ports.iter().flatten().cloned());
        // A standby that `stead protect` has closed, or that has followed before, stays closed while the first server is silent.
        let knows_nothing = lasting.restrictions.ports.is_empty() && self.gaps_of_ports.is_none();
        if knows_nothing && round.first != round.me && round.state.is_server(round.me) {
            gaps.push(Gap::Unchecked(format!(
                "{name} has not yet learned what {first} refuses, so it may be more open. That takes a minute while {first} runs. After an upgrade, it begins when the mesh version has risen."
            )));
        }
        gaps.extend(failure.map(|why| {
            Gap::Unchecked(format!(
                "stead cannot keep {name} and the other servers equally closed: {why}. See `journalctl -u stead` there."
            ))
        }));
        self.findings.gaps.send_replace(gaps);
    }

    fn save(&mut self) -> Result<(), Error> {
        if self.saved == self.store {
            return Ok(());
        }
        self.findings.own_changes.send_replace(self.store.own_changes.clone());
        self.store.save(&self.context.data_dir)?;
        self.saved = self.store.clone();
        Ok(())
    }
}
