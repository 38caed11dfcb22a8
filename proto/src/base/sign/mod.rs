//! Signed statements.
//!
//! A signature covers a *context* (the kind of statement), the mesh id, and the encoded statement, so a
//! statement cannot be reused as another kind or in another mesh.
//!
//! **Invariant.** The content of a [`Signed`] value is accessible only after its signature was verified.

#[cfg(feature = "weaken")]
pub mod mock;

use crate::codec::{self, CodecError, versions::MeshVersion};
use crate::id::{ClusterId, PublicKey};
use alloc::vec::Vec;
use core::{fmt, marker::PhantomData};
use ed25519_dalek::{Signer, SigningKey, VerifyingKey};
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use zeroize::Zeroizing;

/// A kind of statement that can be signed.
pub trait Statement: Serialize + DeserializeOwned {
    /// The domain separator: unique for each kind of statement, and never changed.
    const CONTEXT: &'static str;
    /// The largest encoded statement.
    const BYTES_MAX: usize;
}

/// A statement, the key that signed it, and the signature (Ed25519, RFC 8032, verified strictly).
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Signed<T> {
    by: PublicKey,
    #[serde(with = "serde_bytes")]
    statement: Vec<u8>,
    #[serde(with = "serde_bytes")]
    signature: Vec<u8>,
    #[serde(skip)]
    kind: PhantomData<T>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum SignError {
    /// Not a point on the curve.
    #[error("not a public key")]
    Key,
    /// Forged, altered, of another kind or of another mesh.
    #[error("the signature does not match the statement")]
    Signature,
    #[error("unreadable statement: {0}")]
    Statement(#[from] CodecError),
}

/// A private key. Erased from memory when dropped; never printed, never serialised.
pub struct SecretKey(SigningKey);

impl SecretKey {
    /// Derives the key from `seed` (RFC 8032).
    #[must_use]
    pub fn from_seed(seed: &Zeroizing<[u8; 32]>) -> Self {
        Self(SigningKey::from_bytes(seed))
    }

    #[must_use]
    pub fn public(&self) -> PublicKey {
        PublicKey(self.0.verifying_key().to_bytes())
    }

    /// Signs `statement` for one mesh.
    ///
    /// # Errors
    /// [`CodecError::TooLong`] if the statement exceeds its limit.
    pub fn sign<T: Statement>(&self, cluster: ClusterId, statement: &T) -> Result<Signed<T>, CodecError> {
        self.sign_for(cluster, MeshVersion::NEWEST, statement)
    }

    /// Like [`SecretKey::sign`], for members that support only `version`: newer fields are omitted.
    ///
    /// # Errors
    /// [`CodecError`] if the statement exceeds its limit, or has a variant that is newer.
    pub fn sign_for<T: Statement>(
        &self,
        cluster: ClusterId,
        version: MeshVersion,
        statement: &T,
    ) -> Result<Signed<T>, CodecError> {
        let statement = codec::encode_for(version.0, statement, T::BYTES_MAX)?;
        let signature = self.signature(&covered::<T>(cluster, &statement)).to_vec();
        Ok(Signed { by: self.public(), statement, signature, kind: PhantomData })
    }

    /// Signs a login request of the SSH session `session` (RFC 4252 §7). The signed bytes begin with a zero, and those of a
    /// statement or of a TLS handshake never do.
    #[must_use]
    pub fn sign_ssh_login(&self, session: &[u8; 32], request: &[u8]) -> [u8; 64] {
        self.0.sign(&[&32_u32.to_be_bytes()[..], session, request].concat()).to_bytes()
    }

    /// Signs the fields of an SSH file signature (OpenSSH's PROTOCOL.sshsig). The signed bytes begin with `SSHSIG`, and those
    /// of a statement or of a TLS handshake never do.
    #[must_use]
    pub fn sign_ssh_file(&self, fields: &[u8]) -> [u8; 64] {
        self.0.sign(&[b"SSHSIG", fields].concat()).to_bytes()
    }

    fn signature(&self, covered: &[u8]) -> [u8; 64] {
        #[cfg(feature = "weaken")]
        if mock::is_on() {
            return mock::signature(&self.public(), covered);
        }
        self.0.sign(covered).to_bytes()
    }
}

/// Whether `key` is a point on the curve, and not a weak key whose signatures can be forged.
#[must_use]
pub fn is_key(key: &PublicKey) -> bool {
    VerifyingKey::from_bytes(&key.0).is_ok_and(|key| !key.is_weak())
}

impl fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "SecretKey(of {:?})", self.public())
    }
}

impl<T: Statement> Signed<T> {
    /// Not authenticated until [`Signed::verify`] succeeds.
    #[must_use]
    pub const fn claimed_signer(&self) -> PublicKey {
        self.by
    }

