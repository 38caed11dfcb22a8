//! What can be wrong with a page on one server.

use alloc::string::String;
use core::fmt;
use serde::{Deserialize, Serialize};

/// A difference has this server's value first, and then that of the reference.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Problem {
    // Failures.
    Refused,
    Timeout,
    Incomplete,
    NotHttp,
    Handshake,
    Expired,
    OtherName,
    Status(u16),
    /// Status 503 that an application sends on purpose.
    Maintenance,
    Empty,
    RedirectLoop,

    // Differences.
    UnknownCa,
    OtherStatus(u16, u16),
    OtherType(String, String),
    OtherTitle(String, String),
    OtherRedirect(String, String),
    OtherSize(u32, u32),

    // What the holder has seen from outside.
    Blocked,
    NotForwarded,
}

impl Problem {
    /// Whether a visitor gets an error, rather than another page.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        match self {
            Self::Refused
            | Self::Timeout
            | Self::Incomplete
            | Self::NotHttp
            | Self::Handshake
            | Self::Expired
            | Self::OtherName
            | Self::Status(_)
            | Self::Maintenance
            | Self::Empty
            | Self::RedirectLoop => true,
            Self::UnknownCa
            | Self::OtherStatus(..)
            | Self::OtherType(..)
            | Self::OtherTitle(..)
            | Self::OtherRedirect(..)
            | Self::OtherSize(..)
            | Self::Blocked
            | Self::NotForwarded => false,
        }
    }

    /// A holder needs no forwarder.
    #[must_use]
    pub fn prevents_serving(&self) -> bool {
        *self != Self::NotForwarded
    }

    /// What the operator should do on the server that has the problem.
    #[must_use]
    pub const fn remedy(&self) -> &'static str {
        match self {
            Self::Refused => "Make the web server listen on that port, or remove the port from site.toml",
            Self::NotHttp | Self::Handshake | Self::RedirectLoop => "Correct the web server's configuration",
            Self::OtherName => {
                "Install the site's certificate, and reload the web server. Behind a proxy, see `ignore` in [pages]"
            }
            Self::Expired | Self::UnknownCa => {
                "Install the site's certificate with its chain, and reload the web server"
            }
            Self::Timeout | Self::Incomplete | Self::Status(_) | Self::Empty => {
                "The error logs of the web server and the application name the cause"
            }
            Self::Maintenance => "End the application's maintenance mode",
            Self::OtherStatus(..)
            | Self::OtherType(..)
            | Self::OtherTitle(..)
            | Self::OtherRedirect(..)
            | Self::OtherSize(..) => "Give the servers the same code and configuration",
            Self::Blocked => "Open the port in the server's firewall, and in that of its provider",
            Self::NotForwarded => "See the forwarders in `stead status`, and the firewalls of the servers",
        }
    }
}

/// Follows the page's URL in a sentence.
impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Refused => f.write_str("refuses connections"),
            Self::Timeout => f.write_str("does not answer in time"),
            Self::Incomplete => f.write_str("breaks off its answer"),
            Self::NotHttp => f.write_str("does not speak HTTP"),
            Self::Handshake => f.write_str("fails the TLS handshake"),
            Self::Expired => f.write_str("has an expired certificate"),
            Self::OtherName => f.write_str("has a certificate for another name"),
            Self::Status(status) => write!(f, "answers with status {status}"),
            Self::Maintenance => f.write_str("shows a maintenance page"),
            Self::Empty => f.write_str("is an empty page"),
            Self::RedirectLoop => f.write_str("redirects without end"),
            Self::UnknownCa => {
                f.write_str("has a certificate that is self-signed, from an unknown CA, or without its chain")
            }
            Self::OtherStatus(here, there) => write!(f, "answers with status {here} instead of {there}"),
            Self::OtherType(here, there) => write!(f, "has the type {here:?} instead of {there:?}"),
            Self::OtherTitle(here, there) => write!(f, "has the title {here:?} instead of {there:?}"),
            Self::OtherRedirect(here, there) => write!(f, "redirects to {here:?} instead of {there:?}"),
            Self::OtherSize(here, there) => write!(f, "has {here} bytes instead of {there}"),
            Self::Blocked => f.write_str("cannot be reached from outside"),
            Self::NotForwarded => f.write_str("does not lead visitors to the holder"),
        }
    }
}
