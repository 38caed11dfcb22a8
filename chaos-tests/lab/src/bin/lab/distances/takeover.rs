//! How long visitors wait in a takeover, and what an idle agent pays for that.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, Result, ensure};
use stead::demo::lab_mesh::{LabMesh, LabMeshSpec};
use stead_deploy::lab::Family;
use stead_lab::failover::{FailoverLab, NamedMesh, Scenario, give_boot_id};
use stead_lab::footprint::Footprint;
use stead_lab::name_servers::Kind;
use stead_lab::rivals::{Adverts, Fault, Keepalived};
use stead_proto::lease::OUTLIVED;
use stead_proto::site::lease_mode::{self, LeaseMode};
use stead_proto::time::Span;
use tempfile::TempDir;

use super::{Bench, network, repeat};

const RUNS: usize = 5;
/// An agent that has started asks for the usual lease until then.
const LEARN: Span = Span::from_ms(5_000);
/// The lease has its length again by then.
const SETTLE: Span = Span::from_ms(1_500);
const IDLE: Duration = Duration::from_secs(15);

/// The lease of a site.toml without `lease` and `profile`, and with `profile = "lan"`.
pub(super) const DEFAULT: (u32, LeaseMode) = (350, LeaseMode::Auto);
pub(super) const LAN: (u32, LeaseMode) = (80, LeaseMode::Lan);

pub(super) fn at_distances(bench: &mut Bench<'_>) -> Result<()> {
    for ms in [1, 20, 80] {
        let figure = outages(bench.program, DEFAULT, Some(ms), RUNS, lose_holder)?;
        bench.set(&format!("the holder is lost, at {ms} ms"), figure);
    }
    Ok(())
}

pub(super) fn with_lan(bench: &mut Bench<'_>) -> Result<()> {
    let (row, program) = ("the same with `lan`, no delay", bench.program);
    bench.set(row, outages(program, LAN, None, RUNS, lose_holder)?);
    bench.set_rival(row, || {
        let directory = tempfile::tempdir()?;
        let mut servers = Keepalived::begin(program, directory.path(), Adverts::Centiseconds(1))?;
        let figure = repeat(RUNS, || Ok(duration(servers.play(Fault::HostLost)?.outage)))?;
        Ok(format!("keepalived, adverts every 10 ms: {figure}"))
    })
}

pub(super) fn second_loss(bench: &mut Bench<'_>) -> Result<()> {
    let (program, mut boots) = (bench.program, 0_u32);
    let figure = outages(program, DEFAULT, Some(20), 3, |lab| {
        let stage = lab.stage();
        let (holder, leader) = (stage.until_served()?, stage.leader());
        let other = (0..3).find(|node| *node != holder && Some(*node) != leader).context("no other node")?;
        boots += 1;
        stage.lose_host(other)?;
        // The time from the start of the kernel to that of the agent.
        std::thread::sleep(duration(OUTLIVED));
        give_boot_id(stage, other, program, boots)?;
        stage.return_host(other)?;
        lab.until_healthy()?;
        lose_holder(lab)
    })?;
    bench.set("the same 2 s after another server's boot, at 20 ms", figure);
    Ok(())
}

pub(super) fn hang(bench: &mut Bench<'_>) -> Result<()> {
    let figure = outages(bench.program, DEFAULT, Some(20), RUNS, |lab| {
        Ok(lab.play(Scenario::ApplicationHangs)?.outage)
    })?;
    bench.set("the application hangs, at 20 ms", figure);
    Ok(())
}

pub(super) fn ten_domains(bench: &mut Bench<'_>) -> Result<()> {
    let (cast, _directory) = cast(bench.program, DEFAULT)?;
    let mut mesh = NamedMesh::begin(&cast, Kind::Bind, "")?;
    mesh.add_aliases(9)?;
    let (figure, holder) = (repeat(3, || mesh.lose_holder())?, mesh.until_it_leads_to_the_holder()?);
    let megabytes = Footprint::of(mesh.stage().agent(holder)?.pid())?.rss_kib_max / 1_000.0;
    bench.set("until 10 domains name the next holder, no delay", format!("{figure}; {megabytes:.0} MB"));
    Ok(())
}

