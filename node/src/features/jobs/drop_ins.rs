//! Keeps the units of jobs from starting without the guard: at boot, by a package, or by hand. Keeps systemd from killing a store
//! while it saves.
//!
//! The drop-ins lie where `systemctl set-property` puts its own, so no file of the operator changes.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use super::programs::{self, Programs};

const DIRECTORY: &str = "/etc/systemd/system.control";
const OF_JOB: DropIn = DropIn {
    file: "stead.conf",
    head: "# By stead: this unit runs only on the holder. Without stead, delete this file.\n[Unit]\nConditionPathExists=",
};
/// Of all drop-ins, the last by name sets the timeout.
const OF_STORE: DropIn = DropIn {
    file: "zz-stead.conf",
    head: "# By stead: this unit gets the time that it needs to save. Without stead, delete this file.\n[Service]\nTimeoutStopSec=infinity\n# It runs with ",
};
/// Gets pairs of a file and its text, and deletes a file without one. `systemd-run` reads `$$` as `$`.
const WRITE: &str = r#"while [ $$# != 0 ]; do
    if [ -n "$$2" ]; then mkdir -p "$$(dirname "$$1")" && printf '%s\n' "$$2" > "$$1" && sync "$$1"; else rm -f "$$1"; fi || exit
    shift 2
done; systemctl daemon-reload"#;

struct DropIn {
    file: &'static str,
    /// The path of the guard's marker follows it.
    head: &'static str,
}

/// The text of each drop-in that these jobs need.
pub(super) fn of(programs: &Programs, marker: &Path) -> BTreeMap<PathBuf, String> {
    let mut all = BTreeMap::new();
    for unit in programs.all_units() {
        let needed: &[DropIn] = if programs.is_store(unit) { &[OF_JOB, OF_STORE] } else { &[OF_JOB] };
        for DropIn { file, head } in needed {
            let path = Path::new(DIRECTORY).join(format!("{unit}.d")).join(file);
            all.insert(path, format!("{head}{}", marker.display()));
        }
    }
    all
}

/// Afterwards, there are exactly these drop-ins. Those of an agent with another `root` stay.
pub(super) async fn keep(root: &Path, wanted: BTreeMap<PathBuf, String>) -> io::Result<()> {
    let mut changes = wanted;
    for unit in fs::read_dir(DIRECTORY).into_iter().flatten().flatten() {
        for DropIn { file, head } in [OF_JOB, OF_STORE] {
            let path = unit.path().join(file);
            let text = fs::read_to_string(&path).unwrap_or_default();
            if !text.starts_with(&format!("{head}{}/", root.display())) {
                continue;
            }
            if changes.entry(path.clone()).or_default() == text.trim_end() {
                changes.remove(&path);
            }
        }
    }
    if changes.is_empty() {
        return Ok(());
    }
    // The agent's own sandbox cannot write there.
    let pairs = changes.iter().flat_map(|(path, text)| [path.to_str().unwrap_or_default(), text.as_str()]);
    let words = ["--wait", "--quiet", "--collect", "/bin/sh", "-c", WRITE, "sh"];
    programs::run("systemd-run", words.into_iter().chain(pairs).collect::<Vec<_>>()).await.map(drop)
}
