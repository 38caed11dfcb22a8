//! `[integrity]`: changes to the list of files that every server watches.

use crate::limits::{INTEGRITY_PATHS_MAX, TEXT_BYTES_MAX};
use alloc::{format, string::String, vec::Vec};
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IntegrityPolicy {
    pub enabled: bool,
    /// Further files and directories.
    pub watch: Vec<String>,
    /// Files and directories. A `*` at the end stands for any text.
    pub ignore: Vec<String>,
}

impl Default for IntegrityPolicy {
    fn default() -> Self {
        Self { enabled: true, watch: Vec::new(), ignore: Vec::new() }
    }
}

impl IntegrityPolicy {
    /// Whether an item of a baseline is ignored. The name of a key begins with its file's, and a space.
    #[must_use]
    pub fn ignores(&self, name: &str) -> bool {
        self.ignore.iter().any(|pattern| match pattern.strip_suffix('*') {
            Some(start) => name.starts_with(start),
            None => {
                name.strip_prefix(pattern).is_some_and(|rest| rest.is_empty() || rest.starts_with(['/', ' ']))
            }
        })
    }

    pub(crate) fn check(&self, report_error: &mut impl FnMut(String, String)) {
        for (key, paths, wildcard) in [("watch", &self.watch, ""), ("ignore", &self.ignore, "*")] {
            let mut report_error = |text| report_error(format!("integrity.{key}"), text);
            if paths.len() > INTEGRITY_PATHS_MAX {
                report_error(format!("write at most {INTEGRITY_PATHS_MAX} paths"));
            }
            for path in paths.iter().filter(|path| !is_path(path.strip_suffix(wildcard).unwrap_or(path))) {
                let rule = if wildcard.is_empty() { "without `*`" } else { "with `*` only at its end" };
                report_error(format!("{path:?}: write an absolute path such as \"/etc/nginx\", {rule}"));
            }
        }
    }
}

fn is_path(text: &str) -> bool {
    text.starts_with('/')
        && (2..=TEXT_BYTES_MAX).contains(&text.len())
        && !text.contains(|c: char| c == '*' || c.is_control())
        && !text.split('/').any(|part| part == "..")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_covers_a_file_its_keys_and_a_directory_but_no_longer_name() {
        let ignore = ["/etc/cron.d", "/root/keys", "/etc/init.d/app-*"].map(String::from).into();
        let policy = IntegrityPolicy { ignore, ..IntegrityPolicy::default() };
        for name in ["/etc/cron.d/job", "/root/keys", "/root/keys key SHA256:a", "/etc/init.d/app-7"] {
            assert!(policy.ignores(name), "{name}");
        }
        for name in ["/etc/cron.daily/job", "/root/keys2", "/etc/init.d/apparmor"] {
            assert!(!policy.ignores(name), "{name}");
        }
    }
}
