//! A webhook server and a mail server on the visitor's host, and the messages that they received.

use std::collections::BTreeMap;
use std::fs;
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::time::Duration;

use serde_json::Value;
use stead_deploy::lab::LabHost;
use stead_deploy::lab::process::Process;
use stead_lab::bad_input::TestMesh;

const PYTHON: &str = "/usr/bin/python3";
pub(crate) const HOOK_PORT: u16 = 8080;
pub(crate) const MAIL_PORT: u16 = 2525;

/// The two servers. They stop on drop.
pub(crate) struct Recipients {
    directory: PathBuf,
    servers: Vec<Process>,
}

/// A received notification.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Received {
    pub(crate) key: String,
    pub(crate) title: String,
    pub(crate) text: String,
}

impl Recipients {
    /// Starts both servers. For `mode`, see [`Self::answer`].
    pub(crate) fn start(scene: &mut TestMesh, mode: &str) -> Self {
        let directory = scene.stage.directory.join("recipients");
        fs::create_dir(&directory).unwrap();
        let script = directory.join("hook.py");
        fs::write(&script, include_str!("hook.py")).unwrap();
        fs::write(directory.join("mailboxes.py"), include_str!("mailboxes.py")).unwrap();
        fs::write(directory.join("log"), "").unwrap();
        let mut all = Self { directory, servers: Vec::new() };
        all.answer(mode);
        let ip = scene.stage.lab.ip4(LabHost::Visitor).to_string();
        let (hook_port, mail_at) = (HOOK_PORT.to_string(), format!("{ip}:{MAIL_PORT}"));
        let mailbox = all.directory.join("mailbox");
        let hook = [script.to_str().unwrap(), &ip, &hook_port, all.directory.to_str().unwrap()];
        let (handler, modules) = ("mailboxes.Mailboxes", all.directory.display().to_string());
        let mail = ["-m", "aiosmtpd", "-n", "-l", &mail_at, "-c", handler, mailbox.to_str().unwrap()];
        for (name, arguments) in [("hook.log", &hook[..]), ("mail.log", &mail[..])] {
            let argv = [&[PYTHON], arguments].concat();
            let here = scene.stage.lab.namespace(LabHost::Visitor).unwrap();
            let server =
                Process::start(here, &argv, &[("PYTHONPATH", &modules)], &all.directory.join(name)).unwrap();
            all.servers.push(server);
        }
        let here = scene.stage.lab.namespace(LabHost::Visitor).unwrap();
        let listens = |port: u16| {
            let to = (ip.clone(), port);
            here.run(move || TcpStream::connect(to).is_ok()).unwrap()
        };
        let deadline = std::time::Instant::now() + Duration::from_secs(10);
        while !(listens(HOOK_PORT) && listens(MAIL_PORT)) {
            let said: Vec<String> = all.servers.iter().map(Process::log_tail).collect();
            assert!(std::time::Instant::now() < deadline, "no server listens: {said:?}");
            std::thread::sleep(Duration::from_millis(20));
        }
        all
    }

    /// How the webhook's server answers from now on: `ok`, `down`, or `hold`.
    pub(crate) fn answer(&self, mode: &str) {
        let (now, next) = (self.directory.join("mode"), self.directory.join("mode.next"));
        fs::write(&next, mode).unwrap();
        fs::rename(next, now).unwrap();
    }

    /// The requests that the webhook received, answered or not.
    pub(crate) fn hooked(&self) -> Vec<Received> {
        let log = fs::read_to_string(self.directory.join("log")).unwrap();
        // The last line may be half-written.
        let lines = log.split_inclusive('\n').filter(|line| line.ends_with('\n'));
        let records = lines.map(|line| serde_json::from_str::<Value>(line).unwrap());
        let text = |record: &Value, key: &str| record[key].as_str().unwrap_or_default().to_owned();
        let came = records.filter(|record| record["event"] == "came");
        came.map(|record| Received {
            key: text(&record, "key"),
            title: text(&record, "title"),
            text: text(&record, "body"),
        })
        .collect()
    }

    /// The received mails. The key of each is its message id.
    pub(crate) fn mailed(&self) -> Vec<Received> {
        let Ok(mails) = fs::read_dir(self.directory.join("mailbox/new")) else { return Vec::new() };
        mails.map(|mail| read_mail(&mail.unwrap().path())).collect()
    }
}

fn read_mail(path: &Path) -> Received {
    let mail = fs::read_to_string(path).unwrap().replace("\r\n", "\n");
    let (head, text) = mail.split_once("\n\n").unwrap();
    // A long header continues in lines that begin with a space (RFC 5322, 2.2.3).
    let head = head.replace("\n ", " ");
    let header = |name: &str| {
        let line = head.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(": "));
        line.unwrap_or_default().to_owned()
    };
    Received { key: header("Message-ID"), title: header("Subject"), text: text.into() }
}

/// How often each key was received.
pub(crate) fn times(all: &[Received]) -> BTreeMap<&str, usize> {
    all.iter().fold(BTreeMap::new(), |mut times, got| {
        *times.entry(got.key.as_str()).or_default() += 1;
        times
    })
}
