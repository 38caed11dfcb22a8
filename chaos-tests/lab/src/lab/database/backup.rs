//! Backups in the database lab, and what one costs.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use stead_proto::features::backup::spec::{BackupSpec, Keep, Proof};
use stead_proto::features::backup::{BackupSeen, BackupStep};
use stead_proto::features::database::spec::Engine;
use stead_proto::limits::BACKUP_KEEP_MS_MIN;
use stead_proto::order::Act;

use super::DatabaseLab;

/// On each server that makes the backup.
pub const REPOSITORY: &str = "/run/backups/stead/main/repository";
pub const PASSWORD_FILE: &str = "/run/backups/password";
/// Rows of about 1,000 bytes, of which a third is random.
const ROWS: &str = "select n, now(), repeat('Thank you for your order. ', 25), \
                    (select string_agg(md5(n || '.' || k), '') from generate_series(1, 10) k)";

impl DatabaseLab {
    /// Has c back the database up, with these changes to the settings. No run begins by itself after the first.
    pub fn back_up(&mut self, change: impl Fn(&mut BackupSpec)) -> anyhow::Result<()> {
        let (servers, query) = (vec!["c".parse()?], Some("select count(*) from entries".into()));
        let hours = std::time::UNIX_EPOCH.elapsed()?.as_secs() / 3_600;
        let at_minute = u16::try_from((hours + 12) % 24 * 60)?;
        let mut spec = BackupSpec {
            of: self.name.clone(),
            proof: Proof { on: servers.clone(), at_minute, database: "postgres".into(), query, least: 1 },
            servers,
            locations: Vec::new(),
            every_ms: BACKUP_KEEP_MS_MIN / 2,
            keep: Keep { within_ms: BACKUP_KEEP_MS_MIN, daily: 0, monthly: 0 },
            directory: "/run/backups/stead".into(),
            password_file: PASSWORD_FILE.into(),
            credentials_file: None,
            point_in_time_ms: 0,
        };
        change(&mut spec);
        self.until("the site has the backup", |lab| {
            lab.mesh.change_site(|site| drop(site.backups.insert(spec.of.clone(), spec.clone()))).map(Some)
        })
    }

    /// Saved as Windows would.
    pub fn write_password(&mut self, server: usize) -> anyhow::Result<()> {
        let script = format!("umask 077; printf '\\357\\273\\277secret\\r\\n' > {PASSWORD_FILE}");
        self.server(server)?.shell_as("root", &script).map(drop)
    }

    /// Runs a script as root on c, with a `restic` that needs no mesh.
    pub fn with_restic(&mut self, script: &str) -> anyhow::Result<String> {
        let restic = format!(
            "export RESTIC_PASSWORD=secret RESTIC_REPOSITORY={REPOSITORY} RESTIC_CACHE_DIR=/run/cache"
        );
        self.server(2)?.shell_as("root", &format!("{restic}; {script}"))
    }

    pub fn backup_seen(&self) -> anyhow::Result<BackupSeen> {
        self.mesh.status(2)?.own.backups.remove(&self.name).context("c reports no backup")
    }

    /// Has c make a backup, for PostgreSQL with its log, and waits for the proof.
    pub fn prove_backup(&mut self) -> anyhow::Result<()> {
        self.write_password(2)?;
        let engine = self.engine;
        self.back_up(|spec| match engine {
            Engine::Postgres => spec.point_in_time_ms = spec.every_ms,
            Engine::MariaDb => spec.proof.database = "shop".into(),
        })?;
        self.until_proven()
    }

