//! SYN cookies: `net.ipv4.tcp_syncookies`, which also applies to IPv6.
//!
//! | value | meaning | the agent |
//! |---|---|---|
//! | 0 | a full queue drops every SYN | sets 1, warns, restores 0 on exit |
//! | 1 | a full queue answers with cookies | leaves it |
//! | 2 | every SYN is answered with a cookie | leaves it |
//!
//! **Invariant.** Only a 0 is changed. Only [`Cookies::close`] restores it, and only if the value is still 1.
//! A killed agent leaves cookies on, which is harmless.

use std::{fmt, fs, io};

/// Refers to the calling thread's network namespace.
const FILE: &str = "/proc/sys/net/ipv4/tcp_syncookies";
const COST: &str = "without SYN cookies a flood of a few hundred SYNs a second locks every visitor out";

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CookieWarning {
    /// They were off; the agent switched them on.
    SwitchedOn,
    /// They are off, and the agent may not switch them on.
    Off { why: String },
    /// The setting cannot be read.
    Unknown { why: String },
}

impl fmt::Display for CookieWarning {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::SwitchedOn => write!(
                f,
                "changed net.ipv4.tcp_syncookies from 0 to 1 while the agent runs: {COST}. Make it \
                 permanent: echo net.ipv4.tcp_syncookies=1 > /etc/sysctl.d/90-syncookies.conf, and find \
                 what sets 0 (ufw: /etc/ufw/sysctl.conf)"
            ),
            Self::Off { why } => write!(
                f,
                "net.ipv4.tcp_syncookies is 0 and cannot be changed from here ({why}): {COST}; on the host: sysctl \
                 -w net.ipv4.tcp_syncookies=1"
            ),
            Self::Unknown { why } => write!(
                f,
                "net.ipv4.tcp_syncookies cannot be read ({why}): a kernel without CONFIG_SYN_COOKIES has neither \
                 cookies nor synproxy, and {COST}"
            ),
        }
    }
}

/// Remembers whether to restore the setting.
#[derive(Debug)]
pub struct Cookies {
    /// Whether this agent enabled SYN cookies.
    ours: bool,
}

impl Cookies {
    /// Enables SYN cookies if they are off.
    #[must_use]
    pub fn open() -> (Self, Option<CookieWarning>) {
        let (ours, warning) = match read() {
            Err(error) => (false, Some(CookieWarning::Unknown { why: error.to_string() })),
            Ok(0) => match fs::write(FILE, "1") {
                Ok(()) => (true, Some(CookieWarning::SwitchedOn)),
                Err(error) => (false, Some(CookieWarning::Off { why: error.to_string() })),
            },
            Ok(_) => (false, None),
        };
        (Self { ours }, warning)
    }

    /// Disables SYN cookies if this agent enabled them and the value is unchanged.
    ///
    /// # Errors
    /// If the kernel refuses; cookies then stay on.
    pub fn close(self) -> io::Result<()> {
        if self.ours && read()? == 1 { fs::write(FILE, "0") } else { Ok(()) }
    }
}

/// The current value.
///
/// # Errors
/// If the setting is missing or not a number.
pub fn read() -> io::Result<u8> {
    fs::read_to_string(FILE)?.trim().parse().map_err(io::Error::other)
}
