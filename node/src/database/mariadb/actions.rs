//! Carries out a keeper's actions.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::process::Signal;
use stead_proto::database::{Action, Awaited, Position, Record};
use stead_proto::id::NodeId;
use tokio::process::Command;
use tokio::task::block_in_place;
use tokio::time::timeout;

use super::look::Look;
use super::{MariaDb, directory, scripts, sql};
use crate::database::error::Error;
use crate::database::inputs::Inputs;
use crate::database::program::{self, COPY_SILENCE_MAX, PROVE_WITHIN, QUICK, SLOW, print};

const UNIT: &str = "mariadb.service";
/// With one of these, a copy would confirm commits that it does not apply, or not get them.
const FILTERS: [&str; 3] = ["--binlog-do-", "--binlog-ignore-", "--replicate-"];

impl MariaDb {
    pub(in crate::database) async fn carry_out(
        &mut self,
        action: &Action,
        inputs: &Inputs,
    ) -> Result<(), Error> {
        match action {
            Action::Start => self.start().await,
            Action::Stop => match self.demote().await {
                Ok(()) => Ok(()),
                Err(_) => self.kill().await,
            },
            Action::Kill => self.kill().await,
            Action::Configure => self.configure().await,
            Action::Mark(_) => self.mark(&inputs.record).await,
            Action::Promote(_) => self.promote(&inputs.record).await,
            Action::Checkpoint if self.look().await?.has_settings() => Ok(()),
            Action::Checkpoint => Err(Error::Refused("MariaDB lacks stead's settings".into())),
            Action::SetSlots { add, keep } => {
                let dropped = self.drop_copies_except(keep).await?;
                self.query(&(dropped + &sql::add_copies(&inputs.verifiers_of(add)) + "do 0"), QUICK)
                    .await
                    .map(drop)
            }
            Action::Await(awaited) if *awaited != Awaited::Forever => self.prove_waiting(awaited).await,
            Action::Await(awaited) | Action::Relax(awaited) => {
                self.query(&sql::set_awaited(awaited), QUICK).await.map(drop)
            }
            // MariaDB cannot undo a commit.
            Action::Rewind | Action::Copy { keeps_old: false } => self.copy("old", inputs).await,
            Action::Copy { keeps_old: true } => {
                let now = print(Command::new("date").args(["-u", "+%Y%m%dT%H%M%SZ"])).await?;
                self.copy(&format!("replaced-{now}"), inputs).await
            }
        }
    }

    pub(in crate::database) async fn release(&mut self) -> Result<(), Error> {
        self.query(sql::STOP_WAITING, QUICK).await?;
        directory::remove_settings()?;
        let dropped = self.drop_copies_except(&BTreeSet::new()).await?;
        self.query(&(dropped + "do 0"), QUICK).await.map(drop)
    }

    /// Also restarts a server that runs.
    async fn start(&mut self) -> Result<(), Error> {
        self.write_settings().await?;
        let before = self.pid();
        self.session = None;
        if let Some(pid) = before {
            self.directory.processes().stop(pid, Signal::TERM).await;
        }
        let started = program::systemctl("restart", UNIT).await;
        if self.pid().is_some_and(|pid| Some(pid) != before) { Ok(()) } else { started }
    }

    /// A read-only server follows the next primary without a restart. The commit brings the copy up to date.
    async fn demote(&mut self) -> Result<(), Error> {
        self.query(&format!("{}; set global read_only = 1", sql::end_sessions()), PROVE_WITHIN).await?;
        self.commit(PROVE_WITHIN).await.map(drop)
    }

    async fn kill(&mut self) -> Result<(), Error> {
        self.session = None;
        self.directory.processes().kill(&[Signal::KILL]).await
    }

    /// The binary log can be switched on only by a restart.
    async fn configure(&mut self) -> Result<(), Error> {
        let look = self.look().await?;
        if !look.has_settings() || !look.is_read_only() {
            return self.start().await;
        }
        self.directory.make_side()?;
        self.catch_up.forget();
        self.query(&sql::follow(self.me, self.relay_port, &self.password.text), QUICK).await?;
        self.configured_at = Some(Instant::now());
        Ok(())
    }

    async fn write_settings(&self) -> Result<(), Error> {
        let options = directory::options().await?.replace('_', "-");
        if let Some(filter) = options.lines().find(|line| FILTERS.iter().any(|start| line.starts_with(start)))
        {
            return Err(Error::Refused(format!(
                "remove {} from MariaDB's settings",
                filter.trim_start_matches('-')
            )));
        }
        block_in_place(|| directory::write_settings(&sql::settings(self.me)))?;
        // Otherwise it would be restarted again and again.
        let options = directory::options().await?.replace('_', "-");
        let last = |name| options.lines().rev().find(|line| line.starts_with(name));
        if [last("--report-host"), last("--read-only")]
            != [Some("--report-host=stead"), Some("--read-only=1")]
        {
            return Err(Error::Refused(
                "/etc/mysql/my.cnf must end with `!includedir /etc/mysql/mariadb.conf.d/`".into(),
            ));
        }
        Ok(())
    }