/// Both take over in about 350 ms, and in about 90 ms.
pub(super) fn idle(bench: &mut Bench<'_>) -> Result<()> {
    for (lease_ms, centiseconds) in [(350, 10), (80, 3)] {
        let (row, program) = (format!("an idle agent's share of a core, lease {lease_ms} ms"), bench.program);
        let (cast, directory) = cast(program, (lease_ms, LeaseMode::Fixed))?;
        let mut mesh = LabMesh::launch(&cast)?;
        let servers = Keepalived::begin(program, directory.path(), Adverts::Centiseconds(centiseconds))?;
        mesh.until_served()?;
        std::thread::sleep(duration(SETTLE));
        let agents = (0..3).map(|node| Ok(mesh.agent(node)?.pid())).collect::<Result<Vec<_>>>()?;
        let all = [agents, servers.pids()?];
        let seconds = || {
            let sum =
                |pids: &Vec<u32>| pids.iter().map(|pid| Ok(Footprint::of(*pid)?.cpu_s)).sum::<Result<f64>>();
            all.iter().map(sum).collect::<Result<Vec<_>>>()
        };
        let before = seconds()?;
        std::thread::sleep(IDLE);
        let percent = |(after, before): (f64, f64)| (after - before) / 3.0 / IDLE.as_secs_f64() * 100.0;
        let [ours, theirs] = Vec::from_iter(seconds()?.into_iter().zip(before).map(percent))[..] else {
            continue;
        };
        bench.set(&row, format!("{ours:.1} %"));
        bench
            .set_rival(&row, || Ok(format!("keepalived, adverts every {centiseconds}0 ms: {theirs:.1} %")))?;
    }
    Ok(())
}

/// Three servers. Their files last as long as the directory.
pub(super) fn cast(program: &Path, (lease_ms, _): (u32, LeaseMode)) -> Result<(LabMeshSpec, TempDir)> {
    let (program, home) = (program.into(), tempfile::tempdir()?);
    let (directory, family) = (home.path().into(), Family::Ip4);
    Ok((LabMeshSpec { nodes: 3, lease_ms, program, directory, gate: None, family, judges: true }, home))
}

/// As `stead apply` does it: an earlier release keeps its fixed lease.
pub(super) fn set_mode(mesh: &mut LabMesh, mode: LeaseMode) -> Result<()> {
    mesh.change_site(|_| ())?;
    if mesh.status(mesh.leader().unwrap_or_default())?.state.version >= lease_mode::SINCE {
        mesh.change_site(|site| site.endpoints.values_mut().for_each(|spec| spec.lease_mode = mode))?;
    }
    Ok(())
}

/// Fails if two servers have ever answered at once.
fn outages(
    program: &Path,
    lease: (u32, LeaseMode),
    round_trip_ms: Option<u64>,
    runs: usize,
    mut play: impl FnMut(&mut FailoverLab) -> Result<Span>,
) -> Result<String> {
    let ((cast, _directory), (_, mode)) = (cast(program, lease)?, lease);
    let mut lab = FailoverLab::begin(&cast)?;
    round_trip_ms.map(|ms| network::spread(lab.stage(), ms, 0)).transpose()?;
    lab.watch_for(LEARN)?;
    set_mode(lab.stage(), mode)?;
    lab.evidence()?;
    let figure = repeat(runs, || play(&mut lab).map(duration))?;
    let report = lab.verdict()?;
    ensure!(report.is_clean(), "two servers have answered: {report}");
    Ok(figure)
}

/// Without moving the endpoint first, which would take time.
fn lose_holder(lab: &mut FailoverLab) -> Result<Span> {
    lab.watch_for(SETTLE)?;
    let leads = lab.stage().holder() == lab.stage().leader();
    Ok(lab.play(if leads { Scenario::HostLostLeading } else { Scenario::HostLostFollowing })?.outage)
}

const fn duration(span: Span) -> Duration {
    Duration::from_nanos(span.as_ns())
}
