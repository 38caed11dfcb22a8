//! Carries out a keeper's actions.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use rustix::process::Signal;
use stead_proto::features::database::{Action, Awaited, Data, Marker, Record};
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep, timeout};

use super::directory::is_shut_down;
use super::{Postgres, scripts, sql};
use crate::features::database::error::Error;
use crate::features::database::inputs::Inputs;
use crate::features::database::previous;
use crate::features::database::program::{self, COPY_SILENCE_MAX, PROVE_WITHIN, QUICK, SLOW};

const POLL: Duration = Duration::from_millis(2);

impl Postgres {
    pub(in crate::features::database) async fn carry_out(
        &mut self,
        action: &Action,
        inputs: &Inputs,
    ) -> Result<(), Error> {
        match action {
            Action::Start => self.start(&inputs.record).await,
            Action::Stop => {
                self.drain().await;
                self.send_unlogged_tables().await;
                if self.is_direct {
                    // Its next start must leave the copy time to take over. If this fails, that start costs a rewind.
                    let _ = self.run_soon(scripts::START_READ_ONLY, "").await;
                }
                self.stop().await
            }
            Action::Kill => self.kill().await,
            Action::Configure => self.configure().await,
            Action::Mark(marker) => {
                let restarts_writable =
                    self.is_direct && marker.primary == self.me && self.waits_for_copy().await?;
                let end = if restarts_writable { scripts::RESTART_WRITABLE } else { scripts::END_GUARD };
                self.mark(*marker, &[scripts::MARK, end].concat()).await
            }
            Action::Promote(marker) => self.promote(*marker).await,
            Action::Checkpoint => self.query("checkpoint", SLOW).await.map(drop),
            Action::SetSlots { add, keep } => {
                let added = inputs.verifiers_of(add);
                self.query(&(sql::add_copies(&added) + &sql::drop_copies_except(keep)), QUICK).await.map(drop)
            }
            Action::Await(awaited) => {
                let proof = self.prove_waiting(awaited).await;
                self.set_awaited(awaited).await.and(proof)
            }
            Action::Relax(awaited) => {
                if self.is_direct && *awaited == Awaited::NOBODY {
                    // Nothing else would keep an image from this time on from acknowledging commits.
                    self.run_soon(scripts::START_READ_ONLY, "").await?;
                }
                self.set_awaited(awaited).await
            }
            Action::Rewind => self.refill(scripts::REWIND, "", inputs).await,
            Action::Copy { keeps_old } => {
                let replace =
                    if self.network.is_some() { scripts::REPLACE_CONTENT } else { scripts::REPLACE };
                self.refill(&[scripts::COPY, replace].concat(), &previous::name(*keeps_old), inputs).await
            }
        }
    }

    pub(in crate::features::database) async fn keep_log(&mut self, ms: Option<u64>) -> Result<(), Error> {
        self.query(&sql::keep_log(ms), self.patience).await.map(drop)
    }

    /// Returns whether there was any. The checkpoint deletes it.
    pub(in crate::features::database) async fn give_up_log(&mut self) -> Result<bool, Error> {
        let has_dropped = self.query(&sql::give_up_log(), QUICK).await? != "0";
        if has_dropped {
            self.query("checkpoint", SLOW).await?;
        }
        Ok(has_dropped)
    }

    /// It takes no lock, because a promotion must not wait for it.
    pub(in crate::features::database) fn expiry(&self) -> (&Path, Command) {
        let [_, side] = self.directory.inner_paths();
        (&self.directory.side, previous::expiry(self.command("/bin/sh"), side))
    }

    pub(in crate::features::database) async fn release(&mut self) -> Result<(), Error> {
        self.query(sql::RELEASE, QUICK).await?;
        self.reopen().await?;
        self.set_awaited(&Awaited::NOBODY).await?;
        self.run(scripts::RELEASE, "").await?;
        // The slots are in use until the relay has ended.
        let drop_all = sql::drop_copies_except(&BTreeSet::new());
        let end = Instant::now() + QUICK;
        while let Err(error) = self.query(&drop_all, QUICK).await {
            if Instant::now() >= end {
                return Err(error);
            }
            sleep(POLL * 100).await;
        }
        Ok(())
    }

