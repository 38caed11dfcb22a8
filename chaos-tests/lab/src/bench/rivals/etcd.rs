//! A cluster of three etcd servers in the lab.
//!
//! Each client has one connection to the built-in JSON gateway (`/v3/kv/put`). The data is on the same file
//! system as stead's stores.

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use serde_json::{Value, json};
use stead_deploy::lab::process::Process;
use stead_deploy::lab::{Family, Lab, LabHost, Topology};
use stead_node::base::web;

use crate::commits::Client;

const SERVERS: u8 = 3;
const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
/// Timeout for the election.
const TIMEOUT: Duration = Duration::from_secs(30);
/// `12345678` in base64.
const VALUE: &str = "MTIzNDU2Nzg=";

/// Three servers of etcd, as Debian packages it.
pub struct Etcd {
    lab: Lab,
    servers: Vec<Process>,
}

impl Etcd {
    /// The installed version.
    #[must_use]
    pub fn version() -> Option<String> {
        let told = Command::new("etcd").arg("--version").output().ok()?.stdout;
        let line = String::from_utf8(told).ok()?.lines().next()?.to_owned();
        Some(line.strip_prefix("etcd Version: ")?.to_owned())
    }

    /// Starts the servers with default settings.
    ///
    /// # Errors
    /// If a server does not start.
    pub fn begin(directory: &Path) -> anyhow::Result<Self> {
        let lab = Lab::start(Topology::of(SERVERS))?;
        let address = |server: u8, port: u16| {
            format!("http://{}:{port}", lab.address(Family::Ip4, LabHost::Node(server)))
        };
        let member = |server: u8| format!("s{server}={}", address(server, PEER_PORT));
        let everybody = (0..SERVERS).map(member).collect::<Vec<_>>().join(",");
        let start = |server: u8| -> anyhow::Result<Process> {
            let (clients, peers) = (address(server, CLIENT_PORT), address(server, PEER_PORT));
            let data = directory.join(format!("s{server}"));
            let options = [
                ("name", format!("s{server}")),
                ("data-dir", data.display().to_string()),
                ("listen-client-urls", clients.clone()),
                ("advertise-client-urls", clients),
                ("listen-peer-urls", peers.clone()),
                ("initial-advertise-peer-urls", peers),
                ("initial-cluster", everybody.clone()),
            ];
            let options = options.into_iter().map(|(name, value)| format!("--{name}={value}"));
            let argv: Vec<String> = ["etcd".to_owned()].into_iter().chain(options).collect();
            let log = directory.join(format!("s{server}.log"));
            Ok(Process::start(lab.namespace(LabHost::Node(server))?, &argv, &[], &log)?)
        };
        let servers = (0..SERVERS).map(start).collect::<anyhow::Result<_>>()?;
        Ok(Self { lab, servers })
    }

    /// Waits for a leader and creates clients with separate keys, spread over the servers starting at the
    /// leader.
    ///
    /// # Errors
    /// If no node leads in time.
    pub fn clients(&mut self, count: u8) -> anyhow::Result<Vec<Client>> {
        let leader = self.until_one_leads()?;
        let client = |number: u8| {
            let server = (leader + number) % SERVERS;
            let host = self.lab.namespace(LabHost::Node(server))?.try_clone()?;
            // These four characters are valid base64 as they are.
            let key = format!("aa{:02}", number);
            let (agent, address) = (web::client(TIMEOUT), self.address(server, "kv/put"));
            let write = move || ask(&agent, &address, &json!({ "key": key, "value": VALUE })).map(drop);
            Ok(Client { host, write: Box::new(write) })
        };
        (0..count).map(client).collect()
    }

    fn address(&self, server: u8, path: &str) -> String {
        format!("http://{}:{CLIENT_PORT}/v3/{path}", self.lab.address(Family::Ip4, LabHost::Node(server)))
    }

    fn until_one_leads(&mut self) -> anyhow::Result<u8> {
        let deadline = Instant::now() + TIMEOUT;
        while Instant::now() < deadline {
            if let Some(leader) = (0..SERVERS).find(|server| self.leads(*server).unwrap_or(false)) {
                return Ok(leader);
            }
            for server in &mut self.servers {
                ensure!(server.is_running()?, "etcd exited: {}", server.log_tail());
            }
            std::thread::sleep(Duration::from_millis(50));
        }
        bail!("etcd elected no leader within {TIMEOUT:?}")
    }

    fn leads(&self, server: u8) -> anyhow::Result<bool> {
        let (agent, address) =
            (web::client(Duration::from_secs(1)), self.address(server, "maintenance/status"));
        let host = self.lab.namespace(LabHost::Node(server))?;
        let status = host.run(|| ask(&agent, &address, &json!({})))??;
        let leader = status.get("leader").context("etcd has no leader")?;
        Ok(Some(leader) == status.pointer("/header/member_id"))
    }
}

fn ask(agent: &ureq::Agent, address: &str, question: &Value) -> anyhow::Result<Value> {
    let mut answer = agent.post(address).send(question.to_string())?;
    let text = answer.body_mut().read_to_string()?;
    ensure!(answer.status().is_success(), "etcd answers {}: {text}", answer.status());
    Ok(serde_json::from_str(&text)?)
}
