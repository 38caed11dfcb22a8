//! Dynamic updates (RFC 2136) signed with TSIG (RFC 8945), for BIND, Knot, PowerDNS and compatible services.
//!
//! All records that were read are prerequisites of the update, so a late writer changes nothing.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use domain::base::iana::{Class, Opcode, Rcode, TsigRcode};
use domain::base::message_builder::{AnswerBuilder, AuthorityBuilder, PushError};
use domain::base::rdata::UnknownRecordData;
use domain::base::{MessageBuilder, Rtype, Ttl};
use domain::rdata::tsig::{Time48, Tsig};
use domain::rdata::{A, Aaaa, Txt};
use domain::tsig::{ClientTransaction, Key, ValidationError};
use stead_proto::dns::{Dns, MARK_LABEL, Records};

use super::wire::{self, Host, Reply};
use super::{Failure, Service, TIMEOUT, TextChange, tsig_key};

/// The record types that stead manages.
const KINDS: [Rtype; 3] = [Rtype::A, Rtype::AAAA, Rtype::TXT];

#[derive(Debug)]
pub(super) struct Rfc2136 {
    /// The server as written in site.toml.
    name: String,
    servers: BTreeSet<SocketAddr>,
    zone: Host,
    host: Host,
    mark: Host,
    key: Key,
    ttl: Ttl,
}

impl Rfc2136 {
    pub(super) fn open(dns: &Dns, host: &str) -> Result<Self, Failure> {
        let server = dns.server.as_deref().ok_or_else(|| {
            Failure::Refused("set the primary name server: server = \"ns1.example.org\"".into())
        })?;
        let name = |text: &str| wire::host(text).map_err(|error| Failure::Refused(error.to_string()));
        Ok(Self {
            name: server.into(),
            servers: wire::resolve(server).map_err(|error| {
                Failure::Transient(format!("cannot resolve the name server {server}: {error}"))
            })?,
            zone: name(&dns.zone)?,
            host: name(host)?,
            mark: name(&format!("{MARK_LABEL}.{host}"))?,
            ttl: Ttl::from_secs(dns.ttl_s),
            key: tsig_key::read(&dns.token_file)?,
        })
    }

    /// The replies from the first server address that answers.
    fn query_tcp(&self, requests: &[Vec<u8>]) -> Result<Vec<Reply>, Failure> {
        let mut why = io::Error::other("it has no address");
        for server in &self.servers {
            match wire::query_tcp(*server, requests, TIMEOUT) {
                Ok(replies) => return Ok(replies),
                Err(error) => why = error,
            }
        }
        Err(Failure::Transient(format!("the name server {} does not answer: {why}", self.name)))
    }

