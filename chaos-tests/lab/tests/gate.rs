//! How `.ci/release` runs its parts and keeps its record, tried in a repository whose parts only note that they have run.
#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::fs;
use std::process::{Command, Output};

use stead_test_attribute::needs;
use tempfile::TempDir;

/// A part fails at its first command if `target` has a file with its name and `.fails`. With `target/meet`, the parts `two-a` and
/// `two-b` may run side by side, and each ends only once the other has begun.
const TIER: &str = r#"
set -euo pipefail
minutes_max=1
source .ci/steps.sh
source .ci/gate.sh
parts=(one two-a two-b)
mostly_waits() { [[ $1 == two-* && -e target/meet ]]; }
run_part() {
    echo "$1" >> target/ran
    if mostly_waits "$1"; then
        bounded sh -c 'until grep two-a target/ran && grep two-b target/ran; do sleep 0.05; done'
    fi
    test ! -e "target/$1.fails"
    test ! -e "target/$1.edits" || echo edited >> .gitignore
}
choose_parts "$@"
run_pending_parts"#;

struct Repository(TempDir);

impl Repository {
    fn new() -> Self {
        let repository = Self(tempfile::tempdir().unwrap());
        let scripts = stead_run::repository().join(".ci");
        repository.shell(&format!(
            "cp -r '{}' .; mkdir target; echo /target > .gitignore; git init",
            scripts.display()
        ));
        repository.commit();
        repository
    }

    fn commit(&self) {
        self.shell(
            "git add .; git -c user.name=test -c user.email=test@example.org commit --allow-empty -m test",
        );
    }

    fn bash(&self, arguments: &[&str]) -> Output {
        let mut bash = Command::new("bash");
        bash.env_clear().env("PATH", std::env::var_os("PATH").unwrap());
        bash.args(arguments).current_dir(self.0.path()).output().unwrap()
    }

    fn shell(&self, script: &str) -> String {
        let output = self.bash(&["-ec", script]);
        assert!(output.status.success(), "{script}: {output:?}");
        String::from_utf8(output.stdout).unwrap().trim().into()
    }

    /// The exit code, and the parts that have run.
    fn gate(&self, names: &[&str]) -> (i32, String) {
        fs::write(self.0.path().join("target/ran"), "").unwrap();
        let output = self.bash(&[&["-c", TIER, "release"], names].concat());
        (output.status.code().unwrap(), self.shell("xargs < target/ran"))
    }
}

#[needs("git")]
#[test]
fn the_gate_goes_on_after_a_failed_part_and_later_repeats_only_that() {
    let repository = Repository::new();
    repository.shell("touch target/two-a.fails");
    assert_eq!(repository.gate(&[]), (1, "one two-a two-b".into()));
    repository.shell("rm target/two-a.fails");
    assert_eq!(repository.gate(&[]), (0, "two-a".into()));
    assert_eq!(repository.gate(&[]), (0, String::new()));

    let row =
        format!("^{},([a-z-]+),([a-z]+),[0-9]+,[0-9-]+T[0-9:]+Z$", repository.shell("git rev-parse HEAD"));
    let results = repository.shell(&format!(r"sed -nE 's/{row}/\1 \2/p' chaos-tests/gate.csv"));
    assert_eq!(results, "one passed\ntwo-a failed\ntwo-b passed\ntwo-a passed");
}

#[needs("git")]
#[test]
fn parts_that_mostly_wait_run_side_by_side_and_each_has_its_own_result() {
    let repository = Repository::new();
    repository.shell("touch target/meet target/two-b.fails");
    assert_eq!(repository.gate(&[]).0, 1);
    repository.shell("rm target/meet target/two-b.fails");
    assert_eq!(repository.gate(&[]), (0, "two-b".into()));
}

#[needs("git")]
#[test]
fn a_pass_counts_only_for_its_commit_and_for_those_of_the_record() {
    let repository = Repository::new();
    repository.gate(&["one"]);
    repository.commit();
    assert_eq!(repository.gate(&["one"]), (0, String::new()));
    repository.shell("touch new-file");
    repository.commit();
    assert_eq!(repository.gate(&["one"]), (0, "one".into()));
}

#[needs("git")]
#[test]
fn with_uncommitted_changes_nothing_is_skipped_and_no_pass_counts() {
    let repository = Repository::new();
    repository.gate(&["one"]);
    repository.shell("touch new-file");
    for _ in 0..2 {
        assert_eq!(repository.gate(&[]), (0, "one two-a two-b".into()));
    }
    repository.shell("rm new-file");
    assert_eq!(repository.gate(&[]), (0, "two-a two-b".into()));
}

#[needs("git")]
#[test]
fn a_pass_does_not_count_if_the_tree_has_changed_meanwhile() {
    let repository = Repository::new();
    repository.shell("touch target/one.edits");
    repository.gate(&["one"]);
    repository.shell("rm target/one.edits; git checkout .gitignore");
    assert_eq!(repository.gate(&["one"]), (0, "one".into()));
}

#[needs("git")]
#[test]
fn a_name_stands_for_all_parts_that_begin_with_it_and_a_wrong_one_runs_nothing() {
    let repository = Repository::new();
    assert_eq!(repository.gate(&["one", "tw"]), (2, String::new()));
    assert_eq!(repository.gate(&["two"]), (0, "two-a two-b".into()));
}

#[test]
fn the_upgrade_starts_from_the_release_that_the_changelog_names_last() {
    let mut bash = Command::new("bash");
    bash.args(["-ec", "source .ci/gate.sh; last_release"]).current_dir(stead_run::repository());
    let commit = String::from_utf8(bash.output().unwrap().stdout).unwrap();
    let changelog = fs::read_to_string(stead_run::repository().join("CHANGELOG.md")).unwrap();
    let mut sections = changelog.split("\n## ").skip(1);
    let newest = sections.find(|section| !section.starts_with("[Unreleased]")).unwrap();
    assert!(
        newest.contains(&format!("\nCommit `{}`", commit.trim())),
        "{commit:?} is not its commit: {newest:.80}"
    );
}
