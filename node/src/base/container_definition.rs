//! What makes a container of `docker run` again on another server: the body of Docker's request to create it.
//!
//! Each is a file of the release. So root runs one only after a sync, as with a Compose file.
//!
//! **Invariant.** It has all that Docker knows of the container, also options that stead has never heard of.

use serde_json::{Map, Value, json};
use stead_proto::site::values::is_within;

pub const DIRECTORY: &str = "/var/lib/stead-definitions";
/// A label with the ID of the container that the operator has made.
const ORIGIN: &str = "stead.origin";
/// A label with the operator's restart policy, which `stead unprotect` brings back.
const RESTART: &str = "stead.restart";
/// Every Docker has these, and they know no aliases.
const BUILT_IN_NETWORKS: [&str; 3] = ["bridge", "host", "none"];
const SHORT_ID_LENGTH: usize = 12;
const ID_LENGTH: usize = 64;
/// An image asks for a volume there only to have a place that it can write to.
const SCRATCH_TARGETS: &str = "/tmp /run /var/run /var/tmp /var/log /var/cache";
/// The keys of `HostConfig` that `docker update` changes, beside the restart policy.
const LIMITS: &str = "BlkioWeight CpuPeriod CpuQuota CpuRealtimePeriod CpuRealtimeRuntime CpuShares CpusetCpus CpusetMems NanoCpus \
    Memory MemoryReservation MemorySwap PidsLimit";

type Object = Map<String, Value>;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Definition(Value);

#[must_use]
pub fn path_for(container: &str) -> String {
    format!("{DIRECTORY}/{container}.json")
}

/// Whether Docker has chosen this name, for a volume that had none.
#[must_use]
pub fn is_unnamed_volume(name: &str) -> bool {
    name.len() == ID_LENGTH && name.bytes().all(|digit| digit.is_ascii_hexdigit())
}

/// Whether a volume without a name, at this path in its container, may hold data.
#[must_use]
pub fn may_hold_data(target: &str) -> bool {
    !SCRATCH_TARGETS.split(' ').any(|path| is_within(target, path))
}

impl Definition {
    /// `inspected` is the output of `docker container inspect`.
    #[must_use]
    pub fn of(inspected: &Value) -> Self {
        let mut body = object_at(inspected, "/Config");
        // Docker may have chosen it, and gives it to another container elsewhere.
        body.remove("MacAddress");
        // It is then the server's.
        if ["/HostConfig/UTSMode", "/HostConfig/NetworkMode"]
            .iter()
            .any(|mode| text_at(inspected, mode) == "host")
        {
            body.remove("Hostname");
        }
        let mut labels = object_at(inspected, "/Config/Labels");
        labels.insert(ORIGIN.into(), origin_of(inspected).into());
        labels.insert(RESTART.into(), restart_policy(inspected).into());
        body.insert("Labels".into(), labels.into());
        body.insert("HostConfig".into(), host_config(inspected).into());
        body.insert("NetworkingConfig".into(), json!({ "EndpointsConfig": endpoints(inspected) }));
        Self(body.into())
    }

    /// # Errors
    /// If it is no JSON.
    pub fn parse(text: &str) -> serde_json::Result<Self> {
        serde_json::from_str(text).map(Self)
    }

    /// With one key on each line, which a shell script relies on.
    #[must_use]
    pub fn text(&self) -> String {
        format!("{:#}\n", self.0)
    }

    /// Whether that container is the operator's original, or was made from this.
    #[must_use]
    pub fn is_of(&self, inspected: &Value) -> bool {
        text_at(&self.0, &format!("/Labels/{ORIGIN}")) == origin_of(inspected)
    }

