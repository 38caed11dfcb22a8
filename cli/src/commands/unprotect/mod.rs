//! `stead unprotect`: ends the mesh, and leaves one server that serves the site alone.
//!
//! **Invariant.** Nothing is removed before that server serves every endpoint and database, has all files, and gets the
//! visitors by itself. Until then, `stead undrain` undoes everything.

mod names;
mod next_steps;
mod plan;
mod without_mesh;

use super::deploy::targets::default_directory;
use super::shared::change::{confirm, order, until_within};
use super::shared::moves::Move;
use super::shared::servers::begun::Begun;
use super::shared::servers::destinations;
use super::shared::session::{Global, Session, block_on, on_runtime, settled_state};
use super::shared::setup::Stage;
use crate::agreement::Agreement;
use crate::context::context_file;
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::{Output, note};
use crate::progress;
use crate::words::list;
use clap::Args;
use next_steps::Kept;
use serde::Serialize;
use std::path::Path;
use std::time::Duration;
use stead_deploy::servers::application::{Afterwards, remove_overrides};
use stead_deploy::servers::dependents::{Dependents, Part};
use stead_deploy::servers::{Host, RemoteError, Survey, leaving, steps};
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::roster::{Member, Standing};
use stead_proto::site::{Driver, Site};
use stead_proto::state::State;

/// For the slowest provider to move an address, and for name servers to follow.
const MOVED_WITHIN: Duration = Duration::from_secs(300);
/// After an interrupted `stead protect`, a check or a database may be about to recover.
const FIT_WITHIN: Duration = Duration::from_secs(90);

/// Remove stead, and leave one server that serves the site alone
///
/// Needs the admin role, and ssh to all servers.
#[derive(Debug, Args)]
#[command(after_long_help = "\
It moves the site, its databases and its files to one server, and points the domain to that one only. Then it removes stead from all servers. Certificates,
configuration files and backups stay. Jobs that call `stead if-holder` go on. It ends with a list of what is left for you to do.
It also undoes a `stead protect` that has stopped in any step.

Examples:
  stead unprotect --check         # only show what would happen
  stead unprotect --keep web1")]
pub(super) struct UnprotectArgs {
    /// The server that goes on [default: the one that serves the site]
    #[arg(long, value_name = "SERVER")]
    keep: Option<Name>,
    /// Show what would happen, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    check: bool,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    ssh: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
    /// Whether the site is down until stead has gone.
    #[arg(skip)]
    is_urgent: bool,
}

/// `unprotect`.
#[derive(Debug, Serialize)]
struct Unprotected {
    /// The server that serves the site alone.
    kept: String,
    /// The servers from which stead is removed. With `--check`, none.
    removed_from: Vec<String>,
    /// What the operator has to do afterwards.
    next_steps: Vec<String>,
}

impl Document for Unprotected {
    const KIND: &'static str = "unprotected";
}

pub(super) fn run(args: &UnprotectArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let unopened = match Session::open(global, *output) {
        Ok(session) => {
            return on_runtime(session.patient(), async |session| with_session(session, args).await);
        }
        Err(failure) => failure,
    };
    let context = global.context.clone().or_else(|| Some(context_file(&default_directory().ok()?)));
    let begun = context
        .filter(|context| !context.exists())
        .and_then(|context| Some((Begun::load(&context)?, context)));
    let Some((begun, context)) = begun else { return Err(unopened) };
    block_on(async { Ok::<_, Failure>(without_mesh::run(args, output, &begun, &context).await) })?
}

/// For a `stead protect` that takes its own steps back.
pub(super) async fn undo(session: &Session, keep: &Name, ssh: &str) -> Result<Exit, Failure> {
    with_session(
        session,
        &UnprotectArgs {
            keep: Some(keep.clone()),
            check: false,
            ssh: ssh.into(),
            yes: true,
            is_urgent: true,
        },
    )
    .await
}

async fn with_session(session: &Session, args: &UnprotectArgs) -> Result<Exit, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    if let Some((context, begun)) = begun_only(session, &agreement) {
        return without_mesh::run(args, &session.output, &begun, context).await;
    }
    if !args.check && Stage::of(settled_state(&agreement)?).is_ok_and(|stage| stage.is_some()) {
        let is_fit = |mesh: &Agreement<'_>| {
            mesh.state().is_some_and(|state| {
                matches!(plan::choose(mesh, state, args.keep.as_ref()), Ok(_) | Err(Failure::Usage(_)))
            })
        };
        until_within(session, FIT_WITHIN, "waiting until a server can go on alone", is_fit).await;
    }
    with_mesh(session, args).await
}

