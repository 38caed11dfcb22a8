//! Renewer and revoker against a scripted CA, for what `pebble` cannot do: rate limits, lost replies, renewal
//! information, and a clock that tests move. Its orders need no challenge.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread;

use base64ct::{Base64UrlUnpadded, Encoding as _};
use serde_json::{Value, json};
use stead_proto::dns::Dns;
use stead_proto::features::certificates::renewal::{DAY_S, Period};
use stead_proto::features::certificates::seen::{CertificateClaim, CertificateSeen, Condition};
use stead_proto::features::certificates::spec::CertificateSpec;
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, Name, NodeId, PublicKey};
use stead_proto::mesh::{Event, Observation};
use stead_proto::roster::{Member, Role, Standing};
use stead_proto::site::{Reload, Site};
use stead_proto::state::State;
use tokio::sync::{mpsc, watch};

use super::files::Pair;
use super::job::{Claims, Job};
use super::renewer::Renewer;
use super::revoker::Revoker;
use super::{account, x509};
use crate::features::Context;
use crate::holding::TlsKeys;

const HOST: &str = "www.example.org";
const CLUSTER: ClusterId = ClusterId([7; 32]);
/// Day 0 at the CA is in the year 2106, so this machine's clock is always wrong.
const EPOCH_S: u64 = 50_000 * DAY_S;

#[test]
fn a_certificate_is_renewed_with_a_new_key_at_two_thirds_by_the_clock_of_the_ca() {
    let mut server = Server::new(|_| {});
    assert_eq!(server.start_on(0).condition, Condition::Valid);
    let key = server.read("privkey.pem");
    assert_eq!(server.start_on(59).expires_unix_s, Some(day(90)));
    assert_eq!(server.start_on(60).expires_unix_s, Some(day(150)));
    assert_ne!(server.read("privkey.pem"), key);
    assert_eq!(server.read("combined.pem"), server.read("fullchain.pem") + &server.read("privkey.pem"));
    assert_eq!(server.file("privkey.pem").metadata().unwrap().mode() & 0o777, 0o600);
}

#[test]
fn the_ca_can_ask_for_an_early_renewal_but_not_for_a_loop() {
    let mut server = Server::new(|_| {});
    server.start_on(0);
    server.ca().window = Some((5, 7));
    assert_eq!(server.start_on(4).renews_unix_s, Some(day(5)));
    server.ca().refusal = Some(("/new-order", 409, "alreadyReplaced"));
    assert_eq!(server.start_on(5).expires_unix_s, Some(day(95)));
    server.start_on(5);
    assert_eq!(server.sent("/new-order", "replaces"), [Value::Null, json!("a2V5.AQ"), Value::Null]);
}

#[test]
fn a_rate_limit_is_respected_across_restarts() {
    let mut server = Server::new(|_| {});
    server.ca().refusal = Some(("/new-order", 429, "rateLimited"));
    for today in [0, 0, 1] {
        let problem = server.start_on(today).problem().unwrap();
        assert_eq!(problem, "cannot get the certificate www: the CA refuses (rateLimited): not now");
    }
    assert_eq!(server.start_on(3).problem(), None);
}

#[test]
fn a_new_token_ends_the_pause() {
    let mut server = Server::new(|_| {});
    server.ca().refusal = Some(("/account", 403, "unauthorized"));
    assert_eq!(server.start_on(0).condition, Condition::Missing);
    fs::write(&server.job.spec.dns.token_file, "other").unwrap();
    assert_eq!(server.start_on(0).condition, Condition::Valid);
}

#[test]
fn a_failed_renewal_keeps_the_files_and_warns_21_days_before_the_end() {
    let mut server = Server::new(|_| {});
    server.start_on(0);
    let before = server.read("combined.pem");
    for (today, warns) in [(60, false), (66, false), (69, true)] {
        server.ca().refusal = Some(("/finalize", 403, "caa"));
        let seen = server.start_on(today);
        assert_eq!(seen.problem().is_some_and(|problem| problem.contains("expires in 2")), warns, "{seen:?}");
    }
    assert_eq!(server.read("combined.pem"), before);
}

