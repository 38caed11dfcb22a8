//! Carries out a keeper's actions.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal};
use stead_proto::features::database::relay::{address_for_copies, address_of_sessions, role_of};
use stead_proto::features::database::spec::Engine;
use stead_proto::features::database::{Action, Awaited, Position, Record};
use stead_proto::id::NodeId;
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::{sleep, timeout};

use super::dialect::{self, ALL_SESSIONS, APPLICATIONS, COPY_IDS_MIN};
use super::look::Look;
use super::{MariaDb, scripts};
use crate::features::database::drain::Drain;
use crate::features::database::error::Error;
use crate::features::database::inputs::Inputs;
use crate::features::database::password::native_text;
use crate::features::database::previous;
use crate::features::database::program::{self, COPY_SILENCE_MAX, PROVE_WITHIN, QUICK, SLOW, print};

const POLL: Duration = Duration::from_millis(5);
/// The server does not show whether a pool has just tested a session, and is about to use it.
const IDLE_MS_MIN: u128 = 5;
/// With one of these, a copy would confirm commits that it does not apply, or not get them.
const FILTERS: [&str; 3] = ["--binlog-do-", "--binlog-ignore-", "--replicate-"];

impl MariaDb {
    pub(in crate::features::database) async fn carry_out(
        &mut self,
        action: &Action,
        inputs: &Inputs,
    ) -> Result<(), Error> {
        match action {
            Action::Start => self.start(&inputs.record).await,
            Action::Stop => match self.demote().await {
                Ok(()) => Ok(()),
                Err(_) => self.kill().await,
            },
            Action::Kill => self.kill().await,
            Action::Configure => self.configure().await,
            Action::Mark(_) => self.mark(&inputs.record).await,
            Action::Promote(_) => self.promote(&inputs.record).await,
            Action::Checkpoint if self.look().await?.has_settings() => Ok(()),
            Action::Checkpoint => Err(Error::Refused("the server lacks stead's settings".into())),
            Action::SetSlots { add, keep } => {
                let mut sql = self.drop_copies_except(keep).await?;
                for (node, verifier) in inputs.verifiers_of(add) {
                    sql += &(self.dialect.add_copy)(&self.account_of(node), &native_text(&verifier));
                }
                self.query(&(sql + "do 0"), QUICK).await.map(drop)
            }
            Action::Await(awaited) if *awaited != Awaited::Forever => self.prove_waiting(awaited).await,
            Action::Await(awaited) | Action::Relax(awaited) => {
                self.query(&self.dialect.set_awaited(awaited), QUICK).await.map(drop)
            }
            // Neither server can undo a commit.
            Action::Rewind | Action::Copy { keeps_old: false } => {
                self.copy(&previous::name(false), inputs).await
            }
            Action::Copy { keeps_old: true } => self.copy(&previous::name(true), inputs).await,
        }
    }

    pub(in crate::features::database) fn expiry(&self) -> (&Path, Command) {
        (&self.directory.side, previous::expiry(Command::new("/bin/sh"), &self.directory.side))
    }

    /// A session keeps the rights that it began with, and can hold a lock that keeps them from changing.
    pub(in crate::features::database) async fn restrict(
        &mut self,
        quarantined: &BTreeSet<NodeId>,
    ) -> Result<(), Error> {
        for node in self.look().await?.nodes("accounts") {
            let (user, account, rights) = (role_of(node), self.account_of(node), dialect::RIGHTS_FOR_DUMPS);
            if quarantined.contains(&node) {
                let sessions = format!("user = '{user}' and {ALL_SESSIONS}");
                self.end_sessions(&sessions).await?;
                self.query(&format!("revoke {rights} on *.* from {account}"), PROVE_WITHIN).await?;
                self.end_sessions(&sessions).await?;
            } else {
                self.query(&format!("grant {rights} on *.* to {account}"), PROVE_WITHIN).await?;
            }
        }
        Ok(())
    }