/// What `stead protect` has recorded, if it has stopped in its first step, and the mesh cannot hand the site back by itself.
fn begun_only<'s>(session: &'s Session, agreement: &Agreement<'_>) -> Option<(&'s Path, Begun)> {
    let context = session.context_file()?;
    let begun = Begun::load(context)?;
    let needs_mesh = agreement.state().is_some_and(|state| {
        let Site { databases, files, release, .. } = &state.site;
        let kept = state.member_named(begun.kept.0.as_str());
        let has_data = !databases.is_empty() || !files.is_empty() || release.is_some();
        has_data
            || (agreement.quorum
                && kept.is_some_and(|kept| plan::has_kept_everything(agreement, state, kept)))
    });
    (!needs_mesh).then_some((context, begun))
}

async fn with_mesh(session: &Session, args: &UnprotectArgs) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let kept = plan::choose(&agreement, state, args.keep.as_ref())?;
    let host =
        destinations::connect(session, &args.ssh, kept).await.map_err(|why| unreachable(kept, &why))?;
    let surveyed = tokio::try_join!(Dependents::of(&host), Survey::of(&host));
    let (dependents, survey) = surveyed.map_err(|error| unreachable(kept, &error.why))?;
    // Its `nft` may be stead's own table.
    let has_own_firewall = ["ufw", "firewalld"].contains(&survey.fact("firewall"));
    let of_kept = Kept { member: kept, dependents: &dependents, has_own_firewall };
    let (mut others, mut next_steps) = (Vec::new(), next_steps::all(&agreement, state, &of_kept));
    for member in state.members.values().filter(|member| member.id != kept.id) {
        match destinations::connect(session, &args.ssh, member).await {
            Ok(host) => others.push((member, host)),
            // An agent that stays behind would go on with its tokens.
            Err(why) if agreement.status_of(member.id).is_some() => return Err(unreachable(member, &why)),
            Err(_) => next_steps.insert(
                0,
                format!(
                    "{} is not reachable, and still has stead and its tokens. Switch that machine off. It may have the newest uploads \
                     or code: save those before you delete it.",
                    member.name
                ),
            ),
        }
    }
    let mut result = Unprotected { kept: kept.name.to_string(), removed_from: Vec::new(), next_steps };
    if args.check {
        session.output.document(&result, render)?;
        return Ok(Exit::Ok);
    }
    let question = format!(
        "stead will be removed from all servers. {} will serve the site alone, without failover or backups. The trash and the \
         history of shared files will be deleted, and what stead has set aside in /var/lib/stead.",
        kept.name
    );
    confirm(&question, args.yes).await?;
    gather(session, state, kept, args.is_urgent).await?;
    let addresses = release(session, state, &host).await?;
    progress::during("restarting containers", remove_overrides(&host, Afterwards::Start))
        .await
        .map_err(failed)?;

    steps::uninstall(&host, dependents.substitute(Part::Kept).as_deref()).await.map_err(failed)?;
    for command in &addresses {
        leaving::add_address(&host, command).await.map_err(failed)?;
        result.next_steps.insert(
            0,
            format!("Make this permanent on {}, or it ends with the next reboot: `{command}`", kept.name),
        );
    }
    result.removed_from.push(kept.name.to_string());
    for (member, host) in &others {
        let removing = async { remove_from(host, &Dependents::of(host).await?, Part::GivenUp).await };
        match progress::during(&format!("removing stead from {}", member.name), removing).await {
            Ok(()) => result.removed_from.push(member.name.to_string()),
            Err(error) => {
                result.next_steps.insert(0, format!("Remove stead from {} by hand: {error}", member.name))
            }
        }
    }
    if let Some(context) = session.context_file() {
        Begun::forget(context)?;
    }
    session.output.document(&result, render)?;
    Ok(if result.removed_from.len() == state.members.len() { Exit::Ok } else { Exit::Degraded })
}