    /// An empty update for the zone.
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
            condition.push((name, Class::NONE, Ttl::ZERO, empty_rdata(kind)))?;
        }
        let (mut change, ttl) = (condition.authority(), Ttl::from_secs(next.ttl_s));
        for (name, kind) in self.places() {
            change.push((name, Class::ANY, Ttl::ZERO, empty_rdata(kind)))?;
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

    /// Deletes a nonexistent record of each type. The server checks all permissions and changes nothing.
    fn no_change(&self) -> Result<AuthorityBuilder<Vec<u8>>, PushError> {
        let mut change = self.message()?.authority();
        change.push((&self.host, Class::NONE, Ttl::ZERO, A::new(Ipv4Addr::UNSPECIFIED)))?;
        change.push((&self.host, Class::NONE, Ttl::ZERO, Aaaa::new(Ipv6Addr::UNSPECIFIED)))?;
        if let Ok(text) = Txt::<Vec<u8>>::build_from_slice(b"check") {
            change.push((&self.mark, Class::NONE, Ttl::ZERO, text))?;
        }
        Ok(change)
    }

    /// Signs and sends an update.
    fn send(&self, change: Result<AuthorityBuilder<Vec<u8>>, PushError>) -> Result<(), Failure> {
        let (code, signed) = self.exchange(change, Time48::now())?;
        self.classify(code, signed)
    }

    /// Returns the reply's code, and the result of checking its signature.
    fn exchange(
        &self,
        change: Result<AuthorityBuilder<Vec<u8>>, PushError>,
        now: Time48,
    ) -> Result<(Rcode, Result<(), ValidationError>), Failure> {
        let full = |_| Failure::Refused("too many records for one DNS message".into());
        let mut message = change.map_err(full)?.additional();
        let signature = ClientTransaction::request(&self.key, &mut message, now).map_err(full)?;
        let reply = self.query_tcp(&[message.finish()])?.into_iter().next();
        let mut reply = reply.ok_or_else(|| Failure::Transient("no answer".into()))?;
        let code = reply.header().rcode();
        match time_of_rejection(&reply) {
            Some(server) => Ok((code, Err(ValidationError::ServerBadTime { client: now, server }))),
            None => Ok((code, signature.answer(&mut reply, now))),
        }
    }

    fn places(&self) -> impl Iterator<Item = (&Host, Rtype)> {
        let name = |kind| if kind == Rtype::TXT { &self.mark } else { &self.host };
        KINDS.into_iter().map(move |kind| (name(kind), kind))
    }

    fn refused(&self, why: &str) -> Failure {
        Failure::Refused(format!("the name server {} {why}", self.name))
    }

    /// Classifies the reply to an update.
    fn classify(&self, code: Rcode, signed: Result<(), ValidationError>) -> Result<(), Failure> {
        let key = self.key.name();
        match signed {
            Err(ValidationError::ServerBadKey) => {
                return Err(self
                    .refused(&format!("does not know the key {key}, or does not let it change this name")));
            }
            Err(ValidationError::ServerBadSig) => {
                return Err(self.refused(&format!("has a different secret for the key {key}")));
            }
            Err(ValidationError::ServerBadTime { client, server }) => {
                let seconds = |time: Time48| u64::from(time);
                let off = seconds(client).abs_diff(seconds(server));
                return Err(
                    self.refused(&format!("rejects the timestamp: this server's clock is {off} s off"))
                );
            }
            Err(ValidationError::BadTime) => {
                return Err(self.refused("has a different time: this server's clock is off"));
            }
            // PowerDNS gives this reply for every error.
            Err(ValidationError::ServerUnsigned) if code == Rcode::REFUSED => {
                return Err(self.refused(&format!(
                    "refuses the key {key}: check that its secret matches and that it may change {}",
                    self.host
                )));
            }
            // A server that refuses the key need not sign.
            Err(ValidationError::ServerUnsigned) if code != Rcode::NOERROR => {}
            Err(error) => {
                return Err(Failure::Transient(format!(
                    "a reply from {} has an invalid signature: {error}",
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
                Err(self.refused(&format!("does not serve the zone {}, or is not its primary", self.zone)))
            }
            Rcode::NOTZONE => {
                Err(self.refused(&format!("reports that {} is outside the zone {}", self.host, self.zone)))
            }
            Rcode::NOTIMP => Err(self.refused("does not accept updates: enable dynamic updates")),
            other => Err(Failure::Transient(format!("the name server {} answers {other}", self.name))),
        }
    }
}

impl Service for Rfc2136 {
    fn read(&mut self) -> Result<Records, Failure> {
        let questions: Vec<Vec<u8>> =
            self.places().map(|(name, kind)| wire::question(name, kind, false)).collect();
        let replies = self.query_tcp(&questions)?;
        let transient =
            |why: super::LookupError| Failure::Transient(format!("the name server {}: {why}", self.name));
        let mut records = Records::default();
        for (reply, (_, kind)) in replies.iter().zip(self.places()) {
            if !reply.header().aa() {
                return Err(self.refused(&format!("does not serve the zone {}", self.zone)));
            }
            match wire::alias(reply) {
                // A wildcard answers for the mark until that is written.
                Some(_) if kind == Rtype::TXT => continue,
                Some(other) => return Err(super::cname_error(&self.host.to_string(), &other)),
                None => {}
            }
            let (addresses, ttl_s) = wire::addresses(reply).map_err(transient)?;
            records.addresses.extend(addresses);
            records.ttl_s = records.ttl_s.max(ttl_s);
            records.marks.extend(wire::texts(reply).map_err(transient)?);
        }
        Ok(records)
    }

    fn change_text(&mut self, change: TextChange, value: &str) -> Result<(), Failure> {
        let text = Txt::<Vec<u8>>::build_from_slice(value.as_bytes())
            .map_err(|_| Failure::Refused("the text is too long for a TXT record".into()))?;
        let (class, ttl) = match change {
            TextChange::Add => (Class::IN, self.ttl),
            TextChange::Delete => (Class::NONE, Ttl::ZERO),
        };
        let update = || {
            let mut update = self.message()?.authority();
            update.push((&self.host, class, ttl, &text))?;
            Ok(update)
        };
        let (code, signed) = match self.exchange(update(), Time48::now())? {
            // A wrong clock must not let a certificate expire. A forged time would only allow a later replay
            // of this one value.
            (_, Err(ValidationError::ServerBadTime { server, .. })) => self.exchange(update(), server)?,
            reply => reply,
        };
        if code == Rcode::REFUSED && signed.is_ok() {
            let (key, host) = (self.key.name(), &self.host);
            return Err(self.refused(&format!("does not let the key {key} change TXT records of {host}")));
        }
        self.classify(code, signed)
    }

    fn replace(&mut self, found: &Records, next: &Records) -> Result<(), Failure> {
        self.send(self.change(found, next))
    }

    fn may_change(&mut self) -> Result<(), Failure> {
        self.send(self.no_change())
    }
}

/// The server's time, if it rejects ours (RFC 8945 §5.2.3). It is unverified, because `domain` 0.12 computes a
/// wrong signature for such a reply.
fn time_of_rejection(reply: &Reply) -> Option<Time48> {
    let record = reply.additional().ok()?.limit_to::<Tsig<_, _>>().flatten().next()?;
    record.data().other_time().filter(|_| record.data().error() == TsigRcode::BADTIME)
}

/// Empty record data: as a prerequisite it means "no such records", as an update "delete them".
fn empty_rdata(kind: Rtype) -> UnknownRecordData<Vec<u8>> {
    UnknownRecordData::from_octets(kind, Vec::new()).expect("empty data is within the length limit")
}

fn has(records: &Records, kind: Rtype) -> bool {
    match kind {
        Rtype::A => records.addresses.iter().any(IpAddr::is_ipv4),
        Rtype::AAAA => records.addresses.iter().any(IpAddr::is_ipv6),
        _ => !records.marks.is_empty(),
    }
}