#[test]
fn a_lost_reply_and_a_slow_ca_cost_no_second_certificate() {
    let mut server = Server::new(|_| {});
    server.ca().is_late = true;
    assert_eq!(server.start_on(0).condition, Condition::Missing);
    assert_eq!(server.start_on(1).expires_unix_s, Some(day(90)));
    assert_eq!(server.sent("/finalize", "csr").len(), 1);
}

#[test]
fn a_certificate_for_other_names_is_not_installed() {
    let mut server = Server::new(|spec| spec.names = ["shop.example.org".into()].into());
    assert!(server.start_on(0).error.unwrap().contains("these names"));
    assert!(!server.file("fullchain.pem").exists());
}

#[test]
fn an_existing_certificate_is_used_until_it_is_due_and_its_files_are_not_overwritten() {
    let mut server = Server::new(|_| {});
    let (chain, key) = existing(9);
    fs::create_dir_all(server.file("")).unwrap();
    fs::write(server.file("fullchain.pem"), &chain).unwrap();
    fs::write(server.file("elsewhere"), &key).unwrap();
    std::os::unix::fs::symlink("elsewhere", server.file("privkey.pem")).unwrap();
    assert_eq!((server.start_on(30).condition, server.read("fullchain.pem")), (Condition::Valid, chain));
    assert_eq!(server.start_on(60).expires_unix_s, Some(day(150)));
    assert!(Pair::parse(server.read("fullchain.pem"), server.read("privkey.pem")).is_some());
    assert_eq!(server.read("elsewhere"), key);
}

#[test]
fn a_new_name_of_certbot_is_served_and_reported_until_certbot_fails_to_renew_it() {
    let live = tempfile::tempdir().unwrap();
    let mut server = Server::new(|spec| spec.certbot = Some(live.path().display().to_string()));
    std::os::unix::fs::symlink("fullchain1.pem", live.path().join("fullchain.pem")).unwrap();
    let order_by_certbot = |names| {
        let (chain, key) = existing_for(names, 9);
        fs::write(live.path().join("fullchain1.pem"), &chain).unwrap();
        fs::write(live.path().join("privkey.pem"), key).unwrap();
        chain
    };
    for (names, condition) in [(HOST, Condition::Valid), ("docs.example.org", Condition::NewNames)] {
        let chain = order_by_certbot(names);
        assert_eq!(server.start_on(0).condition, condition);
        assert_ne!(server.read("fullchain.pem"), chain, "{names}");
    }

    let chain = order_by_certbot("www.example.org docs.example.org");

    for today in [1, 65] {
        assert!(server.start_on(today).problem().unwrap().ends_with(": docs.example.org"));
        assert_eq!(server.read("fullchain.pem"), chain);
    }
    assert_eq!(server.start_on(84).expires_unix_s, Some(day(174)));
    assert_eq!(server.sent("/finalize", "csr").len(), 2);
}

/// A server whose certbot has a certificate of these days, and that chain.
fn beside_certbot(live: &tempfile::TempDir, from_day: u64, until_day: u64) -> (Server, String) {
    let key = x509::new_key().unwrap();
    let request = x509::request(&key, &[HOST.into()].into()).unwrap();
    let chain =
        x509::tests::issue(&request, HOST, 9, Period { from_s: day(from_day), until_s: day(until_day) });
    std::os::unix::fs::symlink("fullchain1.pem", live.path().join("fullchain.pem")).unwrap();
    fs::write(live.path().join("fullchain1.pem"), &chain).unwrap();
    fs::write(live.path().join("privkey.pem"), key).unwrap();
    (Server::new(|spec| spec.certbot = Some(live.path().display().to_string())), chain)
}

