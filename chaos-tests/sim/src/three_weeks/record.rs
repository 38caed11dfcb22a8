//! A file of whole runs, so that a command of several hours can be interrupted. Each line is one seed, as JSON.
//!
//! A whole run is stored with the coarse run of its seed. If that ends differently today, the code has changed, and the whole run
//! is outdated. A change that only whole runs notice is not detected: delete the file then.

use super::outcome::Outcome;
use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::{fs, io};

#[derive(Debug)]
pub struct Record {
    path: PathBuf,
    seeds: BTreeMap<u64, Line>,
}

#[derive(Debug, Serialize, Deserialize)]
struct Line {
    whole: Outcome,
    coarse: Outcome,
}

impl Record {
    /// Creates the file if it is missing.
    ///
    /// # Errors
    /// If it cannot be read or created, or a line is not a seed.
    pub fn open(path: &Path) -> anyhow::Result<Self> {
        let text = fs::OpenOptions::new()
            .read(true)
            .append(true)
            .create(true)
            .open(path)
            .and_then(io::read_to_string);
        let text = text.with_context(|| format!("cannot open {}", path.display()))?;
        let mut seeds = BTreeMap::new();
        for (number, line) in (1..).zip(text.lines()).filter(|(_, line)| !line.trim().is_empty()) {
            let line: Line = serde_json::from_str(line)
                .with_context(|| format!("line {number} of {} is not a recorded seed", path.display()))?;
            seeds.insert(line.whole.seed, line);
        }
        Ok(Self { path: path.into(), seeds })
    }

    /// The whole run that was recorded with this coarse one.
    #[must_use]
    pub fn whole(&self, coarse: &Outcome) -> Option<Outcome> {
        self.seeds.get(&coarse.seed).filter(|line| line.coarse == *coarse).map(|line| line.whole.clone())
    }

    /// # Errors
    /// If the file cannot be replaced.
    pub fn add(&mut self, whole: Outcome, coarse: Outcome) -> anyhow::Result<()> {
        self.seeds.insert(whole.seed, Line { whole, coarse });
        let lines = self.seeds.values().map(|line| Ok(serde_json::to_string(line)? + "\n"));
        let (text, partial) =
            (lines.collect::<anyhow::Result<String>>()?, self.path.with_added_extension("new"));
        let written = fs::write(&partial, text).and_then(|()| fs::rename(&partial, &self.path));
        written.with_context(|| format!("cannot write {}", self.path.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::three_weeks::Pace;

    #[test]
    fn a_whole_run_counts_until_its_coarse_run_changes() -> anyhow::Result<()> {
        let directory = tempfile::tempdir()?;
        let path = directory.path().join("seeds.jsonl");
        let (whole, coarse) = (Outcome::begin(7, Pace::Whole), Outcome::begin(7, Pace::Coarse));
        Record::open(&path)?.add(whole.clone(), coarse.clone())?;

        let record = Record::open(&path)?;
        assert_eq!(record.whole(&coarse), Some(whole));
        assert_eq!(record.whole(&Outcome { writes: 1, ..coarse.clone() }), None);
        assert_eq!(record.whole(&Outcome { seed: 8, ..coarse }), None);
        Ok(())
    }
}
