//! Reads a server, and tells whether it is empty and fits a site.

use super::plan::{Fate, Plan};
use super::plan_for;
use super::steps::{Server, name};
use super::survey::Survey;
use crate::commands::deploy::targets::ip_of;
use crate::exit::Failure;
use crate::preflight::advice::provider_of;
use crate::progress;
use crate::words::size;
use std::net::IpAddr;
use stead_deploy::servers::{self, Host, Ssh, application};
use stead_proto::id::Name;

/// Beside three copies of the data: a database's log, images and packages.
const SPARE_KB: u64 = 5 << 20;

/// What a restore must know about its server.
pub(in crate::commands) struct Vacancy {
    pub(in crate::commands) host: Host,
    pub(in crate::commands) address: Option<IpAddr>,
    /// The first sign of a site.
    pub(in crate::commands) in_use_by: Option<String>,
    pub(in crate::commands) system: String,
    pub(in crate::commands) machine: String,
    pub(in crate::commands) free_kb: u64,
    pub(in crate::commands) has_ufw: bool,
}

impl Vacancy {
    pub(in crate::commands) async fn of(ssh: &str, destination: &str) -> Result<Self, Failure> {
        let Server { host, address, runs_stead, survey, .. } =
            read_server(ssh, name("server")?, destination).await?;
        let in_use_by = runs_stead.then(|| "stead".into()).or_else(|| in_use_by(&survey));
        let Survey { system, machine, free_kb, ufw, .. } = survey;
        Ok(Self { host, address, in_use_by, system, machine, free_kb, has_ufw: ufw.is_some() })
    }
}

pub(super) async fn read_server(ssh: &str, name: Name, destination: &str) -> Result<Server, Failure> {
    let ssh = Ssh::new(ssh)
        .map_err(|error| Failure::Failed(format!("cannot create a directory for ssh sockets: {error}")))?;
    let address = ip_of(&ssh, destination).await;
    let reading = async {
        let mut host = Host::connect(ssh, destination).await?;
        let system = servers::Survey::of(&host).await?;
        if system.needs_sudo() {
            host.use_sudo();
        }
        application::survey(&host).await.map(|said| (host, said, system))
    };
    let read = progress::during(&format!("reading what runs on {destination}"), reading).await;
    let (host, said, system) =
        read.map_err(|error| Failure::Failed(format!("{error}\nNothing was changed.")))?;
    let (runs_stead, provider) = (system.runs_stead(), provider_of(system.fact("vendor")));
    Ok(Server { name, host, address, runs_stead, provider, survey: Survey::parse(&said)? })
}

/// Why a server cannot be the standby.
pub(super) fn unfit(plan: &Plan, first: &Survey, standby: &Survey) -> Vec<String> {
    let in_use = in_use_by(standby)
        .map(|what| format!("The standby is not empty: it has {what}. Use a fresh server."));
    in_use.into_iter().chain(lacks(plan, first, standby)).collect()
}

/// What the standby would need for the plan.
pub(super) fn lacks(plan: &Plan, first: &Survey, standby: &Survey) -> Vec<String> {
    let mut reasons = Vec::new();
    let needs_system = !plan.release.units.is_empty()
        || plan
            .places
            .iter()
            .any(|place| matches!(&place.fate, Fate::Database(it) if it.bridged().is_none()));
    if standby.machine != first.machine || (needs_system && standby.system != first.system) {
        let [has, needs] = [standby, first].map(|survey| format!("{} on {}", survey.system, survey.machine));
        reasons.push(format!("The standby has {has}, and the site needs {needs}."));
    }
    if ![first.docker_root.as_str(), ""].contains(&standby.docker_root.as_str())
        && !plan.release.images.is_empty()
    {
        reasons.push(format!("Give Docker on the standby the data-root {}.", first.docker_root));
    }
    let sizes = plan.places.iter().filter_map(|place| Some(first.places.get(&place.path)?.kb));
    let needed_kb = sizes.fold(SPARE_KB, |sum, kb| sum.saturating_add(kb.saturating_mul(3)));
    if standby.free_kb < needed_kb {
        let [free, needed] = [standby.free_kb, needed_kb].map(|kb| size(kb.saturating_mul(1_024)));
        reasons.push(format!(
            "The standby has {free} free. The data, its earlier states and its backups need {needed}."
        ));
    }
    reasons
}

/// The first sign that a server has a site.
pub(super) fn in_use_by(survey: &Survey) -> Option<String> {
    let plan = plan_for(survey, None, &[]);
    let data = plan.places.iter().find(|place| place.fate.is_backed_up()).map(|place| place.path.clone());
    data.or(plan.ports.first().map(|port| format!("a server on port {port}")))
        .or(survey.containers.first().map(|container| format!("the container {}", container.name())))
}
