//! OVH's Additional IPs, for a VPS or a dedicated server. The consumer key needs `GET /ip/*` and `POST /ip/*/move`.
//!
//! A move is a task that can take minutes, and only one may run at a time.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::time::Duration;

use ring::digest;
use serde_json::{Value, json};
use stead_proto::floating_ip::FloatingIp;
use ureq::http::{Method, StatusCode, request::Builder};
use zeroize::Zeroizing;

use super::{Account, Failure, Machine, Provider};
use crate::api::{Api, Credentials, TIMEOUT, items, setting, text};
use crate::base::text::hex;
use crate::base::{clock, secret_file};

const MOVE_TIMEOUT: Duration = Duration::from_secs(180);

#[derive(Debug)]
pub(super) struct Ovh {
    server: Server,
    path: String,
}

impl Ovh {
    pub(super) fn open(
        floating: &FloatingIp,
        address: IpAddr,
        own: &BTreeSet<IpAddr>,
    ) -> Result<Self, Failure> {
        let server = Server::find(Account::of(floating), own)?
            .ok_or_else(|| super::no_server("OVH has no VPS or dedicated server", own, "in this account"))?;
        Ok(Self { server, path: path_of(address) })
    }
}

impl Provider for Ovh {
    fn is_routed_here(&mut self) -> Result<bool, Failure> {
        Ok(text(&self.server.api.read(&self.path)?, "/routedTo/serviceName") == Some(&self.server.name))
    }

    fn route_here(&mut self) -> Result<(), Failure> {
        let (api, path) = (&self.server.api, &self.path);
        for status in ["todo", "doing"] {
            let tasks = api.read(&format!("{path}/task?function=genericMoveFloatingIp&status={status}"))?;
            if items(&tasks, "").next().is_some() {
                return Err(Failure::Transient("OVH is still busy with another move of this address".into()));
            }
        }
        let body = json!({ "to": self.server.name });
        let task = api.checked(api.send(Method::POST, &format!("{path}/move"), Some(&body))?)?;
        let task = task.get("taskId").and_then(Value::as_u64);
        let task = task.ok_or_else(|| Failure::Transient("OVH returned no task ID for the move".into()))?;
        super::poll("OVH", MOVE_TIMEOUT, || {
            match text(&api.read(&format!("{path}/task/{task}"))?, "/status") {
                Some("done") => Ok(true),
                Some("init" | "todo" | "doing") | None => Ok(false),
                Some(status) => Err(Failure::Transient(format!("OVH has not moved the address: {status}"))),
            }
        })
    }
}

#[derive(Debug)]
pub(super) struct Server {
    api: Api,
    /// OVH's "service name".
    name: String,
    is_vps: bool,
}

impl Server {
    pub(super) fn find(account: Account<'_>, own: &BTreeSet<IpAddr>) -> Result<Option<Self>, Failure> {
        let url = match account.region()? {
            "eu" => "https://eu.api.ovh.com/1.0",
            "ca" => "https://ca.api.ovh.com/1.0",
            "us" => "https://api.us.ovhcloud.com/1.0",
            other => {
                return Err(Failure::Refused(format!("OVH has no region {other:?}: use eu, ca or us")));
            }
        };
        let keys = Keys::read(account.token_file)?;
        let api = Api::connect("OVH", url, account.url, account.token_file, TIMEOUT, keys)?;
        for address in own.iter().filter(|address| address.is_ipv4()) {
            let answer = api.get(&path_of(*address))?;
            if answer.status == StatusCode::NOT_FOUND {
                continue;
            }
            let found = api.checked(answer)?;
            if let (Some(name), Some(kind @ ("vps" | "dedicated"))) =
                (text(&found, "/routedTo/serviceName"), text(&found, "/type"))
            {
                return Ok(Some(Self { api, name: name.into(), is_vps: kind == "vps" }));
            }
        }
        Ok(None)
    }
}

impl Machine for Server {
    fn power_off(&self) -> Result<bool, Failure> {
        if !self.is_vps {
            return Err(Failure::Refused(
                "stead cannot power off dedicated servers of OVH: use `exec`".into(),
            ));
        }
        let path = format!("/vps/{}", self.name);
        match text(&self.api.read(&path)?, "/state") {
            Some("stopped") => Ok(true),
            Some("stopping") => Ok(false),
            _ => self.api.checked(self.api.send(Method::POST, &format!("{path}/stop"), None)?).map(|_| false),
        }
    }
}

fn path_of(address: IpAddr) -> String {
    format!("/ip/{address}%2F32")
}

/// The three keys of an `ovh.conf`.
struct Keys {
    application: Zeroizing<String>,
    secret: Zeroizing<String>,
    consumer: Zeroizing<String>,
}

impl Keys {
    fn read(path: &str) -> Result<Self, secret_file::Error> {
        let file = secret_file::read(path)?;
        let key = |name: &str| {
            let value =
                setting(&file, name).filter(|value| !value.is_empty()).map(|value| value.to_owned().into());
            value.ok_or_else(|| {
                secret_file::Error::invalid(path, format!("add a line {name}=…, as in ovh.conf"))
            })
        };
        Ok(Self {
            application: key("application_key")?,
            secret: key("application_secret")?,
            consumer: key("consumer_key")?,
        })
    }

    fn sign_at(&self, request: Builder, body: &str, unix_s: u64) -> Builder {
        let (Some(method), Some(url)) = (request.method_ref(), request.uri_ref()) else { return request };
        let signed =
            Zeroizing::new(format!("{}+{}+{method}+{url}+{body}+{unix_s}", *self.secret, *self.consumer));
        let hash = digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, signed.as_bytes());
        request
            .header("x-ovh-application", self.application.as_str())
            .header("x-ovh-consumer", self.consumer.as_str())
            .header("x-ovh-timestamp", unix_s)
            .header("x-ovh-signature", format!("$1${}", hex(hash.as_ref())))
    }
}

impl Credentials for Keys {
    fn sign(&self, request: Builder, body: &str) -> Builder {
        self.sign_at(request, body, clock::unix_ms() / 1_000)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected value is what OVH's Python client 1.2.0 sends for the same request.
    #[test]
    fn a_signature_is_the_one_that_ovh_makes() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            &file,
            "\u{feff}[ovh-eu]\r\napplication_key=ak\r\n\r\nAPPLICATION_SECRET = as\r\nconsumer_key=ck",
        )
        .unwrap();
        let keys = Keys::read(file.path().to_str().unwrap()).unwrap();
        let request = ureq::http::Request::post("https://eu.api.ovh.com/1.0/ip/203.0.113.10%2F32/move");
        let request = keys.sign_at(request, r#"{"to":"vps-1"}"#, 1_800_000_000);
        assert_eq!(
            request.headers_ref().unwrap().get("x-ovh-signature").unwrap(),
            "$1$f14930bf4bbb13ceb5428a747431ac364bb7440f"
        );
    }
}
