//! `chaos-tests/ledger.csv` has one row per search, so that `docs/testing.md` can state totals.
//!
//! Columns: commit (`+` marks uncommitted changes), lane (the search), seeds, cluster-hours (virtual time,
//! summed over all meshes), faults by kind, violations.

use serde::Serialize;
use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::{self, Write as _};
use std::path::Path;
use std::process::Command;

/// The first line of the file.
pub const HEADER: &str = "commit,lane,seeds,cluster-hours,faults,violations";

/// One run of a search.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Row {
    /// The name of the search.
    pub lane: String,
    /// The number of simulated meshes.
    pub seeds: u64,
    /// Total virtual time.
    pub cluster_hours: f64,
    /// Counts by kind.
    pub faults: BTreeMap<String, u64>,
    /// Failed runs.
    pub violations: u64,
}

impl Row {
    /// Appends the row to `file`, with the current commit.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn enter(&self, file: &Path) -> io::Result<()> {
        let git = |arguments: &[&str]| {
            let output = Command::new("git").args(arguments).output().ok()?;
            Some(String::from_utf8_lossy(&output.stdout).trim().to_owned())
        };
        let commit = git(&["rev-parse", "--short=12", "HEAD"]).unwrap_or_else(|| "unknown".into());
        // The records of other runs change nothing that is tested.
        let changes = git(&["status", "--porcelain", "--", ":/", ":/!chaos-tests/*.csv"]).unwrap_or_default();
        let changed = if changes.is_empty() { "" } else { "+" };
        let is_new = !file.exists();
        let mut ledger = OpenOptions::new().create(true).append(true).open(file)?;
        if is_new {
            writeln!(ledger, "{HEADER}")?;
        }
        let Self { lane, seeds, cluster_hours, violations, .. } = self;
        let faults: Vec<String> =
            self.faults.iter().map(|(kind, count)| format!("{kind}: {count}")).collect();
        // Replace commas in fault names, which would break the CSV.
        let faults = faults.join("; ").replace(',', " and");
        writeln!(ledger, "{commit}{changed},{lane},{seeds},{cluster_hours:.1},{faults},{violations}")
    }
}

/// Seeds, cluster-hours and violations by lane.
///
/// # Errors
/// If the file cannot be read or a row is invalid.
pub fn sums(file: &Path) -> io::Result<BTreeMap<String, Row>> {
    let text = fs::read_to_string(file)?;
    let mut sums: BTreeMap<String, Row> = BTreeMap::new();
    for line in text.lines().skip(1) {
        let no_row = || io::Error::new(io::ErrorKind::InvalidData, format!("invalid ledger row: {line}"));
        let [_, lane, seeds, hours, _, violations] = *line.split(',').collect::<Vec<_>>().as_slice() else {
            return Err(no_row());
        };
        let sum = sums.entry(lane.to_owned()).or_insert_with(|| Row { lane: lane.into(), ..Row::default() });
        sum.seeds += seeds.parse::<u64>().map_err(|_| no_row())?;
        sum.cluster_hours += hours.parse::<f64>().map_err(|_| no_row())?;
        sum.violations += violations.parse::<u64>().map_err(|_| no_row())?;
    }
    Ok(sums)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rows_are_summed_by_lane() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("ledger.csv");
        let faults =
            BTreeMap::from([("cut: some links, one way".to_owned(), 3), ("power lost".to_owned(), 1)]);
        let row = Row { lane: "mesh".into(), seeds: 2, cluster_hours: 1.5, faults, violations: 1 };
        row.enter(&file).expect("it is written");
        row.enter(&file).expect("it is written");
        Row { lane: "lease".into(), ..row.clone() }.enter(&file).expect("it is written");
        let sums = sums(&file).expect("it is readable");
        let mesh = sums.get("mesh").expect("there are two");
        assert_eq!((mesh.seeds, mesh.violations, mesh.cluster_hours), (4, 2, 3.0));
        assert_eq!(sums.len(), 2);
    }
}
