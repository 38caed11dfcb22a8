//! How soon files and SQLite's changes are on a server that is 20 ms away.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, ensure};
use stead_lab::footprint::Footprint;
use stead_lab::lab::database::first_copy::{EVERY_MS, ROOT, Uploads};
use stead_lab::lab::database::{DatabaseLab, Disks, Part};
use stead_proto::features::database::spec::Engine;
use stead_proto::features::files::spec::FilesKind;

use super::{Bench, Column, median_and_longest, network, repeat};

pub(super) const SMALL: Uploads =
    Uploads { name: "small", files: 50_000, file_bytes: 4_000, is_mirror: false };
pub(super) const LARGE: Uploads =
    Uploads { name: "large", files: 100, file_bytes: 20_000_000, is_mirror: false };
/// The limit, less room for the new ones.
const MANY: Uploads = Uploads { name: "many", files: 199_900, file_bytes: 0, is_mirror: false };
pub(super) const ROUND_TRIP_MS: u64 = 20;
const COPY_MAX: Duration = Duration::from_secs(45);
/// Adding the delay may cost the agents' connection a packet, and CUBIC takes so long to forget that. rsync connects afterwards.
const RECOVERY: Duration = Duration::from_secs(20);
const WATCH: Duration = Duration::from_secs(20);
pub(super) const SLOW_MAX: Duration = Duration::from_secs(240);
const CAUGHT_UP_FOR: Duration = Duration::from_secs(10);
const CATCH_UP_MAX: Duration = Duration::from_secs(90);
const ASK_EVERY: Duration = Duration::from_millis(100);

pub(super) fn first_copy(bench: &mut Bench<'_>, uploads: Uploads) -> Result<()> {
    let mut lab = begin(bench)?;
    network::remove_first(&mut lab.mesh, ROUND_TRIP_MS)?;
    let recovered_at = Instant::now() + RECOVERY;
    uploads.make(&mut lab)?;
    let (kind, kb) =
        (if uploads.is_mirror { "mirror" } else { "shared directory" }, uploads.file_bytes / 1_000);
    let row = format!("first copy of a {kind} with {} files of {kb} kB, at 20 ms", uploads.files);
    bench.set_rival(&row, || {
        lab.allow_ssh()?;
        Ok(format!("rsync over ssh: {:.1?}", uploads.copy_by_rsync(&mut lab, "")?))
    })?;
    std::thread::sleep(recovered_at.saturating_duration_since(Instant::now()));
    let (took, files) = uploads.copy_by_stead(&mut lab, COPY_MAX)?;
    let part = if files < uploads.files { format!(" for {files} of them") } else { String::new() };
    bench.set(&row, format!("{took:.1?}{part}"));
    lab.end()
}

/// Both servers have the files from the start.
pub(super) fn changed_file(bench: &mut Bench<'_>) -> Result<()> {
    let (mut lab, path) = (begin(bench)?, MANY.path());
    let fill = |directories: &str| {
        format!(
            "mkdir -p {path}; cd {path}; for n in $(seq {directories}); do mkdir $n; seq -f $n/%g 100; done | xargs touch"
        )
    };
    for server in [0, 1] {
        lab.until("a server runs", |lab| lab.server(server)?.shell("true").map(Some))?;
        lab.server(server)?.shell(&fill(&(MANY.files / 100).to_string()))?;
    }
    MANY.share(&mut lab)?;
    until(SLOW_MAX, || {
        let is_done = |server| {
            let seen = lab.mesh.status(server).ok().and_then(|mut status| status.own.files.pop_first());
            seen.is_some_and(|(_, seen)| seen.has_all(2) && seen.waiting == 0)
        };
        Ok(is_done(0) && is_done(1))
    })?;
    network::remove_first(&mut lab.mesh, ROUND_TRIP_MS)?;
    let percent = busy_percent(&mut lab, Part::Agent)?;
    let ([here, there], mut number) =
        ([lab.server(0)?.disk().to_owned(), lab.server(1)?.disk().to_owned()], 0);
    let figure = repeat(if bench.column == Column::Now { 9 } else { 3 }, || {
        number += 1;
        let (file, text) = (format!("{}/{number}/1", MANY.name), number.to_string());
        std::fs::write(here.join(&file), &text)?;
        until(SLOW_MAX, || Ok(std::fs::read_to_string(there.join(&file))? == text))
    })?;
    bench.set("a changed file among 200,000, at 20 ms", figure);
    let megabytes = footprint(&mut lab, Part::Agent)?.rss_kib_max / 1_000.0;
    bench.set(
        "the agent with those: share of a core when idle; memory at most",
        format!("{percent:.1} %; {megabytes:.0} MB"),
    );
    lab.server(0)?.shell(&fill("9000 9001"))?;
    let refused = until(SLOW_MAX, || {
        let seen = lab.mesh.status(0)?.own.files.pop_first().and_then(|(_, seen)| seen.problem);
        Ok(seen.is_some_and(|problem| problem.contains("has more than 200000 files")))
    })?;
    bench.set("more files than that are refused after", format!("{refused:.1?}"));
    lab.end()
}

