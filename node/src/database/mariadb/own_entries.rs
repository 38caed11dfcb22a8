//! Entries that a copy has in its binary log because somebody ran a statement there.
//!
//! Even `FLUSH PRIVILEGES` takes the number of the primary's next commit, and so stops replication.
//!
//! **Invariant.** They are removed only if each was found, and none changes data.

use stead_proto::database::Position;
use tokio::time::timeout;

use super::MariaDb;
use super::dialect::{COPY_IDS_MIN, copy_id};
use super::look::Look;
use crate::database::error::Error;
use crate::database::program::{QUICK, SLOW};

/// Prints how many entries of read-only servers come after `$AFTER`, or `data` if one of them may change data. `FLUSH LOGS`
/// begins a new file, so it reads the last three. One that a crash has torn cannot be read.
const COUNT: &str = r#"
ask() { mariadb --user=mysql --protocol=socket --skip-ssl --batch --skip-column-names --execute "$1"; }
for file in $(ask 'show binary logs' | tail -n 3 | cut -f 1); do ask "show binlog events in '$file'" || true; done | awk -F '\t' '
    $3 == "Gtid" { number = $6; sub(/^.*GTID [0-9]+-[0-9]+-/, "", number); is_own = $4 >= ENVIRON["IDS_MIN"] + 0 && number + 0 > ENVIRON["AFTER"] + 0; count += is_own; next }
    !is_own || $3 ~ /^(Format_desc|Gtid_list|Binlog_checkpoint|Rotate|Stop)$/ { next }
    $3 != "Query" || tolower($6) !~ /^(use `[^`]*`; )? *(flush|analyze +tables?|optimize +tables?) / { has_data = 1 }
    END { print has_data ? "data" : count + 0 }'"#;

impl MariaDb {
    pub(super) fn last_own_entry(&self, look: &Look) -> Option<Position> {
        look.last_entry_by(copy_id(self.me))
    }

    /// Stops replication, so that the copy confirms no more commits. Returns whether it can follow again.
    pub(super) async fn remove_own_entries(&mut self, last: Position) -> Result<bool, Error> {
        self.query("stop slave", QUICK).await?;
        let Position { timeline, lsn } = self.look().await?.applied();
        let mut count = self.script(COUNT);
        count.env("AFTER", lsn.to_string()).env("IDS_MIN", COPY_IDS_MIN.to_string());
        let counted = timeout(SLOW, count.kill_on_drop(true).output()).await?;
        let counted = counted.map_err(|source| Error::Spawn { program: "sh".into(), source })?;
        match String::from_utf8_lossy(&counted.stdout).trim().parse::<u64>() {
            Ok(count) if Some(count) == last.lsn.checked_sub(lsn) => {}
            _ if !counted.stderr.is_empty() => {
                return Err(Error::Refused(String::from_utf8_lossy(&counted.stderr).trim().into()));
            }
            Ok(_) | Err(_) => {
                self.own_data = Some(last);
                return Ok(false);
            }
        }
        // Another statement has run meanwhile.
        let look = self.look().await?;
        if self.last_own_entry(&look) != Some(last) {
            return Ok(false);
        }
        let state = if lsn == 0 { String::new() } else { format!("0-{timeline}-{lsn}") };
        self.query(&format!("reset master; set global gtid_binlog_state = '{state}'"), QUICK)
            .await
            .map(|_| true)
    }
}
