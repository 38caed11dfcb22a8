//! Follows certbot's certificate while that has names which site.toml lacks, or is valid for longer than stead's.
//!
//! The web server sees stead's files in the place of certbot's. So without this, `certbot --expand` would succeed, and visitors of the
//! new name would get an error. And with a lost witness or a revoked token, stead's certificate would expire on top of a valid one.

use std::path::Path;

use stead_proto::features::certificates::renewal::{DAY_S, Period};
use stead_proto::features::certificates::spec::{CertificateSpec, covers};

use super::files::{CHAIN, Directory, Pair};
use super::x509::Leaf;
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

    /// certbot's certificate, if it serves all of the site's names now, and for longer than the `installed` one.
    pub(super) fn longer_pair(
        &self,
        spec: &CertificateSpec,
        installed: Option<&Leaf>,
        now_s: u64,
    ) -> Option<&Pair> {
        let (_, pair) = self.last_read.as_ref()?;
        let Period { from_s, until_s } = pair.leaf.lifetime;
        let serves_site = |leaf: &Leaf| !leaf.is_self_signed && leaf.covers(&spec.names);
        let installed_until_s =
            installed.filter(|leaf| serves_site(leaf)).map_or(0, |leaf| leaf.lifetime.until_s);
        let is_better =
            serves_site(&pair.leaf) && (from_s..until_s).contains(&now_s) && until_s > installed_until_s;
        is_better.then_some(pair)
    }

    fn fresh(&self, now_s: u64) -> Option<&Pair> {
        let (_, pair) = self.last_read.as_ref()?;
        (!pair.leaf.is_self_signed && pair.leaf.lifetime.until_s > now_s + LEFT_S_MIN).then_some(pair)
    }
}
