//! Ten meshes that serve their site, each with one problem that `stead away` must find.

use std::any::Any;
use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::process::Command;

use serde_json::{Value, json};
use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;
use stead_lab::bad_input::TestMesh;
use stead_lab::providers::{Hetzner, Provider, TOKEN};
use stead_node::base::clock::unix_ms;
use stead_proto::limits::DAY_MS;
use stead_proto::order::Act;
use stead_test_attribute::needs;

use super::{WITHIN, add_to_site, launch};
use crate::notifications::recipients::{HOOK_PORT, Recipients};

const STANDBY: LabHost = LabHost::Node(1);
const REGISTRY: &str = "127.0.0.1:8043";

/// Hides a problem. The result must live until it is found.
type Hide = fn(&mut TestMesh) -> Box<dyn Any>;

#[needs(release_tier, root, "aiosmtpd", "openssl", "restic")]
#[test]
fn the_hidden_problem_is_found_in_each_of_ten_meshes() {
    expect(&launch(3, 0), "failover", "never tested");
    expect(&launch(2, 0), "servers", "would not survive");
    let problems: [(&str, &str, Hide); 8] = [
        ("certificate", "www.example.org on b expires", expiring_certificate),
        ("domain", "example.org expires", expiring_domain),
        ("token", "on c expires", |mesh| token(mesh, &format!("{TOKEN}\r\nexpires = {}\r\n", in_days(12)))),
        ("token", "unable to authenticate", |mesh| token(mesh, "revoked")),
        ("disk", "on b will be full", filling_disk),
        ("restore", "never restored", unrestorable_backup),
        ("open-port", "b lets everybody connect to port 5432", open_database),
        ("fence", "permission to fence expires", expiring_fence),
    ];
    for (check, text, hide) in problems {
        let mut mesh = launch(3, 0);
        mesh.until_joined(&[0, 1, 2]).unwrap();
        let (_recipients, ip) = (Recipients::start(&mut mesh, "ok"), mesh.stage.lab.ip4(LabHost::Visitor));
        add_to_site(&mesh, &format!("[notify.me]\nwebhook = 'http://{ip}:{HOOK_PORT}/'"));
        add_to_site(&mesh, "[away]\nwaive = ['release']");
        let (endpoint, to) = (mesh.endpoint().unwrap(), mesh.stage.players[2].id);
        mesh.commit(0, &Act::Move { endpoint, to }).unwrap();
        until_away(&mesh, "off", |code, away| code == 0 && away["ready"] == true);
        let _kept = hide(&mut mesh);
        expect(&mesh, check, text);
    }
}

fn expect(mesh: &TestMesh, check: &str, text: &str) {
    let is_it = |finding: &&Value| {
        finding["check"] == check
            && finding["blocks"] == true
            && finding["text"].as_str().unwrap().contains(text)
    };
    let registry = if check == "domain" { format!("http://{REGISTRY}/") } else { "off".into() };
    let away = until_away(mesh, &registry, |code, away| {
        code == 3 && away["findings"].as_array().unwrap().iter().any(|finding| is_it(&finding))
    });
    println!("{}", away["findings"].as_array().unwrap().iter().find(is_it).unwrap());
}

/// Repeats the command, because a new mesh may not be healthy yet.
fn until_away(mesh: &TestMesh, registry: &str, is_wanted: impl Fn(i32, &Value) -> bool) -> Value {
    let end = std::time::Instant::now() + WITHIN;
    loop {
        // The servers of the lab see the files of this machine.
        let words = ["away", "3w", "--allow-uncovered-data", "--rdap", registry, "--json"];
        let told = mesh.ask(&words).unwrap().told().unwrap();
        let away: Value = serde_json::from_str(&told.text[told.text.find('{').unwrap()..]).unwrap();
        if away["kind"] == "away" && is_wanted(told.code.unwrap(), &away) {
            return away;
        }
        assert!(std::time::Instant::now() < end, "{away:#}\n{}", mesh.stage.logs());
    }
}

fn in_days(days: u64) -> String {
    let printed = Command::new("date").args(["-u", "+%F", "-d", &format!("+{days} days")]).output().unwrap();
    String::from_utf8(printed.stdout).unwrap().trim().into()
}

fn name_the_host(mesh: &TestMesh, ports: &str) {
    mesh.apply(|text| text.replace("ports = [80]", &format!("ports = {ports}\nhost = 'www.example.org'")))
        .unwrap();
}

