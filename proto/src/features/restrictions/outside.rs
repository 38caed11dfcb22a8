//! The firewall of a provider, which no server can see from the inside.
//!
//! A third server connects to a port of the first server and of a standby. If the first server's own rules admit it, and yet only the standby
//! answers, something in between filters that port. Whom that lets through is unknown, so the standby closes the port.
//!
//! A connection that works proves nothing, because the third server may be on the provider's list. So it never opens what a rule closes.

use super::service::{Position, Service};
use super::sources::Family;
use crate::id::NodeId;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Reply {
    Accepted,
    Refused,
    Silent,
}

/// An attempt to connect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Knock {
    pub node: NodeId,
    pub service: Service,
    pub family: Family,
    pub reply: Reply,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Verdict {
    /// Both answer, or neither does.
    Alike,
    /// Only the standby answers, and it has closed the port.
    Filtered,
    /// The same, but it has left the port open, because the visitors depend on it.
    LeftOpen,
}

/// What a standby has concluded for each port.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outside(Vec<(Service, Family, Verdict)>);

impl Outside {
    /// Compares what the third server has seen of the first server and of this one. It tries this one only if the first did not accept.
    ///
    /// A port of the site that has answered before and is silent now is more likely flooded than filtered. That is when the standby is needed.
    pub fn judge(&mut self, of_first: Knock, own: Option<Reply>, position: Position<'_>) {
        let Knock { service, family, reply, .. } = of_first;
        let verdict = match own {
            _ if reply == Reply::Accepted => Verdict::Alike,
            None => return,
            Some(own) if own == reply || own == Reply::Silent => Verdict::Alike,
            Some(_) if !service.is_of(position.site) => Verdict::Filtered,
            Some(_) => match self.verdict(service, family) {
                Some(Verdict::Filtered) => Verdict::Filtered,
                None if !position.is_holder => Verdict::Filtered,
                None | Some(Verdict::Alike | Verdict::LeftOpen) => Verdict::LeftOpen,
            },
        };
        self.set(service, family, verdict);
    }

    pub fn set(&mut self, service: Service, family: Family, verdict: Verdict) {
        self.0.retain(|(known, of_family, _)| (*known, *of_family) != (service, family));
        self.0.push((service, family, verdict));
        self.0.sort_by_key(|(service, family, _)| (*service, *family));
    }

    #[must_use]
    pub fn verdict(&self, service: Service, family: Family) -> Option<Verdict> {
        let found = self.0.iter().find(|(known, of_family, _)| (*known, *of_family) == (service, family));
        found.map(|(.., verdict)| *verdict)
    }

    /// A family that nobody could try counts as filtered if the other one is.
    pub fn filtered_families(&self, service: Service) -> impl Iterator<Item = Family> {
        Family::BOTH.into_iter().filter(move |family| {
            let verdict = self.verdict(service, *family).or_else(|| self.verdict(service, family.other()));
            verdict == Some(Verdict::Filtered)
        })
    }

    pub fn services_with(&self, wanted: Verdict) -> impl Iterator<Item = Service> {
        self.0.iter().filter(move |(.., verdict)| *verdict == wanted).map(|(service, ..)| *service)
    }
}
