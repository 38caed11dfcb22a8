//! `stead unprotect`: ends the mesh, and leaves one server that serves the site alone.
//!
//! **Invariant.** Nothing is removed before that server serves every endpoint and database, has all files, and gets the
//! visitors by itself. Until then, `stead undrain` undoes everything.

mod plan;

use super::shared::change::{confirm, order, until_within};
use super::shared::servers::destinations;
use super::shared::session::{Session, settled_state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::note;
use crate::progress;
use crate::words::list;
use clap::Args;
use serde::Serialize;
use std::time::{Duration, Instant};
use stead_deploy::servers::application::{Afterwards, remove_overrides};
use stead_deploy::servers::{Host, RemoteError, leaving, steps};
use stead_node::dns::NameServers;
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::roster::{Member, Standing};
use stead_proto::site::{Driver, Site};
use stead_proto::state::State;

/// For the slowest provider to move an address, and for name servers to follow.
const MOVED_WITHIN: Duration = Duration::from_secs(300);
const ASK_EVERY: Duration = Duration::from_secs(1);

/// Remove stead, and leave one server that serves the site alone
///
/// Needs the admin role, and ssh to all servers.
#[derive(Debug, Args)]
#[command(after_long_help = "\
It moves the site, its databases and its files to one server, and points the domain to that one only. Then it removes stead from all servers. Certificates,
configuration files and backups stay. It ends with a list of what is left for you to do.

Examples:
  stead unprotect --check         # only show what would happen
  stead unprotect --keep web1")]
pub(super) struct UnprotectArgs {
    /// The server that goes on [default: the one that serves the site]
    #[arg(long, value_name = "SERVER")]
    keep: Option<Name>,
    /// Show what would happen, and change nothing
    #[arg(long)]
    check: bool,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    ssh: String,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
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

pub(super) async fn run(session: &Session, args: &UnprotectArgs) -> Result<Exit, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let kept = plan::choose(&agreement, state, args.keep.as_ref())?;
    let host =
        destinations::connect(session, &args.ssh, kept).await.map_err(|why| unreachable(kept, &why))?;
    let (mut others, mut next_steps) = (Vec::new(), plan::next_steps(state, kept));
    for member in state.members.values().filter(|member| member.id != kept.id) {
        match destinations::connect(session, &args.ssh, member).await {
            Ok(host) => others.push((member, host)),
            // An agent that stays behind would go on with its tokens.
            Err(why) if agreement.status_of(member.id).is_some() => return Err(unreachable(member, &why)),
            Err(_) => next_steps.insert(
                0,
                format!(
                    "{} is not reachable, and still has stead and its tokens. Delete that machine.",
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
        "stead will be removed from all servers. {} will serve the site alone, without failover or backups.",
        kept.name
    );
    confirm(&question, args.yes).await?;
    gather(session, state, kept).await?;
    let addresses = release(session, state, &host).await?;
    progress::during("restarting containers", remove_overrides(&host, Afterwards::Start))
        .await
        .map_err(failed)?;

    steps::uninstall(&host).await.map_err(failed)?;
    for command in &addresses {
        leaving::add_address(&host, command).await.map_err(failed)?;
        result.next_steps.insert(
            0,
            format!("Make this permanent on {}, or it ends with the next reboot: `{command}`", kept.name),
        );
    }
    result.removed_from.push(kept.name.to_string());
    for (member, host) in &others {
        let removing =
            async { remove_overrides(host, Afterwards::Leave).await.and(steps::uninstall(host).await) };
        match progress::during(&format!("removing stead from {}", member.name), removing).await {
            Ok(()) => result.removed_from.push(member.name.to_string()),
            Err(error) => {
                result.next_steps.insert(0, format!("Remove stead from {} by hand: {error}", member.name))
            }
        }
    }
    session.output.document(&result, render)?;
    Ok(if result.removed_from.len() == state.members.len() { Exit::Ok } else { Exit::Degraded })
}

/// Drains the other servers, and waits until neither data nor visitors depend on them.
async fn gather(session: &Session, state: &State, kept: &Member) -> Result<(), Failure> {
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
    let others =
        state.members.values().filter(|member| member.id != kept.id).flat_map(|member| &member.addresses);
    let others = Vec::from_iter(others.map(|at| at.ip().to_canonical()));
    let mut ttl_s = 0;
    for (dns, name) in state.site.endpoints.values().flat_map(|spec| spec.domains()) {
        let (begun, dns, name, others) = (Instant::now(), dns.clone(), name.to_owned(), others.clone());
        let what = format!("waiting until {name} points only to {}", kept.name);
        ttl_s = ttl_s.max(dns.ttl_s);
        let waiting = tokio::task::spawn_blocking(move || {
            let look_up = || NameServers::find(&dns)?.query_records(&name);
            while let Some(records) = look_up().map_err(|error| error.to_string())?
                && others.iter().any(|other| records.addresses.contains(other))
            {
                if begun.elapsed() >= MOVED_WITHIN {
                    return Err(format!("{name} still points to another server"));
                }
                std::thread::sleep(ASK_EVERY);
            }
            Ok(())
        });
        progress::during(&what, waiting).await.map_err(|error| error.to_string()).flatten().map_err(stuck)?;
    }
    if ttl_s > 0 {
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
