//! Changes by RFC 2136, signed with TSIG (RFC 8945): BIND, Knot, PowerDNS, and services that offer the same.
//!
//! The whole of what was read is the condition of a change, so a writer that comes late changes nothing.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message_builder::{AnswerBuilder, AuthorityBuilder, PushError};
use domain::base::rdata::UnknownRecordData;
use domain::base::{MessageBuilder, Rtype, Ttl};
use domain::rdata::tsig::Time48;
use domain::rdata::{A, Aaaa, Txt};
use domain::tsig::{ClientTransaction, Key, ValidationError};
use stead_proto::dns::{Dns, MARK_LABEL, Records};

use super::wire::{self, Host, Reply};
use super::{Failure, Service, WITHIN, key};

/// What a zone can have at a name that is kept here.
const KINDS: [Rtype; 3] = [Rtype::A, Rtype::AAAA, Rtype::TXT];

/// One name at a name server that takes changes.
#[derive(Debug)]
pub(super) struct Rfc2136 {
    /// As the operator calls it.
    name: String,
    servers: BTreeSet<SocketAddr>,
    zone: Host,
    host: Host,
    mark: Host,
    key: Key,
}

impl Rfc2136 {
    pub(super) fn open(dns: &Dns, host: &str) -> Result<Self, Failure> {
        let server = dns.server.as_deref().ok_or_else(|| {
            Failure::Refused("name the primary name server: server = \"ns1.example.org\"".into())
        })?;
        let name = |text: &str| wire::host(text).map_err(Failure::Refused);
        Ok(Self {
            name: server.into(),
            servers: wire::resolve(server).map_err(|error| {
                Failure::Passing(format!("the name server {server} is not found: {error}"))
            })?,
            zone: name(&dns.zone)?,
            host: name(host)?,
            mark: name(&format!("{MARK_LABEL}.{host}"))?,
            key: key::read(&dns.token_file).map_err(Failure::Refused)?,
        })
    }

    /// The answers of the first address that gives any.
    fn converse(&self, requests: &[Vec<u8>]) -> Result<Vec<Reply>, Failure> {
        let mut why = io::Error::other("it has no address");
        for server in &self.servers {
            match wire::converse(*server, requests, WITHIN) {
                Ok(replies) => return Ok(replies),
                Err(error) => why = error,
            }
        }
        Err(Failure::Passing(format!("the name server {} does not answer: {why}", self.name)))
    }

    /// A change of the zone, without anything in it.
    fn message(&self) -> Result<AnswerBuilder<Vec<u8>>, PushError> {
        let mut builder = MessageBuilder::new_vec();
        builder.header_mut().set_id(wire::id());
        builder.header_mut().set_opcode(Opcode::UPDATE);
        let mut zone = builder.question();
        zone.push((&self.zone, Rtype::SOA, Class::IN))?;
        Ok(zone.answer())
    }

    fn change(&self, found: &Records, next: &Records) -> Result<AuthorityBuilder<Vec<u8>>, PushError> {
        let text = |text: &String| Txt::<Vec<u8>>::build_from_slice(text.as_bytes());
        let texts = |records: &Records| records.marks.iter().flat_map(text).collect::<Vec<_>>();
        let mut condition = self.message()?;
        for address in &found.addresses {
            match address {
                IpAddr::V4(address) => condition.push((&self.host, Class::IN, Ttl::ZERO, A::new(*address))),
                IpAddr::V6(address) => {
                    condition.push((&self.host, Class::IN, Ttl::ZERO, Aaaa::new(*address)))
                }
            }?;
        }
        for text in texts(found) {
            condition.push((&self.mark, Class::IN, Ttl::ZERO, text))?;
        }
        for (name, kind) in self.places().filter(|(_, kind)| !has(found, *kind)) {
            condition.push((name, Class::NONE, Ttl::ZERO, nothing(kind)))?;
        }
        let (mut change, ttl) = (condition.authority(), Ttl::from_secs(next.ttl_s));
        for (name, kind) in self.places() {
            change.push((name, Class::ANY, Ttl::ZERO, nothing(kind)))?;
        }
        for address in &next.addresses {
            match address {
                IpAddr::V4(address) => change.push((&self.host, Class::IN, ttl, A::new(*address))),
                IpAddr::V6(address) => change.push((&self.host, Class::IN, ttl, Aaaa::new(*address))),
            }?;
        }
        for text in texts(next) {
            change.push((&self.mark, Class::IN, ttl, text))?;
        }
        Ok(change)
    }

    /// Deletes one record of each type that is not there: a name server checks all rights for it, and changes nothing.
    fn no_change(&self) -> Result<AuthorityBuilder<Vec<u8>>, PushError> {
        let mut change = self.message()?.authority();
        change.push((&self.host, Class::NONE, Ttl::ZERO, A::new(Ipv4Addr::UNSPECIFIED)))?;
        change.push((&self.host, Class::NONE, Ttl::ZERO, Aaaa::new(Ipv6Addr::UNSPECIFIED)))?;
        if let Ok(text) = Txt::<Vec<u8>>::build_from_slice(b"check") {
            change.push((&self.mark, Class::NONE, Ttl::ZERO, text))?;
        }
        Ok(change)
    }

