//! The status page, its feed and the translated error page, through an outage.

use std::io::{Read as _, Write as _};
use std::net::{SocketAddr, TcpStream};
use std::process::Command;
use std::time::Duration;

use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::LabHost;
use stead_lab::bad_input::TestMesh;
use stead_test_attribute::needs;

use super::{WITHIN, launch};

fn get(stage: &LabMesh, at: SocketAddr, path: &str) -> Option<String> {
    let ask = || {
        let (mut stream, mut answer) =
            (TcpStream::connect_timeout(&at, Duration::from_secs(1))?, String::new());
        stream.set_read_timeout(Some(Duration::from_secs(1)))?;
        write!(
            stream,
            "GET {path} HTTP/1.1\r\nHost: example.org\r\nAccept-Language: de-AT, en;q=0.5\r\n\r\n"
        )?;
        stream.read_to_string(&mut answer).map(|_| answer)
    };
    stage.lab.namespace(LabHost::Visitor).ok()?.run(ask).ok()?.ok()
}

fn until_shown(mesh: &mut TestMesh, at: SocketAddr, path: &str, texts: &[&str]) -> String {
    let shown = |stage: &mut LabMesh| {
        get(stage, at, path).filter(|page| texts.iter().all(|text| page.contains(text)))
    };
    let found = mesh.stage.until(&format!("{at}{path} shows {texts:?}"), WITHIN, shown);
    found.unwrap_or_else(|error| panic!("{error:#}\n{:?}", get(&mesh.stage, at, path)))
}

#[needs(root, "xarf-python")]
#[test]
fn every_server_shows_an_outage_and_nothing_about_the_mesh() {
    let mut mesh = launch(3, 0);
    let copy = mesh.stage.directory.join("published");
    let status = format!(
        "[status]\ntitle = 'Tom & <Jerry>'\npublish = ['/bin/sh', '-c', 'cp -rT \"$1\" \"$0\"', {copy:?}]"
    );
    let german = "[endpoint.www.holding]\nin.DE = { title = 'Gleich zurück', message = 'Bitte warten.' }";
    mesh.apply(|text| format!("{}\n{status}\n", text.replace("[endpoint.www.holding]", german))).unwrap();
    let servers = [0, 1, 2].map(|i| SocketAddr::from((mesh.stage.lab.ip4(LabHost::Node(i)), 8099)));
    until_shown(&mut mesh, servers[0], "/", &["200 OK", "Tom &amp; &lt;Jerry&gt;", "The site is working."]);
    until_shown(&mut mesh, servers[0], "/../etc/passwd", &["404 Not Found"]);

    (0..3).for_each(|i| mesh.stage.kill_site(i).unwrap());
    let site = SocketAddr::new(mesh.stage.address, 80);
    until_shown(&mut mesh, site, "/", &["503", "Vary: Accept-Language", "lang=\"de\"", "Gleich zurück"]);
    until_shown(&mut mesh, servers[1], "/", &["now Down", "</time>The site is unavailable."]);
    mesh.stage.start_site(2).unwrap();

    let cluster = mesh.stage.status(0).unwrap().state.cluster.to_string();
    for server in servers {
        let page = until_shown(
            &mut mesh,
            server,
            "/status/",
            &["The site is working.", "The site was unavailable for"],
        );
        let feed =
            until_shown(&mut mesh, server, "/status/feed.xml", &["atom+xml", "The site was unavailable for"]);
        println!("{page}\n{feed}");
        for secret in ["10.83.", "stead", "server", " www", &cluster[..8]] {
            assert!(!page.contains(secret) && !feed.contains(secret), "{secret}");
        }
    }
    // Python's own parser reads the published feed.
    let parse =
        "import sys, xml.etree.ElementTree as xml; print(*xml.parse(sys.argv[1]).getroot().itertext())";
    let is_published = |_: &mut LabMesh| {
        let parsed =
            Command::new("xarf-python").args(["-c", parse]).arg(copy.join("feed.xml")).output().ok()?;
        String::from_utf8(parsed.stdout)
            .ok()
            .filter(|output| output.contains("Tom & <Jerry>") && output.contains("was unavailable"))
    };
    mesh.stage.until("the feed is published", WITHIN, is_published).unwrap();
}