/// The writer stores the time ten times a second.
pub(super) fn sqlite(bench: &mut Bench<'_>) -> Result<()> {
    let (mut lab, path) = (begin(bench)?, format!("{ROOT}/shop/shop.db"));
    let sql = format!("sqlite3 -cmd '.timeout 60000' {path}");
    for server in [0, 1] {
        lab.until("a server runs", |lab| {
            lab.server(server)?.shell(&format!("mkdir -p {ROOT}/shop")).map(Some)
        })?;
    }
    lab.server(0)?.shell(&format!(
        "{sql} 'create table old as select randomblob(1000) from generate_series(1, 1000000); create table times (ms); pragma journal_mode = wal'"
    ))?;
    lab.keep_endpoint_on_first()?;
    lab.share("shop", &path, FilesKind::Sqlite { endpoint: "www".parse()? }, EVERY_MS)?;
    until(SLOW_MAX, || Ok(lab.mesh.status(1)?.own.files.values().any(|seen| seen.files > 0)))?;
    network::remove_first(&mut lab.mesh, ROUND_TRIP_MS)?;
    let now_ms = "cast((julianday() - 2440587.5) * 86400000 as integer)";
    let writes = format!("while sleep 0.1; do echo 'insert into times values ({now_ms});'; done | {sql}");
    let mut writer = lab.server(0)?.command(&writes)?.stderr(Stdio::null()).spawn()?;
    let behind_ms = |lab: &mut DatabaseLab| {
        let ms = lab.server(1)?.shell(&format!("{sql} 'select {now_ms} - max(ms) from times'"))?;
        anyhow::Ok(ms.parse().unwrap_or(u64::MAX))
    };
    // The first copies are whole, and each server makes its spare files. A build that copies only so never catches up.
    let (begun, mut late_at) = (Instant::now(), Instant::now());
    while late_at.elapsed() < CAUGHT_UP_FOR && begun.elapsed() < CATCH_UP_MAX {
        std::thread::sleep(ASK_EVERY);
        if behind_ms(&mut lab)? > 2_000 {
            late_at = Instant::now();
        }
    }
    until(SLOW_MAX, || Ok(behind_ms(&mut lab)? < u64::MAX))?;
    let (begun, before, mut all_ms) = (Instant::now(), footprint(&mut lab, Part::Agent)?, Vec::new());
    while begun.elapsed() < 2 * WATCH {
        all_ms.push(behind_ms(&mut lab)?.into());
        std::thread::sleep(ASK_EVERY);
    }
    let (after, seconds) = (footprint(&mut lab, Part::Agent)?, begun.elapsed().as_secs_f64());
    let figure = median_and_longest(all_ms)?;
    bench.set("SQLite of 1 GB with ten commits a second, at 20 ms: the copy is behind by", figure);
    let (percent, sent) = ((after.cpu_s - before.cpu_s) * 100.0, (after.sent - before.sent) / 1_000.0);
    bench.set(
        "the holder's agent meanwhile: share of a core; sent",
        format!("{:.0} %; {:.0} kB/s", percent / seconds, sent / seconds),
    );
    lab.end()?;
    Ok(writer.wait().map(drop)?)
}

pub(super) fn begin(bench: &Bench<'_>) -> Result<DatabaseLab> {
    DatabaseLab::begin(bench.program, Engine::Postgres, Disks::Shared)
}

/// Of the first server.
pub(super) fn footprint(lab: &mut DatabaseLab, part: Part) -> Result<Footprint> {
    Footprint::of(*lab.server(0)?.pids(part).first().context("it does not run")?)
}

fn busy_percent(lab: &mut DatabaseLab, part: Part) -> Result<f64> {
    let before = footprint(lab, part)?.cpu_s;
    std::thread::sleep(WATCH);
    Ok((footprint(lab, part)?.cpu_s - before) / WATCH.as_secs_f64() * 100.0)
}

/// Returns how long it has waited.
pub(super) fn until(limit: Duration, mut is_done: impl FnMut() -> Result<bool>) -> Result<Duration> {
    let begun = Instant::now();
    while !is_done()? {
        ensure!(begun.elapsed() < limit, "it has not happened within {limit:?}");
        std::thread::sleep(Duration::from_millis(20));
    }
    Ok(begun.elapsed())
}
