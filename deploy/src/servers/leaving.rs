//! What a server needs in order to go on serving without stead: the database's port, and the endpoints' addresses.

use std::net::IpAddr;
use std::time::Duration;

use stead_proto::features::database::bridge::Bridged;
use stead_proto::features::database::spec::{DatabaseSpec, Engine, Installation, cluster_of_unit};

use super::script::{NO_WORDS, Script};
use super::ssh::{Host, RemoteError, quoted};

const WITHIN: Duration = Duration::from_secs(60);
const FUNCTIONS: &str = include_str!("leaving.sh");

/// Installs units that take the place of the relay, and returns the database's own port.
pub async fn prepare_database_port(host: &Host, spec: &DatabaseSpec) -> Result<u16, RemoteError> {
    let step = "prepare the database's port";
    let script = functions(&spec.installation, "").call("prepare_port", &[&spec.port.to_string()]);
    let said = host.run(step, script.text(), &[], WITHIN).await?;
    said.trim().parse().ok().filter(|own| *own != 0).ok_or_else(|| {
        RemoteError::new(host.destination(), step, format!("{:?} is not a port", said.trim()), None)
    })
}

/// Starts these units as soon as the relay has closed the port; containers on a bridge need none. Fails unless the agent has also undone its settings.
pub async fn take_database_port(host: &Host, spec: &DatabaseSpec) -> Result<(), RemoteError> {
    let mut script = functions(&spec.installation, "");
    if spec.installation.bridged().is_none() {
        script = script.call("take_port", &[&spec.port.to_string()]);
    }
    let script = script.call("wait_until_released", NO_WORDS);
    let taken = host.run("let the database work without stead", script.text(), &[], WITHIN).await;
    taken.map(drop).map_err(|error| error.advising("see \"Remove a database\" in docs/databases.md"))
}

/// The command that gives the server this address again, if it has it now.
pub async fn address_command(host: &Host, address: IpAddr) -> Result<Option<String>, RemoteError> {
    let script = format!("ip -o address show to {address}");
    let said = host.run("look for the endpoint's address", &script, &[], WITHIN).await?;
    Ok(command_for(address, &said))
}

/// The operator is told to use this command too, so the server's word becomes no more than a number and a name.
fn command_for(address: IpAddr, shown: &str) -> Option<String> {
    let [_, device, _, network, ..] = Vec::from_iter(shown.split_whitespace())[..] else { return None };
    let host_bits = if address.is_ipv4() { 32 } else { 128 };
    let bits: u8 = network.split_once('/').map_or(Ok(host_bits), |(_, bits)| bits.parse()).ok()?;
    let is_plain = device.chars().all(|letter| letter.is_ascii_alphanumeric() || "._-".contains(letter));
    let device = if is_plain { device.into() } else { quoted(device) };
    Some(format!("ip address replace {address}/{bits} dev {device}"))
}

/// Runs the result of [`address_command`].
pub async fn add_address(host: &Host, command: &str) -> Result<(), RemoteError> {
    host.run("add the endpoint's address", command, &[], WITHIN).await.map(drop)
}

/// `root` is empty, except in tests.
fn functions(installation: &Installation, root: &str) -> Script {
    let (kind, place, version) = match installation {
        Installation::MySql => ("mysql", String::new(), None),
        Installation::Unit(unit) => match cluster_of_unit(unit) {
            Some((version, name)) => ("cluster", name.into(), Some(version.to_string())),
            None => ("mariadb", String::new(), None),
        },
        Installation::Directory { data, .. } => ("directory", data.clone(), None),
        Installation::Bridged(bridged) if installation.engine() == Engine::MariaDb => {
            ("mariadb-bridged", bridged.directory(), None)
        }
        Installation::Container(name) | Installation::Bridged(Bridged { container: name, .. }) => {
            ("container", name.clone(), None)
        }
    };
    let version = version.unwrap_or_default();
    Script::new(FUNCTIONS, &[("KIND", kind), ("PLACE", &place), ("VERSION", &version), ("ROOT", root)])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::servers::script::SampleServer;

    const PROGRAMS: &str = r#"systemctl() { true; }; pg_conftool() { echo "$ROOT/$2/$3"; }"#;

    fn on_cluster(server: &SampleServer, line: &str) -> Option<String> {
        let cluster = Installation::Unit("postgresql@17-main".into());
        server.run(&functions(&cluster, server.root()), &format!("{PROGRAMS}\n{line}"))
    }

    #[test]
    fn the_relays_port_leads_to_the_databases_own_and_to_nothing_that_its_account_has_written() {
        for (port, is_taken) in [("5433", true), ("1 --exit-idle-time=1", false), ("", false)] {
            let server = SampleServer::with(&[
                ("17/main/postmaster.pid", &format!("7\n/data\n1\n{port}\n")),
                ("usr/lib/systemd/systemd-socket-proxyd", ""),
                ("etc/systemd/system/other.service", ""),
            ]);
            assert_eq!(on_cluster(&server, "prepare_port 6432").is_some(), is_taken, "{port}");
            let unit = server.read("etc/systemd/system/database-port-6432.service");
            assert_eq!(unit.map(|unit| unit.contains(" 127.0.0.1:5433\n")), is_taken.then_some(true));
        }
    }

    #[test]
    fn a_database_that_would_not_start_writable_is_not_released() {
        for signal in ["17/main/standby.signal", "17/main/recovery.signal"] {
            let server = SampleServer::with(&[(signal, "")]);
            assert_eq!(on_cluster(&server, "is_released"), None, "{signal}");
            assert!(on_cluster(&server, &format!("rm {signal}; wait_until_released")).is_some());
        }
    }

    #[test]
    fn a_servers_answer_adds_nothing_to_the_command_for_an_address() {
        let command = |shown| command_for([192, 0, 2, 9].into(), shown);
        let plain = "ip address replace 192.0.2.9/24 dev eth0";
        assert_eq!(command("2: eth0    inet 192.0.2.9/24 scope global eth0").as_deref(), Some(plain));
        assert!(command("2: a;id inet 192.0.2.9/24").unwrap().ends_with(" dev 'a;id'"));
        assert_eq!([command("2: eth0 inet 192.0.2.9/24;id"), command("")], [None, None]);
    }
}