    /// With what `docker update` and `docker network` have changed in a container that this [is of](Self::is_of).
    #[must_use]
    pub fn updated(&self, inspected: &Value) -> Self {
        let (mut body, mut config) = (object_at(&self.0, ""), object_at(&self.0, "/HostConfig"));
        let limits = object_at(inspected, "/HostConfig").into_iter();
        config.extend(limits.filter(|(key, _)| LIMITS.split_whitespace().any(|limit| limit == key)));
        let (earlier, mut now) =
            (object_at(&self.0, "/NetworkingConfig/EndpointsConfig"), endpoints(inspected));
        // Docker adds aliases of its own, which differ between the servers.
        for (name, endpoint) in &mut now {
            if let Some(known) = earlier.get(name) {
                endpoint.clone_from(known);
            }
        }
        // A container is made in this one, so it must be among its networks.
        let first = text_at(&self.0, "/HostConfig/NetworkMode");
        let first = if first == "default" { "bridge" } else { first };
        if earlier.contains_key(first) && !now.contains_key(first) {
            config.insert("NetworkMode".into(), now.keys().next().map_or("none", String::as_str).into());
        }
        body.insert("HostConfig".into(), config.into());
        body.insert("NetworkingConfig".into(), json!({ "EndpointsConfig": now }));
        Self(body.into())
    }

    #[must_use]
    pub fn image(&self) -> &str {
        text_at(&self.0, "/Image")
    }

    /// Those that somebody has made.
    #[must_use]
    pub fn networks(&self) -> Vec<String> {
        let names = object_at(&self.0, "/NetworkingConfig/EndpointsConfig").into_iter().map(|(name, _)| name);
        names.filter(|name| !BUILT_IN_NETWORKS.contains(&name.as_str())).collect()
    }
}

fn origin_of(inspected: &Value) -> &str {
    match text_at(inspected, &format!("/Config/Labels/{ORIGIN}")) {
        "" => text_at(inspected, "/Id"),
        origin => origin,
    }
}

/// As `docker update --restart` takes it.
fn restart_policy(inspected: &Value) -> String {
    let tries = inspected.pointer("/HostConfig/RestartPolicy/MaximumRetryCount").and_then(Value::as_u64);
    match (text_at(inspected, "/HostConfig/RestartPolicy/Name"), tries) {
        ("", _) => "no".into(),
        (name, None | Some(0)) => name.into(),
        (name, Some(tries)) => format!("{name}:{tries}"),
    }
}

/// A volume without a name keeps the one that Docker has given it, so that it has the same path on both servers.
fn host_config(inspected: &Value) -> Object {
    let mut config = object_at(inspected, "/HostConfig");
    let mut binds = list_at(inspected, "/HostConfig/Binds").to_vec();
    let mut mounts = list_at(inspected, "/HostConfig/Mounts").to_vec();
    for mounted in list_at(inspected, "/Mounts").iter().filter(|mounted| mounted["Type"] == "volume") {
        let (name, target) = (text_at(mounted, "/Name"), text_at(mounted, "/Destination"));
        let is_bound =
            binds.iter().filter_map(Value::as_str).any(|bind| bind.split(':').next() == Some(name));
        match mounts.iter_mut().find(|mount| text_at(mount, "/Target").trim_end_matches('/') == target) {
            Some(Value::Object(mount)) => _ = mount.insert("Source".into(), name.into()),
            None if !is_bound => binds.push(format!("{name}:{target}").into()),
            Some(_) | None => {}
        }
    }
    config.insert("Binds".into(), binds.into());
    config.insert("Mounts".into(), mounts.into());
    config.insert("RestartPolicy".into(), json!({ "Name": "no" }));
    config
}

/// A proxy may know the container by the beginning of its ID, as Kamal's does. So that becomes an alias.
fn endpoints(inspected: &Value) -> Object {
    let short_id = Value::from(String::from_iter(origin_of(inspected).chars().take(SHORT_ID_LENGTH)));
    let mut all = Object::new();
    for (name, network) in object_at(inspected, "/NetworkSettings/Networks") {
        let mut endpoint = object_at(&network, "");
        endpoint.retain(|key, _| ["IPAMConfig", "Links", "DriverOpts", "GwPriority"].contains(&key.as_str()));
        if !BUILT_IN_NETWORKS.contains(&name.as_str()) {
            let others = list_at(&network, "/Aliases").iter().filter(|alias| **alias != short_id);
            endpoint.insert("Aliases".into(), others.chain([&short_id]).cloned().collect());
        }
        all.insert(name, endpoint.into());
    }
    all
}