#[test]
fn a_certificate_that_stead_cannot_renew_does_not_hide_the_one_that_certbot_has_renewed() {
    let live = tempfile::tempdir().unwrap();
    let (mut server, of_certbot) = beside_certbot(&live, 50, 140);
    assert_eq!(server.start_on(0).expires_unix_s, Some(day(90)));

    server.ca().refusal = Some(("/new-order", 403, "unauthorized"));
    assert_eq!(server.start_on(89).expires_unix_s, Some(day(140)));
    assert_eq!(server.read("fullchain.pem"), of_certbot);

    assert_eq!(
        server.start_on(130).expires_unix_s,
        Some(day(220)),
        "certbot has stopped, and stead works again"
    );
}

#[test]
fn if_the_first_order_fails_the_certificate_of_certbot_is_served_even_in_its_last_week() {
    let live = tempfile::tempdir().unwrap();
    let (mut server, of_certbot) = beside_certbot(&live, 0, 90);
    server.ca().refusal = Some(("/new-order", 403, "unauthorized"));
    server.start_on(87);
    assert_eq!(server.read("fullchain.pem"), of_certbot);
}

#[test]
fn the_group_may_read_the_key() {
    let mut server = Server::new(|spec| spec.group = Some(rustix::process::getegid().as_raw().to_string()));
    server.start_on(0);
    assert_eq!(server.file("privkey.pem").metadata().unwrap().mode() & 0o777, 0o640);
}

#[test]
fn a_reload_is_repeated_across_restarts_until_it_has_worked_once() {
    let scratch = tempfile::tempdir().unwrap();
    let flag = scratch.path().join("flag").display().to_string();
    let mut server = Server::new(|spec| spec.reload = Some(Reload::Command(vec!["rm".into(), flag.clone()])));
    assert_eq!([0, 1].map(|today| server.start_on(today).condition), [Condition::NotLoaded; 2]);
    fs::write(&flag, "").unwrap();
    assert_eq!([2, 3].map(|today| server.start_on(today).condition), [Condition::Valid; 2]);
}

#[test]
fn an_isolated_server_cannot_have_the_certificate_of_another_revoked() {
    let server = Server::new(|_| {});
    let (own, victims) = (claim(2), claim(3));
    let forged = CertificateClaim { leaf: victims.leaf.clone(), ..own.clone() };
    server.isolate_after([victims, forged, own.clone()]);
    assert_eq!(server.sent("/revoke", "certificate"), [account::base64(own.leaf)]);
}

#[test]
fn without_the_account_of_the_isolated_server_control_of_the_names_is_proved() {
    let server = Server::new(|_| {});
    server.ca().refusal = Some(("/account", 400, "accountDoesNotExist"));
    server.isolate_after([claim(2)]);
    assert_eq!(["/new-order", "/finalize", "/revoke"].map(|path| server.sent(path, "").len()), [1, 0, 1]);
}

#[test]
fn a_failed_revocation_is_reported_and_survives_a_restart() {
    let mut server = Server::new(|_| {});
    server.ca().refusal = Some(("/revoke", 503, "serverInternal"));
    server.isolate_after([claim(2)]);
    assert!(server.start_on(0).problem().unwrap().starts_with("cannot revoke the certificate www of n2"));
    server.isolated.send_replace(BTreeSet::new());
    Revoker::new(&server.job).step();
    assert_eq!(server.sent("/revoke", "certificate").len(), 2);
}

const fn day(number: u64) -> u64 {
    EPOCH_S + number * DAY_S
}

fn timestamp(number: u64) -> jiff::Timestamp {
    jiff::Timestamp::from_second(day(number).try_into().unwrap()).unwrap()
}

/// A chain and its key, issued on day 0.
fn existing(serial: u8) -> (String, String) {
    existing_for(HOST, serial)
}

fn existing_for(names: &str, serial: u8) -> (String, String) {
    let key = x509::new_key().unwrap();
    let request = x509::request(&key, &[HOST.into()].into()).unwrap();
    (x509::tests::issue(&request, names, serial, Period { from_s: day(0), until_s: day(90) }), key)
}