/// Starts no container. The agent goes also if the overrides cannot be removed.
async fn remove_from(host: &Host, dependents: &Dependents, part: Part) -> Result<(), RemoteError> {
    let removed = remove_overrides(host, Afterwards::Leave).await;
    removed.and(steps::uninstall(host, dependents.substitute(part).as_deref()).await)
}

/// Drains the other servers, and waits until neither data nor visitors depend on them.
async fn gather(session: &Session, state: &State, kept: &Member, is_urgent: bool) -> Result<(), Failure> {
    // A drain alone cannot be called off.
    for endpoint in state.site.endpoints.keys().filter(|_| !state.site.files.is_empty()) {
        let holder = Agreement::of(&session.ask().await).holding(endpoint).holder;
        if holder.is_some_and(|holder| holder != kept.id) {
            Move { endpoint: endpoint.clone(), to: kept.id }.carry_out(session).await?;
        }
    }
    let is_in_service = |member: &&Member| {
        member.id != kept.id && member.role.serves() && member.standing == Standing::Active
    };
    for member in state.members.values().filter(is_in_service).filter(|member| !state.is_isolated(member.id))
    {
        order(session, Act::Drain { node: member.id, drained: true }, &session.ask().await, String::new())
            .await?;
    }
    let stuck = |why: String| {
        Failure::Failed(format!(
            "{why}. Nothing was removed. `stead undrain` puts the other servers back in service"
        ))
    };
    let (what, has_all) = (format!("moving everything to {}", kept.name), |agreement: &Agreement<'_>| {
        plan::lacks(agreement, kept).is_none()
    });
    if !until_within(session, MOVED_WITHIN, &what, has_all).await {
        return Err(stuck(plan::lacks(&Agreement::of(&session.ask().await), kept).unwrap_or(what)));
    }
    let ttl_s = names::wait(session, state, kept).await.map_err(stuck)?;
    if ttl_s > 0 && !is_urgent {
        note(&format!("stead: resolvers may know the other servers for {ttl_s} s more"));
        progress::during("waiting for them", tokio::time::sleep(Duration::from_secs(ttl_s.into()))).await;
    }
    // The other servers' last files are copied meanwhile.
    plan::lacks(&Agreement::of(&session.ask().await), kept).map_or(Ok(()), |why| Err(stuck(why)))
}

/// Applies a site that needs nothing of stead, so that the agents let go of ports and databases without closing them.
/// Returns the commands that give the server the endpoints' addresses again.
async fn release(session: &Session, state: &State, host: &Host) -> Result<Vec<String>, Failure> {
    let mut addresses = Vec::new();
    for spec in state
        .site
        .endpoints
        .values()
        .filter(|spec| matches!(spec.driver, Driver::Vip | Driver::FloatingIp(_)))
    {
        addresses.extend(leaving::address_command(host, spec.address).await.map_err(failed)?);
    }
    for spec in state.site.databases.values().filter(|spec| spec.installation.bridged().is_none()) {
        leaving::prepare_database_port(host, spec).await.map_err(failed)?;
    }
    let Site { charter, guard, certificates, configuration, .. } = state.site.clone();
    let site = Box::new(Site { charter, guard, certificates, configuration, ..Site::default() });
    let (act, answers) =
        (Act::Apply { base: state.site_version, site, text: String::new() }, session.ask().await);
    let taken = async {
        for spec in state.site.databases.values() {
            leaving::take_database_port(host, spec).await.map_err(failed)?;
        }
        Ok(())
    };
    tokio::try_join!(order(session, act, &answers, String::new()), taken)?;
    Ok(addresses)
}

fn unreachable(member: &Member, why: &str) -> Failure {
    Failure::Failed(format!("cannot reach {} by ssh: {why}. Nothing was changed.", member.name))
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: RemoteError) -> Failure {
    Failure::Failed(format!(
        "{error}\nAs long as `stead status` answers, `stead site rollback` and `stead undrain` bring the mesh back."
    ))
}

fn render(Unprotected { kept, removed_from, next_steps }: &Unprotected) -> String {
    let first = match removed_from.as_slice() {
        [] => {
            format!("{kept} could serve the site alone. Nothing was changed. Afterwards you would have to:")
        }
        all => format!("{kept} serves the site alone. stead is removed from {}.\n\nNext steps:", list(all)),
    };
    format!("{first}\n- {}\n", next_steps.join("\n- "))
}