fn object_at(value: &Value, pointer: &str) -> Object {
    value.pointer(pointer).and_then(Value::as_object).cloned().unwrap_or_default()
}

fn list_at<'a>(value: &'a Value, pointer: &str) -> &'a [Value] {
    value.pointer(pointer).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

fn text_at<'a>(value: &'a Value, pointer: &str) -> &'a str {
    value.pointer(pointer).and_then(Value::as_str).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn inspected() -> Value {
        let volume = |name, target| json!({ "Type": "volume", "Name": name, "Destination": target });
        json!({
            "Id": "0123456789abcdef",
            "Config": { "Image": "shop:1", "Labels": null, "MacAddress": "02:42", "OfTomorrow": 1 },
            "HostConfig": {
                "Binds": ["uploads:/uploads:ro"], "Mounts": [{ "Type": "volume", "Target": "/queue/" }], "ShmSize": 9,
                "RestartPolicy": { "Name": "on-failure", "MaximumRetryCount": 3 },
            },
            "Mounts": [volume("uploads", "/uploads"), volume("aaaa", "/data"), volume("bbbb", "/queue")],
            "NetworkSettings": { "Networks": {
                "bridge": { "IPAddress": "172.17.0.2" },
                "web": { "Aliases": ["shop"], "IPAMConfig": { "IPv4Address": "10.0.0.5" }, "NetworkID": "1" },
            } },
        })
    }

    #[test]
    fn it_keeps_what_the_operator_has_chosen_and_the_names_of_all_volumes() {
        let expected = json!({
            "Image": "shop:1", "OfTomorrow": 1,
            "Labels": { "stead.origin": "0123456789abcdef", "stead.restart": "on-failure:3" },
            "HostConfig": {
                "Binds": ["uploads:/uploads:ro", "aaaa:/data"], "Mounts": [{ "Type": "volume", "Source": "bbbb", "Target": "/queue/" }],
                "ShmSize": 9, "RestartPolicy": { "Name": "no" },
            },
            "NetworkingConfig": { "EndpointsConfig": {
                "bridge": {},
                "web": { "Aliases": ["shop", "0123456789ab"], "IPAMConfig": { "IPv4Address": "10.0.0.5" } },
            } },
        });
        let definition = Definition::parse(&Definition::of(&inspected()).text()).unwrap();
        assert_eq!((definition.networks(), definition.0), (vec!["web".to_owned()], expected));
    }

    #[test]
    fn it_keeps_the_host_name_unless_that_is_the_servers() {
        for (mode, kept) in [("", true), ("host", false)] {
            let inspected = json!({ "Config": { "Hostname": "a" }, "HostConfig": { "UTSMode": mode } });
            assert_eq!(Definition::of(&inspected).0.get("Hostname").is_some(), kept);
        }
    }

    #[test]
    fn it_follows_new_limits_and_networks_and_keeps_the_first_restart_policy() {
        let mut container = inspected();
        container["HostConfig"]["NetworkMode"] = "default".into();
        let definition = Definition::of(&container);
        container["HostConfig"]["RestartPolicy"] = json!({ "Name": "no" });
        container["NetworkSettings"]["Networks"]["web"]["Aliases"] = json!(["shop", "ffff"]);
        assert_eq!(definition.updated(&container), definition);

        container["HostConfig"]["Memory"] = 64.into();
        container["NetworkSettings"]["Networks"] = json!({ "mail": {}, "web": {} });
        let updated = definition.updated(&container);
        assert_eq!(updated.networks(), ["mail", "web"]);
        let config = &updated.0["HostConfig"];
        assert_eq!((&config["Memory"], &config["NetworkMode"]), (&json!(64), &json!("mail")));
        assert_eq!(updated.0["Labels"][RESTART], "on-failure:3");
    }

    #[test]
    fn it_is_of_the_original_and_of_its_copy_but_not_of_a_later_run() {
        let definition = Definition::of(&inspected());
        let copy = json!({ "Id": "ffff", "Config": definition.0 });
        let all = [inspected(), copy, json!({ "Id": "ffff" })];
        assert_eq!(all.map(|container| definition.is_of(&container)), [true, true, false]);
    }
}
