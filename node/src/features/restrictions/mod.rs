//! Measures what the first server refuses, and makes the other web servers refuse it too. `stead_proto::features::restrictions` decides.
//!
//! The agent's sandbox can neither make a network namespace nor write to `/etc`. So the [`keeper`] gives such work as an order to
//! `stead restrict-server`, in a transient unit. `stead protect` and `stead restore` run the same command on servers without an agent.

mod accounts;
mod following;
pub(crate) mod keeper;
mod knocks;
mod measuring;
mod network;
mod operator;
mod orders;
mod packet;
mod ruleset;
mod sshd;
mod store;
mod table;
#[cfg(test)]
mod tests;
mod twin;

use std::io;
use std::time::Duration;

use tokio::process::Command;

use crate::base::program;
pub use orders::{answer_file, carry_out};
pub use store::for_successor;

/// A large set of addresses takes nft some seconds.
const PROGRAM_WITHIN: Duration = Duration::from_secs(60);
/// A login without a terminal may lack `sbin`.
const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the program {0} is not installed")]
    Missing(String),
    #[error("{program} has failed: {complaint}")]
    Program { program: String, complaint: String },
    #[error("cannot {what}: {source}")]
    Io { what: String, source: io::Error },
    #[error("cannot read {what}: {source}")]
    Json { what: &'static str, source: serde_json::Error },
    #[error("{0} tell too many addresses apart")]
    TooManyAddresses(&'static str),
    #[error("the firewall decides by a database of countries")]
    GeoIp,
    #[error("this server has no default route")]
    NoUplink,
    /// The error of `stead restrict-server`.
    #[error("{0}")]
    Told(String),
    #[error(transparent)]
    Crashed(#[from] tokio::task::JoinError),
}

impl Error {
    /// `what` completes "cannot".
    fn of(what: impl Into<String>) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { what: what.into(), source }
    }
}

/// Returns what a program prints. Blocks.
fn run(name: &str, arguments: &[&str], input: &str) -> Result<String, Error> {
    let mut command = Command::new(name);
    command.args(arguments).env("PATH", PATH).env("LC_ALL", "C").env_remove("NOTIFY_SOCKET");
    let complaint = match program::run_blocking(&mut command, input, PROGRAM_WITHIN) {
        Ok(output) if output.status.success() => return Ok(output.stdout),
        Ok(output) => output.stderr.lines().next().unwrap_or("without a message").trim().to_owned(),
        Err(program::Error::Start { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
            return Err(Error::Missing(name.into()));
        }
        Err(error) => error.to_string(),
    };
    Err(Error::Program { program: name.into(), complaint })
}

/// The same, for a program that a server need not have.
fn run_if_installed(name: &str, arguments: &[&str]) -> Result<String, Error> {
    match run(name, arguments, "") {
        Err(Error::Missing(_)) => Ok(String::new()),
        printed => printed,
    }
}

fn json(value: &impl serde::Serialize) -> String {
    serde_json::to_string(value).expect("these types have only text as keys")
}
