//! What a change of a mirror costs at 20 ms, beside rsync.

use std::time::Duration;

use anyhow::{Result, ensure};
use stead_lab::lab::database::first_copy::Uploads;
use stead_lab::lab::database::{DatabaseLab, Part};

use super::files::{ROUND_TRIP_MS, SLOW_MAX, begin, footprint, until};
use super::{Bench, network, repeat};

const LOG: Uploads = Uploads { name: "log", files: 1, file_bytes: 1_000_000_000, is_mirror: true };
const MANY: Uploads = Uploads { name: "many", files: 100_000, file_bytes: 1_000, is_mirror: true };
/// The holder rests after a snapshot, four times as long as that has taken.
const BETWEEN_LINES: Duration = Duration::from_secs(8);
/// With these, rsync copies what a mirror does, and writes only the changes.
const LIKE_MIRROR: &str = "--hard-links --acls --xattrs --delete --inplace";

pub(super) fn appended_line(bench: &mut Bench<'_>) -> Result<()> {
    let mut lab = with_copies(bench, LOG)?;
    let (copy, mut bytes_max) = (lab.server(1)?.disk().join("log/1/aa"), 0.0_f64);
    let figure = repeat(5, || {
        std::thread::sleep(BETWEEN_LINES);
        let (before, length) = (sent_bytes(&mut lab)?, copy.metadata()?.len());
        lab.server(0)?.shell(&format!("echo line >> {}/1/aa", LOG.path()))?;
        let took = until(SLOW_MAX, || Ok(copy.metadata().is_ok_and(|found| found.len() > length)))?;
        bytes_max = bytes_max.max(sent_bytes(&mut lab)? - before);
        Ok(took)
    })?;
    ensure!(LOG.checksum(&mut lab, 0)? == LOG.checksum(&mut lab, 1)?, "the copy differs");
    let row = "a line that is appended to 1 GB in a mirror; all that the holder sends meanwhile, at most";
    bench.set(row, format!("{figure}; {:.0} kB", bytes_max / 1_000.0));
    bench.set_rival(row, || by_rsync(&mut lab, LOG))?;
    lab.end()
}

pub(super) fn rename(bench: &mut Bench<'_>) -> Result<()> {
    let (mut lab, path) = (with_copies(bench, MANY)?, MANY.path());
    bench.set_rival("finding no change among 100,000 files", || by_rsync(&mut lab, MANY))?;

    let (before, entries) = (sent_bytes(&mut lab)?, MANY.arrived(&lab)?.files);
    lab.server(0)?.shell(&format!("cd {path}; mkdir moved; mv [0-9]* moved; touch done"))?;
    let took = until(SLOW_MAX, || Ok(MANY.arrived(&lab)?.files == entries + 2))?;
    let (row, sent) = ("a rename of those in a mirror; sent", sent_bytes(&mut lab)? - before);
    ensure!(MANY.checksum(&mut lab, 0)? == MANY.checksum(&mut lab, 1)?, "the copy differs");
    bench.set(row, format!("{took:.1?}; {:.0} MB", sent / 1e6));
    bench.set_rival(row, || by_rsync(&mut lab, MANY))?;

    // Hard links are quicker to make than files.
    lab.server(0)?.shell(&format!(
        "cd {path}; mkdir ../more; for n in $(seq 9); do cp -al moved ../more/$n; done; mv ../more ."
    ))?;
    let refused = until(SLOW_MAX, || {
        let problem = lab.mesh.status(0)?.own.files.pop_first().and_then(|(_, seen)| seen.problem);
        Ok(problem.is_some_and(|problem| problem.contains("has more than 200000 files")))
    })?;
    bench.set("a million files in a mirror are refused after", format!("{refused:.1?}"));
    lab.end()
}

/// b has a copy by stead, and one by rsync.
fn with_copies(bench: &Bench<'_>, uploads: Uploads) -> Result<DatabaseLab> {
    let mut lab = begin(bench)?;
    uploads.make(&mut lab)?;
    uploads.share(&mut lab)?;
    until(SLOW_MAX, || Ok(uploads.is_complete(&uploads.arrived(&lab)?)))?;
    lab.allow_ssh()?;
    uploads.copy_by_rsync(&mut lab, "")?;
    network::remove_first(&mut lab.mesh, ROUND_TRIP_MS)?;
    Ok(lab)
}

fn by_rsync(lab: &mut DatabaseLab, uploads: Uploads) -> Result<String> {
    Ok(format!("rsync over ssh: {:.1?}", uploads.copy_by_rsync(lab, LIKE_MIRROR)?))
}

fn sent_bytes(lab: &mut DatabaseLab) -> Result<f64> {
    Ok(footprint(lab, Part::Agent)?.sent)
}
