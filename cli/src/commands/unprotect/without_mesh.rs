//! Undoes the first step of `stead protect` by ssh alone. The agents may not run yet, or may not reach each other.

use super::{UnprotectArgs, Unprotected, next_steps, remove_from, render};
use crate::commands::deploy::targets::ExistingMesh;
use crate::commands::shared::change::confirm;
use crate::commands::shared::servers::begun::Begun;
use crate::context::mesh_directory;
use crate::exit::{Exit, Failure};
use crate::output::Output;
use crate::progress;
use crate::words::hex;
use std::path::Path;
use stead_deploy::servers::dependents::{Dependents, Part};
use stead_deploy::servers::{Host, RemoteError, Ssh, Survey, leaving};
use stead_proto::id::Name;

struct Server<'a> {
    name: &'a Name,
    host: Host,
    runs_stead: bool,
    dependents: Dependents,
}

pub(super) async fn run(
    args: &UnprotectArgs,
    output: &Output,
    begun: &Begun,
    context: &Path,
) -> Result<Exit, Failure> {
    let name = &begun.kept.0;
    let refused = |why: String| Failure::Failed(format!("{why}. Nothing was changed."));
    if args.keep.as_ref().is_some_and(|keep| keep != name) {
        return Err(refused(format!("only {name} has the site so far")));
    }
    let mesh = mesh_directory(context).and_then(|directory| ExistingMesh::load(&directory).ok()?);
    let genesis = mesh.map(|mesh| hex(ring::digest::digest(&ring::digest::SHA256, &mesh.bytes).as_ref()));
    let reach = async |server| reach(args, server, genesis.as_deref()).await;
    let kept = reach(&begun.kept).await.map_err(refused)?;
    let (witness, standby) = (reach(&begun.witness).await, reach(&begun.standby).await);
    let mut result = Unprotected { kept: name.to_string(), removed_from: Vec::new(), next_steps: Vec::new() };
    for why in [&witness, &standby].into_iter().filter_map(|server| server.as_ref().err()) {
        result.next_steps.push(format!(
            "{why}. It may still have files of this mesh: see \"Decommission a mesh\" in docs/operating.md."
        ));
    }
    let is_complete = result.next_steps.is_empty();
    // Once the first server is gone, the other two must not be able to move the domain.
    let in_order = match (&witness, &standby) {
        (Ok(witness), standby) => Vec::from_iter([witness, &kept].into_iter().chain(standby)),
        (Err(_), Ok(standby)) => vec![standby, &kept],
        (Err(why), Err(_)) if kept.runs_stead => return Err(refused(why.clone())),
        (Err(_), Err(_)) => vec![&kept],
    };
    result.next_steps.extend(next_steps::for_callers(name, &kept.dependents));
    let mut address = None;
    if let Some(floating_ip) = begun.floating_ip {
        let found = leaving::address_command(&kept.host, floating_ip).await;
        let found = found.map_err(|error| refused(error.to_string()))?;
        // Without a quorum, the agent has given the address up.
        let command = found.unwrap_or_else(|| format!("ip address replace {floating_ip} dev lo"));
        result.next_steps.push(format!(
            "The domain may point to the floating IP. Point it to {name}, or make this permanent there before the next reboot: `{command}`"
        ));
        address = Some(command);
    }
    result.next_steps.push(format!(
        "Check that the domain points to {name}, and delete its TXT records _stead, if there are any."
    ));
    result.next_steps.push(next_steps::LAST.into());
    if !args.check {
        confirm(
            &format!("stead will be removed from all servers. {name} will serve the site as before."),
            args.yes,
        )
        .await?;
        for Server { name: own_name, host, dependents, .. } in in_order {
            let part = if *own_name == name { Part::Kept } else { Part::GivenUp };
            let removing = async {
                remove_from(host, dependents, part).await?;
                match &address {
                    Some(command) if *own_name == name => leaving::add_address(host, command).await,
                    Some(_) | None => Ok(()),
                }
            };
            progress::during(&format!("removing stead from {own_name}"), removing)
                .await
                .map_err(|error| Failure::Failed(format!("{error}\nRun the same command again to go on.")))?;
            result.removed_from.push(own_name.to_string());
        }
        Begun::forget(context)?;
    }
    output.document(&result, render)?;
    Ok(if is_complete || args.check { Exit::Ok } else { Exit::Degraded })
}

/// Fails for a server of another mesh. `genesis` is the hash of this one's.
async fn reach<'a>(
    args: &UnprotectArgs,
    (name, destination): &'a (Name, String),
    genesis: Option<&str>,
) -> Result<Server<'a>, String> {
    let ssh =
        Ssh::new(&args.ssh).map_err(|error| format!("cannot create a directory for ssh sockets: {error}"))?;
    let reaching = async {
        let mut host = Host::connect(ssh, destination).await?;
        let survey = Survey::of(&host).await?;
        if survey.needs_sudo() {
            host.use_sudo();
        }
        Ok((Dependents::of(&host).await?, host, survey))
    };
    let reached = progress::during(&format!("connecting to {destination}"), reaching).await;
    let (dependents, host, survey) =
        reached.map_err(|error: RemoteError| format!("{name} is not reachable: {}", error.why))?;
    if ![Some(""), genesis].contains(&Some(survey.fact("genesis"))) {
        return Err(format!("{name} belongs to another mesh"));
    }
    Ok(Server { name, host, runs_stead: survey.runs_stead(), dependents })
}