    /// With a log, a run starts restic some twenty times. On a busy machine, that takes longer than one wait.
    pub fn until_proven(&mut self) -> anyhow::Result<()> {
        // Until its first copy is made, a run reports that a location is empty.
        let has_failed = |seen: &BackupSeen| {
            seen.problem.as_ref().is_some_and(|why| !why.starts_with("has not yet copied"))
        };
        let is_over =
            |seen: &BackupSeen| has_failed(seen) || (seen.problem.is_none() && seen.proven_unix_ms.is_some());
        let mut wait =
            || self.until("the backup is proven", |lab| Ok(Some(lab.backup_seen()?).filter(is_over)));
        let seen = (0..3).find_map(|_| wait().ok()).map_or_else(wait, Ok)?;
        anyhow::ensure!(seen.problem.is_none(), "{seen:?}");
        Ok(())
    }

    /// Fills a table, and describes two backups of it: the first with its proof, and one after a small change.
    pub fn measure_backup(
        &mut self,
        megabytes: u64,
        mut on_progress: impl FnMut(&str),
    ) -> anyhow::Result<String> {
        self.sql(0, "insert into entries values (1, 1); create table orders (id bigint, at timestamptz, note text, code text)")?;
        for done in (0..megabytes).step_by(100) {
            on_progress(&format!("filling the database: {done} MB"));
            let (first, last) = (done * 850 + 1, megabytes.min(done + 100) * 850);
            self.sql(0, &format!("insert into orders {ROWS} from generate_series({first}, {last}) n"))?;
        }
        self.sql(0, "alter table orders add primary key (id); checkpoint")?;
        let size = self.sql(0, "select pg_database_size('postgres') / 1000000")?;
        self.apply_steady()?;
        // The first copy of a large database takes longer than one wait.
        (0..=megabytes / 500)
            .find_map(|_| self.until_protected().ok())
            .context("no copy becomes synchronous")?;
        self.write_password(2)?;
        let mut table = format!(
            "A database of {size} MB:\n\n| run | steps | dump | repository | rows read on the primary |\n|---|---|---|---|---|\n"
        );
        for run in ["first", "after 1 % new rows"] {
            let read = "select seq_tup_read from pg_stat_user_tables where relname = 'orders'";
            let (before, count) =
                (self.sql(0, read)?.parse::<u64>()?, self.backup_seen().map_or(0, |seen| seen.snapshots));
            if count == 0 {
                self.back_up(|_| ())?;
            } else {
                self.sql(
                    0,
                    &format!("insert into orders {ROWS} from generate_series(-{}, 0) n", megabytes * 8),
                )?;
                self.order(&Act::RunBackup { backup: self.name.clone(), prove: false })?;
            }
            let steps = self.time_steps(count, &mut on_progress)?;
            let dump = self.backup_seen()?.newest.map_or(0, |snapshot| snapshot.bytes / 1_000_000);
            let stored = self.with_restic("du -s --block-size=MB \"$RESTIC_REPOSITORY\" | cut -d M -f 1")?;
            let rows = self.sql(0, read)?.parse::<u64>()? - before;
            writeln!(table, "| {run} | {steps} | {dump} MB | {stored} MB | {rows} |")?;
        }
        Ok(table)
    }

    /// Follows a run until c is idle with more than `count` snapshots. The agent limits the time of each step.
    fn time_steps(&mut self, count: u32, on_progress: &mut impl FnMut(&str)) -> anyhow::Result<String> {
        let (mut steps, mut current) = (Vec::new(), (BackupStep::Idle, Instant::now()));
        loop {
            let seen = self.until("c reports", |lab| lab.backup_seen().map(Some))?;
            anyhow::ensure!(seen.problem.is_none(), "{seen:?}");
            if seen.step != current.0 {
                on_progress(seen.step.as_str());
                let (step, since) = std::mem::replace(&mut current, (seen.step, Instant::now()));
                steps.extend(
                    (step != BackupStep::Idle)
                        .then(|| format!("{} {} s", step.as_str(), since.elapsed().as_secs())),
                );
            }
            if seen.step == BackupStep::Idle && seen.snapshots > count {
                return Ok(steps.join(", "));
            }
            std::thread::sleep(Duration::from_millis(250));
        }
    }
}
