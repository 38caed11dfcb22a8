//! The census of MariaDB's rows, the room that its binary log takes, and the care of a copy.

use std::time::Duration;

use stead_proto::features::database::CENSUS_ROWS_MAX;
use tokio::process::Command;

use super::MariaDb;
use crate::base::process::age;
use crate::features::database::disk::read_text;
use crate::features::database::error::Error;
use crate::features::database::program::{self, COPY_SILENCE_MAX, QUICK};
use crate::features::database::room::{self, SPARED_BYTES_MAX};

/// Debian's unit runs `mariadb-upgrade` after each start, which must be able to write.
const SEAL_AFTER: Duration = Duration::from_secs(30);
/// They have the version that the system tables fit. Later releases use the first.
const UPGRADE_FILES: [&str; 2] = ["mariadb_upgrade_info", "mysql_upgrade_info"];

impl MariaDb {
    /// On a copy that follows. `read_only` does not hold for an administrator, as whom an application on the standby may log in. So new
    /// sessions get read-only transactions. The applier has its session already.
    pub(in crate::features::database) async fn seal_copy(&mut self) -> Result<(), Error> {
        if self.pid().and_then(age).is_some_and(|age| age >= SEAL_AFTER) {
            self.set_seal("ON").await?;
        }
        Ok(())
    }

    /// Comes before a new applier, and before a promotion.
    pub(super) async fn unseal(&mut self) -> Result<(), Error> {
        self.set_seal("OFF").await
    }

    async fn set_seal(&mut self, value: &str) -> Result<(), Error> {
        if self.is_copy_exposed {
            let is_old = self.platform.starts_with("MariaDB 10.") || self.platform == "MariaDB 11.0";
            let setting = if is_old { "tx_read_only" } else { "transaction_read_only" };
            self.query(&format!("set global {setting} = {value}"), self.patience).await?;
        }
        Ok(())
    }

    /// A copy's container gets a new image by a sync, and nobody runs `mariadb-upgrade` there. Debian's package and MySQL see to that themselves.
    pub(in crate::features::database) fn upgrade_copy(&mut self) {
        let series = self.platform.strip_prefix("MariaDB ").filter(|_| self.directory.container.is_some());
        let fitted = UPGRADE_FILES.iter().find_map(|name| read_text(&self.directory.data.join(name)));
        let is_outdated =
            series.zip(fitted).is_some_and(|(series, fitted)| !fitted.starts_with(&format!("{series}.")));
        if is_outdated && self.upgrading.is_empty() {
            let mut upgrade = self.directory.local_client("mariadb-upgrade");
            upgrade.args([self.dialect.plain, "--skip-write-binlog", "--upgrade-system-tables"]);
            self.upgrading.spawn(async move {
                if let Err(error) = program::run(upgrade, "", COPY_SILENCE_MAX, drop).await {
                    tracing::warn!(
                        event = %crate::log_events::DATABASE_PROBLEM, %error,
                        "cannot upgrade the copy's system tables, so routines may fail after a takeover. Run mariadb-upgrade there"
                    );
                }
            });
        }
    }

    /// See [`crate::features::database::census`]. InnoDB's statistics may lag behind a load, so the rows are counted.
    pub(in crate::features::database) fn census(&self) -> Command {
        let sql = format!(
            "set names utf8mb4; set sql_mode = '', group_concat_max_len = 1000000, lock_wait_timeout = 1;
             show global status like 'Innodb_os_log_written';
             set @census = (select coalesce(group_concat(
                 'select ', crc32(table_name), ', count(*) from (select 1 from `', replace(table_schema, '`', '``'), '`.`',
                 replace(table_name, '`', '``'), '` limit {CENSUS_ROWS_MAX}) t' separator ' union all '), 'do 0')
               from (select table_schema, table_name from information_schema.tables where table_type = 'BASE TABLE'
                 and table_schema not in ('mysql', 'sys', 'information_schema', 'performance_schema') order by 2, 1 limit 200) t);
             prepare census from @census; execute census"
        );
        let mut client = self.directory.local_client(self.dialect.client);
        client.args([self.dialect.plain, "--batch", "--skip-column-names", "--execute", &sql]);
        client
    }

    /// Deletes stead's binary logs, the oldest first, until there is room. The server keeps one that a copy is reading.
    /// Returns whether there were any to delete.
    pub(in crate::features::database) async fn give_up_log(&mut self) -> Result<bool, Error> {
        if !self.had_settings {
            return Ok(false);
        }
        let mut logs = read_logs(&self.query(r"show binary logs\G do 0", self.patience).await?);
        if logs.iter().map(|(_, bytes)| bytes).sum::<u64>() <= SPARED_BYTES_MAX {
            return Ok(false);
        }
        if logs.last().is_some_and(|(_, bytes)| *bytes > SPARED_BYTES_MAX) {
            self.query("flush local binary logs", QUICK).await?;
            logs = read_logs(&self.query(r"show binary logs\G do 0", QUICK).await?);
        }
        for (first_kept, _) in logs.iter().skip(1) {
            if !room::is_short(&self.directory.data) {
                break;
            }
            self.query(&format!("purge binary logs to '{first_kept}'"), QUICK).await?;
        }
        Ok(true)
    }
}

/// The name and the size of each file.
fn read_logs(answer: &str) -> Vec<(String, u64)> {
    let values =
        |column: &'static str| answer.lines().filter_map(move |line| line.trim().strip_prefix(column));
    let is_ours =
        |name: &str| name.strip_prefix("stead-bin.").is_some_and(|number| number.parse::<u64>().is_ok());
    let logs = values("Log_name: ").zip(values("File_size: ")).filter(|(name, _)| is_ours(name));
    logs.map(|(name, bytes)| (name.into(), bytes.parse().unwrap_or(0))).collect()
}