/// Visitors never see the standby's certificate, until it takes over.
fn expiring_certificate(mesh: &mut TestMesh) -> Box<dyn Any> {
    let script = format!(
        "cd {} && openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 10 -subj /CN=www.example.org \
         -keyout key.pem -out cert.pem && exec openssl s_server -www -accept 127.0.0.1:443 -key key.pem -cert cert.pem",
        mesh.stage.directory.display()
    );
    name_the_host(mesh, "[80, 443]");
    let log = mesh.stage.directory.join("openssl.log");
    Box::new(
        Process::start(mesh.stage.lab.namespace(STANDBY).unwrap(), &["sh", "-c", &script], &[], &log)
            .unwrap(),
    )
}

fn expiring_domain(mesh: &mut TestMesh) -> Box<dyn Any> {
    name_the_host(mesh, "[80]");
    let listener = mesh
        .stage
        .lab
        .namespace(LabHost::Visitor)
        .unwrap()
        .run(|| TcpListener::bind(REGISTRY))
        .unwrap()
        .unwrap();
    let answers = [
        (
            "GET / ",
            json!({ "services": [[["com"], ["http://127.0.0.1:1/"]], [["org"], [format!("http://{REGISTRY}/rdap/")]]] }),
        ),
        (
            "GET /rdap/domain/example.org ",
            json!({ "events": [
            { "eventAction": "registration", "eventDate": "2001-01-01T00:00:00Z" },
            { "eventAction": "expiration", "eventDate": format!("{}T04:00:00.123+02:00", in_days(15)) },
        ] }),
        ),
    ];
    Box::new(std::thread::spawn(move || {
        for (request, body) in answers {
            let (mut stream, body) = (listener.accept().unwrap().0, body.to_string());
            let head = Vec::from_iter(
                BufReader::new(&stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()),
            );
            assert!(head[0].starts_with(request), "{head:?}");
            write!(
                stream,
                "HTTP/1.1 200 OK\r\nContent-Length: {}\r\nConnection: close\r\n\r\n{body}",
                body.len()
            )
            .unwrap();
        }
    }))
}

/// Nothing uses the builder's token until a server is lost.
fn token(mesh: &TestMesh, text: &str) -> Box<dyn Any> {
    let (at, file) =
        (mesh.stage.lab.ip4(LabHost::Visitor).into(), mesh.stage.directory.join("rebuild.token"));
    let start = || Provider::start_at(Hetzner::default(), at);
    let provider = mesh.stage.lab.namespace(LabHost::Visitor).unwrap().run(start).unwrap().unwrap();
    fs::write(&file, text).unwrap();
    let account = format!("service = 'hetzner', token_file = {file:?}, server = '{}'", provider.url());
    add_to_site(
        mesh,
        &format!(
            "[rebuild]\nby = 'c'\ncreate = {{ {account}, region = 'fsn1', size = 'cx23', image = 'debian-12' }}"
        ),
    );
    Box::new(provider)
}

/// Writes the history that the agent would have recorded, of a disk that lasts ten more days.
fn filling_disk(mesh: &mut TestMesh) -> Box<dyn Any> {
    let disk = rustix::fs::statvfs("/").unwrap();
    let free = disk.f_bavail * disk.f_frsize;
    let sample = |hours: u64| (unix_ms() - hours * DAY_MS / 24, free + hours * free / 240, None::<u64>);
    let samples = json!({ "/": Vec::from_iter((1..72).rev().map(sample)) });
    fs::write(mesh.home(1).unwrap().join("data").join(stead_node::DISKS_FILE), samples.to_string()).unwrap();
    Box::new(())
}

/// The backups are of an empty directory.
fn unrestorable_backup(mesh: &mut TestMesh) -> Box<dyn Any> {
    let [uploads, backups, password] =
        ["uploads", "backups", "password"].map(|name| mesh.stage.directory.join(name));
    fs::create_dir(&uploads).unwrap();
    fs::write(&password, "a long password for the repository\n").unwrap();
    add_to_site(
        mesh,
        &format!(
            "[files.uploads]\non = ['a', 'b']\npath = {uploads:?}\n\
             [backup.uploads]\nto = ['c']\ndirectory = {backups:?}\npassword_file = {password:?}\nprove.least = 5"
        ),
    );
    Box::new(())
}

fn open_database(mesh: &mut TestMesh) -> Box<dyn Any> {
    Box::new(
        mesh.stage
            .lab
            .namespace(STANDBY)
            .unwrap()
            .run(|| TcpListener::bind("0.0.0.0:5432"))
            .unwrap()
            .unwrap(),
    )
}

fn expiring_fence(mesh: &mut TestMesh) -> Box<dyn Any> {
    add_to_site(mesh, &format!("[fence]\nexec = ['/bin/true']\nuntil = '{}'", in_days(6)));
    Box::new(())
}
