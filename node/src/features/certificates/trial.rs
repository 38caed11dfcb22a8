//! Orders a certificate once, on the operator's machine, with an account and a key that are thrown away.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use stead_proto::features::certificates::spec::{CertificateSpec, LETS_ENCRYPT};
use zeroize::Zeroizing;

use super::account::Account;
use super::acme::Ca;
use super::error::Error;
use super::order::{Client, Customer};
use super::x509;
use crate::dns::{Challenge, Failure, TextChange};

/// Its certificates count against no limit that matters, and no browser trusts them.
const LETS_ENCRYPT_STAGING: &str = "https://acme-staging-v02.api.letsencrypt.org/directory";
const LOOK_EVERY: Duration = Duration::from_millis(100);

#[derive(Debug, thiserror::Error)]
#[error(transparent)]
pub struct TrialError(#[from] Error);

struct Trial<'a> {
    spec: CertificateSpec,
    is_cancelled: &'a AtomicBool,
}

/// Returns the URL of the CA that has issued it. Blocks, and deletes its DNS records also if it is cancelled.
///
/// # Errors
/// What the CA or the DNS service has refused.
pub fn order(
    spec: &CertificateSpec,
    scratch: &Path,
    is_cancelled: &AtomicBool,
) -> Result<String, TrialError> {
    let ca = if spec.ca == LETS_ENCRYPT { LETS_ENCRYPT_STAGING.into() } else { spec.ca.clone() };
    let (trial, mut secret) =
        (Trial { spec: CertificateSpec { ca, ..spec.clone() }, is_cancelled }, Zeroizing::new([0; 32]));
    crate::base::random::fill(&mut *secret).map_err(|_| Error::Key)?;
    let mut ca = Ca::connect(&trial.spec)?;
    let account = ca.register(Account::of(&*secret)?)?;
    let mut client =
        Client { job: &trial, ca: &mut ca, account, challenges_file: scratch.join("challenges.json") };
    let url = client.begin(&spec.names, None)?;
    client.complete(&url, &x509::new_key().ok_or(Error::Key)?)?;
    Ok(trial.spec.ca)
}

impl Customer for Trial<'_> {
    fn spec(&self) -> &CertificateSpec {
        &self.spec
    }

    fn wait(&self, time: Duration) -> Result<(), Error> {
        let begun = Instant::now();
        while !self.is_cancelled.load(Ordering::Relaxed) {
            let Some(left) = time.checked_sub(begun.elapsed()) else { return Ok(()) };
            std::thread::sleep(left.min(LOOK_EVERY));
        }
        Err(Error::Cancelled)
    }

    fn change(&self, challenge: &Challenge, change: TextChange) -> Result<(), Failure> {
        challenge.change(&self.spec.dns, change)
    }
}
