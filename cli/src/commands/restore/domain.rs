//! Points the names of a restored site to its new server, from the operator's machine.

use super::sets::Chosen;
use crate::progress;
use std::net::IpAddr;
use std::path::Path;
use stead_node::base::replace;
use stead_node::dns;
use stead_proto::dns::{Dns, Records};

/// Also deletes the marks of the lost mesh, so that a new one can take the names. `token` replaces that of the backup.
pub(super) async fn point(chosen: &Chosen, addresses: &[IpAddr], token: Option<&Path>) -> Result<(), String> {
    if !chosen.is_signed {
        return Err(
            "the backup lacks your own site.toml, and the old server could have named any DNS service".into(),
        );
    }
    let directory = tempfile::tempdir().map_err(|error| error.to_string())?;
    let path = directory.path().join("token");
    for (settings, name) in chosen.site.endpoints.values().flat_map(|spec| spec.domains()) {
        let text = match token {
            Some(file) => stead_node::base::small_file::read_to_string(file)
                .map_err(|error| format!("cannot read {}: {error}", file.display()))?,
            None => {
                chosen.set.tokens.get(&settings.token_file).cloned().ok_or("the backup has no DNS token")?
            }
        };
        replace::file(&path, replace::PRIVATE, text.as_bytes()).map_err(|error| error.to_string())?;
        let settings = Dns { token_file: path.to_string_lossy().into(), ..settings.clone() };
        let wanted = Records {
            addresses: addresses.iter().copied().collect(),
            ttl_s: settings.ttl_s,
            marks: [].into(),
        };
        let (what, name) = (format!("pointing {name} to the new server"), name.to_owned());
        let writing = tokio::task::spawn_blocking(move || {
            let mut service = dns::open(&settings, &name)?;
            let found = service.read()?;
            service.replace(&found, &wanted)
        });
        progress::during(&what, writing)
            .await
            .map_err(|error| error.to_string())?
            .map_err(|error| error.to_string())?;
    }
    Ok(())
}
