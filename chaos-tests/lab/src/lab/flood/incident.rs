//! Parses a flood incident from the text that an operator sees.

use stead_proto::admin::Status;
use stead_proto::incident::{Incident, IncidentKind};

/// The last line of a flood's incident.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct FloodTotals {
    /// SYNs in all: sent, or received.
    pub(super) syns: u64,
    /// The highest rate per second.
    pub(super) peak: u64,
    /// SYNs that left the host, or found the queue full.
    pub(super) part: u64,
}

/// The latest incident about `matter` with an ID above `after`.
pub(super) fn latest<'a>(status: &'a Status, matter: &IncidentKind, after: u64) -> Option<&'a Incident> {
    status.state.incidents.iter().rev().find(|incident| incident.matter == *matter && incident.id > after)
}

pub(super) fn last_id(status: &Status) -> u64 {
    status.state.incidents.iter().map(|incident| incident.id).max().unwrap_or_default()
}

/// The totals of a closed flood incident.
pub(super) fn closing(incident: &Incident) -> Option<FloodTotals> {
    incident.closed_unix_ms?;
    incident.lines.iter().rev().find_map(|line| figures(&line.to_string()))
}

fn figures(line: &str) -> Option<FloodTotals> {
    let (_, told) = line.strip_prefix("over after ")?.split_once(": ")?;
    let mut numbers = told.split([' ', ';']).filter_map(|word| word.parse::<u64>().ok());
    Some(FloodTotals { syns: numbers.next()?, peak: numbers.next()?, part: numbers.next()? })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outbound_and_inbound_totals_are_parsed() {
        let out = "over after 5 s (proven): 4012 SYNs, at most 1009 a second; 61 left the host";
        assert_eq!(figures(out), Some(FloodTotals { syns: 4_012, peak: 1_009, part: 61 }));
        let inbound = "over after 3 s: 900 SYNs, at most 310 a second; 700 arrived while the queue was full";
        assert_eq!(figures(inbound), Some(FloodTotals { syns: 900, peak: 310, part: 700 }));
        assert_eq!(figures("its sensors see again"), None);
    }
}
