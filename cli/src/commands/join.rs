//! `stead join`: adds this machine to a mesh, with a ticket.

use super::admit::{self, AdmitArgs};
use super::shared::session::{Global, Session, on_runtime};
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::Output;
use crate::ticket::Ticket;
use crate::{ask, uplink};
use clap::Args;
use serde::Serialize;
use std::io::Read as _;
use std::net::{IpAddr, ToSocketAddrs as _};
use std::path::{Path, PathBuf};
use stead_node::base::route;

/// Add this machine to a mesh, with a ticket from `stead invite`
#[derive(Debug, Args)]
#[command(after_long_help = "\
It creates a key that never leaves this machine, joins the mesh, and writes the files that the agent needs. If it is interrupted,
run it again while the ticket is valid, or within ten minutes after its first use.

Examples:
  stead join stead1-…
  stead join - < ticket                   # hidden from other programs
  stead join stead1-… --address 203.0.113.9     # behind NAT")]
pub(super) struct JoinArgs {
    /// The ticket from `stead invite`; - reads it from standard input, hidden from other programs
    ticket: String,
    /// The address at which the other servers reach this one [default: the one from which it connects to them]
    #[arg(long, value_name = "ADDRESS")]
    address: Option<String>,
    /// The directory for its key and files
    #[arg(long, value_name = "DIR", default_value = "/etc/stead")]
    out: PathBuf,
    /// The network interface for the site's address [default: the default route's interface]
    #[arg(long, value_name = "INTERFACE")]
    uplink: Option<String>,
}

/// `join`: this server belongs to the mesh.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Joined {
    /// The node's name.
    name: String,
    /// The node's ID.
    id: u64,
    /// `voter`, `witness` or `learner`.
    role: String,
    /// The address at which its peers reach it.
    address: String,
    /// The directory of its key and files.
    directory: String,
}

impl Document for Joined {
    const KIND: &'static str = "joined";
}

pub(super) fn run(args: &JoinArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let (session, ticket) = session(*output, global, args)?;
    on_runtime(session, async |session| join(session, &ticket, args).await)
}

/// Opens a session that authenticates with the ticket.
fn session(output: Output, global: &Global, args: &JoinArgs) -> Result<(Session, Ticket), Failure> {
    let mut typed = String::new();
    let text = match args.ticket.as_str() {
        "-" => {
            let read = std::io::stdin().take(8_192).read_to_string(&mut typed);
            read.map_err(|error| Failure::Usage(format!("cannot read the ticket: {error}")))?;
            &typed
        }
        text => text,
    };
    let ticket = Ticket::read(text).map_err(|why| Failure::Usage(why.into()))?;
    let (context, operator) = crate::ticket::access(&ticket);
    Ok((Session::with(ask::MeshAccess::Network { context, operator }, output, global), ticket))
}

async fn join(session: &Session, ticket: &Ticket, args: &JoinArgs) -> Result<Exit, Failure> {
    let address = match &args.address {
        Some(address) => address.clone(),
        None => own_address(session)?.to_string(),
    };
    let admitted = AdmitArgs {
        node: (ticket.name.clone(), crate::init::with_port(&address)),
        role: ticket.role.into(),
        out: Some(args.out.clone()),
        key: None,
        uplink: args.uplink.clone().or_else(uplink::of_default_route),
    };
    let admitted = admit::admit(session, &admitted, None).await.map_err(refused)?;
    first_start(&args.out).map_err(|error| Failure::Failed(format!("{}: {error}", args.out.display())))?;
    let joined = Joined {
        name: admitted.name,
        id: admitted.id,
        role: admitted.role,
        address: admitted.address,
        directory: args.out.display().to_string(),
    };
    session.output.document(&joined, render)?;
    Ok(Exit::Ok)
}

/// Nodes do not answer an unknown key, so an invalid ticket looks like a lost quorum.
fn refused(failure: Failure) -> Failure {
    let Failure::NoQuorum(why) = failure else { return failure };
    Failure::Failed(format!(
        "the mesh does not answer: the ticket is used or expired, or this machine cannot reach most \
         servers. `stead invite` creates a new ticket.\n{why}"
    ))
}

/// This machine's source address towards the mesh. Without NAT, peers reach it there.
fn own_address(session: &Session) -> Result<IpAddr, Failure> {
    let ask::MeshAccess::Network { context, .. } = &session.access else { return Err(no_address()) };
    let to = context.nodes.iter().flat_map(|node| &node.addresses);
    let to = to.filter_map(|address| address.to_socket_addrs().ok()).flatten();
    let from = |to: std::net::SocketAddr| {
        // A private source address towards a public peer means NAT: the peer could not connect to it.
        route::source_towards(to).filter(|own| {
            !own.is_loopback() && !own.is_unspecified() && (!is_private(*own) || is_private(to.ip()))
        })
    };
    to.into_iter().find_map(from).ok_or_else(no_address)
}

/// See RFC 1918, RFC 6598 and RFC 4193.
fn is_private(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(four) => four.is_private() || matches!(four.octets(), [100, 64..=127, ..]),
        IpAddr::V6(six) => six.is_unique_local() || six.is_unicast_link_local(),
    }
}

fn no_address() -> Failure {
    Failure::Usage(
        "cannot determine this server's address: it has no route to the other servers, or is behind NAT. \
         Add --address ADDRESS"
            .into(),
    )
}

/// Allows the agent to create its store once, at its first start (`stead agent --first-start`).
fn first_start(directory: &Path) -> std::io::Result<()> {
    let started = directory.join("started");
    if !started.exists() {
        crate::file::replace(&directory.join("first-start"), b"")?;
        crate::file::replace(&started, b"")?;
    }
    Ok(())
}

fn render(joined: &Joined) -> String {
    let Joined { name, id, role, address, directory } = joined;
    format!(
        "Added {name} to the mesh as a {role} (#{id}). The others connect to it at {address}.\n\nNext, start its agent:\n    \
         systemctl enable --now stead\nor, without the systemd unit:\n    stead agent --config {directory}/agent.toml --first-start \
         {directory}/first-start\n"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_addresses_are_recognized() {
        let private = ["10.0.0.1", "192.168.1.1", "100.64.0.1", "fd00::1", "fe80::1", "::ffff:10.0.0.1"];
        let public = ["192.0.2.1", "100.128.0.1", "2001:db8::1"];
        assert!(private.iter().all(|address| is_private(address.parse().unwrap())));
        assert!(public.iter().all(|address| !is_private(address.parse().unwrap())));
    }
}
