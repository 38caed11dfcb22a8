//! A stand-in for Hetzner's API on the router. It really routes one floating IP, and does so at once.

use crate::host::{bash, output_of};
use crate::laptop::Laptop;
use anyhow::Context as _;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

pub(super) const FLOATING_IP: &str = "10.90.99.9";
const TOKEN: &str = "secret";
const API: &str = "10.90.1.1:8001";
/// The numbers of the machines web1 and web2.
const SERVERS: [u64; 2] = [2, 3];

/// Returns the flags for `stead protect`. The API ends with the scenario's process.
pub(super) fn start(laptop: &Laptop) -> anyhow::Result<String> {
    let listener = TcpListener::bind(API)?;
    std::thread::spawn(move || {
        let mut assigned = None;
        for client in listener.incoming().flatten() {
            if let Err(error) = answer(&client, &mut assigned) {
                println!("the provider cannot answer: {error:#}");
            }
        }
    });
    laptop.shell.run(&format!("umask 077; echo {TOKEN} > floating-ip.token"))?;
    Ok(format!("--floating-ip {FLOATING_IP} --provider hetzner --provider-api http://{API}"))
}

fn answer(client: &TcpStream, assigned: &mut Option<u64>) -> anyhow::Result<()> {
    let mut request = BufReader::new(client);
    let lines = request.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty());
    let head = Vec::from_iter(lines.map(|line| line.to_lowercase()));
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
    let mut body = vec![0; length.unwrap_or_default()];
    request.read_exact(&mut body)?;
    if !head.contains(&format!("authorization: bearer {TOKEN}")) {
        let refusal = json!({ "error": { "code": "unauthorized", "message": "unable to authenticate" } });
        return reply(client, "401 Unauthorized", &refusal);
    }
    if head.first().is_some_and(|line| line.starts_with("post /floating_ips/1/actions/assign ")) {
        let wanted: Value = serde_json::from_slice(&body)?;
        let server = wanted.get("server").and_then(Value::as_u64).context("the request names no server")?;
        output_of(&mut bash(&format!("ip route replace {FLOATING_IP} via 10.90.{server}.2")))?;
        *assigned = Some(server);
    }
    // Each request reads its own part.
    let floating_ip = json!({ "id": 1, "ip": FLOATING_IP, "server": assigned });
    let servers =
        SERVERS.map(|id| json!({ "id": id, "public_net": { "ipv4": { "ip": format!("10.90.{id}.2") } } }));
    let all = json!({ "floating_ip": floating_ip, "floating_ips": [floating_ip], "servers": servers, "action": { "status": "success" } });
    reply(client, "200 OK", &all)
}

fn reply(mut client: &TcpStream, status: &str, body: &Value) -> anyhow::Result<()> {
    Ok(client.write_all(format!("HTTP/1.1 {status}\r\nConnection: close\r\n\r\n{body}").as_bytes())?)
}
