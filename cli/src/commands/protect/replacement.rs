//! `stead protect --replace`: what must hold before a new standby takes the place of a lost server.

use super::steps::Server;
use super::{ProtectArgs, plan_for, site_text, unfit};
use crate::agreement::Agreement;
use crate::commands::shared::change::{confirm, order};
use crate::commands::shared::session::{Session, settled_state};
use crate::commands::shared::setup::Stage;
use crate::exit::Failure;
use crate::file;
use crate::output::warn;
use crate::site_file::SiteFile;
use stead_proto::order::Act;
use stead_proto::site::Site;
use stead_proto::state::State;

const NO_MESH: &str = "--replace needs a mesh that answers, and that `stead protect` has finished";

/// The operator's file, once he has agreed to give the old server up. The mesh has it too.
pub(super) async fn site_to_keep(
    args: &ProtectArgs,
    [first, standby]: [&Server; 2],
    (mesh, reached): (&Agreement<'_>, Option<Stage>),
    session: &Session,
) -> Result<SiteFile, Failure> {
    if reached != Some(Stage::Whole) {
        return Err(refused(NO_MESH));
    }
    let (loaded, state) = (SiteFile::load(&args.site).map_err(Failure::Problems)?, settled_state(mesh)?);
    let holder = state.site.endpoints.keys().find_map(|name| mesh.holding(name).holder);
    let file = with_new_address(args, &loaded, state, standby)?;
    if !is_same_but_for_address(&file.site, &state.site, standby) {
        let shown = args.site.display();
        return Err(refused(&format!("the mesh has another site than {shown}: see `stead site show`")));
    }
    if holder.map(|holder| state.name_of(holder)).as_deref() != Some(first.name.as_str()) {
        return Err(refused(&format!("{} does not serve the site. Name the holder first", first.name)));
    }
    let specs = state.site.databases.values().map(|spec| &spec.on);
    if !specs.chain(state.site.files.values().map(|spec| &spec.on)).all(|on| on.contains(&standby.name)) {
        return Err(refused(&format!(
            "the site has no server {}. Write the lost one's name, as in NAME=DESTINATION",
            standby.name
        )));
    }
    let plan = plan_for(&first.survey, None, &[]);
    // An interrupted run has begun to fill it.
    if let Some(reason) = unfit(&plan, &first.survey, &standby.survey).first().filter(|_| !standby.runs_stead)
    {
        return Err(refused(reason.trim_end_matches('.')));
    }
    let old = state.member_named(standby.name.as_str());
    if file.site != state.site
        && old.is_some_and(|old| mesh.status_of(old.id).is_some() && !state.is_isolated(old.id))
    {
        return Err(refused(&format!("the old {} still answers. Switch it off", standby.name)));
    }
    let mut question = format!(
        "The old {} will be removed for good, and the new one gets the site from {}. Visitors wait during the drill.",
        standby.name, first.name
    );
    if old.is_some_and(|old| state.is_isolated(old.id)) {
        question += " The old one is isolated. The new one is trusted at once, without a probation, so it must be freshly installed.";
    }
    confirm(&question, args.yes).await?;
    if file != loaded {
        file::replace(&args.site, file.text.as_bytes())
            .map_err(|error| Failure::Failed(format!("cannot write {}: {error}", args.site.display())))?;
    }
    if file.site != state.site {
        let act = Act::Apply {
            base: state.site_version,
            site: Box::new(file.site.clone()),
            text: file.text.clone(),
        };
        order(session, act, &session.ask().await, String::new()).await?;
    }
    Ok(file)
}

pub(super) fn without_mesh() -> Failure {
    refused(NO_MESH)
}

/// The domain must point to the new machine. An address that was not the old server's is the operator's own choice, and stays.
fn with_new_address(
    args: &ProtectArgs,
    file: &SiteFile,
    state: &State,
    standby: &Server,
) -> Result<SiteFile, Failure> {
    let (name, shown) = (&standby.name, args.site.display().to_string());
    let Some(signed) = file.site.tokens.as_ref().and_then(|tokens| tokens.addresses.get(name)) else {
        return Ok(file.clone());
    };
    if standby.address.is_some_and(|address| signed.contains(&address)) {
        return Ok(file.clone());
    }
    let mut old = state.member_named(name.as_str()).into_iter().flat_map(|member| &member.addresses);
    let is_of_old = old.any(|at| signed.contains(&at.ip().to_canonical()));
    let text = standby
        .address
        .filter(|_| is_of_old)
        .map(|address| site_text::with_address(&file.text, name, address));
    if let Some(text) = text.filter(|text| *text != file.text) {
        return SiteFile::parse(&shown, &text).map_err(Failure::Problems);
    }
    warn(&format!(
        "visitors of {name} are sent to addresses.{name} under [tokens] in {shown}. If the new server has another address, \
         change it there, and run `stead apply {shown}`."
    ));
    Ok(file.clone())
}

fn is_same_but_for_address(one: &Site, other: &Site, standby: &Server) -> bool {
    let [mut one, mut other] = [one.clone(), other.clone()];
    for tokens in one.tokens.iter_mut().chain(&mut other.tokens) {
        tokens.addresses.remove(&standby.name);
    }
    one == other
}

fn refused(why: &str) -> Failure {
    Failure::Usage(format!("{why}. Nothing was changed."))
}
