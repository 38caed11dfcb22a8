//! The password with which this server's copy logs in at the primary.
//!
//! **Invariant.** It is derived from the node's key, so it cannot be lost, and never leaves this server. The
//! primary gets only the verifier.

use std::num::NonZeroU32;
use std::sync::OnceLock;

use base64ct::{Base64, Base64UrlUnpadded, Encoding as _};
use ring::{digest, hmac, pbkdf2};
use stead_proto::features::database::Verifier;
use stead_proto::features::database::relay::role_of;
use stead_proto::features::database::spec::Installation;
use stead_proto::id::NodeId;
use stead_proto::site::Site;
use zeroize::Zeroizing;

use crate::base::identity::Identity;

/// PostgreSQL's default.
const ITERATIONS: NonZeroU32 = NonZeroU32::new(4_096).expect("it is not zero");
/// MySQL's replication takes no longer password. That leaves 192 bits.
const MYSQL_CHARACTERS_MAX: usize = 32;

pub(crate) struct Password {
    node: NodeId,
    pub(super) text: Zeroizing<String>,
    verifier: OnceLock<Verifier>,
}

impl Password {
    pub(crate) fn of(node: NodeId, identity: &Identity) -> Self {
        let text = Base64UrlUnpadded::encode_string(identity.derive("database").as_slice()).into();
        Self { node, text, verifier: OnceLock::new() }
    }

    /// The password for this server in a database of MariaDB's family.
    pub(super) fn native_for(&self, installation: &Installation) -> Zeroizing<String> {
        let length = if installation.is_mysql() { MYSQL_CHARACTERS_MAX } else { usize::MAX };
        Zeroizing::new(self.text.chars().take(length).collect())
    }

    /// A site has at most one database of that family.
    pub(super) fn verifier_in(&self, site: &Site) -> Verifier {
        let mysql = site.databases.values().find(|spec| spec.installation.is_mysql());
        let verifier = self.verifier();
        mysql.map_or(verifier, |spec| Verifier {
            native: native(&self.native_for(&spec.installation)),
            ..verifier
        })
    }

    /// The password is random, so the role's name will do as the salt.
    pub(crate) fn verifier(&self) -> Verifier {
        *self.verifier.get_or_init(|| {
            let (mut salted, salt) = (Zeroizing::new([0; 32]), role_of(self.node));
            pbkdf2::derive(
                pbkdf2::PBKDF2_HMAC_SHA256,
                ITERATIONS,
                salt.as_bytes(),
                self.text.as_bytes(),
                &mut *salted,
            );
            let sign = |text: &[u8]| hmac::sign(&hmac::Key::new(hmac::HMAC_SHA256, &*salted), text);
            let (stored, server) =
                (digest::digest(&digest::SHA256, sign(b"Client Key").as_ref()), sign(b"Server Key"));
            Verifier {
                scram: [stored.as_ref(), server.as_ref()]
                    .map(|key| key.try_into().expect("SHA-256 has 32 bytes")),
                native: native(&self.text),
            }
        })
    }
}

fn native(password: &str) -> [u8; 20] {
    let sha1 = |bytes: &[u8]| digest::digest(&digest::SHA1_FOR_LEGACY_USE_ONLY, bytes);
    sha1(sha1(password.as_bytes()).as_ref()).as_ref().try_into().expect("SHA-1 has 20 bytes")
}

/// A verifier as PostgreSQL takes it (RFC 5802 and 7677). It contains no quote, whatever a peer has sent.
pub(super) fn scram_text(node: NodeId, verifier: &Verifier) -> String {
    let [stored, server] = verifier.scram.map(|key| Base64::encode_string(&key));
    format!(
        "SCRAM-SHA-256${ITERATIONS}:{}${stored}:{server}",
        Base64::encode_string(role_of(node).as_bytes())
    )
}

/// The same for MariaDB.
pub(super) fn native_text(verifier: &Verifier) -> String {
    verifier.native.iter().fold("*".into(), |text, byte| format!("{text}{byte:02X}"))
}
