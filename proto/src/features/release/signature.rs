//! Which changes of a release may reach another server without an admin's signature.
//!
//! A change is always judged against the last *signed* listing, so no series of small steps achieves more than one step.
//!
//! **Invariant.** The sender may be root, and may list anything. What passes gives him no more than the application's accounts on the
//! receiver, if the site's `follow` names nothing that root runs or reads as an order.

use super::listing::{Content, Entry, Listing, pairs};
use super::scope::{Scope, ancestors, matches_any, parent, target_of};
use super::spec::Follow;
use crate::site::values::is_within;
use crate::text::bounded_text;
use alloc::collections::BTreeSet;
use alloc::{format, string::String, vec::Vec};

/// As in Linux.
const LINKS_MAX: usize = 40;
const SETUID_AND_SETGID: u32 = 0o6000;
const CAPABILITY: &[u8] = b"security.capability";

struct Change<'a> {
    scope: &'a Scope,
    follow: &'a Follow,
    signed: &'a Listing,
    wanted: &'a Listing,
    /// What the signed listing has in the paths that follow.
    accounts: BTreeSet<&'a str>,
    attributes: BTreeSet<&'a [u8]>,
    link_targets: BTreeSet<Vec<u8>>,
}

/// The first difference that needs a signature: a path, `package NAME`, `unit NAME` or `image NAME`.
#[must_use]
pub fn needed_for(scope: &Scope, follow: &Follow, signed: &Listing, wanted: &Listing) -> Option<String> {
    let packages = pairs(&signed.packages, &wanted.packages).find(|(_, old, new)| old != new);
    let units = pairs(&signed.units, &wanted.units).find(|(_, old, new)| old != new);
    let images = pairs(&signed.images, &wanted.images).find(|(name, old, new)| {
        !follow.images.contains(*name) && old.map(|it| it.digest) != new.map(|it| it.digest)
    });
    let name = packages
        .map(|(name, ..)| format!("package {name}"))
        .or(units.map(|(name, ..)| format!("unit {name}")))
        .or(images.map(|(name, ..)| format!("image {name}")))
        .or_else(|| {
            let change = Change::of(scope, follow, signed, wanted);
            let path = change.forbidden_entry().or_else(|| change.changed_behind_link())?;
            Some(String::from_utf8_lossy(path).replace(char::is_control, "?"))
        });
    name.as_deref().map(bounded_text)
}

impl<'a> Change<'a> {
    fn of(scope: &'a Scope, follow: &'a Follow, signed: &'a Listing, wanted: &'a Listing) -> Self {
        let (mut accounts, mut attributes, mut link_targets) =
            (BTreeSet::new(), BTreeSet::new(), BTreeSet::new());
        for (path, entry) in signed.files.iter().filter(|(path, _)| follow.has(path)) {
            accounts.extend([entry.user.as_str(), entry.group.as_str()]);
            attributes.insert(entry.attributes());
            if let Content::Link(target) = &entry.content {
                link_targets.insert(target_of(path, target));
            }
        }
        // Without a special mode, a file of root's gives nobody more rights than one of the application's.
        accounts.insert("root");
        accounts.extend(signed.units.values().filter_map(|unit| unit.user.as_deref()));
        attributes.retain(|listed| !listed.windows(CAPABILITY.len()).any(|part| part == CAPABILITY));
        attributes.insert(&[]);
        Self { scope, follow, signed, wanted, accounts, attributes, link_targets }
    }