    async fn start(&mut self, record: &Record) -> Result<(), Error> {
        self.session = None;
        // The script takes over a second beside a stopped container. A primary that has marked its data needs neither it nor its lock.
        let marker = Some(Marker { epoch: record.epoch, primary: record.primary });
        // A recovery would empty the unlogged tables, which only a crash may do.
        let may_write = self.is_direct && is_shut_down(&self.directory.data) && !self.directory.is_guarded();
        let is_marked = matches!(
            block_in_place(|| self.directory.inspect())?,
            Data::Present { starts_read_only, marker: found, .. } if found == marker && (starts_read_only || may_write)
        );
        if !is_marked || record.primary != self.me {
            self.run(scripts::START_READ_ONLY, "").await?;
        }
        // Somebody else may have started it since the keeper has looked.
        if self.is_starting().await? {
            return Ok(());
        }
        if let Some(container) = &self.directory.container {
            return self.startup.start_container(container, || self.directory.postmaster().is_some()).await;
        }
        // Sessions of a postmaster that was killed may still run.
        self.kill().await?;
        let started = match &self.unit {
            None => self.run(scripts::START, "").await,
            Some(unit) => program::systemctl("restart", unit).await,
        };
        // Debian's unit succeeds even if PostgreSQL does not start.
        if self.is_starting().await? {
            return Ok(());
        }
        match self.last_fatal_line() {
            Some(line) => Err(Error::Refused(format!(
                "{}. See its log in /var/log/postgresql",
                line.trim_end_matches('.')
            ))),
            None => started
                .and(Err(Error::Refused("it ended at once. See its log in /var/log/postgresql".into()))),
        }
    }

    async fn is_starting(&mut self) -> Result<bool, Error> {
        let is_under_way = self.startup.is_under_way(self.directory.supervisor(self.unit.as_deref())).await?;
        Ok(is_under_way || self.directory.postmaster().is_some())
    }

    async fn stop(&mut self) -> Result<(), Error> {
        if let Some(container) = &self.directory.container {
            // If Docker hangs, the signals below still work.
            let _ = container.stop_or_kill_after(8).await;
        }
        if let Some(postmaster) = self.directory.postmaster() {
            self.directory.processes().stop(postmaster.pid, Signal::INT).await;
        }
        self.kill().await
    }

    async fn kill(&mut self) -> Result<(), Error> {
        self.session = None;
        self.directory.processes().kill(&[Signal::QUIT, Signal::KILL]).await?;
        match &self.directory.container {
            // Otherwise Docker may restart it.
            Some(container) => container.stop_or_kill_after(1).await,
            None => Ok(()),
        }
    }

    async fn configure(&mut self) -> Result<(), Error> {
        if let Some(network) = self.network {
            self.run(scripts::ALLOW_COPIES, &network.gateway().to_string()).await?;
        }
        self.store_password().await?;
        self.query(&sql::configure(&self.conninfo, &self.role), QUICK).await?;
        self.reload("primary_conninfo", &self.conninfo.clone()).await
    }

    async fn mark(&mut self, marker: Marker, script: &str) -> Result<(), Error> {
        self.run_soon(script, &self.directory.marker_text(marker)).await
    }

    /// Visitors may be waiting, and the session's `psql` runs a script sooner than Docker would. If that fails, a second try tells why.
    async fn run_soon(&mut self, script: &str, text: &str) -> Result<(), Error> {
        if self.directory.container.is_some() && self.session.is_some() {
            let commands = scripts::for_psql(script, &self.directory.inner_paths(), text);
            if self.query(&commands, QUICK).await.is_ok_and(|answer| answer == scripts::DONE) {
                return Ok(());
            }
        }
        self.run(script, text).await
    }

    /// The setting may be the one that was copied from the old primary.
    async fn promote(&mut self, marker: Marker) -> Result<(), Error> {
        // After a restart of the primary, no log is left whose replay a session could hold up.
        let earlier = self.directory.marker().filter(|before| before.epoch < marker.epoch);
        let is_restart = earlier.is_some_and(|before| before.primary == marker.primary);
        let end_sessions = if is_restart { "" } else { sql::END_SESSIONS };
        self.mark(marker, &[scripts::GUARD, scripts::MARK].concat()).await?;
        self.set_names("").await?;
        self.query(&format!("{end_sessions}; select pg_promote(false)"), QUICK).await?;
        self.until_true("select not pg_is_in_recovery()", SLOW).await
    }

