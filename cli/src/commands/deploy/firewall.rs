//! Turns on the firewall of a new mesh. Its genesis has none, because rules need a trial.

use crate::agreement::Agreement;
use crate::commands::shared::change::{order, until};
use crate::commands::shared::firewall_trial;
use crate::commands::shared::session::{Session, settled_state};
use crate::exit::Failure;
use crate::output::note;
use crate::site_file::SiteFile;
use std::path::Path;
use stead_proto::codec::versions::MeshVersion;
use stead_proto::order::Act;

/// Does nothing if the file has no firewall, or if an operator has applied a site since.
pub(super) async fn turn_on(session: &Session, path: Option<&Path>) -> Result<(), Failure> {
    let Some(path) = path else { return Ok(()) };
    let SiteFile { site, text, .. } = SiteFile::load(path).map_err(Failure::Problems)?;
    if site.firewall.is_none() {
        return Ok(());
    }
    let is_ready = |it: &Agreement<'_>| {
        it.state().is_some_and(|it| it.version >= MeshVersion::NEWEST || it.site_version > 1)
    };
    until(session, "waiting until the mesh can store firewall rules", is_ready).await;
    let answers = session.ask().await;
    let state = settled_state(&Agreement::of(&answers))?;
    if state.site_version > 1 {
        return Ok(());
    }
    let applied = async {
        firewall_trial::run(session, &answers, state, &site, false).await?;
        order(session, Act::Apply { base: 1, site: Box::new(site), text }, &answers, String::new()).await
    };
    applied.await.map_err(|failure| {
        Failure::Failed(format!(
            "{failure}\nThe mesh runs, but without its firewall. To turn that on, run `stead apply {}`.",
            path.display()
        ))
    })?;
    note("stead: the firewall is on.");
    Ok(())
}
