//! Successful and failed logins, from the files in which sshd records them (utmp(5)).
//!
//! Their records have fixed fields, so a user name cannot pass for an address, as it can in a text log. Where sshd writes neither,
//! [`sshd_journal`] takes their place.

use std::collections::VecDeque;
use std::net::IpAddr;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};

use stead_proto::features::firewall::bans;
use stead_proto::limits::FAILED_LOGINS_REPORTED_MAX;
use stead_proto::report::inspection::Login;
use stead_proto::site::guard::Prefix;
use stead_proto::time::{Instant, Span};

use super::{Root, sshd_journal};

const SUCCESSFUL: &str = "/var/log/wtmp";
const FAILED: &str = "/var/log/btmp";
/// The size of a record and the offset of its time. On x86-64, glibc keeps the layout of 32 bits.
const LAYOUT: (usize, usize) = if cfg!(target_arch = "x86_64") { (384, 340) } else { (400, 344) };
const USER_PROCESS: [u8; 2] = 7_i16.to_ne_bytes();
/// The newest records that are read at once.
const RECORDS_MAX: u64 = 256;
const FAILURES_KEPT_MAX: usize = 2_048;
/// Each look at the journal starts a program.
const JOURNAL_EVERY: Span = Span::from_ms(10_000);
/// An upgrade may bring another sshd.
const SSHD_EVERY: Span = Span::from_ms(3_600_000);

/// The recent failed logins on this server.
#[derive(Debug, Default)]
pub(crate) struct FailedLogins {
    /// The file's inode and length at the last look.
    read: Option<(u64, u64)>,
    /// By this server's monotonic clock, so that setting its time has no effect.
    recent: VecDeque<(Instant, Prefix)>,
    /// Whether the journal is the source, and when that was found out.
    needs_journal: Option<(bool, Instant)>,
    journal_read_at: Option<Instant>,
}

/// The newest first. Blocks.
pub(crate) fn successful(root: &Root) -> Vec<Login> {
    if sshd_journal::is_needed(root) {
        return sshd_journal::successful();
    }
    let (_, bytes) = appended(root, SUCCESSFUL, (0, 0));
    records(&bytes).rev().filter(|record| record.starts_with(&USER_PROCESS)).filter_map(parse).collect()
}

fn records(bytes: &[u8]) -> impl DoubleEndedIterator<Item = &[u8]> {
    bytes.as_chunks::<{ LAYOUT.0 }>().0.iter().map(|record| record.as_slice())
}

impl FailedLogins {
    /// The counts of the sources that failed last. Blocks.
    pub(crate) fn update(&mut self, root: &Root, now: Instant) -> Vec<(Prefix, u16)> {
        self.needs_journal.take_if(|(_, at)| now.since(*at) >= SSHD_EVERY);
        let (needs_journal, _) =
            *self.needs_journal.get_or_insert_with(|| (sshd_journal::is_needed(root), now));
        if needs_journal {
            self.read_journal(now);
        } else {
            self.read_file(root, now);
        }
        self.recent.drain(..self.recent.len().saturating_sub(FAILURES_KEPT_MAX));
        self.recent.retain(|(at, _)| now.since(*at) < bans::COUNTED_FOR);
        let mut counts: Vec<(Prefix, u16)> = Vec::new();
        for (_, from) in self.recent.iter().rev() {
            if let Some((_, count)) = counts.iter_mut().find(|(known, _)| known == from) {
                *count = count.saturating_add(1);
            } else if counts.len() < FAILED_LOGINS_REPORTED_MAX {
                counts.push((*from, 1));
            }
        }
        counts
    }

    fn read_file(&mut self, root: &Root, now: Instant) {
        let (position, bytes) = appended(root, FAILED, self.read.unwrap_or_default());
        // What was there before the first look is of unknown age.
        if self.read.replace(position).is_some() {
            let addresses = records(&bytes).filter_map(|record| parse(record)?.from);
            self.recent.extend(addresses.map(|address| (now, bans::source(address))));
        }
    }

    fn read_journal(&mut self, now: Instant) {
        if self.journal_read_at.is_none_or(|at| now.since(at) >= JOURNAL_EVERY) {
            let addresses = sshd_journal::failed(bans::COUNTED_FOR.as_ms() / 1_000);
            self.recent = addresses.into_iter().rev().map(|address| (now, bans::source(address))).collect();
            self.journal_read_at = Some(now);
        }
    }
}

/// The inode and length of a file, and the whole records that it has gained since it had the given ones.
fn appended(root: &Root, path: &str, (inode, read): (u64, u64)) -> ((u64, u64), Vec<u8>) {
    let record = u64::try_from(LAYOUT.0).expect("a record is small");
    let Ok(metadata) = root.join(path).metadata() else { return Default::default() };
    let end = metadata.len() - metadata.len() % record;
    let is_rotated = metadata.ino() != inode || end < read;
    let start = if is_rotated { 0 } else { read }.max(end.saturating_sub(RECORDS_MAX * record));
    let mut bytes = vec![0; usize::try_from(end - start).unwrap_or(0)];
    if !bytes.is_empty() && root.open(path).is_none_or(|file| file.read_exact_at(&mut bytes, start).is_err())
    {
        bytes.clear();
    }
    ((metadata.ino(), end), bytes)
}

fn parse(record: &[u8]) -> Option<Login> {
    let text = |start: usize, bytes: usize| {
        let field = record.get(start..start + bytes)?.split(|byte| *byte == 0).next()?;
        Some(String::from_utf8_lossy(field).into_owned())
    };
    let seconds = u32::from_le_bytes(*record.get(LAYOUT.1..)?.first_chunk()?);
    let from = text(76, 256)?.parse::<IpAddr>().ok().map(|address| address.to_canonical());
    Some(Login { user: text(44, 32)?, from, unix_ms: u64::from(seconds) * 1_000 })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn records(user: &str, host: &str, times: usize) -> Vec<u8> {
        let mut record = vec![0; LAYOUT.0];
        record[44..44 + user.len()].copy_from_slice(user.as_bytes());
        record[76..76 + host.len()].copy_from_slice(host.as_bytes());
        record.repeat(times)
    }

    #[test]
    fn failures_count_from_the_first_look_across_a_rotation_until_they_are_old() {
        let directory = tempfile::tempdir().unwrap();
        let (root, mut failed, now) = (Root(directory.path().into()), FailedLogins::default(), Instant::ZERO);
        std::fs::create_dir_all(root.join("/var/log")).unwrap();
        let write =
            |times| std::fs::write(root.join(FAILED), records("192.0.2.9", "192.0.2.1", times)).unwrap();
        let attacker = bans::source("192.0.2.1".parse().unwrap());
        write(20);
        assert_eq!(failed.update(&root, now), []);
        write(23);
        assert_eq!(failed.update(&root, now), [(attacker, 3)]);
        write(2);
        assert_eq!(failed.update(&root, now), [(attacker, 5)]);
        assert_eq!(failed.update(&root, now.after(bans::COUNTED_FOR)), []);
    }
}
