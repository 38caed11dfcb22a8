//! What a server needs in order to go on serving without stead: the database's port, and the endpoints' addresses.

use std::net::IpAddr;
use std::time::Duration;

use stead_proto::features::database::bridge::Bridged;
use stead_proto::features::database::spec::{DatabaseSpec, Engine, Installation, cluster_of_unit};

use super::ssh::{Host, RemoteError, quoted};

const WITHIN: Duration = Duration::from_secs(60);
const DATABASE_PORT_SCRIPT: &str = include_str!("database_port.sh");
/// Repeats its arguments for up to 30 s.
const UNTIL: &str =
    r#"until_it() { for try in $(seq 600); do "$@" 2> /dev/null && return; sleep 0.05; done; "$@"; }"#;

/// Installs units that take the place of the relay, and returns the database's own port.
pub async fn prepare_database_port(host: &Host, spec: &DatabaseSpec) -> Result<u16, RemoteError> {
    let (step, port) = ("prepare the database's port", spec.port);
    let script = format!(
        "set -eu; {}\nown=$(port); set -- {port} $((own))\n{DATABASE_PORT_SCRIPT}\necho $2",
        functions(&spec.installation)
    );
    let said = host.run(step, &script, &[], WITHIN).await?;
    said.trim().parse().ok().filter(|own| *own != 0).ok_or_else(|| RemoteError {
        destination: host.destination().into(),
        step: step.into(),
        why: format!("{:?} is not a port", said.trim()),
        advice: None,
    })
}

/// Starts these units as soon as the relay has closed the port; containers on a bridge need none. Fails unless the agent has also undone its settings.
pub async fn take_database_port(host: &Host, spec: &DatabaseSpec) -> Result<(), RemoteError> {
    let port = spec.port;
    let start = format!(
        "is_free() {{ ! grep -q ' 0100007F:{port:04X} 00000000:0000 0A ' /proc/net/tcp; }}\n\
         systemctl is-active --quiet database-port-{port}.socket || until_it is_free\n\
         systemctl start database-port-{port}.socket"
    );
    let start = if spec.installation.bridged().is_some() { "" } else { &start };
    let script = format!(
        "set -eu; {}\n{UNTIL}\n{start}\n\
         until_it is_released || {{ echo 'the agent has not undone its settings' >&2; exit 1; }}",
        functions(&spec.installation)
    );
    let taken = host.run("let the database work without stead", &script, &[], WITHIN).await;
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

/// Shell functions: `port` prints the database's own, and `is_released` tells whether it would start writable.
fn functions(installation: &Installation) -> String {
    let mysqld = |client: &str, settings: &str| {
        format!(
            "port() {{ setpriv --reuid mysql --regid mysql --clear-groups {client} --user=mysql --protocol=socket -Nse 'select @@port'; }}\n\
             is_released() {{ [ ! -e /etc/mysql/{settings} ]; }}"
        )
    };
    let postgres = |inside: &str| {
        format!(
            "port() {{ {inside} 'sed -n 4p \"$PGDATA/postmaster.pid\"'; }}\n\
             is_released() {{ {inside} '[ ! -e \"$PGDATA/standby.signal\" ]'; }}"
        )
    };
    match installation {
        Installation::MySql => mysqld("mysql", "mysql.conf.d/zz-stead.cnf"),
        Installation::Unit(unit) => match cluster_of_unit(unit) {
            Some((version, name)) => postgres(&format!(
                "PGDATA=$(pg_conftool --short {version} {} show data_directory) sh -c",
                quoted(name)
            )),
            None => mysqld("mariadb", "mariadb.conf.d/99-stead.cnf"),
        },
        Installation::Directory { data, .. } => postgres(&format!("PGDATA={} sh -c", quoted(data))),
        Installation::Bridged(bridged) if installation.engine() == Engine::MariaDb => {
            format!("is_released() {{ [ ! -e {}/conf.d/stead.cnf ]; }}", quoted(&bridged.directory()))
        }
        Installation::Container(name) | Installation::Bridged(Bridged { container: name, .. }) => {
            postgres(&format!("docker exec {} sh -c", quoted(name)))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_servers_answer_adds_nothing_to_the_command_for_an_address() {
        let command = |shown| command_for([192, 0, 2, 9].into(), shown);
        let plain = "ip address replace 192.0.2.9/24 dev eth0";
        assert_eq!(command("2: eth0    inet 192.0.2.9/24 scope global eth0").as_deref(), Some(plain));
        assert!(command("2: a;id inet 192.0.2.9/24").unwrap().ends_with(" dev 'a;id'"));
        assert_eq!([command("2: eth0 inet 192.0.2.9/24;id"), command("")], [None, None]);
    }
}
