//! TLS certificates with real agents, `pebble` and BIND. One mesh goes through all cases, to save time.
#![allow(clippy::unwrap_used, clippy::indexing_slicing, reason = "a test fails by panicking")]

use std::collections::BTreeSet;
use std::fs;
use std::io::{self, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::time::Duration;

use rustls::pki_types::{CertificateDer, pem::PemObject as _};
use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::{Family, LabHost};
use stead_lab::bad_input::TestMesh;
use stead_lab::benign_fault::clock;
use stead_lab::fakes::pebble::Pebble;
use stead_lab::name_servers::{HOST, Kind, NameServer, ZONE, access};
use stead_node::features::certificates::Leaf;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::features::certificates::seen::Condition;
use stead_proto::incident::IncidentKind;
use stead_proto::order::Act;
use stead_test_attribute::needs;

const STEAD: &str = env!("CARGO_BIN_EXE_stead_under_test");
const PATIENCE: Duration = Duration::from_secs(100);
const ADDED: usize = 3;
const CA_HOST: LabHost = LabHost::Node(4);

#[needs(root, "named", "pebble", "openssl")]
#[test]
fn certificates_are_issued_renewed_served_and_revoked() {
    let files = tempfile::tempdir().unwrap();
    let program = clock::with_clock(STEAD.as_ref(), files.path()).unwrap();
    let mut scene = TestMesh::launch_with_spare_hosts(program.to_str().unwrap(), 3, 2, &[]).unwrap();
    let (host, at) =
        (scene.stage.lab.namespace(CA_HOST).unwrap(), scene.stage.lab.address(Family::Ip4, CA_HOST));
    let _bind = NameServer::primary(Kind::Bind, host, files.path(), &[at], "").unwrap();
    // By a clock that is a day ahead, these certificates have expired when they are issued.
    let ca = Pebble::start(host, &files.path().join("ca"), at, 14_000, 80_000).unwrap();
    let brief_ca = Pebble::start(host, &files.path().join("brief"), at, 15_000, 12).unwrap();
    let token_file = access(at, files.path()).unwrap().token_file;
    let section = |name: &str, names: &[&str], Pebble { url, root_file, .. }: &Pebble| {
        format!(
            "\n[certificate.{name}]\nnames = {names:?}\nca = {url:?}\nca_root_file = {root_file:?}\n\
             dns = {{ service = 'rfc2136', zone = '{ZONE}', server = '{at}', token_file = {token_file:?} }}\n"
        )
    };
    let reloads = files.path().join("reloads");
    let www = section("www", &[ZONE, "*.example.org"], &ca)
        + &format!("reload.command = ['/bin/sh', '-c', 'echo >> {reloads:?}']\n");
    // BIND does not let the key change the second name.
    let others = section("brief", &[ZONE], &brief_ca) + &section("shop", &["shop.example.org"], &ca);
    for i in 0..3 {
        scene
            .until_status(i, "the newest mesh version", |s| {
                (s.state.version == MeshVersion::NEWEST).then_some(())
            })
            .unwrap();
    }
    clock::jump(&scene.home(1).unwrap(), 86_400).unwrap();
    clock::jump(&scene.home(2).unwrap(), -86_400).unwrap();

    scene.apply(|text| text.replace("ports = [80]", "ports = [80, 443]") + &www + &others).unwrap();
    // Now, so that the error page starts before there is a certificate.
    (0..3).for_each(|i| scene.stage.kill_site(i).unwrap());

    let brief = [0, 1, 2].map(|i| until_valid(&mut scene, i, "brief"));
    crate::membership::admit(&mut scene, ADDED, "d", "learner", "d");
    scene.stage.start_agent(ADDED).unwrap();
    the_operator_is_warned(&mut scene);
    let issued = [0, 1, 2, ADDED].map(|i| until_valid(&mut scene, i, "www"));
    assert_eq!(BTreeSet::from([0, 1, 2, ADDED].map(|i| read(&scene.stage, i, "www/privkey.pem"))).len(), 4);
    for (i, first) in brief.iter().enumerate() {
        let renewed = |stage: &mut LabMesh| Some(leaf(stage, i, "brief")).filter(|next| next != first);
        let next = scene.stage.until("the certificate is renewed", PATIENCE, renewed).unwrap();
        assert!(next.lifetime.from_s >= first.lifetime.from_s + 7, "too early: {first:?}, {next:?}");
    }
    the_error_page_answers_over_tls(&mut scene, &ca);
    scene.apply(|text| text.replace(&others, "")).unwrap();
    scene
        .stage
        .until("the incident is closed", PATIENCE, |stage| (!has_incident(stage)?).then_some(()))
        .unwrap();
    only_the_isolated_servers_is_revoked(&mut scene, &ca, &issued);
    assert_eq!(
        [0, 1, 2, ADDED].map(|i| leaf(&scene.stage, i, "www")),
        issued,
        "a wrong clock caused an order"
    );
    assert_eq!(fs::read_to_string(reloads).unwrap().lines().count(), 4);
}

fn the_operator_is_warned(scene: &mut TestMesh) {
    scene.stage.until("an incident is open", PATIENCE, |stage| has_incident(stage)?.then_some(())).unwrap();
    for (command, wanted) in [
        (
            &["doctor"][..],
            "does not let the key stead change TXT records of _acme-challenge.shop.example.org",
        ),
        (&["status"], "a cannot get the certificate shop"),
        (&["status", "--json"], "\"missing\""),
        (&["metrics"], "stead_certificate_problem{node=\"a\",certificate=\"shop\"} 1"),
    ] {
        let told = scene.ask(command).unwrap().told().unwrap().text;
        assert!(told.contains(wanted), "{command:?}: {told}");
    }
}

/// The visitor trusts only `ca`, so the page must choose the certificate by name.
fn the_error_page_answers_over_tls(scene: &mut TestMesh, ca: &Pebble) {
    let mut roots = rustls::RootCertStore::empty();
    roots.add(CertificateDer::from_pem_slice(ca.issuing_root().unwrap().as_bytes()).unwrap()).unwrap();
    let config = rustls::ClientConfig::builder_with_provider(stead_node::base::ciphers::provider());
    let config = config
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let (to, within) = (SocketAddr::new(scene.stage.address, 443), Duration::from_secs(2));
    let visit = || {
        let socket = TcpStream::connect_timeout(&to, within)?;
        socket.set_read_timeout(Some(within))?;
        let client = rustls::ClientConnection::new(config.clone().into(), HOST.try_into().unwrap()).unwrap();
        let mut stream = rustls::StreamOwned::new(client, socket);
        stream.write_all(b"GET / HTTP/1.1\r\n\r\n")?;
        io::read_to_string(stream)
    };
    let answer = |stage: &mut LabMesh| stage.lab.namespace(LabHost::Visitor).ok()?.run(visit).ok()?.ok();
    let page = scene.stage.until("the error page answers on port 443", PATIENCE, answer).unwrap();
    assert!(page.starts_with("HTTP/1.1 503") && page.contains("Retry-After: 120"), "{page}");
}

fn only_the_isolated_servers_is_revoked(scene: &mut TestMesh, ca: &Pebble, issued: &[Leaf; 4]) {
    let register = scene.home(0).unwrap().join("data/certificates/www/peers.json");
    let knows_all = |_: &mut LabMesh| {
        (fs::read_to_string(&register).ok()?.matches("\"leaf\"").count() == 4).then_some(())
    };
    scene.stage.until("a knows all certificates", PATIENCE, knows_all).unwrap();
    let node = scene.stage.player(ADDED).unwrap().id;
    scene.commit(0, &Act::Isolate { node, reason: "a test".into() }).unwrap();
    let status = |leaf: &Leaf| ca.status_of(&leaf.serial).unwrap();
    // The second server is told that it is already revoked, which is no failure.
    let log = scene.home(1).unwrap().join("agent.log");
    let has_asked = |_: &mut LabMesh| fs::read_to_string(&log).ok()?.find("certificate-revoked");
    scene.stage.until("b has asked for the revocation", PATIENCE, has_asked).unwrap();
    assert_eq!(issued.each_ref().map(status), ["Valid", "Valid", "Valid", "Revoked"]);
}

fn has_incident(stage: &LabMesh) -> Option<bool> {
    let status = stage.status(0).ok()?;
    Some(status.state.incidents.open(&IncidentKind::Certificate(status.node, "shop".parse().ok()?)).is_some())
}

fn until_valid(scene: &mut TestMesh, i: usize, name: &str) -> Leaf {
    let valid = |stage: &mut LabMesh| {
        let mut all = stage.status(i).ok()?.own.certificates.into_iter();
        all.find(|seen| seen.name.as_str() == name && seen.condition == Condition::Valid)
    };
    scene.stage.until(&format!("node {i} has the certificate {name}"), PATIENCE, valid).unwrap();
    leaf(&scene.stage, i, name)
}

fn leaf(stage: &LabMesh, i: usize, name: &str) -> Leaf {
    Leaf::parse(&CertificateDer::from_pem_slice(&read(stage, i, &format!("{name}/fullchain.pem"))).unwrap())
        .unwrap()
}

fn read(stage: &LabMesh, i: usize, file: &str) -> Vec<u8> {
    fs::read(stage.player(i).unwrap().directory().join("certificates").join(file)).unwrap()
}
