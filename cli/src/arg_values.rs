//! Argument values that several commands take: roles, times, node addresses.

use clap::ValueEnum;
use std::time::Duration;
use stead_proto::id::Name;
use stead_proto::roster::Role;

/// The role of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum NodeRole {
    /// Votes, and may serve the site.
    Voter,
    /// Votes, but never serves the site.
    Witness,
    /// May serve the site, but has no vote.
    Learner,
}

impl From<NodeRole> for Role {
    fn from(role: NodeRole) -> Self {
        match role {
            NodeRole::Voter => Self::Voter,
            NodeRole::Witness => Self::Witness,
            NodeRole::Learner => Self::Learner,
        }
    }
}

impl From<Role> for NodeRole {
    fn from(role: Role) -> Self {
        match role {
            Role::Voter => Self::Voter,
            Role::Witness => Self::Witness,
            Role::Learner => Self::Learner,
        }
    }
}

pub(crate) fn time(text: &str) -> Result<Duration, String> {
    let ms = crate::document::parse_ms(text).filter(|ms| (50..=3_600_000).contains(ms));
    ms.map(Duration::from_millis).ok_or_else(|| "write a time from 50ms to 1h, such as 3s".into())
}

/// Reads a duration as milliseconds, also in weeks: `3w`.
pub(crate) fn weeks_or_ms(text: &str) -> Option<u64> {
    match text.strip_suffix('w').and_then(|weeks| weeks.trim().parse::<u64>().ok()) {
        Some(weeks) => weeks.checked_mul(7 * stead_proto::limits::DAY_MS),
        None => crate::document::parse_ms(text),
    }
}

pub(crate) fn probation(text: &str) -> Result<Duration, String> {
    let days = text.strip_suffix('d').and_then(|days| days.parse::<u64>().ok()).filter(|days| *days <= 90);
    let ms = match days {
        Some(days) => Some(days * 86_400_000),
        None => crate::document::parse_ms(text).filter(|ms| (60_000..=7_776_000_000).contains(ms)),
    };
    ms.map(Duration::from_millis).ok_or_else(|| "write a time from 1m to 90d, such as 24h or 7d".into())
}

pub(crate) fn new_node(text: &str) -> Result<(Name, String), String> {
    let (name, address) = text.split_once('=').ok_or("write NAME=ADDRESS, such as a=10.0.0.1")?;
    let name = name.parse::<Name>().map_err(|error| error.to_string())?;
    let address = crate::init::with_port(address);
    let fits = crate::agent_file::is_host_and_port(&address);
    if fits {
        Ok((name, address))
    } else {
        Err(format!("{address:?} is not a valid address; write for example 10.0.0.1"))
    }
}

/// In Unix milliseconds.
pub(crate) fn moment(text: &str) -> Result<u64, String> {
    let text = text.trim().to_uppercase();
    let text = text.trim_end_matches("UTC").trim_end().replace(" +", "+").replace(" -", "-");
    let at = text.parse::<jiff::Timestamp>().or_else(|_| format!("{text}Z").parse());
    let unix_ms = at.ok().and_then(|at| at.as_millisecond().try_into().ok());
    unix_ms.ok_or_else(|| {
        "write a date and a time, such as '2027-03-01 14:05' or '2027-03-01 15:05:30+01:00'".into()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn addresses_get_their_port() {
        let parsed = |text| new_node(text).map(|(_, address)| address);
        assert_eq!(parsed("a=10.0.0.1").as_deref(), Ok("10.0.0.1:7832"));
        assert_eq!(parsed("a=fd00::1").as_deref(), Ok("[fd00::1]:7832"));
        assert_eq!(parsed("a=web1.example.org:99").as_deref(), Ok("web1.example.org:99"));
        assert!(parsed("a=two words").is_err() && parsed("10.0.0.1").is_err());
    }

    #[test]
    fn a_probation_lasts_from_a_minute_to_90_days() {
        let ms = |text| probation(text).map(|time| time.as_millis()).ok();
        assert_eq!((ms("24h"), ms("7d"), ms("1m")), (Some(86_400_000), Some(604_800_000), Some(60_000)));
        assert_eq!((ms("59s"), ms("91d"), ms("-1d"), ms("a while")), (None, None, None, None));
    }
}
