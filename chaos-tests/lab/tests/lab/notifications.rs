//! Notifications to a real HTTP server and a real mail server, while leaders fail.
//!
//! Needs root. Each test starts its own mesh in network namespaces.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, clippy::panic, reason = "a test fails by panicking")]

pub(crate) mod recipients;

use std::collections::BTreeSet;
use std::time::Duration;

use recipients::{HOOK_PORT, MAIL_PORT, Received, Recipients, times};
use serde_json::Value;
use stead_deploy::lab::LabHost;
use stead_lab::bad_input::TestMesh;
use stead_test_attribute::needs;
use stead_tidy as documents;

/// The binary for every node and for the operator.
const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
/// Covers a leader election, the notification delay, and the first retry.
const DELIVERED_WITHIN: Duration = Duration::from_secs(30);

/// A mesh of three, an HTTP server and a mail server.
fn scene(mode: &str) -> (TestMesh, Recipients) {
    let mut scene = TestMesh::raise(STEAD, 3, &[]).unwrap();
    let recipients = Recipients::start(&mut scene, mode);
    (scene, recipients)
}

/// Adds recipients to the site. `{ip}` is replaced by the address of the two servers.
#[track_caller]
fn name_recipients(scene: &TestMesh, toml: &str) {
    let ip = scene.stage.lab.ip4(LabHost::Visitor).to_string();
    let added = toml.replace("{ip}", &ip);
    scene.apply(|text| format!("{text}\n{added}")).unwrap_or_else(|error| panic!("{error:#}"));
}

fn hook_and_mail() -> String {
    format!(
        "[notify.hook]\nwebhook = \"http://{{ip}}:{HOOK_PORT}/a-topic-that-nobody-guesses\"\nstyle = \"ntfy\"\n\
         [notify.mail]\nmail = [\"gone@example.org\", \"me@example.org\"]\n\
         from = \"stead@example.org\"\nserver = \"{{ip}}:{MAIL_PORT}\"\nsecurity = \"none\"\n"
    )
}

/// Runs `stead notify` and returns its exit code and JSON.
#[track_caller]
fn notify(scene: &TestMesh, arguments: &[&str]) -> (Option<i32>, Value) {
    let told = scene.ask(&[&["notify", "--json"], arguments].concat()).unwrap().told().unwrap();
    let json = told.text.find('{').map(|at| &told.text[at..]).unwrap_or_default();
    let json = serde_json::from_str::<Value>(json).unwrap_or_else(|error| panic!("{error}: {told:?}"));
    (told.code, json)
}

fn of<'v>(all: &'v Value, name: &str) -> &'v Value {
    let named = |one: &&Value| one["name"] == name;
    all["recipients"].as_array().unwrap().iter().find(named).unwrap_or_else(|| panic!("no {name}: {all}"))
}

#[track_caller]
fn until<T>(scene: &mut TestMesh, what: &str, mut look: impl FnMut() -> Option<T>) -> T {
    scene.stage.until(what, DELIVERED_WITHIN, |_| look()).unwrap_or_else(|error| panic!("{error:#}"))
}

fn trials(all: &[Received]) -> usize {
    all.iter().filter(|got| got.title.contains("a test")).count()
}

/// The event lines of a notification.
fn lines(got: &Received) -> impl Iterator<Item = &str> {
    got.text.lines().filter(|line| line.starts_with("- "))
}

/// The numbers of the incidents that a notification lists.
fn incidents(got: &Received) -> impl Iterator<Item = &str> {
    got.text.lines().filter_map(|line| line.rsplit_once("(incident ")?.1.strip_suffix(')'))
}

/// The event lines that were sent more than once.
fn twice(all: &[Received]) -> BTreeSet<&str> {
    let mut said = BTreeSet::new();
    all.iter().flat_map(lines).filter(|line| !said.insert(*line)).collect()
}

/// Kills the leader's agent and returns its index.
fn kill_leader(scene: &mut TestMesh) -> usize {
    let leader = scene.stage.until("a leader", DELIVERED_WITHIN, |stage| stage.leader()).unwrap();
    scene.stage.kill_agent(leader).unwrap();
    leader
}