fn claim(node: u8) -> CertificateClaim {
    let (chain, key) = existing(node);
    Pair::parse(chain, key).unwrap().claim(&"www".parse().unwrap(), CLUSTER, NodeId(node.into())).unwrap()
}

/// Node 1 of three, and its CA.
struct Server {
    job: Job,
    ca: Arc<Mutex<ScriptedCa>>,
    events: mpsc::Receiver<Event>,
    isolated: watch::Sender<BTreeSet<NodeId>>,
    _owned: (tempfile::TempDir, tokio::runtime::Runtime),
}

impl Server {
    fn new(change: impl FnOnce(&mut CertificateSpec)) -> Self {
        let (home, ca) = (tempfile::tempdir().unwrap(), ScriptedCa::start());
        let token_file = home.path().join("token").display().to_string();
        fs::write(&token_file, "secret").unwrap();
        let mut spec = CertificateSpec {
            names: [HOST.into()].into(),
            dns: Dns {
                service: "none".into(),
                zone: "example.org".into(),
                ttl_s: 60,
                token_file,
                server: None,
            },
            ca: ca.lock().unwrap().url.clone(),
            ca_root_file: None,
            directory: None,
            group: None,
            reload: None,
            certbot: None,
        };
        change(&mut spec);
        let name: Name = "www".parse().unwrap();
        let member = |id: u8| Member {
            id: NodeId(id.into()),
            name: format!("n{id}").parse().unwrap(),
            key: PublicKey([id; 32]),
            role: Role::Voter,
            addresses: Vec::new(),
            standing: Standing::Active,
        };
        let site = Site { certificates: [(name.clone(), spec.clone())].into(), ..Site::default() };
        let genesis = Genesis {
            nonce: [0; 16],
            members: [1, 2, 3].map(member).into(),
            operators: BTreeMap::new(),
            site,
        };
        let ((sender, events), isolated) = (mpsc::channel(8), watch::Sender::default());
        let context = Context {
            me: NodeId(1),
            home: home.path().join("files"),
            run_dir: home.path().join("run"),
            data_dir: home.path().join("data"),
            states: watch::channel(Arc::new(State::begin(CLUSTER, &genesis))).1,
            events: sender,
            ask: Arc::new(|_, _| Box::pin(std::future::pending())),
        };
        let runtime =
            tokio::runtime::Builder::new_multi_thread().worker_threads(1).enable_all().build().unwrap();
        let job = Job {
            claims: Claims::default(),
            keys: TlsKeys::default(),
            context,
            name,
            spec,
            runtime: runtime.handle().clone(),
            isolated: isolated.subscribe(),
            revocation_error: watch::Sender::default(),
        };
        Self { job, ca, events, isolated, _owned: (home, runtime) }
    }

    /// Starts the agent on this day, and returns what it reports after one step.
    fn start_on(&mut self, today: u64) -> CertificateSeen {
        self.ca().today = today;
        Renewer::new(&self.job).step();
        let last = std::iter::from_fn(|| self.events.try_recv().ok()).last();
        let Some(Event::Observed(Observation::Certificate { seen, .. })) = last else { panic!("{last:?}") };
        *seen
    }

    /// Node 2 reports these claims, this node restarts, and node 2 is isolated.
    fn isolate_after(&self, claims: impl IntoIterator<Item = CertificateClaim>) {
        let mut revoker = Revoker::new(&self.job);
        claims.into_iter().for_each(|claim| self.job.claims.offer(NodeId(2), claim));
        revoker.step();
        assert!(self.ca().requests.is_empty());
        self.isolated.send_replace([NodeId(2)].into());
        Revoker::new(&self.job).step();
    }

    fn ca(&self) -> MutexGuard<'_, ScriptedCa> {
        self.ca.lock().unwrap()
    }

    /// One field of each request to `path`.
    fn sent(&self, path: &str, field: &str) -> Vec<Value> {
        self.ca()
            .requests
            .iter()
            .filter(|(to, _)| to == path)
            .map(|(_, payload)| payload[field].clone())
            .collect()
    }

    fn file(&self, name: &str) -> PathBuf {
        self.job.context.home.join("certificates/www").join(name)
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.file(name)).unwrap()
    }
}

