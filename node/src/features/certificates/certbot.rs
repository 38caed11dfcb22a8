//! Follows certbot's certificate while that has names which site.toml lacks.
//!
//! The web server sees stead's files in the place of certbot's. So without this, `certbot --expand` would succeed, and visitors of the
//! new name would get an error.

use std::path::Path;

use stead_proto::features::certificates::renewal::DAY_S;
use stead_proto::features::certificates::spec::{CertificateSpec, covers};

use super::files::{CHAIN, Directory, Pair};
use crate::base::disk::{Stamp, ensure_own_parents};

/// With less time left, certbot has failed to renew it, and the other names need a certificate of stead.
const LEFT_S_MIN: u64 = 7 * DAY_S;

#[derive(Default)]
pub(super) struct Certbot {
    /// With that of its chain.
    last_read: Option<(Stamp, Pair)>,
}

impl Certbot {
    pub(super) fn look(&mut self, spec: &CertificateSpec) {
        let last = self.last_read.take();
        let Some(path) = spec.certbot.as_deref().map(Path::new) else { return };
        let Ok(chain) = path.join(CHAIN).canonicalize() else { return };
        // certbot makes links. A plain file is the copy that `stead protect` has left where certbot has never run.
        if !path.join(CHAIN).is_symlink() {
            return;
        }
        let Ok(stamp) = chain.metadata().map(|found| Stamp::of(&found)) else { return };
        self.last_read = last.filter(|(last, _)| *last == stamp).or_else(|| {
            ensure_own_parents(&path.join(CHAIN)).and(ensure_own_parents(&chain)).ok()?;
            Some((stamp, Directory { path: path.into(), group: None }.read().ok()??))
        });
    }

    /// The names that only certbot's certificate has.
    pub(super) fn new_names(&self, spec: &CertificateSpec, now_s: u64) -> Vec<&str> {
        let names = self.fresh(now_s).into_iter().flat_map(|pair| &pair.leaf.names);
        names.filter(|name| !spec.names.iter().any(|known| covers(known, name))).map(String::as_str).collect()
    }

    /// certbot's certificate, if it serves more names than stead's, and none less.
    pub(super) fn better_pair(&self, spec: &CertificateSpec, now_s: u64) -> Option<&Pair> {
        self.fresh(now_s)
            .filter(|pair| pair.leaf.covers(&spec.names) && !self.new_names(spec, now_s).is_empty())
    }

    fn fresh(&self, now_s: u64) -> Option<&Pair> {
        let (_, pair) = self.last_read.as_ref()?;
        (!pair.leaf.is_self_signed && pair.leaf.lifetime.until_s > now_s + LEFT_S_MIN).then_some(pair)
    }
}