    /// Signs a change, sends it, and says what came of it.
    fn send(&self, change: Result<AuthorityBuilder<Vec<u8>>, PushError>) -> Result<(), Failure> {
        let full = |_| Failure::Refused("the records are too many for one message".into());
        let mut message = change.map_err(full)?.additional();
        let signature = ClientTransaction::request(&self.key, &mut message, Time48::now()).map_err(full)?;
        let reply = self.converse(&[message.finish()])?.into_iter().next();
        let mut reply = reply.ok_or_else(|| Failure::Passing("no answer".into()))?;
        let code = reply.header().rcode();
        let signed = signature.answer(&mut reply, Time48::now());
        self.judge(code, signed)
    }

    fn places(&self) -> impl Iterator<Item = (&Host, Rtype)> {
        let name = |kind| if kind == Rtype::TXT { &self.mark } else { &self.host };
        KINDS.into_iter().map(move |kind| (name(kind), kind))
    }

    fn refused(&self, why: &str) -> Failure {
        Failure::Refused(format!("the name server {} {why}", self.name))
    }

    /// What a reply to a change came to.
    fn judge(&self, code: Rcode, signed: Result<(), ValidationError>) -> Result<(), Failure> {
        let key = self.key.name();
        match signed {
            Err(ValidationError::ServerBadKey) => {
                return Err(self
                    .refused(&format!("does not know the key {key}, or does not let it change this name")));
            }
            Err(ValidationError::ServerBadSig) => {
                return Err(self.refused(&format!("has another secret for the key {key}")));
            }
            Err(ValidationError::ServerBadTime { client, server }) => {
                let seconds = |time: Time48| u64::from(time);
                let off = seconds(client).abs_diff(seconds(server));
                return Err(self.refused(&format!("has another time: this server's clock is {off} s off")));
            }
            Err(ValidationError::BadTime) => {
                return Err(self.refused("has another time: this server's clock is off"));
            }
            // PowerDNS says no more than that, whatever is wrong.
            Err(ValidationError::ServerUnsigned) if code == Rcode::REFUSED => {
                return Err(self.refused(&format!(
                    "refuses the key {key}: compare its secret there and here, and see whether it may change {}",
                    self.host
                )));
            }
            // A server that refuses the key need not sign.
            Err(ValidationError::ServerUnsigned) if code != Rcode::NOERROR => {}
            Err(error) => {
                return Err(Failure::Passing(format!(
                    "an answer of {} is not signed as it should: {error}",
                    self.name
                )));
            }
            Ok(()) => {}
        }
        match code {
            Rcode::NOERROR => Ok(()),
            Rcode::NXRRSET | Rcode::YXRRSET | Rcode::YXDOMAIN | Rcode::NXDOMAIN => Err(Failure::Changed),
            Rcode::REFUSED => {
                Err(self
                    .refused(&format!("does not let the key {key} change {} and {}", self.host, self.mark)))
            }
            Rcode::NOTAUTH => {
                Err(self.refused(&format!("does not keep the zone {}, or is not its primary", self.zone)))
            }
            Rcode::NOTZONE => {
                Err(self.refused(&format!("does not keep {} in the zone {}", self.host, self.zone)))
            }
            Rcode::NOTIMP => Err(self.refused("takes no changes: switch dynamic updates on")),
            other => Err(Failure::Passing(format!("the name server {} answers {other}", self.name))),
        }
    }
}

impl Service for Rfc2136 {
    fn read(&mut self) -> Result<Records, Failure> {
        let questions: Vec<Vec<u8>> =
            self.places().map(|(name, kind)| wire::question(name, kind, false)).collect();
        let replies = self.converse(&questions)?;
        let told = |why: String| Failure::Passing(format!("the name server {}: {why}", self.name));
        let mut records = Records::default();
        for reply in &replies {
            if !reply.header().aa() {
                return Err(self.refused(&format!("does not keep the zone {}", self.zone)));
            }
            if let Some(other) = wire::alias(reply) {
                return Err(super::is_alias(&self.host.to_string(), &other));
            }
            let (addresses, ttl_s) = wire::addresses(reply).map_err(told)?;
            records.addresses.extend(addresses);
            records.ttl_s = records.ttl_s.max(ttl_s);
            records.marks.extend(wire::texts(reply).map_err(told)?);
        }
        Ok(records)
    }

    fn replace(&mut self, found: &Records, next: &Records) -> Result<(), Failure> {
        self.send(self.change(found, next))
    }

    fn may_change(&mut self) -> Result<(), Failure> {
        self.send(self.no_change())
    }
}

/// Says that a name has no records of a type, or that they go.
fn nothing(kind: Rtype) -> UnknownRecordData<Vec<u8>> {
    UnknownRecordData::from_octets(kind, Vec::new()).expect("nothing is not too long")
}

fn has(records: &Records, kind: Rtype) -> bool {
    match kind {
        Rtype::A => records.addresses.iter().any(IpAddr::is_ipv4),
        Rtype::AAAA => records.addresses.iter().any(IpAddr::is_ipv6),
        _ => !records.marks.is_empty(),
    }
}