    /// PostgreSQL switches the waiting on some time after a reload, and only a commit that hangs shows when.
    async fn prove_waiting(&mut self, awaited: &Awaited) -> Result<(), Error> {
        let postmaster = self.directory.postmaster().ok_or(Error::Stopped)?;
        let first = "set synchronous_commit = on; select pg_backend_pid()";
        let (mut probe, pid) = timeout(QUICK, self.connect(&postmaster, first)).await??;
        let is_proven = sql::is_proven(serde_json::from_str(&pid)?);
        self.set_names(&sql::names_for_proof(awaited)).await?;
        let end = Instant::now() + PROVE_WITHIN;
        probe.send(sql::COMMIT).await;
        let proof = loop {
            if let Ok(answer) = timeout(POLL, probe.answer()).await {
                answer?;
                probe.send(sql::COMMIT).await;
            } else if self.query(&is_proven, QUICK).await? == "t" {
                break Ok(());
            }
            if Instant::now() >= end {
                break Err(Error::Timeout);
            }
        };
        self.query(&format!("select pg_terminate_backend({pid})"), QUICK).await.and(proof)
    }

    /// The commit makes the remaining copies answer, which releases the writers that waited for another.
    async fn set_awaited(&mut self, awaited: &Awaited) -> Result<(), Error> {
        self.set_names(&sql::names(awaited)).await?;
        self.query(sql::COMMIT, QUICK).await.map(drop)
    }

    async fn waits_for_copy(&mut self) -> Result<bool, Error> {
        let names = self.query("show synchronous_standby_names", QUICK).await?;
        Ok(sql::awaited(&names).is_some_and(|awaited| !awaited.nodes().is_empty()))
    }

    async fn set_names(&mut self, names: &str) -> Result<(), Error> {
        self.query(&format!("alter system set synchronous_standby_names = '{names}'"), QUICK).await?;
        self.reload("synchronous_standby_names", names).await
    }

    /// Returns once the setting has this value.
    async fn reload(&mut self, setting: &str, value: &str) -> Result<(), Error> {
        self.query("select pg_reload_conf()", QUICK).await?;
        let loaded =
            self.until_true(&format!("select current_setting('{setting}') = '{value}'"), PROVE_WITHIN).await;
        loaded.map_err(|_| {
            Error::Refused(format!(
                "{setting} did not change. See PostgreSQL's log for errors in its settings"
            ))
        })
    }

    /// Runs a script that fills the data directory from the primary.
    async fn refill(&mut self, script: &str, keep: &str, inputs: &Inputs) -> Result<(), Error> {
        // Commits must not wait for a session that only copies files.
        let conninfo = format!("{} application_name=stead_copying", self.conninfo);
        self.store_password().await?;
        self.run(scripts::LOG_IN, &conninfo).await?;
        self.stop().await?;
        let mut command = self.script(&[scripts::OWN_SETTINGS, script].concat(), &conninfo);
        command.env("ROLE", &self.role).env("KEEP", keep);
        let settings =
            format!("\nprimary_slot_name = '{}'\nprimary_conninfo = '{}'\n", self.role, self.conninfo);
        program::run(command, &settings, COPY_SILENCE_MAX, |percent| inputs.report(percent)).await
    }

    async fn store_password(&self) -> Result<(), Error> {
        program::run(self.script(scripts::STORE_PASSWORD, ""), &self.password_file(), QUICK, drop).await
    }

    async fn run(&self, script: &str, text: &str) -> Result<(), Error> {
        program::run(self.script(script, text), "", QUICK, drop).await
    }

    fn script(&self, script: &str, text: &str) -> Command {
        let mut command = self.command("/bin/sh");
        command.args(["-ec", scripts::LOCKED, script]);
        let [data, side] = self.directory.inner_paths();
        command.env("DATA", data).env("SIDE", side).env("TEXT", text);
        command
    }

    async fn until_true(&mut self, sql: &str, within: Duration) -> Result<(), Error> {
        let end = Instant::now() + within;
        while self.query(sql, QUICK).await? != "t" {
            if Instant::now() >= end {
                return Err(Error::Timeout);
            }
            sleep(POLL).await;
        }
        Ok(())
    }
}
