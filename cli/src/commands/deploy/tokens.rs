//! Makes the witness of a new mesh its token server, unless the operator has decided otherwise.

use super::server::Server;
use crate::commands::shared::servers::secrets::read_local;
use crate::exit::Failure;
use crate::output::note;
use crate::site_file::SiteFile;
use std::collections::BTreeMap;
use std::path::Path;
use stead_deploy::servers::supplies::find_files;
use stead_proto::site::tokens::Tokens;
use stead_proto::state::State;

/// The file as it is deployed. `path` is where it was read.
pub(super) async fn choose(
    file: SiteFile,
    path: &Path,
    servers: &[Server],
    state: Option<&State>,
) -> Result<SiteFile, Failure> {
    match state.filter(|state| state.site.tokens.is_some() || !state.site.endpoints.is_empty()) {
        Some(state) => file.or_with_tokens(state.site.tokens.as_deref()).map_err(Failure::Problems),
        None => Ok(for_new_mesh(file, path, servers).await),
    }
}

async fn for_new_mesh(file: SiteFile, path: &Path, servers: &[Server]) -> SiteFile {
    let paths = file.site.token_files();
    let can_deliver = !paths.is_empty() && paths.iter().all(|token| read_local(token, Some(path)).is_ok());
    let Some(witness) = servers.iter().find(|server| !server.target.role.serves() && can_deliver) else {
        return file;
    };
    // An operator who has put a token on a web server wants it there.
    for server in servers.iter().filter(|server| server.target.role.serves()) {
        if !find_files(&server.host, &paths).await.is_ok_and(|found| found.is_empty()) {
            return file;
        }
    }
    let on = &witness.target.name;
    match file.or_with_tokens(Some(&Tokens { on: on.clone(), addresses: BTreeMap::new() })) {
        Ok(chosen) => chosen,
        Err(problems) => {
            let why = problems.first().map(ToString::to_string).unwrap_or_default();
            note(&format!(
                "note: every web server gets the tokens, where an intruder could use them. To keep them on {on} only, correct this: {why}"
            ));
            file
        }
    }
}
