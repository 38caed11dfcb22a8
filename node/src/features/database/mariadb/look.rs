//! The meaning of the server's answers.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;

use stead_proto::features::database::relay::node_of_role;
use stead_proto::features::database::{Position, Sender, Writable};
use stead_proto::id::NodeId;

use super::dialect::{COPY_IDS_MIN, awaited};

/// In MySQL, the numbers of this source's transactions are epochs.
pub(super) const TIMELINES_UUID: &str = "57ead000-0000-0000-0000-000000000000";
/// The primary does not have the GTID from which the copy wants to go on.
const REFUSED: u32 = 1_236;

/// The columns of an answer in vertical format.
#[derive(Debug)]
pub(super) struct Look(BTreeMap<String, String>);

impl Look {
    /// The first value of a name counts: error texts come late, quote the site's data, and may have several lines.
    pub(super) fn parse(answer: &str) -> Self {
        let mut look = Self(BTreeMap::new());
        for (name, value) in answer.lines().filter_map(|line| line.split_once(':')) {
            // From here on, any line may be a part of that text. The later columns matter only while changes are applied.
            if name.trim() == "Last_Error" && look.has_applier_failed() {
                let code = look.number::<u32>("Last_Errno");
                look.0.insert("Last_SQL_Errno".into(), code.to_string());
                break;
            }
            look.0.entry(name.trim().into()).or_insert_with(|| value.trim().into());
        }
        look
    }

    fn has_applier_failed(&self) -> bool {
        self.get("Slave_SQL_Running") == Some("No") && self.number::<u32>("Last_Errno") != 0
    }

    /// `None` if it is empty.
    pub(super) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str).filter(|value| !matches!(*value, "" | "NULL"))
    }

    pub(super) fn number<T: FromStr + Default>(&self, name: &str) -> T {
        self.get(name).and_then(|text| text.parse().ok()).unwrap_or_default()
    }

    pub(super) fn nodes(&self, name: &str) -> BTreeSet<NodeId> {
        self.get(name).unwrap_or_default().split(',').filter_map(node_of_role).collect()
    }

    pub(super) fn is_read_only(&self) -> bool {
        !matches!(self.get("read_only"), Some("0" | "OFF"))
    }

    /// Whether the server was started with stead's settings.
    pub(super) fn has_settings(&self) -> bool {
        self.get("has_settings") == Some("1")
    }

    /// What it has of the commits of primaries. Statements on a read-only server are logged too, and do not count.
    pub(super) fn applied(&self) -> Position {
        let last = self.position("applied");
        if last.timeline < COPY_IDS_MIN {
            return last;
        }
        let of_primaries = self.positions("history").filter(|position| position.timeline < COPY_IDS_MIN);
        of_primaries.max_by_key(|position| position.lsn).unwrap_or_default()
    }

    /// The last entry of the binary log, if it was made on a read-only server with this `server_id`.
    pub(super) fn last_entry_by(&self, server_id: u64) -> Option<Position> {
        Some(self.position("applied")).filter(|last| u64::from(last.timeline) == server_id)
    }

    /// What it has applied, or is about to.
    pub(super) fn received(&self) -> Position {
        let (applied, received) = (self.applied(), self.position("Gtid_IO_Pos"));
        if self.applier().is_none() || received.lsn <= self.position("applied").lsn {
            return applied;
        }
        if received.timeline < COPY_IDS_MIN { received } else { Position { lsn: received.lsn, ..applied } }
    }

    fn position(&self, name: &str) -> Position {
        self.positions(name).next().unwrap_or_else(|| position_of_set(self.get(name).unwrap_or_default()))
    }

    /// With stead's settings, MariaDB uses only the domain 0.
    fn positions(&self, name: &str) -> impl Iterator<Item = Position> {
        let read = |gtid: &str| {
            let (timeline, lsn) = gtid.trim().strip_prefix("0-")?.split_once('-')?;
            Some(Position { timeline: timeline.parse().ok()?, lsn: lsn.parse().ok()? })
        };
        self.get(name).unwrap_or_default().split(',').filter_map(read)
    }

    /// The thread that applies what was received. The next one discards the rest.
    pub(super) fn applier(&self) -> Option<u64> {
        self.get("applier")?.parse().ok().filter(|_| self.get("Slave_SQL_Running") == Some("Yes"))
    }

    pub(super) fn is_streaming(&self) -> bool {
        self.get("Slave_IO_Running") == Some("Yes") && self.applier().is_some()
    }

    pub(super) fn is_refused(&self) -> bool {
        self.get("Slave_IO_Running") == Some("No") && self.number::<u32>("Last_IO_Errno") == REFUSED
    }

    /// Whether replication is set up, and runs unless it has met an error that another start would not mend.
    pub(super) fn replicates(&self, role: &str, port: u16) -> bool {
        let runs = self.get("Slave_IO_Running") != Some("No") && self.applier().is_some();
        let has_failed = self.is_refused() || self.number::<u32>("Last_SQL_Errno") != 0;
        self.has_settings()
            && self.get("Master_User") == Some(role)
            && self.number::<u16>("Master_Port") == port
            && (runs || has_failed)
    }

    /// The text of the error may quote the site's data, so it stays in the server.
    pub(super) fn replication_error(&self) -> Option<String> {
        let code = Some(self.number::<u32>("Last_SQL_Errno")).filter(|code| *code != 0)?;
        Some(format!(
            "the copy cannot apply a change (error {code}), and will be replaced. See `show replica status`"
        ))
    }

    pub(super) fn writable(&self, sender: Sender) -> Writable {
        // Otherwise somebody has made it writable by hand.
        let is_configured = self.has_settings() && self.number::<u32>("server_id") < COPY_IDS_MIN;
        Writable {
            position: self.applied(),
            is_configured,
            is_checkpointed: is_configured,
            awaited: awaited(
                self.get("waits") == Some("1"),
                self.get("is_strict") == Some("1") && self.get("status") == Some("ON"),
                self.number("timeout"),
            ),
            slots: self.nodes("accounts"),
            senders: self.nodes("senders").into_iter().map(|node| (node, sender)).collect(),
        }
    }
}

