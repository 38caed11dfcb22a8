//! Detached signatures in OpenSSH's format (PROTOCOL.sshsig), so that a provider needs no program of ours to check one.

use base64ct::{Base64, Encoding as _};
use ring::digest::{SHA512, digest};
use stead_proto::id::PublicKey;
use stead_proto::report::outside::ssh_key;
use stead_proto::sign::SecretKey;

pub(super) const NAMESPACE: &str = "abuse-report";

pub(super) fn public_key(key: &PublicKey) -> String {
    format!("ssh-ed25519 {}", Base64::encode_string(&ssh_key(key)))
}

pub(super) fn of(key: &SecretKey, text: &str) -> String {
    let common = strings(&[NAMESPACE.as_bytes(), b"", b"sha512"]);
    let signature =
        key.sign_ssh_file(&[&common[..], &strings(&[digest(&SHA512, text.as_bytes()).as_ref()])].concat());
    let signature = strings(&[&strings(&[b"ssh-ed25519", &signature])]);
    let digits = Base64::encode_string(
        &[b"SSHSIG\0\0\0\x01", &strings(&[&ssh_key(&key.public())])[..], &common, &signature].concat(),
    );
    let lines: Vec<_> = digits.as_bytes().chunks(70).map(String::from_utf8_lossy).collect();
    format!("-----BEGIN SSH SIGNATURE-----\n{}\n-----END SSH SIGNATURE-----\n", lines.join("\n"))
}

/// Each with its length before it (RFC 4251 §5).
fn strings(all: &[&[u8]]) -> Vec<u8> {
    let one = |bytes: &&[u8]| {
        [&u32::try_from(bytes.len()).expect("keys and hashes are short").to_be_bytes()[..], bytes].concat()
    };
    all.iter().flat_map(one).collect()
}
