//! The few fields of a certificate that stead reads (RFC 5280), and the request for one (RFC 2986).
//!
//! `x509-cert` would replace only the 25 lines of [`Leaf::parse`], for four more crates, one of them a procedural macro.
//!
//! Deliberately absent: chain validation. Browsers do that, and a CA checks what it is asked to revoke.

use std::collections::BTreeSet;

use der::asn1::{AnyRef, GeneralizedTime, UtcTime};
use der::{Decode as _, Encode as _, Length, Reader as _, SliceReader};
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING, EcdsaKeyPair};
use rustls::SignatureScheme;
use rustls::pki_types::{PrivateKeyDer, pem::PemObject as _};
use stead_proto::features::certificates::renewal::Period;
use stead_proto::features::certificates::spec::covers;

use super::account::base64;
use crate::base::ciphers;

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const KEY_IDENTIFIER: u8 = 0x80;
const DNS_NAME: u8 = 0x82;
const ATTRIBUTES: u8 = 0xa0;
const EXTENSIONS: u8 = 0xa3;
/// Object identifiers, with tag and length.
const SUBJECT_ALT_NAME: &[u8] = b"\x06\x03\x55\x1d\x11";
const AUTHORITY_KEY: &[u8] = b"\x06\x03\x55\x1d\x23";
const EXTENSION_REQUEST: &[u8] = b"\x06\x09\x2a\x86\x48\x86\xf7\x0d\x01\x09\x0e";
const ECDSA_WITH_SHA256: &[u8] = b"\x06\x08\x2a\x86\x48\xce\x3d\x04\x03\x02";

/// A server's certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    pub serial: Vec<u8>,
    pub lifetime: Period,
    pub names: Vec<String>,
    pub is_self_signed: bool,
    public_key: Vec<u8>,
    authority_key: Option<Vec<u8>>,
}

impl Leaf {
    /// `None` unless `der` is a certificate of version 3.
    #[must_use]
    pub fn parse(der: &[u8]) -> Option<Self> {
        let fields = children(children(der)?.first()?)?;
        let [_version, serial, _algorithm, issuer, validity, subject, key, rest @ ..] = fields.as_slice()
        else {
            return None;
        };
        let [from, until] = children(validity)?.try_into().ok()?;
        let extensions = children(tagged(rest, EXTENSIONS).next()?)?;
        let extension = |id: &[u8]| {
            let mut all = extensions.iter().filter_map(|extension| children(extension));
            children(content(all.find(|parts| parts.first() == Some(&id))?.last()?)?)
        };
        let [names, authority] =
            [SUBJECT_ALT_NAME, AUTHORITY_KEY].map(|id| extension(id).unwrap_or_default());
        Some(Self {
            serial: content(serial)?.into(),
            lifetime: Period { from_s: unix_s(from)?, until_s: unix_s(until)? },
            names: tagged(&names, DNS_NAME).map(|name| String::from_utf8_lossy(name).into()).collect(),
            is_self_signed: issuer == subject,
            public_key: tagged(&children(key)?, BIT_STRING).next()?.strip_prefix(&[0])?.into(),
            authority_key: tagged(&authority, KEY_IDENTIFIER).next().map(Vec::from),
        })
    }

    pub(super) fn covers(&self, names: &BTreeSet<String>) -> bool {
        names.iter().all(|name| self.names.iter().any(|pattern| covers(pattern, name)))
    }

    /// Its identifier in renewal information (RFC 9773 §4.1).
    pub(super) fn renewal_id(&self) -> Option<String> {
        Some(format!("{}.{}", base64(self.authority_key.as_ref()?), base64(&self.serial)))
    }

    /// Whether the certificate's key made `signature`.
    pub(super) fn has_signed(&self, message: &[u8], signature: &[u8]) -> bool {
        let algorithms = ciphers::provider().signature_verification_algorithms.all;
        algorithms
            .iter()
            .any(|algorithm| algorithm.verify_signature(&self.public_key, message, signature).is_ok())
    }
}

/// A new P-256 key in PEM.
pub(super) fn new_key() -> Option<String> {
    let pkcs8 = EcdsaKeyPair::generate_pkcs8(&ECDSA_P256_SHA256_ASN1_SIGNING, &SystemRandom::new()).ok()?;
    der::pem::encode_string("PRIVATE KEY", der::pem::LineEnding::LF, pkcs8.as_ref()).ok()
}