    async fn mark(&self, record: &Record) -> Result<(), Error> {
        block_in_place(|| directory::write_settings(&sql::settings(self.me)))?;
        self.write_marker(&self.directory.data, record).await
    }

    async fn write_marker(&self, data: &Path, record: &Record) -> Result<(), Error> {
        let mut command = self.script(scripts::MARK);
        command.env("DATA", data).env("TEXT", self.directory.marker_text(record));
        program::run(command, "", QUICK, drop).await
    }

    /// The marker says that everything is applied (rule D6), so it is written while the applier still runs.
    async fn promote(&mut self, record: &Record) -> Result<(), Error> {
        let timeline = u32::try_from(record.epoch).ok().filter(|epoch| *epoch < sql::COPY_IDS_MIN);
        let timeline =
            timeline.ok_or_else(|| Error::Refused("the mesh's log is too long for a server_id".into()))?;
        self.query(&format!("stop slave io_thread;\n{}", sql::end_sessions()), QUICK).await?;
        self.apply_the_rest().await?;
        self.mark(record).await?;
        let begin =
            format!("stop slave; reset slave all; {}, global server_id = {timeline}", sql::STOP_WAITING);
        self.query(&begin, QUICK).await?;
        self.commit(QUICK).await?;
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
                    "it cannot apply what it has received. See `show slave status`".into(),
                ));
            }
            let Position { timeline, lsn } = look.received();
            if look.applied().lsn >= lsn {
                return Ok(());
            }
            self.query(&format!("do master_gtid_wait('0-{timeline}-{lsn}', 1)"), QUICK).await?;
        }
    }

    /// A copy receives commits in order, so one that it confirms stands for all earlier ones.
    async fn prove_waiting(&mut self, awaited: &Awaited) -> Result<(), Error> {
        self.query(&sql::set_awaited(awaited), QUICK).await?;
        let before: u64 = self.look().await?.number("confirmed");
        let at = self.commit(PROVE_WITHIN).await?;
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
    async fn commit(&self, within: Duration) -> Result<Position, Error> {
        Ok(Look::parse(&timeout(within, self.connect()?.query(sql::COMMIT)).await??).applied())
    }

    async fn drop_copies_except(&mut self, keep: &BTreeSet<NodeId>) -> Result<String, Error> {
        Ok(sql::drop_copies(&(&self.look().await?.nodes("accounts") - keep)))
    }

    /// Replaces the data with a dump of the primary once that is loaded. The old data moves to `old`.
    async fn copy(&mut self, old: &str, inputs: &Inputs) -> Result<(), Error> {
        print(self.primary_client("mariadb").arg("--execute=do 0")).await?;
        self.write_settings().await?;
        self.stop().await?;
        self.directory.make_side()?;
        self.remove_leftovers().await?;
        let filled = self.fill(old, inputs).await;
        filled.and(self.remove_leftovers().await)
    }

    async fn fill(&mut self, old: &str, inputs: &Inputs) -> Result<(), Error> {
        let (new, mut command) = (self.directory.make_new()?, self.script(scripts::COPY));
        command.env("NEW", &new).env("DUMP", scripts::DUMP_OPTIONS).env("PRIMARY", self.primary_arguments());
        command
            .env("PASSWORD", &*self.password.text)
            .env("RELEASE", self.platform.trim_start_matches("MariaDB "));
        program::run(command, "", COPY_SILENCE_MAX, |percent| inputs.report(percent)).await?;
        self.write_marker(&new, &inputs.record).await?;
        // Somebody may have started it meanwhile.
        self.stop().await?;
        block_in_place(|| self.directory.replace_with(&new, old))
    }

    /// Only systemd can keep itself from restarting the server.
    async fn stop(&mut self) -> Result<(), Error> {
        let _slow = program::systemctl("stop", UNIT).await;
        if let Some(pid) = self.pid() {
            self.directory.processes().stop(pid, Signal::TERM).await;
        }
        self.kill().await
    }

    /// An agent that died may have left a copy under construction, with its server.
    async fn remove_leftovers(&self) -> Result<(), Error> {
        let [new, old] = ["new", "old"].map(|name| self.directory.side.join(name));
        crate::database::disk::Processes { data: &new, ..self.directory.processes() }
            .kill(&[Signal::KILL])
            .await?;
        let mut command = Command::new("rm");
        command.args(["-rf", "--one-file-system", "--"]).args([new, old]);
        program::run(command, "", SLOW, drop).await
    }

    fn script(&self, script: &str) -> Command {
        let mut command = self.directory.command("/bin/sh");
        command.args(["-ec", script]);
        command
    }
}
