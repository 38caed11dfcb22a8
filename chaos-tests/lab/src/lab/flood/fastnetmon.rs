//! Runs Debian's FastNetMon against the same floods, on a separate lab host.
//!
//! That host has no agent, because stead would drop SYNs before the capture. FastNetMon captures with
//! AF_PACKET and uses its lowest threshold, one TCP packet a second averaged over one second, so any
//! legitimate connection would also trigger it. It only calls a script and throttles nothing.
//!
//! **Invariant.** It stays inside the lab: no API, no usage reports, and files only in the mesh's directory.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::Context as _;
use serde::Serialize;
use stead_deploy::lab::now;
use stead_deploy::lab::process::Process;
use stead_proto::time::Instant;
use stead_test_needs::write_program;

use super::scenario::Scenario;
use super::scene::{BARE, FloodLab};
use super::victim::SILENT;

/// Debian's paths.
const PROGRAM: &str = "/usr/sbin/fastnetmon";
const CONFIG: &str = "/etc/fastnetmon.conf";
const BEGINS_WITHIN: Duration = Duration::from_secs(20);
/// How long to wait for an alert after a flood: several averaging periods.
const ALERT_TIMEOUT: Duration = Duration::from_secs(5);

/// Phase shift between runs. Ten runs get ten different phases.
const PHASE_STEP_MS: usize = 370;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct RivalRun {
    /// From the first SYN at the victim until the alert script ran. `None` without an alert.
    pub told_ms: Option<u64>,
    /// SYNs at the victim before the alert, or in total without one.
    pub left: u64,
}

/// Returns an installation hint if FastNetMon is missing.
#[must_use]
pub fn missing() -> Option<&'static str> {
    let there = Path::new(PROGRAM).exists() && Path::new(CONFIG).exists();
    (!there)
        .then_some("FastNetMon is not installed, so the comparison is skipped: apt-get install fastnetmon")
}

/// Starts FastNetMon, floods from its host and waits for the alert. It reads its counters once a second, so
/// each `run` starts at a different phase.
///
/// # Errors
/// If FastNetMon or the flood does not start.
pub fn play_rival(scene: &mut FloodLab, scenario: Scenario, run: usize) -> anyhow::Result<RivalRun> {
    let mut rival = Rival::start(scene)?;
    let phase_ms = run.wrapping_mul(PHASE_STEP_MS) % 1_000;
    std::thread::sleep(Duration::from_millis(u64::try_from(phase_ms)?));
    let own = scene.stage.lab.ip4(BARE);
    let is_from = |source| scenario.way.is_from(source, own);
    scene.victim.forget();
    let lost_before = scene.victim.record(is_from, SILENT, now())?.1;
    let since = now();
    scene.start_flood(BARE, scenario, SILENT)?.ended()?;
    let told = scene.stage.until("FastNetMon raises an alert", ALERT_TIMEOUT, |_| rival.told()).ok();
    rival.process.kill_9()?;
    let (syns, lost) = scene.victim.record(is_from, SILENT, since)?;
    let first = *syns.first().context("no SYN arrived at the victim")?;
    let noted = syns.iter().filter(|at| told.is_none_or(|told| **at <= told)).count();
    // Frames that the capture dropped are almost all from the flood. Count them as sent before the alert.
    let left = u64::try_from(noted)?.saturating_add(lost.saturating_sub(lost_before));
    Ok(RivalRun { told_ms: told.map(|at| at.since(first).as_ms()), left })
}

struct Rival {
    process: Process,
    directory: PathBuf,
}

impl Rival {
    fn start(scene: &mut FloodLab) -> anyhow::Result<Self> {
        let directory = scene.stage.directory.join("fastnetmon");
        if directory.exists() {
            std::fs::remove_dir_all(&directory)?;
        }
        std::fs::create_dir(&directory)?;
        let config = write_files(&directory, &scene.stage.lab.ip4(BARE).to_string())?;
        let file = |name: &str| directory.join(name);
        let argv = [
            PROGRAM.to_owned(),
            format!("--configuration_file={}", config.display()),
            format!("--log_file={}", file("log").display()),
        ];
        let namespace = scene.stage.lab.namespace(BARE)?;
        let process = Process::start(namespace, &argv, &[], &file("output"))?;
        // It writes the statistics once a second, and only after the capture has started.
        let begun = scene.stage.until("FastNetMon captures", BEGINS_WITHIN, |_| {
            let log = std::fs::read_to_string(file("log")).ok()?;
            (log.contains("Start AF_PACKET worker") && file("stats").exists()).then_some(())
        });
        begun.with_context(|| process.log_tail())?;
        Ok(Self { process, directory })
    }

    /// When the ban script ran, on the lab's clock, with a resolution of 10 ms.
    fn told(&self) -> Option<Instant> {
        let text = std::fs::read_to_string(self.directory.join("told")).ok()?;
        let ban = text.lines().find(|line| line.ends_with(" ban"))?;
        let (seconds, hundredths) = ban.split_once(' ')?.0.split_once('.')?;
        let (seconds, hundredths): (u64, u64) = (seconds.parse().ok()?, hundredths.parse().ok()?);
        Some(Instant::from_ns(seconds * 1_000_000_000 + hundredths * 10_000_000))
    }
}

/// Writes Debian's configuration with the lowest thresholds and no outbound traffic. Returns its path.
fn write_files(directory: &Path, own: &str) -> anyhow::Result<PathBuf> {
    let file = |name: &str| directory.join(name).display().to_string();
    let (networks, script, told) = (file("networks"), file("notify"), file("told"));
    std::fs::write(&networks, format!("{own}/32\n"))?;
    let notify = format!(
        "#!/bin/sh\nread -r uptime idle < /proc/uptime\necho \"$uptime $*\" >> '{told}'\ncat > /dev/null\n"
    );
    write_program(script.as_ref(), notify.as_bytes())?;
    let (pid, stats, stats6) = (file("pid"), file("stats"), file("stats6"));
    let ours = [
        ("interfaces", "eth0"),
        ("mirror_afpacket", "on"),
        ("average_calculation_time", "1"),
        ("ban_for_tcp_pps", "on"),
        ("threshold_tcp_pps", "1"),
        ("ban_for_pps", "off"),
        ("ban_for_bandwidth", "off"),
        ("enable_connection_tracking", "off"),
        ("networks_list_path", &networks),
        ("notify_script_path", &script),
        ("pid_path", &pid),
        ("cli_stats_file_path", &stats),
        ("cli_stats_ipv6_file_path", &stats6),
        ("enable_api", "off"),
        ("prometheus", "off"),
        ("disable_usage_report", "on"),
    ];
    let debian = std::fs::read_to_string(CONFIG).with_context(|| format!("read {CONFIG}"))?;
    let key = |line: &str| line.split_once('=').map(|(key, _)| key.trim().to_owned());
    let kept = |line: &&str| key(line).is_none_or(|key| ours.iter().all(|(name, _)| *name != key));
    let mut text: String = debian.lines().filter(kept).fold(String::new(), |text, line| text + line + "\n");
    for (name, value) in ours {
        let _ = writeln!(text, "{name} = {value}");
    }
    let config = directory.join("conf");
    std::fs::write(&config, text)?;
    Ok(config)
}
