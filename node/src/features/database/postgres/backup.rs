//! The commands that print a dump, a base or a part of the log for a backup.

use serde::Deserialize;
use stead_proto::features::database::spec::Installation;
use stead_proto::features::database::{Fetch, Position};
use stead_proto::id::ClusterId;
use tokio::process::Command;

use super::directory::{Directory, programs_of};
use super::{scripts, sql};
use crate::features::database::error::Error;
use crate::features::database::program::print;

/// The answer to [`sql::LOG`].
#[derive(Deserialize)]
struct Log {
    /// Where a base that begins now needs the log from, at the earliest.
    redo: Position,
    lsn: u64,
    segment_bytes: u64,
    /// Sorted.
    files: Vec<String>,
    /// That of the newest timeline. Each line has an earlier one, and the position at which that has ended.
    history: Option<String>,
}

pub(in crate::features::database) async fn dump_command(
    installation: &Installation,
    cluster: ClusterId,
    fetch: Fetch,
    ending: &str,
) -> Result<Command, Error> {
    let (directory, programs) = (Directory::find(installation, cluster).await?, programs_of(installation));
    let postmaster = directory.postmaster().ok_or(Error::Stopped)?;
    let client = |program| directory.client(program, &programs, &postmaster);
    let look = async || {
        Ok::<Log, Error>(serde_json::from_str(&print(client("psql").args(["-XwAtc", sql::LOG])).await?)?)
    };
    let (script, first_line, files) = match fetch {
        Fetch::Dump => ("pg_dumpall --no-password", Position::default(), Vec::new()),
        Fetch::Base => (scripts::PRINT_BASE, look().await?.redo, Vec::new()),
        Fetch::Log(from) => {
            let gone = || Error::Refused("it no longer has the log since the last backup".into());
            let (end, files) = look().await?.since(from).ok_or_else(gone)?;
            (scripts::PRINT_LOG, end, files)
        }
    };
    let (mut command, [data, _]) = (client("/bin/sh"), directory.inner_paths());
    command
        .args(["-ec", &[script, ending].concat(), "sh"])
        .args(files)
        .env("DATA", data)
        .env("TEXT", serde_json::to_string(&first_line)?);
    Ok(command)
}

impl Log {
    /// The end of the log, and the files that lead there from `from`, the oldest segment first. `None` if one is missing.
    fn since(&self, from: Position) -> Option<(Position, Vec<String>)> {
        let segments = Vec::from_iter(self.files.iter().filter_map(|name| Some((self.segment(name)?, name))));
        let timeline = segments.iter().map(|((timeline, _), _)| *timeline).max()?;
        // The rest of an earlier timeline was never acknowledged.
        let begin =
            if from.timeline == timeline { from.lsn } else { from.lsn.min(self.end_of(from.timeline)?) };
        let [first, last] =
            [begin, self.lsn].map(|lsn| lsn.saturating_sub(1).checked_div(self.segment_bytes));
        let wanted = first?..=last?;
        // Files after the last one are prepared for later use.
        let mut found = Vec::from_iter(segments.iter().map(|((_, number), name)| (*number, *name)));
        found.retain(|(number, _)| wanted.contains(number));
        found.sort();
        let is_whole = begin <= self.lsn
            && wanted
                .clone()
                .all(|segment| found.binary_search_by_key(&segment, |(number, _)| *number).is_ok());
        let histories = self.files.iter().filter(|name| self.segment(name).is_none());
        let files =
            found.into_iter().map(|(_, name)| name).chain(histories).map(|name| format!("pg_wal/{name}"));
        is_whole.then(|| (Position { timeline, lsn: self.lsn }, files.collect()))
    }

    /// The timeline and the number of a segment.
    fn segment(&self, name: &str) -> Option<(u32, u64)> {
        let part = |at: usize| u32::from_str_radix(name.get(at..at + 8)?, 16).ok();
        let high = (u64::from(part(8)?) << 32).checked_div(self.segment_bytes)?;
        Some((part(0)?, high.checked_add(part(16)?.into())?))
    }

    fn end_of(&self, timeline: u32) -> Option<u64> {
        let start = format!("{timeline}\t");
        let line = self.history.as_ref()?.lines().find_map(|line| line.strip_prefix(&start))?;
        let (high, low) = line.split_whitespace().next()?.split_once('/')?;
        Some(u64::from_str_radix(high, 16).ok()? << 32 | u64::from_str_radix(low, 16).ok()?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_follows_a_new_timeline_and_has_no_gap() {
        let segment = |(timeline, high, low)| format!("{timeline:08X}{high:08X}{low:08X}");
        let segments = [(1, 0, 0xfe), (1, 0, 0xff), (3, 0, 0xff), (3, 1, 0), (3, 1, 1)].map(segment);
        let log = Log {
            redo: Position::default(),
            lsn: 0x1_0100_0000,
            segment_bytes: 16 << 20,
            files: segments.iter().cloned().chain(["00000003.history".into()]).collect(),
            history: Some("1\t0/FF000100\tno recovery target specified\n".into()),
        };
        let since = |timeline, lsn| log.since(Position { timeline, lsn }).map(|(_, files)| files);
        let all = [&segments[1], &segments[2], &segments[3], "00000003.history"]
            .map(|name| format!("pg_wal/{name}"));
        assert_eq!(since(1, 0xff00_0001).unwrap(), all);
        assert_eq!(since(1, 0x1_0000_0001).unwrap(), all, "from beyond the end of that timeline");
        assert_eq!(since(3, log.lsn).unwrap(), all[2..]);
        assert_eq!([since(1, 0xfd00_0001), since(2, 0xff00_0001), since(3, log.lsn + 1)], [None, None, None]);
    }
}
