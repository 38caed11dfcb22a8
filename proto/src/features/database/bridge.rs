//! A database in a container of its official image, which the application reaches by that container's usual name and port.
//!
//! ```text
//!  application ─ db:5432 ─▶ .1, the relay ─▶ .2, the database on the primary's server
//! ```
//!
//! Each server has the same Docker network for this. A Compose override gives the name `db` the network's first address.

use alloc::{format, string::String};
use core::fmt;
use core::net::Ipv4Addr;
use core::str::FromStr;
use serde::{Deserialize, Serialize};

/// Where the container has [`Bridged::directory`].
pub const MOUNTED_AT: &str = "/stead";
/// The parent of each [`Bridged::directory`].
pub const DIRECTORIES: &str = "/var/lib/stead-containers";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Bridged {
    /// The container's name.
    pub container: String,
    pub product: Product,
    pub network: Network,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Product {
    Postgres,
    MariaDb,
    MySql,
}

/// The first 24 bits of a private IPv4 network.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Network(pub [u8; 3]);

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("write a private network of 24 bits that no server uses, such as \"10.213.0.0/24\"")]
pub struct InvalidNetwork;

impl Bridged {
    /// The server's directory for what stead adds to the container: settings, a password, new copies.
    #[must_use]
    pub fn directory(&self) -> String {
        format!("{DIRECTORIES}/{}", self.container)
    }
}

impl Product {
    pub const ALL: [Self; 3] = [Self::Postgres, Self::MariaDb, Self::MySql];

    /// In lower case, it is the value of `engine` in site.toml.
    #[must_use]
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Postgres => "PostgreSQL",
            Self::MariaDb => "MariaDB",
            Self::MySql => "MySQL",
        }
    }
}

impl Network {
    /// The server's own address in it, where the relay listens.
    #[must_use]
    pub const fn gateway(self) -> Ipv4Addr {
        self.address(1)
    }

    #[must_use]
    pub const fn database(self) -> Ipv4Addr {
        self.address(2)
    }

    #[must_use]
    pub const fn address(self, host: u8) -> Ipv4Addr {
        let [a, b, c] = self.0;
        Ipv4Addr::new(a, b, c, host)
    }

    #[must_use]
    pub fn contains(self, address: Ipv4Addr) -> bool {
        address.octets().starts_with(&self.0)
    }
}

impl fmt::Display for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/24", self.address(0))
    }
}

impl FromStr for Network {
    type Err = InvalidNetwork;

    fn from_str(text: &str) -> Result<Self, InvalidNetwork> {
        let address = text.trim().strip_suffix("/24").and_then(|text| text.parse::<Ipv4Addr>().ok());
        match address.filter(Ipv4Addr::is_private).map(|address| address.octets()) {
            Some([a, b, c, 0]) => Ok(Self([a, b, c])),
            Some(_) | None => Err(InvalidNetwork),
        }
    }
}