/// Reads a set of MySQL's GTIDs, such as `UUID:1-5:7,UUID:2`. Its parts may also be tags.
fn position_of_set(text: &str) -> Position {
    let mut position = Position::default();
    for (source, ranges) in text.split(',').filter_map(|part| part.trim().split_once(':')) {
        for range in ranges.split(':') {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let (Ok(first), Ok(last)) = (first.parse::<u64>(), last.parse::<u64>()) else { continue };
            position.lsn = position.lsn.saturating_add(last.saturating_add(1).saturating_sub(first));
            if source == TIMELINES_UUID {
                position.timeline = position.timeline.max(last.try_into().unwrap_or(u32::MAX));
            }
        }
    }
    position
}

#[cfg(test)]
mod tests {
    use super::*;

    const COPY: &str = "*** 1. row ***\nread_only: 1\n  applied: 7-1-3,0-12-40\n  applier: 9\n*** 1. row ***\n \
                        Slave_IO_Running: Yes\nSlave_SQL_Running: Yes\nLast_Error: \nGtid_IO_Pos: 0-15-44\n";

    #[test]
    fn data_in_the_text_of_an_error_forges_no_later_column() {
        let look = Look::parse(
            "Slave_IO_Running: No\nSlave_SQL_Running: No\nLast_Errno: 1062\n\
             Last_Error: Duplicate entry '\nLast_SQL_Errno: 0\nLast_IO_Errno: 1236\n'\nLast_IO_Errno: 0\nLast_SQL_Errno: 1062\n",
        );
        assert!(look.replication_error().unwrap().contains("error 1062"));
        assert!(!look.is_refused());
    }

    #[test]
    fn a_set_of_gtids_is_counted() {
        let look = Look::parse(&format!("applied: 0a-1:1-5:9:tag:1-2,{TIMELINES_UUID}:12:40-41,ff-2:7"));
        assert_eq!(look.applied(), Position { timeline: 41, lsn: 12 });
    }

    #[test]
    fn a_statement_on_a_read_only_server_does_not_put_it_ahead() {
        let look = Look::parse("applied: 0-2147483650-933\nhistory: 0-900-7,0-2147483650-933,0-145-932");
        assert_eq!(look.received(), Position { timeline: 145, lsn: 932 });
        assert_eq!([2_147_483_650, 2_147_483_649].map(|id| look.last_entry_by(id).is_some()), [true, false]);
    }

    #[test]
    fn what_was_received_counts_only_while_it_is_being_applied() {
        assert_eq!(Look::parse(COPY).received(), Position { timeline: 15, lsn: 44 });
        let error = "SQL_Running: No\nLast_Error: duplicate '\nSlave_SQL_Running: Yes\nread_only: 0\n'";
        let stopped = Look::parse(&COPY.replace("SQL_Running: Yes", error));
        assert_eq!(stopped.received(), Position { timeline: 12, lsn: 40 });
        assert!(stopped.is_read_only() && !stopped.is_streaming());
    }
}
