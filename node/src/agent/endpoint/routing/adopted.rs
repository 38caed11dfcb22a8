//! Remembers on disk which names the mesh has adopted, so that a later holder repairs them whatever they say by then.

use std::fs;
use std::path::PathBuf;

use stead_proto::dns::{Dns, Records, fingerprint};

use super::router::RoutingInputs;

const DIRECTORY: &str = "adopted-names";

/// Whether this node has ever found the mesh's mark on `host`, including in `found`.
pub(super) fn check(context: &RoutingInputs, dns: &Dns, host: &str, found: &Records) -> bool {
    let (path, has_mark) = (path_of(context, dns, host), found.has_mark_of(context.states.borrow().cluster));
    let is_known = path.exists();
    if has_mark
        && !is_known
        && let Err(error) =
            fs::create_dir_all(context.data_dir.join(DIRECTORY)).and_then(|()| fs::write(&path, host))
    {
        tracing::debug!(%error, host, "cannot note that the name is adopted");
    }
    has_mark || is_known
}

/// A name that has left the site may be somebody else's when it returns.
pub(super) fn forget_removed(context: &RoutingInputs) {
    let state = context.states.borrow().clone();
    let domains = state.site.endpoints.values().flat_map(|spec| spec.domains());
    let kept = Vec::from_iter(domains.map(|(dns, host)| path_of(context, dns, host)));
    for entry in fs::read_dir(context.data_dir.join(DIRECTORY)).into_iter().flatten().flatten() {
        if !kept.contains(&entry.path()) {
            // It is tried again with the next version of the site.
            let _ = fs::remove_file(entry.path());
        }
    }
}

fn path_of(context: &RoutingInputs, dns: &Dns, host: &str) -> PathBuf {
    context.data_dir.join(DIRECTORY).join(format!("{:016x}", fingerprint(dns, host)))
}
