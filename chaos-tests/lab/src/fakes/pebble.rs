//! `pebble`, the ACME test CA of Let's Encrypt.
//!
//! **Invariant.** It stays in its namespace, asks only the name server on its own host, and stops when dropped.

use std::fs;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};
use stead_deploy::lab::{namespace::Namespace, process::Process};
use ureq::tls::{Certificate, RootCerts};

const TIMEOUT: Duration = Duration::from_secs(20);
/// Creates the certificate of the API. It is backdated, as that of a real CA is older than a day.
const OPENSSL: [&str; 3] = [
    "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=root -keyout root.key -out root.pem",
    "req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj /CN=api -keyout api.key -out api.csr",
    "ca -batch -config ca.cnf -name ca -cert root.pem -keyfile root.key -outdir . -rand_serial -md sha256 \
     -startdate 20200101000000Z -days 30 -in api.csr -out api.pem",
];

#[derive(Debug)]
pub struct Pebble {
    /// Its ACME directory.
    pub url: String,
    /// The root for `url`, which differs from that of the issued certificates.
    pub root_file: PathBuf,
    management: SocketAddr,
    namespace: Namespace,
    process: Process,
}

impl Pebble {
    /// Listens on `port` and the next one, and keeps its files in the new `directory`.
    pub fn start(
        namespace: &Namespace,
        directory: &Path,
        at: IpAddr,
        port: u16,
        lifetime_s: u64,
    ) -> anyhow::Result<Self> {
        create_api_certificate(directory, at)?;
        let [api, management, dns] = [port, port + 1, 53].map(|port| SocketAddr::new(at, port));
        let settings = json!({ "pebble": {
            "listenAddress": api, "managementListenAddress": management, "certificateValidityPeriod": lifetime_s,
            "certificate": directory.join("api.pem"), "privateKey": directory.join("api.key")
        }});
        let file = directory.join("pebble.json").display().to_string();
        fs::write(&file, settings.to_string())?;
        let argv = ["pebble", "-strict", "-config", &file, "-dnsserver", &dns.to_string()];
        let pebble = Self {
            url: format!("https://{api}/dir"),
            root_file: directory.join("root.pem"),
            management,
            namespace: namespace.try_clone()?,
            process: Process::start(namespace, &argv, &[("PEBBLE_VA_NOSLEEP", "1")], &directory.join("log"))?,
        };
        let end = Instant::now() + TIMEOUT;
        while let Err(error) = pebble.get(&pebble.url) {
            ensure!(Instant::now() < end, "pebble does not answer: {error}\n{}", pebble.process.log_tail());
            std::thread::sleep(Duration::from_millis(50));
        }
        Ok(pebble)
    }

    /// The root of the issued certificates, in PEM.
    pub fn issuing_root(&self) -> anyhow::Result<String> {
        self.get(&format!("https://{}/roots/0", self.management))
    }

    /// `Valid` or `Revoked`.
    pub fn status_of(&self, serial: &[u8]) -> anyhow::Result<String> {
        let serial: String = serial.iter().map(|byte| format!("{byte:02x}")).collect();
        let url = format!("https://{}/cert-status-by-serial/{serial}", self.management);
        let answer: Value = serde_json::from_str(&self.get(&url)?)?;
        Ok(answer.get("Status").and_then(Value::as_str).context("no status")?.into())
    }

    fn get(&self, url: &str) -> anyhow::Result<String> {
        let roots = RootCerts::new_with_certs(&[Certificate::from_pem(&fs::read(&self.root_file)?)?]);
        let client = stead_node::base::web::client_with_roots(TIMEOUT, roots);
        Ok(self.namespace.run(|| client.get(url).call()?.body_mut().read_to_string())??)
    }
}

fn create_api_certificate(directory: &Path, at: IpAddr) -> anyhow::Result<()> {
    fs::create_dir(directory)?;
    fs::write(directory.join("index"), "")?;
    let settings =
        "[ca]\ndatabase=index\nserial=serial\npolicy=any\nx509_extensions=api\n[any]\ncommonName=supplied";
    fs::write(directory.join("ca.cnf"), format!("{settings}\n[api]\nsubjectAltName=IP:{at}\n"))?;
    for arguments in OPENSSL {
        let output = Command::new("openssl").args(arguments.split(' ')).current_dir(directory).output()?;
        ensure!(output.status.success(), "openssl {arguments}: {}", String::from_utf8_lossy(&output.stderr));
    }
    Ok(())
}
