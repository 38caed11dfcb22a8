//! The binary itself: exit codes, what goes to which stream, and that bad input changes nothing.
//!
//! Needs neither root nor a network: nothing here reaches a mesh.

use rustix::process::{Pid, Signal, kill_process};
use std::fs;
use std::io::{BufRead as _, BufReader};
use std::path::Path;
use std::process::{Child, Command, Output, Stdio};

use stead::site_file::SiteFile;
use stead_proto::site::Driver;

const BROKEN: &str = "[service.web]\nchekc = { tcp = 1 }\n\n[endpoint.www]\naddress = \"x\"\nports = [80]\nservices = [\"wbe\"]\n";

fn stead(directory: &Path, arguments: &[&str]) -> Output {
    let mut command = Command::new(env!("CARGO_BIN_EXE_stead"));
    command.current_dir(directory).args(arguments).env_clear();
    command.env("HOME", directory).output().expect("the binary runs")
}

fn out(output: &Output) -> String {
    String::from_utf8_lossy(&output.stdout).into_owned()
}

fn err(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn help_is_no_failure_and_a_wrong_word_is_bad_usage() {
    let here = tempfile::tempdir().unwrap();
    let help = stead(here.path(), &["--help"]);
    assert_eq!(help.status.code(), Some(0));
    insta::assert_snapshot!(out(&help).rsplit("\n\n").next().unwrap());
    let wrong = stead(here.path(), &["staus"]);
    assert_eq!(wrong.status.code(), Some(2));
    assert!(err(&wrong).contains("status"), "the nearest command: {}", err(&wrong));
}

#[test]
fn all_errors_of_a_site_are_reported_without_a_mesh() {
    let here = tempfile::tempdir().unwrap();
    fs::write(here.path().join("site.toml"), BROKEN).unwrap();
    let told = stead(here.path(), &["apply", "site.toml"]);
    assert_eq!(told.status.code(), Some(2));
    insta::assert_snapshot!(err(&told));
}

#[test]
fn every_example_site_passes_the_check_without_a_mesh() {
    let here = tempfile::tempdir().unwrap();
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../deploy/examples");
    let files: Vec<_> = fs::read_dir(examples).unwrap().map(|entry| entry.unwrap().path()).collect();
    assert!(files.len() >= 4, "{files:?}");
    for file in files {
        let site = SiteFile::load(&file).unwrap().site;
        if site.endpoints.values().any(|spec| matches!(spec.driver, Driver::Dns(_))) {
            // The command would query the real name servers of the domain.
            continue;
        }
        let told = stead(here.path(), &["apply", file.to_str().unwrap(), "--check"]);
        assert_eq!(told.status.code(), Some(0), "{}", err(&told));
        insta::allow_duplicates! {
            insta::assert_snapshot!(out(&told).split('.').next().unwrap(), @"The file is valid");
        }
    }
}

#[test]
fn failures_are_json_too() {
    let here = tempfile::tempdir().unwrap();
    fs::write(here.path().join("site.toml"), BROKEN).unwrap();
    for (arguments, problems) in [(&["apply", "site.toml", "--json"][..], 4), (&["staus", "--json"][..], 0)] {
        let told = stead(here.path(), arguments);
        let json: serde_json::Value = serde_json::from_slice(&told.stdout).unwrap();
        assert_eq!(told.status.code(), Some(2));
        assert_eq!((&json["kind"], &json["exit_code"]), (&"error".into(), &2.into()));
        assert_eq!(json["problems"].as_array().unwrap().len(), problems);
    }
}

#[test]
fn init_writes_valid_files_and_never_overwrites_them() {
    let here = tempfile::tempdir().unwrap();
    let init = ["init", "--node", "a=127.0.0.1", "--witness", "w=127.0.0.2", "--uplink", "lo", "out"];
    let made = stead(here.path(), &init);
    assert_eq!(made.status.code(), Some(0), "{}", err(&made));
    assert!(out(&made).contains("stead --context out/operator/mesh.toml status"));
    let check = stead(here.path(), &["agent", "--config", "out/a/agent.toml", "--check"]);
    assert_eq!(check.status.code(), Some(0), "{}", err(&check));
    let key = fs::read(here.path().join("out/a/node.key")).unwrap();
    let again = stead(here.path(), &init);
    assert_eq!(again.status.code(), Some(2));
    insta::assert_snapshot!(err(&again));
    assert_eq!(fs::read(here.path().join("out/a/node.key")).unwrap(), key);
}

#[test]
fn every_operator_gets_a_key_and_one_of_them_is_an_admin() {
    let here = tempfile::tempdir().unwrap();
    let init = |rest: &[&str]| {
        stead(here.path(), &[&["init", "--node", "a=127.0.0.1", "--uplink", "lo"], rest].concat())
    };
    let none = init(&["--operator", "bob=viewer", "out"]);
    assert_eq!(none.status.code(), Some(2));
    insta::assert_snapshot!(err(&none));
    assert!(init(&["--operator", "ann", "--operator", "bob=viewer", "out"]).status.success());
    for directory in ["operator", "operator-bob"] {
        assert!(here.path().join("out").join(directory).join("operator.key").is_file(), "{directory}");
    }
}

#[test]
fn a_mesh_that_does_not_answer_has_no_quorum() {
    let here = tempfile::tempdir().unwrap();
    // Nothing listens on the discard port.
    assert!(
        stead(here.path(), &["init", "--node", "a=127.0.0.1:9", "--uplink", "lo", "out"]).status.success()
    );
    let ask = |command: &str| {
        stead(here.path(), &[command, "--context", "out/operator/mesh.toml", "--timeout", "300ms"])
    };
    let status = ask("status");
    assert_eq!(status.status.code(), Some(3), "{}", err(&status));
    assert!(out(&status).starts_with("mesh no quorum"), "{}", out(&status));
    assert_eq!(ask("nodes").status.code(), Some(3));
    assert_eq!(ask("syn").status.code(), Some(3));
    let doctor = ask("doctor");
    assert_eq!(doctor.status.code(), Some(3), "{}", err(&doctor));
    assert!(out(&doctor).contains("\na (silent)\n"), "the silent node is listed: {}", out(&doctor));
}

#[test]
fn an_invalid_context_is_reported_with_its_file() {
    let here = tempfile::tempdir().unwrap();
    fs::write(here.path().join("other.toml"), "").unwrap();
    let named = stead(here.path(), &["status", "--context", "other.toml"]);
    assert_eq!(named.status.code(), Some(2));
    insta::assert_snapshot!(err(&named));
}

#[test]
fn admission_says_what_it_needs_and_makes_nothing_without_a_mesh() {
    let here = tempfile::tempdir().unwrap();
    // Nothing listens on the discard port.
    let init = stead(here.path(), &["init", "--node", "a=127.0.0.1:9", "--uplink", "lo", "out"]);
    assert!(init.status.success(), "{}", err(&init));
    let ask = |arguments: &[&str]| {
        let mesh = ["--context", "out/operator/mesh.toml", "--timeout", "300ms"];
        stead(here.path(), &[arguments, &mesh[..]].concat())
    };
    let neither = ask(&["admit", "d=127.0.0.4"]);
    assert_eq!(neither.status.code(), Some(2));
    assert!(err(&neither).contains("--out"), "{}", err(&neither));
    for command in
        [&["admit", "d=127.0.0.4", "--out", "d"][..], &["remove", "a", "--yes"], &["role", "a", "learner"]]
    {
        let told = ask(command);
        assert_eq!(told.status.code(), Some(3), "{command:?}: {}", err(&told));
    }
    assert!(!here.path().join("d").exists(), "no key is created before the mesh answers");
}

#[test]
fn completions_and_manual_pages_come_from_the_arguments() {
    let here = tempfile::tempdir().unwrap();
    for shell in ["bash", "zsh", "fish"] {
        assert!(out(&stead(here.path(), &["completions", shell])).contains("undrain"), "{shell}");
        assert!(out(&stead(here.path(), &["completions", shell])).contains("doctor"), "{shell}");
    }
    assert!(stead(here.path(), &["man", "pages"]).status.success());
    let page = |name: &str| fs::read_to_string(here.path().join("pages").join(name)).unwrap();
    let help = out(&stead(here.path(), &["--help"]));
    let exit_codes = help.lines().last().unwrap();
    assert!(page("stead.1").contains(exit_codes), "{exit_codes}");
    assert!(page("stead-site-rollback.1").contains("earlier version"));
    assert!(page("stead-doctor.1").contains("stead doctor"));
    assert!(page("stead-syn.1").contains("watch"));
}

#[test]
fn an_agent_that_fails_again_and_again_waits_before_it_ends_and_a_signal_ends_the_wait() {
    let here = tempfile::tempdir().unwrap();
    fs::write(here.path().join("agent.toml"), "nmae = 'a'\n").unwrap();
    let start = || {
        let mut command = Command::new(env!("CARGO_BIN_EXE_stead"));
        command.args(["agent", "--config", "agent.toml"]).current_dir(here.path());
        command.env("RUNTIME_DIRECTORY", here.path()).stderr(Stdio::piped()).spawn().unwrap()
    };
    let ended = |child: Child| child.wait_with_output().unwrap();
    let first = ended(start());
    assert_eq!(first.status.code(), Some(2));
    let second = ended(start());
    insta::assert_snapshot!(err(&second).strip_prefix(&err(&first)).unwrap());
    fs::write(here.path().join("next-wait"), "60").unwrap();
    let mut third = start();
    let mut says = BufReader::new(third.stderr.take().unwrap()).lines().map_while(Result::ok);
    assert!(says.any(|line| line.contains(" 60 s")));
    let pid = i32::try_from(third.id()).unwrap();
    kill_process(Pid::from_raw(pid).unwrap(), Signal::TERM).unwrap();
    assert_eq!(ended(third).status.code(), Some(2));
}
