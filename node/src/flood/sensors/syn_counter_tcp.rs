//! The kernel's TCP counters for one network namespace, from `/proc/net/snmp` and `/proc/net/netstat`.
//!
//! **Invariant.** The files are opened once, inside the namespace, and show that namespace to any later
//! reader. Counters are found by name. If one is missing the whole sensor fails, because it must not read as
//! zero.

use super::difference;
use std::{fs::File, io, os::unix::fs::FileExt as _, path::Path};
use stead_proto::telemetry::KernelTcp;

/// More than either file has on any kernel.
const FILE_BYTES_MAX: usize = 64 * 1024;

/// Where each counter is: the line's first word and the name.
const NAMES: [(&str, &str); 8] = [
    ("Tcp:", "ActiveOpens"),
    ("TcpExt:", "TCPSynRetrans"),
    ("TcpExt:", "TCPReqQFullDoCookies"),
    ("TcpExt:", "TCPReqQFullDrop"),
    ("TcpExt:", "SyncookiesSent"),
    ("TcpExt:", "SyncookiesRecv"),
    ("TcpExt:", "ListenOverflows"),
    ("TcpExt:", "ListenDrops"),
];

/// The counters, in the order of [`NAMES`].
pub(super) type Totals = [u64; NAMES.len()];

#[derive(Debug)]
pub(super) struct KernelCounters {
    files: [File; 2],
    text: Vec<u8>,
}

impl KernelCounters {
    /// Opens the files of this thread's network namespace.
    pub(super) fn open() -> io::Result<Self> {
        let mut counters = Self::of(Path::new("/proc/thread-self"))?;
        counters.read().map(|_| counters)
    }

    /// Opens the files of a process, given its directory in `/proc`. They keep its network namespace alive.
    pub(super) fn of(process: &Path) -> io::Result<Self> {
        let open = |name: &str| File::open(process.join(name));
        Ok(Self { files: [open("net/snmp")?, open("net/netstat")?], text: Vec::new() })
    }

    pub(super) fn read(&mut self) -> io::Result<Totals> {
        self.text.clear();
        for file in &self.files {
            append(file, &mut self.text)?;
        }
        let text = str::from_utf8(&self.text).map_err(io::Error::other)?;
        parse(text).map_err(|missing| io::Error::other(format!("this kernel does not count {missing}")))
    }
}

pub(super) fn since(now: &Totals, then: &Totals, forwarded_syn: u64) -> KernelTcp {
    let [
        active_opens,
        syn_retransmits,
        queue_full_cookies,
        queue_full_drops,
        cookies_sent,
        cookies_received,
        listen_overflows,
        listen_drops,
    ] = difference(now, then);
    KernelTcp {
        active_opens,
        syn_retransmits,
        queue_full_cookies,
        queue_full_drops,
        cookies_sent,
        cookies_received,
        listen_overflows,
        listen_drops,
        forwarded_syn,
    }
}

/// Appends the whole of a procfs file.
pub(super) fn append(file: &File, to: &mut Vec<u8>) -> io::Result<()> {
    let start = to.len();
    loop {
        let end = to.len();
        if end - start > FILE_BYTES_MAX {
            return Err(io::Error::other("a file in /proc/net is unexpectedly large"));
        }
        to.resize(end + 8_192, 0);
        let offset = u64::try_from(end - start).map_err(io::Error::other)?;
        let count = file.read_at(to.get_mut(end..).unwrap_or_default(), offset)?;
        to.truncate(end + count);
        if count == 0 {
            return Ok(());
        }
    }
}

/// Finds every counter, or returns the name of a missing one. Lines come in pairs: names, then values.
fn parse(text: &str) -> Result<Totals, &'static str> {
    let mut found = [None; NAMES.len()];
    let mut lines = text.lines();
    while let (Some(names), Some(values)) = (lines.next(), lines.next()) {
        let (mut names, mut values) = (names.split_ascii_whitespace(), values.split_ascii_whitespace());
        let head = names.next();
        if head != values.next() || !NAMES.iter().any(|(line, _)| Some(*line) == head) {
            continue;
        }
        for (name, value) in names.zip(values) {
            let wanted = NAMES.iter().position(|(line, wanted)| Some(*line) == head && *wanted == name);
            if let Some(slot) = wanted.and_then(|at| found.get_mut(at)) {
                *slot = value.parse().ok();
            }
        }
    }
    let mut totals = [0; NAMES.len()];
    for ((slot, value), (_, name)) in totals.iter_mut().zip(found).zip(NAMES) {
        *slot = value.ok_or(name)?;
    }
    Ok(totals)
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = "\
Ip: Forwarding InReceives
Ip: 1 4
Tcp: RtoAlgorithm MaxConn ActiveOpens PassiveOpens
Tcp: 1 -1 11 5
TcpExt: SyncookiesSent SyncookiesRecv ListenOverflows ListenDrops TCPReqQFullDoCookies TCPReqQFullDrop NewInLinux TCPSynRetrans
TcpExt: 21 22 23 24 25 26 99 27
IpExt: InNoRoutes
IpExt: 0
";

    #[test]
    fn counters_are_found_by_name_in_any_order() {
        assert_eq!(parse(TEXT), Ok([11, 27, 25, 26, 21, 22, 23, 24]));
        let counted = since(&parse(TEXT).unwrap(), &[1, 20, 0, 0, 0, 0, 0, 0], 3);
        assert_eq!((counted.active_opens, counted.syn_retransmits, counted.forwarded_syn), (10, 7, 3));
        assert_eq!((counted.queue_full_cookies, counted.queue_full_drops), (25, 26));
        assert_eq!((counted.cookies_sent, counted.cookies_received), (21, 22));
        assert_eq!((counted.listen_overflows, counted.listen_drops), (23, 24));
    }

    #[test]
    fn a_counter_that_the_kernel_does_not_know_is_named_and_not_taken_for_zero() {
        assert_eq!(parse(&TEXT.replace("TCPSynRetrans", "Other")), Err("TCPSynRetrans"));
        assert_eq!(parse(""), Err("ActiveOpens"));
        // The line of values is missing.
        assert_eq!(parse("Tcp: ActiveOpens\n"), Err("ActiveOpens"));
    }
}