    fn forbidden_entry(&self) -> Option<&'a [u8]> {
        let mut all = pairs(&self.signed.files, &self.wanted.files);
        let found = all.find(|(path, old, new)| !is_same(*old, *new) && !self.may_change(path, *old, *new));
        found.map(|(path, ..)| path.as_slice())
    }

    fn may_change(&self, path: &[u8], old: Option<&Entry>, new: Option<&Entry>) -> bool {
        // Whoever may write to a directory can exchange all that is in it.
        let has_others_in_it = self.follow.has_exception_in(path) || self.scope.shelters_data(path);
        if !self.follow.has(path) || (has_others_in_it && old.is_some_and(|old| !old.is_link())) {
            return false;
        }
        let Some(new) = new else { return true };
        let is_harmless = match &new.content {
            Content::Directory => true,
            Content::File(_) => new.mode & SETUID_AND_SETGID == 0,
            // Docker would mount whatever a new link in the place of a directory leads to.
            Content::Link(target) => old.is_none_or(Entry::is_link) && self.may_lead_to(path, target),
        };
        is_harmless
            && [&new.user, &new.group].iter().all(|name| self.accounts.contains(name.as_str()))
            && self.attributes.contains(new.attributes())
            && new.first_name().is_none_or(|first| self.follow.has(first))
    }

    fn may_lead_to(&self, link: &[u8], target: &[u8]) -> bool {
        // After a link, `..` leads elsewhere than its text says.
        let parts = target.split(|byte| *byte == b'/');
        let turns_back = parts.skip_while(|part| *part == b"..").any(|part| part == b"..");
        let end = target_of(link, target);
        let stays_inside = self.follow.has(&end) && self.scope.has_content_of(&end);
        !turns_back && (stays_inside || self.link_targets.contains(&end))
    }

    /// An exception, or a link such as one in /etc/nginx, may lead through `current` into a directory that each deployment replaces.
    fn changed_behind_link(&self) -> Option<&'a [u8]> {
        let links =
            self.signed.files.iter().filter(|(path, entry)| entry.is_link() && !self.follow.has(path));
        let exceptions = self.follow.except.iter().map(String::as_bytes);
        let mut guarded = exceptions.chain(links.map(|(path, _)| path.as_slice()));
        guarded.find(|path| !self.leads_to_same(path))
    }

    fn leads_to_same(&self, path: &[u8]) -> bool {
        let [old, new] = [self.signed, self.wanted].map(|listing| resolve(listing, path));
        let Some((old, new)) = old.as_ref().zip(new.as_ref()) else { return old == new };
        let (mut olds, mut news) = (below(self.signed, old), below(self.wanted, new));
        let is_same_tree = olds.all(|(rest, entry)| {
            news.next()
                .is_some_and(|(other_rest, other)| rest == other_rest && is_same(Some(entry), Some(other)))
        });
        let [old_parents, new_parents] = [(self.signed, old), (self.wanted, new)].map(|(listing, end)| {
            Vec::from_iter(ancestors(parent(end)).map(|above| listing.files.get(above)))
        });
        is_same_tree
            && news.next().is_none()
            && old_parents.len() == new_parents.len()
            && old_parents.into_iter().zip(new_parents).all(|(old, new)| is_same(old, new))
    }
}

impl Follow {
    #[must_use]
    pub fn has(&self, path: &[u8]) -> bool {
        self.paths.iter().any(|top| is_within(path, top)) && !self.excepts(path)
    }

    #[must_use]
    pub fn excepts(&self, path: &[u8]) -> bool {
        matches_any(&self.except, path)
    }

    fn has_exception_in(&self, directory: &[u8]) -> bool {
        self.except.iter().any(|exception| is_within(exception.as_bytes(), directory))
    }
}

fn is_same(old: Option<&Entry>, new: Option<&Entry>) -> bool {
    old.zip(new).map_or(old.is_none() && new.is_none(), |(old, new)| old.difference(new).is_none())
}

/// The entry at `top` and all in it, each with the rest of its path.
fn below<'a>(listing: &'a Listing, top: &'a [u8]) -> impl Iterator<Item = (&'a [u8], &'a Entry)> {
    let from_top = listing.files.range(top.to_vec()..);
    let with_rest = from_top.map_while(move |(path, entry)| Some((path.strip_prefix(top)?, entry)));
    with_rest.filter(|(rest, _)| rest.first().is_none_or(|first| *first == b'/'))
}

/// Where a path leads by the links of a listing. `None` for a loop.
fn resolve(listing: &Listing, path: &[u8]) -> Option<Vec<u8>> {
    let mut path = path.to_vec();
    for _ in 0..LINKS_MAX {
        let link = ancestors(&path).find_map(|above| match &listing.files.get(above)?.content {
            Content::Link(target) => Some((above, target)),
            Content::Directory | Content::File(_) => None,
        });
        let Some((link, target)) = link else { return Some(path) };
        path = [target_of(link, target).as_slice(), path.strip_prefix(link).unwrap_or_default()].concat();
    }
    None
}