/// The signing request for a key from [`new_key`].
pub(super) fn request(key_pem: &str, names: &BTreeSet<String>) -> Option<Vec<u8>> {
    let key = PrivateKeyDer::from_pem_slice(key_pem.as_bytes()).ok()?;
    let key = ciphers::provider().key_provider.load_private_key(key).ok()?;
    let extensions = encode(SET, &[&encode(SEQUENCE, &[&names_extension(names)])]);
    let attributes = encode(ATTRIBUTES, &[&encode(SEQUENCE, &[EXTENSION_REQUEST, &extensions])]);
    let (version, subject) = (encode(INTEGER, &[&[0]]), encode(SEQUENCE, &[]));
    let body = encode(SEQUENCE, &[&version, &subject, &key.public_key()?, &attributes]);
    let signature = key.choose_scheme(&[SignatureScheme::ECDSA_NISTP256_SHA256])?.sign(&body).ok()?;
    let algorithm = encode(SEQUENCE, &[ECDSA_WITH_SHA256]);
    Some(encode(SEQUENCE, &[&body, &algorithm, &encode(BIT_STRING, &[&[0], &signature])]))
}

fn names_extension(names: &BTreeSet<String>) -> Vec<u8> {
    let names: Vec<u8> = names.iter().flat_map(|name| encode(DNS_NAME, &[name.as_bytes()])).collect();
    encode(SEQUENCE, &[SUBJECT_ALT_NAME, &encode(OCTET_STRING, &[&encode(SEQUENCE, &[&names])])])
}

fn encode(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let content = parts.concat();
    let length = Length::try_from(content.len()).and_then(|length| length.to_der());
    [vec![tag], length.expect("the names of a certificate are bounded"), content].concat()
}

fn content(element: &[u8]) -> Option<&[u8]> {
    Some(AnyRef::from_der(element).ok()?.value())
}

/// The elements inside a sequence, each with its tag and length.
fn children(element: &[u8]) -> Option<Vec<&[u8]>> {
    let (mut reader, mut children) = (SliceReader::new(content(element)?).ok()?, Vec::new());
    while !reader.is_finished() {
        children.push(reader.tlv_bytes().ok()?);
    }
    Some(children)
}

/// The contents of the elements with this tag.
fn tagged<'a>(elements: &[&'a [u8]], tag: u8) -> impl Iterator<Item = &'a [u8]> {
    elements.iter().copied().filter(move |element| element.first() == Some(&tag)).filter_map(content)
}

fn unix_s(time: &[u8]) -> Option<u64> {
    let short = UtcTime::from_der(time).map(|time| time.to_unix_duration());
    Some(
        short
            .or_else(|_| GeneralizedTime::from_der(time).map(|time| time.to_unix_duration()))
            .ok()?
            .as_secs(),
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use std::time::Duration;

    const GOOD: &[u8] = include_bytes!("../../outside/certificates/good.der");

    #[test]
    fn certificates_from_openssl_are_read() {
        let leaf = Leaf::parse(GOOD).unwrap();
        assert_eq!((leaf.names, leaf.is_self_signed), (vec!["www.example.org".into()], false));
        assert_eq!(leaf.lifetime.until_s - leaf.lifetime.from_s, 36_500 * 86_400);
        assert!(
            Leaf::parse(include_bytes!("../../outside/certificates/authority.der")).unwrap().is_self_signed
        );
    }

    #[test]
    fn a_truncated_certificate_is_rejected() {
        assert!((0..GOOD.len()).all(|length| Leaf::parse(&GOOD[..length]).is_none()));
    }

    /// A certificate in PEM for the key of `request`, with an empty signature.
    pub(in crate::features::certificates) fn issue(
        request: &[u8],
        names: &str,
        serial: u8,
        lifetime: Period,
    ) -> String {
        let sequence = |parts: &[&[u8]]| encode(SEQUENCE, parts);
        let time = |s| GeneralizedTime::from_unix_duration(Duration::from_secs(s)).unwrap().to_der().unwrap();
        let authority = encode(OCTET_STRING, &[&sequence(&[&encode(KEY_IDENTIFIER, &[b"key"])])]);
        let extensions = sequence(&[
            &names_extension(&names.split(' ').map(String::from).collect()),
            &sequence(&[AUTHORITY_KEY, &authority]),
        ]);
        let model = children(children(GOOD).unwrap()[0]).unwrap();
        let key = children(children(request).unwrap()[0]).unwrap()[2];
        let validity = sequence(&[&time(lifetime.from_s), &time(lifetime.until_s)]);
        let (serial, extensions) = (encode(INTEGER, &[&[serial]]), encode(EXTENSIONS, &[&extensions]));
        let body = sequence(&[model[0], &serial, model[2], model[3], &validity, model[5], key, &extensions]);
        let der = sequence(&[&body, model[2], &encode(BIT_STRING, &[&[0]])]);
        der::pem::encode_string("CERTIFICATE", der::pem::LineEnding::LF, &der).unwrap()
    }
}
