//! Entries that a copy has in its binary log because somebody ran a statement there.
//!
//! Even `FLUSH PRIVILEGES` takes the number of the primary's next commit, and so stops replication.
//!
//! **Invariant.** They are removed only if each was found, and none changes data.

use stead_proto::features::database::Position;

use super::MariaDb;
use super::dialect::{COPY_IDS_MIN, copy_id};
use super::look::Look;
use crate::base::program;
use crate::features::database::error::Error;
use crate::features::database::program::{QUICK, SLOW};

/// Prints the events of the last three files, because `FLUSH LOGS` begins a new one. One that a crash has torn cannot be read.
const LIST: &str = r#"
ask() { mariadb --user=mysql --protocol=socket --skip-ssl --batch --skip-column-names --execute "$1"; }
for file in $(ask 'show binary logs' | tail -n 3 | cut -f 1); do ask "show binlog events in '$file'" || printf '\t\tUnreadable\n'; done"#;

/// Reads such events. Prints `harmless` if they have all entries of read-only servers after `$AFTER`, and none may change data.
/// The numbers of those entries can have a gap, where the server was about to commit one of the primary's.
const JUDGE: &str = r#"awk -F '\t' '
    function is_of_copy(gtid, parts) { split(gtid, parts, "-"); return parts[2] >= ENVIRON["IDS_MIN"] + 0 && parts[3] > ENVIRON["AFTER"] + 0 }
    $3 == "Unreadable" { has_all = 0; next }
    $3 == "Gtid_list" { gsub(/[][]/, "", $6); earlier = 0; for (n = split($6, list, ","); n > 0; n--) earlier += is_of_copy(list[n]); has_all = has_all || !earlier; next }
    $3 == "Gtid" { sub(/^.*GTID /, "", $6); sub(/ .*/, "", $6); is_own = is_of_copy($6); count += is_own; next }
    !is_own || $3 ~ /^(Format_desc|Binlog_checkpoint|Rotate|Stop)$/ { next }
    $3 != "Query" || tolower($6) !~ /^(use `[^`]*`; )? *(flush|analyze +tables?|optimize +tables?) / { has_data = 1 }
    END { print has_data ? "data" : has_all && count ? "harmless" : "incomplete" }'"#;

impl MariaDb {
    pub(super) fn last_own_entry(&self, look: &Look) -> Option<Position> {
        look.last_entry_by(copy_id(self.me))
    }

    /// Stops replication, so that the copy confirms no more commits. Returns whether it can follow again.
    pub(super) async fn remove_own_entries(&mut self, last: Position) -> Result<bool, Error> {
        self.query("stop slave", QUICK).await?;
        let Position { timeline, lsn } = self.look().await?.applied();
        let mut judge = self.script(&format!("{LIST} | {JUDGE}"));
        judge.env("AFTER", lsn.to_string()).env("IDS_MIN", COPY_IDS_MIN.to_string());
        let judged = program::run(&mut judge, "", SLOW).await?;
        match judged.stdout.trim() {
            "harmless" => {}
            verdict if verdict != "data" && !judged.stderr.is_empty() => {
                return Err(Error::Refused(judged.stderr.trim().into()));
            }
            _ => {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_harmless_only_if_all_are_found_and_none_changes_data() {
        let (start, late_start) = (("Gtid_list", "[0-7-5]"), ("Gtid_list", "[0-7-10,0-2147483650-11]"));
        let (primary, own) = (("Gtid", "BEGIN GTID 0-7-10 cid=4"), ("Gtid", "GTID 0-2147483650-12"));
        let (flush, rows, torn) =
            (("Query", "use `shop`; FLUSH PRIVILEGES"), ("Write_rows_v1", ""), ("Unreadable", ""));
        for (events, verdict) in [
            (vec![start, primary, rows, own, flush], "harmless"),
            (vec![torn, ("Gtid_list", "[]"), own, flush], "harmless"),
            (vec![start, own, flush, late_start, own, flush], "harmless"),
            (vec![start, own, rows], "data"),
            (vec![start, own, ("Query", "create table precious (n int)")], "data"),
            (vec![late_start, own, flush], "incomplete"),
            (vec![start, torn, late_start, own, flush], "incomplete"),
        ] {
            let lines = String::from_iter(
                events.iter().map(|(kind, info)| format!("file\t4\t{kind}\t7\t9\t{info}\n")),
            );
            let mut shell = std::process::Command::new("sh");
            shell.args(["-c", &format!("printf %s \"$0\" | {JUDGE}"), &lines]);
            let output = shell.env("AFTER", "10").env("IDS_MIN", COPY_IDS_MIN.to_string()).output().unwrap();
            assert_eq!(String::from_utf8_lossy(&output.stdout).trim(), verdict, "{events:?}");
        }
    }
}