    pub(in crate::features::database) async fn release(&mut self) -> Result<(), Error> {
        self.query(self.dialect.stop_waiting, QUICK).await?;
        self.directory.remove_settings()?;
        let dropped = self.drop_copies_except(&BTreeSet::new()).await?;
        self.query(&(dropped + "do 0"), QUICK).await.map(drop)
    }

    async fn start(&mut self, record: &Record) -> Result<(), Error> {
        // In a container, the check takes seconds. Visitors wait for this primary, which has just run with these settings.
        let is_awaited = self.is_direct && record.primary == self.me && self.had_settings;
        if is_awaited && self.directory.container.is_some() {
            block_in_place(|| self.directory.write_settings(self.me))?;
        } else {
            self.write_settings().await?;
        }
        // Somebody else may have started it since the keeper has looked.
        if self.startup.is_under_way(self.directory.supervisor()).await? || self.pid().is_some() {
            return Ok(());
        }
        self.order_start(None).await
    }

    /// For a server that answers.
    async fn restart(&mut self) -> Result<(), Error> {
        self.write_settings().await?;
        let before = self.pid();
        if let Some(pid) = before {
            self.directory.processes().stop(pid, Signal::TERM).await;
        }
        self.order_start(before).await
    }

    /// `before` is the server's earlier process, which may still be ending.
    async fn order_start(&mut self, before: Option<Pid>) -> Result<(), Error> {
        self.session = None;
        let directory = &self.directory;
        let has_server = || directory.pid().is_some_and(|pid| Some(pid) != before);
        if let Some(container) = &directory.container {
            return self.startup.start_container(container, has_server).await;
        }
        let started = program::systemctl("restart", self.dialect.unit).await;
        if has_server() || self.startup.is_under_way(directory.supervisor()).await? {
            Ok(())
        } else {
            started
        }
    }

    /// A read-only server follows the next primary without a restart. The commit brings the copy up to date.
    async fn demote(&mut self) -> Result<(), Error> {
        let mut drain = Drain::default();
        while let Some(idle_ms) = drain.next_round().await
            && !self.sessions(APPLICATIONS).await?.is_empty()
        {
            let is_idle = (self.dialect.idle_for)(idle_ms + IDLE_MS_MIN);
            self.end_sessions(&format!("{APPLICATIONS} and command = 'Sleep' and {is_idle}")).await?;
        }
        self.end_sessions(ALL_SESSIONS).await?;
        self.query("set global read_only = 1", PROVE_WITHIN).await?;
        self.commit("", PROVE_WITHIN).await.map(drop)
    }

