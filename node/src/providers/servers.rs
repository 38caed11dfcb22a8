//! Lists and creates the machines of an account at Hetzner, DigitalOcean or Vultr.
//!
//! **Invariant.** A machine is created only after a complete list has shown that none has its name. Repeating a request whose
//! answer was lost therefore rents no second one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base64ct::{Base64, Encoding as _};
use serde_json::{Value, json};
use stead_proto::site::rebuild::{Account, ServerTemplate};
use ureq::http::Method;

use crate::api::{Api, Failure, items, text};
use crate::{hetzner, vultr};

const PAGES_MAX: u32 = 20;

/// One machine, as its provider lists it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    pub name: String,
    pub addresses: BTreeSet<IpAddr>,
    /// Providers also lock a machine for some minutes while they work on it.
    pub is_locked: bool,
}

#[derive(Clone, Copy)]
enum Provider {
    DigitalOcean,
    Hetzner,
    Vultr,
}

/// All machines of the account. Blocks.
pub fn list(account: &Account) -> Result<Vec<Machine>, Failure> {
    let (provider, api) = open(account)?;
    let (mut machines, mut query) = (Vec::new(), "per_page=50".to_owned());
    let (path, key) = provider.collection();
    for number in 1..=PAGES_MAX {
        let page = api.read(&format!("{path}?{query}"))?;
        let listed = page.get(key).and_then(Value::as_array);
        let listed = listed.ok_or_else(|| Failure::Transient(format!("{} sent no list", account.service)))?;
        machines.extend(listed.iter().map(|machine| provider.machine(machine)));
        let next = |pointer| {
            page.pointer(pointer)
                .filter(|it| !it.is_null())
                .map(|_| format!("per_page=50&page={}", number + 1))
        };
        let next = match provider {
            Provider::DigitalOcean => next("/links/pages/next"),
            Provider::Hetzner => next("/meta/pagination/next_page"),
            Provider::Vultr => vultr::next_page(&page),
        };
        let Some(next) = next else { return Ok(machines) };
        query = next;
    }
    Err(Failure::Refused(format!("the account at {} has too many servers to list", account.service)))
}

/// Makes sure that the account has a machine of this name. Blocks.
pub fn create(template: &ServerTemplate, name: &str, user_data: &str) -> Result<(), Failure> {
    if list(&template.account)?.iter().any(|machine| machine.name == name) {
        return Ok(());
    }
    let (provider, api) = open(&template.account)?;
    let body = provider.order(template, name, user_data);
    api.checked(api.send(Method::POST, provider.collection().0, Some(&body))?).map(drop)
}

fn open(account: &Account) -> Result<(Provider, Api), Failure> {
    let (provider, name, url) = match account.service.as_str() {
        "digitalocean" => (Provider::DigitalOcean, "DigitalOcean", crate::floating::DIGITALOCEAN_URL),
        "hetzner" => (Provider::Hetzner, "Hetzner", hetzner::URL),
        "vultr" => (Provider::Vultr, "Vultr", vultr::URL),
        other => return Err(Failure::Refused(format!("this release cannot list servers at {other:?}"))),
    };
    Ok((provider, Api::open(name, url, account.server.as_deref(), &account.token_file)?))
}

impl Provider {
    /// The path of the list, and its key in the answer.
    const fn collection(self) -> (&'static str, &'static str) {
        match self {
            Self::DigitalOcean => ("/v2/droplets", "droplets"),
            Self::Hetzner => ("/servers", "servers"),
            Self::Vultr => ("/instances", "instances"),
        }
    }

    fn machine(self, listed: &Value) -> Machine {
        let is_set = |pointer| listed.pointer(pointer) == Some(&Value::Bool(true));
        let is = |pointer, word| text(listed, pointer) == Some(word);
        let (name, addresses, is_locked): (_, Vec<_>, _) = match self {
            Self::DigitalOcean => {
                let networks = items(listed, "/networks/v4").chain(items(listed, "/networks/v6"));
                ("/name", networks.map(|it| text(it, "/ip_address")).collect(), is_set("/locked"))
            }
            Self::Hetzner => {
                let is_blocked = is_set("/public_net/ipv4/blocked") || is_set("/public_net/ipv6/blocked");
                ("/name", vec![text(listed, "/public_net/ipv4/ip")], is_blocked || is_set("/locked"))
            }
            Self::Vultr => (
                "/label",
                vec![text(listed, "/main_ip"), text(listed, "/v6_main_ip")],
                is("/status", "suspended") || is("/server_status", "locked"),
            ),
        };
        let addresses = addresses.into_iter().filter_map(|address| address?.parse().ok()).collect();
        Machine { name: text(listed, name).unwrap_or_default().into(), addresses, is_locked }
    }

    fn order(self, template: &ServerTemplate, name: &str, user_data: &str) -> Value {
        let ServerTemplate { region, size, image, ssh_keys, .. } = template;
        let id = |text: &String| text.parse::<u64>().map_or_else(|_| json!(text), Value::from);
        match self {
            Self::DigitalOcean => json!({
                "name": name, "region": region, "size": size, "image": id(image), "ipv6": true, "user_data": user_data,
                "ssh_keys": Vec::from_iter(ssh_keys.iter().map(id)),
            }),
            Self::Hetzner => json!({
                "name": name, "location": region, "server_type": size, "image": image, "ssh_keys": ssh_keys,
                "user_data": user_data,
            }),
            Self::Vultr => json!({
                "label": name, "hostname": name, "region": region, "plan": size, "sshkey_id": ssh_keys, "enable_ipv6": true,
                if id(image).is_number() { "os_id" } else { "snapshot_id" }: id(image),
                "user_data": Base64::encode_string(user_data.as_bytes()),
            }),
        }
    }
}