    /// Whether it is no longer than a valid one. An unverified statement is stored or passed on only then.
    #[must_use]
    pub fn is_bounded(&self) -> bool {
        self.statement.len() <= T::BYTES_MAX && self.signature.len() <= ed25519_dalek::SIGNATURE_LENGTH
    }

    /// The signed bytes, for hashing a chain of statements.
    #[must_use]
    pub fn bytes(&self) -> &[u8] {
        &self.statement
    }

    /// The raw signature, for independent verifiers.
    #[must_use]
    pub fn signature(&self) -> &[u8] {
        &self.signature
    }

    /// Like [`Signed::verify`], for a mesh of `version`: all members refuse a statement that some of them
    /// cannot read.
    ///
    /// # Errors
    /// The [`SignError`] that a member with the oldest release would return.
    pub fn verify_in(&self, cluster: ClusterId, version: MeshVersion) -> Result<T, SignError> {
        self.check_signature(cluster)?;
        match self.statement.first() {
            Some(newer) if !version.has(&self.statement) => Err(CodecError::Version(*newer).into()),
            Some(_) | None => Ok(codec::decode(&self.statement, T::BYTES_MAX)?),
        }
    }

    /// Verifies signature and size, and returns the statement.
    ///
    /// # Errors
    /// [`SignError`] if the key, the signature or the content is invalid.
    pub fn verify(&self, cluster: ClusterId) -> Result<T, SignError> {
        self.check_signature(cluster)?;
        Ok(codec::decode(&self.statement, T::BYTES_MAX)?)
    }

    fn check_signature(&self, cluster: ClusterId) -> Result<(), SignError> {
        if self.statement.len() > T::BYTES_MAX {
            let (bytes, bytes_max) = (self.statement.len(), T::BYTES_MAX);
            return Err(CodecError::TooLong { bytes, bytes_max }.into());
        }
        check(&self.by, &covered::<T>(cluster, &self.statement), &self.signature)
    }
}

fn check(by: &PublicKey, covered: &[u8], signature: &[u8]) -> Result<(), SignError> {
    #[cfg(feature = "weaken")]
    if mock::is_on() {
        return if mock::signature(by, covered) == signature { Ok(()) } else { Err(SignError::Signature) };
    }
    let key = VerifyingKey::from_bytes(&by.0).map_err(|_| SignError::Key)?;
    let signature = ed25519_dalek::Signature::from_slice(signature).map_err(|_| SignError::Signature)?;
    key.verify_strict(covered, &signature).map_err(|_| SignError::Signature)
}

impl<T> fmt::Debug for Signed<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Signed(by {:?}, {} bytes)", self.by, self.statement.len())
    }
}

/// The bytes that are signed. Each part before the statement has a length prefix or a fixed length.
fn covered<T: Statement>(cluster: ClusterId, statement: &[u8]) -> Vec<u8> {
    let context = T::CONTEXT.as_bytes();
    let context_length = u8::try_from(context.len()).expect("contexts are short literals");
    [&[context_length], context, &cluster.0, statement].concat()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Promise(u32);
    impl Statement for Promise {
        const CONTEXT: &'static str = "test promise";
        const BYTES_MAX: usize = 100;
    }
    #[derive(Debug, PartialEq, Serialize, Deserialize)]
    struct Threat(u32);
    impl Statement for Threat {
        const CONTEXT: &'static str = "test threat";
        const BYTES_MAX: usize = 100;
    }

    const HERE: ClusterId = ClusterId([1; 32]);

    fn key() -> SecretKey {
        SecretKey::from_seed(&Zeroizing::new([7; 32]))
    }

    #[test]
    fn what_was_signed_is_what_is_read() {
        let signed = key().sign(HERE, &Promise(5)).unwrap();
        assert_eq!(signed.verify(HERE), Ok(Promise(5)));
    }

    #[test]
    fn a_statement_counts_in_its_own_mesh_and_as_its_own_kind_only() {
        let signed = key().sign(HERE, &Promise(5)).unwrap();
        assert_eq!(signed.verify(ClusterId([2; 32])), Err(SignError::Signature));
        let Signed { by, statement, signature, .. } = signed;
        let recast = Signed::<Threat> { by, statement, signature, kind: PhantomData };
        assert_eq!(recast.verify(HERE), Err(SignError::Signature));
    }

    #[test]
    fn one_flipped_bit_anywhere_is_refused() {
        let signed = key().sign(HERE, &Promise(5)).unwrap();
        let frame = codec::encode(&signed, 1_000).unwrap();
        // The first byte is the version of the frame, which is not signed.
        for bit in 8..frame.len() * 8 {
            let mut broken = frame.clone();
            broken[bit / 8] ^= 1 << (bit % 8);
            let believed =
                codec::decode::<Signed<Promise>>(&broken, 1_000).is_ok_and(|s| s.verify(HERE).is_ok());
            assert!(!believed, "bit {bit}");
        }
    }
}