#[needs(root, "aiosmtpd")]
#[test]
fn after_a_leader_crash_a_notification_is_delivered_once_or_twice() {
    let (mut scene, recipients) = scene("ok");
    name_recipients(&scene, &hook_and_mail());
    let (code, tried) = notify(&scene, &["--test"]);
    assert_eq!(code, Some(0), "{tried:#}\n{}", scene.stage.logs());
    assert_eq!(
        (of(&tried, "hook")["state"].as_str(), of(&tried, "mail")["state"].as_str()),
        (Some("told"), Some("told"))
    );
    assert_eq!((trials(&recipients.hooked()), trials(&recipients.mailed())), (1, 1));

    // The leader sends a notification and dies before it gets the response.
    recipients.answer("hold");
    let before = recipients.hooked().len();
    let holder = scene.stage.until("a holder", DELIVERED_WITHIN, |stage| stage.holder()).unwrap();
    scene.stage.kill_site(holder).unwrap();
    until(&mut scene, "a notice is under way", || (recipients.hooked().len() > before).then_some(()));
    let first = recipients.hooked()[before].clone();
    let dead = kill_leader(&mut scene);
    until(&mut scene, "the next leader tells it", || (recipients.hooked().len() > before + 1).then_some(()));
    recipients.answer("ok");
    let lost = |got: &Received| got.title.contains("lost") || got.text.contains("lost");
    until(&mut scene, "the dead leader is told of", || recipients.hooked().iter().any(lost).then_some(()));
    until(&mut scene, "by mail too", || recipients.mailed().iter().any(lost).then_some(()));
    let (hooked, mailed) = (recipients.hooked(), recipients.mailed());
    println!("{hooked:#?}");
    for times in [times(&hooked), times(&mailed)] {
        assert!(times.values().all(|count| *count <= 2), "{times:?}");
    }
    // Only the notification in flight arrived twice, with each of its incidents. If the dead leader was also the
    // holder, there are so many that each gets only its last line.
    assert!(twice(&hooked).is_subset(&lines(&first).collect()), "{hooked:#?}");
    let again: BTreeSet<&str> = hooked[before + 1..].iter().flat_map(incidents).collect();
    let in_flight: BTreeSet<&str> = incidents(&first).collect();
    assert!(!in_flight.is_empty() && in_flight.is_subset(&again), "{hooked:#?}");

    // A third leader reads from the log what was already delivered.
    scene.stage.start_site(holder).unwrap();
    scene.stage.start_agent(dead).unwrap();
    scene.until_joined(&[0, 1, 2]).unwrap();
    kill_leader(&mut scene);
    let (code, tried) = notify(&scene, &["--test"]);
    assert_eq!(code, Some(0), "{tried:#}\n{}", scene.stage.logs());
    let known: BTreeSet<&str> = hooked.iter().map(|got| got.key.as_str()).collect();
    let since = recipients.hooked().split_off(hooked.len());
    assert_eq!(trials(&since), 1, "{since:#?}");
    assert!(since.iter().all(|got| !known.contains(got.key.as_str())), "{since:#?} after {hooked:#?}");
    for i in 0..3 {
        assert!(!scene.log(i).unwrap().contains("a-topic-that-nobody-guesses"), "node {i} logs a secret");
    }
}

#[needs(root, "aiosmtpd")]
#[test]
fn a_failed_delivery_is_reported_with_its_reason_and_retried() {
    let (mut scene, recipients) = scene("down");
    let unsafe_ways = format!(
        "[notify.closed]\nwebhook = \"http://{{ip}}:9/\"\n\
         [notify.no-tls]\nwebhook = \"https://{{ip}}:{HOOK_PORT}/\"\n\
         [notify.no-starttls]\nmail = [\"me@example.org\"]\nfrom = \"stead@example.org\"\n\
         server = \"{{ip}}:{MAIL_PORT}\"\n"
    );
    name_recipients(&scene, &(hook_and_mail() + &unsafe_ways));
    let (code, tried) = notify(&scene, &["--test"]);
    println!("{tried:#}");
    assert_eq!(code, Some(3), "{tried:#}\n{}", scene.stage.logs());
    assert_eq!(of(&tried, "mail")["state"], "told", "{tried:#}");
    for (name, why) in [
        ("hook", "the server answered 503"),
        ("closed", "connection refused"),
        ("no-tls", "the server does not speak TLS there"),
        ("no-starttls", "does not offer STARTTLS. Try port 465"),
    ] {
        let one = of(&tried, name);
        assert_eq!(one["state"], "failing", "{tried:#}");
        assert!(one["failing"].as_str().unwrap().contains(why), "{one:#}");
    }
    assert!(recipients.mailed().len() == 1 && trials(&recipients.hooked()) >= 1);
    recipients.answer("ok");
    let before = recipients.hooked().len();
    until(&mut scene, "it is told in the end", || (recipients.hooked().len() > before).then_some(()));
    let committed = |scene: &TestMesh| of(&notify(scene, &[]).1, "hook")["state"] == "told";
    while !committed(&scene) {
        assert!(recipients.hooked().len() <= before + 1, "told again: {:#?}", recipients.hooked());
    }
    assert_eq!(times(&recipients.hooked()).len(), 1, "{:#?}", recipients.hooked());
    runs_the_documented_commands(&scene);
}

/// Reuses this mesh to run the commands of docs/command-line.md. Skips those that create a mesh, never exit, ask the
/// internet, or name an incident that this mesh does not have.
fn runs_the_documented_commands(scene: &TestMesh) {
    let elsewhere = ["away", "deploy", "watch", "--watch", "97"];
    let lines = documents::fenced(include_str!("../../../../docs/command-line.md"), "sh");
    let all = lines.iter().flat_map(|line| documents::commands_in(line));
    let here = all
        .filter(|words| words[0] == "stead" && !words.iter().any(|word| elsewhere.contains(&word.as_str())));
    let mut ran = 0;
    for mut words in here {
        for file in words.iter_mut().filter(|word| word.ends_with(".html") || word.starts_with("./")) {
            *file = scene.stage.directory.join(&*file).display().to_string();
        }
        if ["isolate", "remove"].contains(&words[1].as_str()) {
            words.push("--yes".into());
        }
        let arguments: Vec<&str> = words[1..].iter().map(String::as_str).collect();
        let told = scene.ask(&arguments).unwrap().told().unwrap();
        // Exit code 3 means done but unhealthy, which this mesh is.
        assert!(matches!(told.code, Some(0 | 3)), "{words:?}: {told:?}");
        ran += 1;
    }
    assert!(ran >= 9, "{ran}");
}
