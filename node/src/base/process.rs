//! When a process of this server began.

use std::time::Duration;

use rustix::process::Pid;
use stead_proto::time::{Instant, Span};

use super::clock;

/// `USER_HZ` is 100 on every Linux that stead runs on.
const TICK: Span = Span::from_ms(10);

/// `None` if it has ended.
pub(crate) fn age(pid: Pid) -> Option<Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", pid.as_raw_nonzero())).ok()?;
    Some(Duration::from_nanos(clock::now().since(start_of(&stat)?).as_ns()))
}

/// Field 22 of proc_pid_stat(5), rounded up. The second field is the program's name, which may contain anything.
pub(crate) fn start_of(stat: &str) -> Option<Instant> {
    let ticks: u64 = stat.rsplit_once(") ")?.1.split(' ').nth(19)?.parse().ok()?;
    Some(Instant::ZERO.after(TICK.times(ticks).plus(TICK)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_start_of_a_process_is_on_the_clock_of_the_leases() {
        let before = clock::now();
        let stat = std::process::Command::new("cat").arg("/proc/self/stat").output().unwrap().stdout;
        let start = start_of(&String::from_utf8(stat).unwrap()).unwrap();
        assert!(before <= start && start <= clock::now().after(TICK), "{before:?} {start:?}");
    }
}