#[derive(Default)]
struct ScriptedCa {
    url: String,
    today: u64,
    /// The first and the last day for renewals.
    window: Option<(u64, u64)>,
    /// Refuses the next request to this path, and asks for a pause of two days.
    refusal: Option<(&'static str, u16, &'static str)>,
    /// Does not answer the request to sign, and is still processing at the next poll.
    is_late: bool,
    polls_left: u8,
    serial: u8,
    chain: Option<String>,
    requests: Vec<(String, Value)>,
}

impl ScriptedCa {
    fn start() -> Arc<Mutex<Self>> {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let ca = Arc::new(Mutex::new(Self { url, ..Self::default() }));
        let shared = ca.clone();
        thread::spawn(move || {
            listener.incoming().flatten().for_each(|stream| shared.lock().unwrap().serve(stream))
        });
        ca
    }

    fn serve(&mut self, mut stream: TcpStream) {
        let mut reader = BufReader::new(&stream);
        let head: Vec<String> =
            (&mut reader).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
        let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
        let body: Value = serde_json::from_reader(reader.take(length.unwrap_or(0))).unwrap_or_default();
        let payload: Value = serde_json::from_slice(&decoded(&body["payload"])).unwrap_or_default();
        let path = head[0].split(' ').nth(1).unwrap();
        self.requests.push((path.into(), payload.clone()));
        let (status, pause_s, body) = match self.refusal.take_if(|(refused, ..)| *refused == path) {
            Some((_, status, kind)) => {
                let problem =
                    json!({ "type": format!("urn:ietf:params:acme:error:{kind}"), "detail": "not now" });
                (status, 2 * DAY_S, problem.to_string())
            }
            None if path == "/chain" => (200, 0, self.chain.clone().unwrap()),
            None => (200, 0, self.answer(path, &payload).to_string()),
        };
        if path == "/finalize" && self.is_late {
            self.polls_left = 3;
            return;
        }
        let (url, date) = (&self.url, timestamp(self.today).strftime("%a, %d %b %Y %T GMT"));
        let reply = format!(
            "HTTP/1.1 {status} -\r\nDate: {date}\r\nReplay-Nonce: n\r\nLocation: {url}/order\r\nRetry-After: {pause_s}\r\n\
             Connection: close\r\nContent-Length: {}\r\n\r\n{body}",
            body.len()
        );
        stream.write_all(reply.as_bytes()).unwrap();
    }

    fn answer(&mut self, path: &str, payload: &Value) -> Value {
        let at = |path: &str| format!("{}/{path}", self.url);
        match (path, self.window) {
            ("/", _) => {
                return json!({
                    "newNonce": at("nonce"), "newAccount": at("account"), "newOrder": at("new-order"),
                    "revokeCert": at("revoke"), "renewalInfo": at("window")
                });
            }
            (_, Some((from, until))) if path.starts_with("/window/") => {
                let [start, end] = [from, until].map(|number| timestamp(number).to_string());
                return json!({ "suggestedWindow": { "start": start, "end": end } });
            }
            ("/new-order", _) => self.chain = None,
            ("/finalize", _) => {
                self.serial += 1;
                let lifetime = Period { from_s: day(self.today), until_s: day(self.today + 90) };
                self.chain = Some(x509::tests::issue(&decoded(&payload["csr"]), HOST, self.serial, lifetime));
            }
            ("/order", _) if self.polls_left > 0 => {
                self.polls_left -= 1;
                return json!({ "status": "processing" });
            }
            _ => {}
        }
        let status = if self.chain.is_some() { "valid" } else { "ready" };
        json!({ "status": status, "finalize": at("finalize"), "certificate": at("chain") })
    }
}

fn decoded(text: &Value) -> Vec<u8> {
    Base64UrlUnpadded::decode_vec(text.as_str().unwrap_or_default()).unwrap()
}