    async fn end_sessions(&mut self, condition: &str) -> Result<(), Error> {
        for id in self.sessions(condition).await? {
            match self.query(&format!("kill {id}"), PROVE_WITHIN).await {
                // It may have ended by itself.
                Ok(_) | Err(Error::Refused(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn sessions(&mut self, condition: &str) -> Result<Vec<u64>, Error> {
        let sql = format!(
            r"select group_concat(id) as ids from information_schema.processlist where {condition}\G do 0"
        );
        let found = Look::parse(&self.query(&sql, PROVE_WITHIN).await?);
        Ok(found.get("ids").unwrap_or_default().split(',').filter_map(|id| id.parse().ok()).collect())
    }

    async fn kill(&mut self) -> Result<(), Error> {
        self.session = None;
        self.directory.processes().kill(&[Signal::KILL]).await
    }

    /// The binary log can be switched on only by a restart.
    async fn configure(&mut self) -> Result<(), Error> {
        let look = self.look().await?;
        if !look.has_settings() || !look.is_read_only() {
            return self.restart().await;
        }
        self.directory.make_side()?;
        if let Some(last) = self.last_own_entry(&look)
            && !self.remove_own_entries(last).await?
        {
            return Ok(());
        }
        if let Some(lacking) = self.dialect.lacking {
            let own = look.get("applied").unwrap_or_default().replace(['\'', '\\'], "");
            if Look::parse(&print(&mut self.ask_primary(&lacking(&own))).await?).get("applied").is_some() {
                self.diverged = self.pid().map(|pid| (pid, Instant::now()));
                return Ok(());
            }
        }
        self.catch_up.forget();
        let (host, port, role) = (
            address_for_copies(Engine::MariaDb, self.network).to_string(),
            self.relay_port.to_string(),
            role_of(self.me),
        );
        let follow = (self.dialect.follow)(dialect::copy_id(self.me), [&host, &port, &role, &self.password]);
        self.unseal().await?;
        self.query(&follow, QUICK).await?;
        self.configured_at = Some(Instant::now());
        Ok(())
    }

    async fn write_settings(&self) -> Result<(), Error> {
        let options = self.directory.options().await?.replace('_', "-");
        if let Some(filter) = options.lines().find(|line| FILTERS.iter().any(|start| line.starts_with(start)))
        {
            return Err(Error::Refused(format!(
                "remove {} from the server's settings",
                filter.trim_start_matches('-')
            )));
        }
        block_in_place(|| self.directory.write_settings(self.me))?;
        // Otherwise it would be restarted again and again.
        let options = self.directory.options().await?.replace('_', "-");
        let last = |name| options.lines().rev().find(|line| line.starts_with(name));
        if [last("--report-host"), last("--read-only")]
            != [Some("--report-host=stead"), Some("--read-only=1")]
        {
            let directory = Path::new(self.dialect.settings_file).with_file_name("");
            return Err(Error::Refused(format!(
                "/etc/mysql/my.cnf must end with `!includedir {}`",
                directory.display()
            )));
        }
        Ok(())
    }

    async fn mark(&self, record: &Record) -> Result<(), Error> {
        block_in_place(|| self.directory.write_settings(self.me))?;
        self.write_marker(self.directory.inner_data(), record).await
    }

    async fn write_marker(&self, data: &Path, record: &Record) -> Result<(), Error> {
        let mut command = self.script(scripts::MARK);
        command.env("DATA", data).env("TEXT", self.directory.marker_text(record));
        program::run(command, "", QUICK, drop).await
    }

    /// The marker says that everything is applied (rule DB6), so it is written while the applier still runs.
    async fn promote(&mut self, record: &Record) -> Result<(), Error> {
        let timeline = u32::try_from(record.epoch).ok().filter(|epoch| *epoch < COPY_IDS_MIN);
        let timeline =
            timeline.ok_or_else(|| Error::Refused("the mesh's log is too long for a server_id".into()))?;
        self.query(self.dialect.stop_receiving, QUICK).await?;
        self.unseal().await?;
        // Only a copy has anything left to apply. On any other server, `mariadb-upgrade` or a load may be under way.
        let was_copy = self.directory.marker().is_some_and(|(marker, _)| marker.primary != self.me);
        if was_copy || self.applier.is_some() {
            self.end_sessions(ALL_SESSIONS).await?;
        }
        self.apply_the_rest().await?;
        self.mark(record).await?;
        let (stop_following, stop_waiting) = (self.dialect.stop_following, self.dialect.stop_waiting);
        self.query(&format!("{stop_following}; {stop_waiting}, global server_id = {timeline}"), QUICK)
            .await?;
        self.commit(&(self.dialect.begin_timeline)(timeline), QUICK).await?;
        self.sender.0.replayed = 0;
        self.query("set global read_only = 0", QUICK).await.map(drop)
    }

    /// Fails unless the applier is still the one on which the keeper has decided.
    async fn apply_the_rest(&mut self) -> Result<(), Error> {
        let end = Instant::now() + SLOW;
        loop {
            let look = self.look().await?;
            if self.applier_in(&look) != self.applier || Instant::now() >= end {
                return Err(Error::Refused(
                    "it cannot apply what it has received. See `show replica status`".into(),
                ));
            }
            if look.applied().lsn >= look.received().lsn {
                return Ok(());
            }
            sleep(POLL).await;
        }
    }

    /// A copy receives commits in order, so one that it confirms stands for all earlier ones.
    async fn prove_waiting(&mut self, awaited: &Awaited) -> Result<(), Error> {
        self.query(&self.dialect.set_awaited(awaited), QUICK).await?;
        let before: u64 = self.look().await?.number("confirmed");
        let at = self.commit("", PROVE_WITHIN).await?;
        let look = self.look().await?;
        if look.writable(self.sender.0).awaited.as_ref() != Some(awaited)
            || look.number::<u64>("confirmed") == before
        {
            return Err(Error::Refused("a commit did not wait".into()));
        }
        self.sender.0.replayed = at.lsn;
        Ok(())
    }

    /// In a session of its own, which has the current `server_id`, and may stay behind while it waits.
    async fn commit(&self, before: &str, within: Duration) -> Result<Position, Error> {
        let sql = [before, self.dialect.commit].concat();
        Ok(Look::parse(&timeout(within, self.connect()?.query(&sql)).await??).applied())
    }

    async fn drop_copies_except(&mut self, keep: &BTreeSet<NodeId>) -> Result<String, Error> {
        Ok(dialect::drop_copies(
            &(&self.look().await?.nodes("accounts") - keep),
            address_of_sessions(self.network),
        ))
    }

    fn account_of(&self, node: NodeId) -> String {
        dialect::account_of(node, address_of_sessions(self.network))
    }

    /// Replaces the data with a dump of the primary once that is loaded. The old data moves to `old`.
    async fn copy(&mut self, old: &str, inputs: &Inputs) -> Result<(), Error> {
        print(&mut self.ask_primary("do 0")).await?;
        self.write_settings().await?;
        self.stop().await?;
        self.directory.make_side()?;
        self.remove_leftovers().await?;
        let filled = self.fill(old, inputs).await;
        filled.and(self.remove_leftovers().await)
    }

    async fn fill(&mut self, old: &str, inputs: &Inputs) -> Result<(), Error> {
        let (dialect, [begin, end], [new, inner_new]) =
            (self.dialect, scripts::COPY, self.directory.make_new()?);
        let mut command = self.script(&[begin, dialect.copy, end].concat());
        command.envs([
            ("SERVER", dialect.server),
            ("CLIENT", dialect.client),
            ("PLAIN", dialect.plain),
            ("DUMP", dialect.dump),
        ]);
        command
            .env("NEW", &inner_new)
            .env("PRIMARY", self.primary_arguments())
            .env("PASSWORD", &*self.password);
        command.env("RELEASE", self.platform.trim_start_matches(dialect.name).trim());
        let copied = program::run(command, "", COPY_SILENCE_MAX, |percent| inputs.report(percent)).await;
        copied.map_err(|error| Error::Refused(format!("{}{error}", super::apparmor::advice())))?;
        self.write_marker(&inner_new, &inputs.record).await?;
        // Somebody may have started it meanwhile.
        self.stop().await?;
        block_in_place(|| self.directory.replace_with(&new, old))
    }

    /// Only systemd or Docker can keep itself from restarting the server.
    async fn stop(&mut self) -> Result<(), Error> {
        let _slow = match &self.directory.container {
            Some(container) => container.stop_or_kill_after(8).await,
            None => program::systemctl("stop", self.dialect.unit).await,
        };
        if let Some(pid) = self.pid() {
            self.directory.processes().stop(pid, Signal::TERM).await;
        }
        self.kill().await
    }

    /// An agent that died may have left a copy under construction, with its server.
    async fn remove_leftovers(&self) -> Result<(), Error> {
        let [new, old] = ["new", "old"].map(|name| self.directory.side.join(name));
        crate::features::database::disk::Processes { data: &new, ..self.directory.processes() }
            .kill(&[Signal::KILL])
            .await?;
        program::run(crate::base::disk::remove_command([new, old]), "", SLOW, drop).await
    }

    pub(super) fn script(&self, script: &str) -> Command {
        let mut command = self.directory.command("/bin/sh");
        command.args(["-ec", script]);
        command
    }
}
