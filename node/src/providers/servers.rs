//! Lists and creates the machines of an account at Hetzner, DigitalOcean or Vultr.
//!
//! **Invariant.** A machine is created only after a complete list has shown that none has its name. Repeating a request whose
//! answer was lost therefore rents no second one.

use std::collections::BTreeSet;
use std::net::IpAddr;

use base64ct::{Base64, Encoding as _};
use serde_json::{Value, json};
use stead_proto::features::rebuild::spec::{Account, ServerTemplate};
use ureq::http::{Method, StatusCode};

use crate::api::{Api, Failure, items, text};
use crate::aws::encoded;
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
                .filter(|value| !value.is_null())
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

/// Fails if the provider does not offer something that an order names. It only reads. Blocks.
pub fn check(template: &ServerTemplate) -> Result<(), Failure> {
    let (provider, api) = open(&template.account)?;
    let ServerTemplate { account, region, size, image, ssh_keys } = template;
    let missing =
        |what: String| Err(Failure::Refused(format!("{} has no {what}: correct [rebuild]", account.service)));
    if matches!(provider, Provider::DigitalOcean) && ssh_keys.is_empty() {
        return Err(Failure::Refused(
            "add `ssh_keys` to [rebuild]: without one, DigitalOcean expires root's password".into(),
        ));
    }
    if !provider.has_image(&api, image)? {
        return missing(format!("image {image}"));
    }
    if !provider.has_size(&api, size, region)? {
        return missing(format!("size {size} in the region {region}"));
    }
    for key in ssh_keys {
        if !provider.has_key(&api, key)? {
            return missing(format!("SSH key {key}"));
        }
    }
    Ok(())
}

/// `None` if there is no such thing.
fn look_up(api: &Api, path: &str) -> Result<Option<Value>, Failure> {
    let answer = api.get(path)?;
    if answer.status == StatusCode::NOT_FOUND { Ok(None) } else { api.checked(answer).map(Some) }
}

/// Hetzner finds a thing by its ID in the path, and by its name in the query.
fn is_at_hetzner(api: &Api, list: &str, name: &str) -> Result<bool, Failure> {
    if name.parse::<u64>().is_ok() {
        return Ok(look_up(api, &format!("/{list}/{name}"))?.is_some());
    }
    Ok(items(&api.read(&format!("/{list}?name={}", encoded(name)))?, &format!("/{list}")).next().is_some())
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

    fn has_image(self, api: &Api, image: &str) -> Result<bool, Failure> {
        let exists = |list: &str| Ok(look_up(api, &format!("{list}/{}", encoded(image)))?.is_some());
        match (self, image.parse::<u64>()) {
            (Self::DigitalOcean, _) => exists("/v2/images"),
            (Self::Hetzner, _) => is_at_hetzner(api, "images", image),
            (Self::Vultr, Err(_)) => exists("/snapshots"),
            (Self::Vultr, Ok(id)) => {
                Ok(items(&api.read("/os?per_page=500")?, "/os").any(|os| os.get("id") == Some(&json!(id))))
            }
        }
    }

    fn has_size(self, api: &Api, size: &str, region: &str) -> Result<bool, Failure> {
        match self {
            Self::DigitalOcean => {
                let is_there = |listed: &Value| {
                    text(listed, "/slug") == Some(region)
                        && items(listed, "/sizes").any(|offered| offered == size)
                };
                Ok(items(&api.read("/v2/regions?per_page=200")?, "/regions").any(is_there))
            }
            Self::Hetzner => {
                Ok(is_at_hetzner(api, "server_types", size)? && is_at_hetzner(api, "locations", region)?)
            }
            Self::Vultr => {
                let offer = look_up(api, &format!("/regions/{}/availability", encoded(region)))?;
                Ok(offer.is_some_and(|offer| items(&offer, "/available_plans").any(|plan| plan == size)))
            }
        }
    }

    fn has_key(self, api: &Api, key: &str) -> Result<bool, Failure> {
        match self {
            Self::DigitalOcean => Ok(look_up(api, &format!("/v2/account/keys/{}", encoded(key)))?.is_some()),
            Self::Hetzner => is_at_hetzner(api, "ssh_keys", key),
            Self::Vultr => Ok(look_up(api, &format!("/ssh-keys/{}", encoded(key)))?.is_some()),
        }
    }

    fn machine(self, listed: &Value) -> Machine {
        let is_set = |pointer| listed.pointer(pointer) == Some(&Value::Bool(true));
        let is = |pointer, word| text(listed, pointer) == Some(word);
        let (name, addresses, is_locked): (_, Vec<_>, _) = match self {
            Self::DigitalOcean => {
                let networks = items(listed, "/networks/v4").chain(items(listed, "/networks/v6"));
                ("/name", networks.map(|network| text(network, "/ip_address")).collect(), is_set("/locked"))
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
