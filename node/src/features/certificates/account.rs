//! The key of a server's ACME account, and the signed form of a request (RFC 7515).
//!
//! The key is derived from the DNS token, the mesh and the node. So a peer can revoke an isolated server's
//! certificate from the account that ordered it, although that server never sent its key. This grants nothing new: the
//! token alone is enough to order and revoke. A new token means new accounts, which an isolated server cannot use.

use base64ct::{Base64UrlUnpadded, Encoding as _};
use p256::elliptic_curve::sec1::ToSec1Point as _;
use ring::hmac;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING as ES256, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};
use stead_proto::id::{ClusterId, NodeId};
use zeroize::Zeroizing;

use super::error::Error;

#[derive(Debug)]
pub(super) struct Account {
    key: EcdsaKeyPair,
    /// Known once the CA has accepted the key.
    pub(super) url: Option<String>,
}

impl Account {
    pub(super) fn of(scalar: &[u8]) -> Result<Self, Error> {
        // ring signs, but has no way from a scalar to its public key.
        let secret = p256::SecretKey::from_slice(scalar).map_err(|_| Error::Key)?;
        let public = secret.public_key().to_sec1_point(false);
        let key = EcdsaKeyPair::from_private_key_and_public_key(
            &ES256,
            scalar,
            public.as_bytes(),
            &SystemRandom::new(),
        );
        Ok(Self { key: key.map_err(|_| Error::Key)?, url: None })
    }

    /// Identifies the key (RFC 7638).
    pub(super) fn thumbprint(&self) -> String {
        base64(Sha256::digest(self.jwk().to_string()))
    }

    /// The TXT value that answers a challenge.
    pub(super) fn challenge_value(&self, token: &str) -> String {
        base64(Sha256::digest(format!("{token}.{}", self.thumbprint())))
    }

    /// The body of a request. Without a payload, it reads the resource.
    pub(super) fn sign(&self, url: &str, nonce: &str, payload: Option<&Value>) -> Result<String, Error> {
        let header = match &self.url {
            Some(account) => json!({ "alg": "ES256", "kid": account, "nonce": nonce, "url": url }),
            None => json!({ "alg": "ES256", "jwk": self.jwk(), "nonce": nonce, "url": url }),
        };
        let header = base64(header.to_string());
        let payload = base64(payload.map(Value::to_string).unwrap_or_default());
        let signature = self.key.sign(&SystemRandom::new(), format!("{header}.{payload}").as_bytes());
        let signature = base64(signature.map_err(|_| Error::Key)?);
        Ok(json!({ "protected": header, "payload": payload, "signature": signature }).to_string())
    }

    /// The thumbprint needs the members in this order.
    fn jwk(&self) -> Value {
        let (_format, point) = self.key.public_key().as_ref().split_at(1);
        let (x, y) = point.split_at(point.len() / 2);
        json!({ "crv": "P-256", "kty": "EC", "x": base64(x), "y": base64(y) })
    }
}

/// The secret of a node's account.
pub(super) fn derive_secret(token_file: &str, cluster: ClusterId, node: NodeId) -> Result<hmac::Tag, Error> {
    let mut token =
        Zeroizing::new(crate::base::small_file::read(token_file).map_err(Error::file(token_file))?);
    // Copies of the file may differ in line endings and byte order mark.
    token.retain(u8::is_ascii_graphic);
    let purpose = format!("stead acme account v1 {cluster} {}", node.0);
    Ok(hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &token), purpose.as_bytes()))
}

pub(super) fn base64(bytes: impl AsRef<[u8]>) -> String {
    Base64UrlUnpadded::encode_string(bytes.as_ref())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_release_derives_the_same_account_from_token_and_node() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let thumbprint = |token: &str, node| {
            std::fs::write(&file, token).unwrap();
            Account::of(
                derive_secret(file.path().to_str().unwrap(), ClusterId([7; 32]), NodeId(node))
                    .unwrap()
                    .as_ref(),
            )
            .unwrap()
            .thumbprint()
        };
        // Computed with Python's `cryptography`.
        let known = "flN5jjkCx4mSQR__tGCLB0UzCiu98rl5ZhK2DcmjNBs";
        assert_eq!([thumbprint("secret", 1), thumbprint("\u{feff}secret\r\n", 1)], [known; 2]);
        assert!(thumbprint("secret", 2) != known && thumbprint("other", 1) != known);
    }
}
