//! What `stead deploy` and `stead apply` do on the servers by ssh, before a site takes effect.

pub(crate) mod begun;
pub(crate) mod checks;
pub(crate) mod destinations;
pub(crate) mod secrets;
pub(crate) mod supplies;

use stead_deploy::servers::Host;
use stead_proto::id::Name;
use stead_proto::roster::Role;

/// A server that is reached by ssh.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Reached<'a> {
    pub(crate) name: &'a Name,
    pub(crate) role: Role,
    pub(crate) host: &'a Host,
    pub(crate) runs_agent: bool,
}
