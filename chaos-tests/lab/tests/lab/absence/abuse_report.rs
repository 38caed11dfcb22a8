//! The statement about a real flood, mailed, and read with other people's programs.

use std::fs;
use std::path::Path;
use std::process::Command;

use stead::demo::lab_mesh::LabMesh;
use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;
use stead_lab::bad_input::command_line;
use stead_lab::flood::flooder::Way;
use stead_lab::flood::{FloodLab, Scenario};
use stead_proto::features::abuse::spec::AbuseSpec;
use stead_proto::features::notify::{Channel, Security};
use stead_proto::incident::IncidentKind;
use stead_test_attribute::needs;

use super::{STEAD, WITHIN};

#[needs(root, "nft", "aiosmtpd", "ssh-keygen", "xarf-python")]
#[test]
fn a_mailed_abuse_report_is_valid_x_arf_with_valid_signatures() {
    let directory = tempfile::tempdir().unwrap();
    let mut lab =
        FloodLab::begin(Path::new(env!("CARGO_BIN_EXE_stead_under_test")), directory.path()).unwrap();
    let mut flood = lab.play(1, Scenario { way: Way::Raw, per_s: Some(1_000) }).unwrap();
    lab.settle(&mut flood).unwrap();
    let ((sent, left), stage) = (flood.told.unwrap(), &mut lab.stage);
    let mailbox = directory.path().join("mailbox");
    let _server = receive_mail(stage, &mailbox);
    let state = stage.status(1).unwrap().state;
    let incident =
        state.incidents.iter().rfind(|found| matches!(found.matter, IncidentKind::OutboundFlood(_))).unwrap();

    let (id, out) = (incident.id.to_string(), directory.path().join("report"));
    let arguments = ["abuse-report", &id, "--send", "--out", out.to_str().unwrap()];
    let told = command_line::start(stage, STEAD, &arguments).unwrap().told().unwrap();

    assert!(told.text.contains("Sent to abuse@provider.test"), "{told:?}");
    let mails = Vec::from_iter(fs::read_dir(mailbox.join("new")).unwrap().map(|entry| entry.unwrap().path()));
    let mail =
        mails.iter().find(|path| fs::read_to_string(path).unwrap().contains("feedback-report")).unwrap();
    let run = |command: &mut Command| command.current_dir(directory.path()).output().unwrap();
    let read = run(Command::new("xarf-python").args(["-c", include_str!("check_mail.py")]).arg(mail));
    let (text, address) = (String::from_utf8_lossy(&read.stdout), stage.lab.ip4(LabHost::Node(1)));
    println!("{text}");
    assert!(text.starts_with(&format!("abuse@provider.test compromised_server {address}")), "{read:?}");
    assert!(
        text.contains(&format!(" {sent}, at most"))
            && text.contains(&format!("Left the server:       {left}"))
    );
    for (signed, given, is_valid) in [
        ("xarf.json", "xarf.json", true),
        ("statement.txt", "statement.txt", true),
        ("xarf.json", "statement.txt", false),
    ] {
        let check = format!("ssh-keygen -Y check-novalidate -n abuse-report -s {signed}.sig < {given}");
        assert_eq!(run(Command::new("sh").args(["-c", &check])).status.success(), is_valid, "{check}");
    }
}

/// Starts a mail server on the operator's machine, and adds `[abuse]` with it to the site.
fn receive_mail(stage: &mut LabMesh, mailbox: &Path) -> Process {
    let at = format!("{}:2525", stage.lab.ip4(LabHost::Visitor));
    let argv = [
        "/usr/bin/python3",
        "-m",
        "aiosmtpd",
        "-n",
        "-l",
        &at,
        "-c",
        "aiosmtpd.handlers.Mailbox",
        mailbox.to_str().unwrap(),
    ];
    let server = Process::start(
        stage.lab.namespace(LabHost::Visitor).unwrap(),
        &argv,
        &[],
        &mailbox.with_extension("log"),
    )
    .unwrap();
    let listens = |stage: &mut LabMesh| {
        stage.lab.namespace(LabHost::Visitor).ok()?.run(|| std::net::TcpStream::connect(&at)).ok()?.ok()
    };
    stage.until("the mail server listens", WITHIN, listens).unwrap();
    let (me, via) = ("me@example.org".to_owned(), "me".parse().unwrap());
    let channel = Channel::Mail {
        server: at,
        security: Security::None,
        login: None,
        from: me.clone(),
        to: vec![me.clone()],
    };
    let abuse = AbuseSpec {
        name: "Ännchen Example".into(),
        contact: me,
        mail: Some(("abuse@provider.test".into(), via)),
    };
    let changed = stage.change_site(|site| {
        site.notify.insert("me".parse().unwrap(), channel);
        site.abuse = Some(abuse.into());
    });
    changed.unwrap();
    server
}
