//! A minimal name server, so that the demo needs no BIND: one in-memory zone with signed updates (RFC 2136,
//! TSIG).
//!
//! **Invariant.** It listens only in a lab network and ends with the process.
//!
//! Deliberately absent: features that the agents do not use. Tests use real name servers.

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::{Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;

use anyhow::anyhow;
use domain::base::iana::{Class, Opcode, Rcode};
use domain::base::message::RecordSection;
use domain::base::rdata::UnknownRecordData;
use domain::base::{Message, MessageBuilder, Name, Rtype, Ttl};
use domain::rdata::{A, Ns, tsig::Time48};
use domain::tsig::{Algorithm, Key, ServerTransaction};
use stead_deploy::lab::namespace::Namespace;

pub(super) const TTL_S: u32 = 10;
/// The name of the TSIG key.
pub(super) const KEY_NAME: &str = "stead";
const PORT: u16 = 53;

/// Name, type and data.
type Record = (String, Rtype, Vec<u8>);

struct Zone {
    at: Ipv4Addr,
    key: Key,
    records: Mutex<BTreeSet<Record>>,
}

/// Starts serving at `at` in background threads.
pub(super) fn start(namespace: &Namespace, at: Ipv4Addr, secret: &[u8]) -> anyhow::Result<()> {
    let udp = namespace.run(|| UdpSocket::bind((at, PORT)))??;
    let tcp = namespace.run(|| TcpListener::bind((at, PORT)))??;
    let key = Key::new(Algorithm::Sha256, secret, KEY_NAME.parse()?, None, None)?;
    let zone = Arc::new(Zone { at, key, records: Mutex::default() });
    let shared = zone.clone();
    thread::spawn(move || {
        let mut buffer = [0; 512];
        while let Ok((length, from)) = udp.recv_from(&mut buffer) {
            if let Ok(reply) = shared.reply(buffer.iter().take(length).copied().collect()) {
                let _ = udp.send_to(&reply, from);
            }
        }
    });
    thread::spawn(move || {
        for stream in tcp.incoming().map_while(Result::ok) {
            let zone = zone.clone();
            thread::spawn(move || zone.serve(stream));
        }
    });
    Ok(())
}

impl Zone {
    /// Ends with an error when the client closes the connection.
    fn serve(&self, mut stream: TcpStream) -> anyhow::Result<()> {
        stream.set_nodelay(true)?;
        loop {
            let mut length = [0; 2];
            stream.read_exact(&mut length)?;
            let mut request = vec![0; u16::from_be_bytes(length).into()];
            stream.read_exact(&mut request)?;
            let reply = self.reply(request)?;
            stream.write_all(&[u16::try_from(reply.len())?.to_be_bytes().as_slice(), &reply].concat())?;
        }
    }

    fn reply(&self, request: Vec<u8>) -> anyhow::Result<Vec<u8>> {
        let mut request = Message::from_octets(request)?;
        let mut records = self.records.lock().unwrap_or_else(PoisonError::into_inner);
        if request.header().opcode() != Opcode::UPDATE {
            return self.answer(&records, &request);
        }
        let signed = ServerTransaction::request(&&self.key, &mut request, Time48::now());
        let signed =
            signed.ok().flatten().ok_or_else(|| anyhow!("the update has no valid TSIG signature"))?;
        let code = update(&mut records, &request)?;
        let mut reply = MessageBuilder::new_vec().start_answer(&request, code)?.additional();
        signed.answer(&mut reply, Time48::now())?;
        Ok(reply.finish())
    }

    fn answer(&self, records: &BTreeSet<Record>, request: &Message<Vec<u8>>) -> anyhow::Result<Vec<u8>> {
        let (question, ttl) = (request.sole_question()?, Ttl::from_secs(TTL_S));
        let (name, kind) = (question.qname(), question.qtype());
        let mut reply = MessageBuilder::new_vec().start_answer(request, Rcode::NOERROR)?;
        reply.header_mut().set_aa(true);
        if kind == Rtype::NS {
            let server: Name<Vec<u8>> = format!("ns.{name}").parse()?;
            reply.push((name, ttl, Ns::new(&server)))?;
            let mut glue = reply.additional();
            glue.push((&server, ttl, A::new(self.at)))?;
            return Ok(glue.finish());
        }
        for (.., data) in records.iter().filter(|record| record.0 == name.to_string() && record.1 == kind) {
            reply.push((name, ttl, UnknownRecordData::from_octets(kind, data)?))?;
        }
        Ok(reply.finish())
    }
}

/// Applies all changes, or none if a prerequisite record set does not match exactly.
fn update(records: &mut BTreeSet<Record>, request: &Message<Vec<u8>>) -> anyhow::Result<Rcode> {
    let same_set = |one: &Record, other: &Record| one.0 == other.0 && one.1 == other.1;
    let conditions = read(request.answer()?)?;
    let expected = conditions.iter().filter(|(class, _)| *class == Class::IN).map(|(_, record)| record);
    let found = records.iter().filter(|record| conditions.iter().any(|(_, named)| same_set(named, record)));
    if !found.eq(expected.collect::<BTreeSet<_>>()) {
        return Ok(Rcode::NXRRSET);
    }
    for (class, record) in read(request.authority()?)? {
        match class {
            Class::ANY => records.retain(|other| !same_set(other, &record)),
            Class::NONE => records.retain(|other| *other != record),
            _ => records.extend([record]),
        }
    }
    Ok(Rcode::NOERROR)
}

fn read(section: RecordSection<'_, Vec<u8>>) -> anyhow::Result<Vec<(Class, Record)>> {
    let records = section.limit_to::<UnknownRecordData<&[u8]>>().map(|record| {
        let record = record?;
        Ok((record.class(), (record.owner().to_string(), record.rtype(), record.data().data().to_vec())))
    });
    records.collect()
}
