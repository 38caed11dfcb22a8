//! `stead export-site`, which the holder's agent runs for the offsite backup.

use super::overrides::Managed;
use super::preparation::{docker_packages_of, making_volume, volumes_of};
use super::survey::Survey;
use super::{networks, people, recipe, single};
use crate::commands::shared::session::block_on;
use crate::exit::{Exit, Failure};
use crate::features::certificates::directory_of;
use crate::output::text;
use crate::site_file::write;
use clap::{Args, ValueEnum};
use std::io::Read as _;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::Command;
use stead_deploy::servers::Host;
use stead_deploy::servers::application::{self, making_container};
use stead_deploy::servers::export::{Description, packing_code};
use stead_deploy::servers::rehearsal::Part;
use stead_node::base::container_definition::path_for;
use stead_node::features::restrictions::for_successor;
use stead_proto::codec;
use stead_proto::features::database::spec::cluster_of_unit;
use stead_proto::site::Site;

/// Print a part of the site for the offsite backup; the agent runs this
#[derive(Debug, Args)]
#[command(
    hide = true,
    after_long_help = "\
The agent writes the site to standard input.

Examples:
  stead backup run offsite
  stead restore root@new --from s3:https://HOST/BUCKET"
)]
pub(in crate::commands) struct ExportArgs {
    part: Export,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Export {
    Description,
    Code,
    Images,
}

pub(in crate::commands) fn run(args: &ExportArgs) -> Result<Exit, Failure> {
    let (mut bytes, here) = (Vec::new(), Host::local("it"));
    std::io::stdin().read_to_end(&mut bytes).map_err(failed)?;
    let site: Site = codec::decode(&bytes, bytes.len()).map_err(failed)?;
    let survey = || Survey::parse(&block_on(application::survey(&here))?);
    let error = match args.part {
        Export::Description => {
            let (survey, release) = (survey()?, site.release.clone().unwrap_or_default());
            let packages = Vec::from_iter(release.packages.iter().map(String::as_str));
            let people = Vec::from_iter(people::of(&survey).map(|account| account.name.as_str()));
            let units =
                Vec::from_iter(release.units.iter().map(String::as_str).chain(recipe::database_units(&site)));
            let description = block_on(describe(&site, &survey).complete(&here, &packages, &people, &units))?;
            return text(&serde_json::to_string(&description).map_err(failed)?).map(|()| Exit::Ok);
        }
        Export::Code => Command::new("sh").args(["-c", &packing_code(&code(&site, &survey()?))]).exec(),
        Export::Images => Command::new("docker")
            .args(["save", "--"])
            .args(site.release.iter().flat_map(|it| &it.images))
            .exec(),
    };
    Err(failed(error))
}

fn describe(site: &Site, survey: &Survey) -> Description {
    let (projects, singles) = (Managed::all(survey, site), single::in_site(survey, site));
    let docker = |words: Vec<String>| [vec!["docker".into()], words].concat();
    let (system, machine) = (survey.system.clone(), survey.machine.clone());
    let mut description = Description { system, machine, site: write(site), ..Description::default() };
    description.restrictions = Some(for_successor().unwrap_or_default().with_firewall_of(site));
    if projects.is_empty() && singles.is_empty() {
        return description;
    }
    description.docker_root.clone_from(&survey.docker_root);
    description.docker_packages = docker_packages_of(survey).map(String::from).collect();
    for name in site.release.iter().flat_map(|release| &release.images) {
        let id = survey.images.get(name).or(survey.images.get(name.trim_end_matches(":latest")));
        description.images.insert(name.clone(), id.cloned().unwrap_or_default());
    }
    description.networks = networks::made_by_hand(survey, site);
    let of_singles = singles.iter().flat_map(|it| &it.mounts).filter(|mounted| mounted.kind == "volume");
    let volumes = projects.iter().flat_map(|managed| volumes_of(managed, |_| true));
    description.preparations =
        volumes.chain(of_singles.map(|mounted| making_volume(&mounted.name))).map(docker).collect();
    // tar would give these to the accounts that have the same names.
    for spec in site.files.values().filter(|spec| spec.has_numbered_owners()) {
        let owner = std::fs::metadata(spec.directory()).ok().map(|it| format!("+{}:+{}", it.uid(), it.gid()));
        description
            .creations
            .extend(owner.map(|owner| ["chown", "-h", &owner, spec.directory()].map(String::from).into()));
    }
    description
        .creations
        .extend(projects.iter().map(|it| docker(it.project.command("create", it.services()))));
    description.creations.extend(singles.iter().map(|it| making_container(it.name(), &path_for(it.name()))));
    // Docker lists the newest first, and that may need the others.
    description.single_containers = singles.iter().rev().map(|container| container.name().into()).collect();
    description
}

/// The release, and what stead itself would give a new server.
fn code(site: &Site, survey: &Survey) -> Vec<Part> {
    let mut parts = recipe::of(site, survey).code;
    parts.iter_mut().for_each(|part| part.excluded.push("*-stead.cnf".into()));
    let without_content =
        |directory: &str| Part { path: directory.into(), excluded: vec![format!("{directory}/*")] };
    parts.extend(site.files.values().map(|spec| without_content(spec.directory())));
    for (version, name) in recipe::database_units(site).filter_map(cluster_of_unit) {
        parts.push(Part::whole(format!("/etc/postgresql/{version}/{name}")));
    }
    let certificates = site.certificates.iter().map(|(name, spec)| directory_of(name, spec));
    // Each may be a link to its present version.
    for path in certificates.chain(site.configuration.values().filter_map(|spec| spec.path.clone())) {
        let real =
            std::fs::canonicalize(&path).ok().and_then(|real| real.into_os_string().into_string().ok());
        parts.extend(real.filter(|real| *real != path).into_iter().chain([path.clone()]).map(Part::whole));
    }
    parts
}

#[allow(clippy::needless_pass_by_value, reason = "for `map_err`")]
fn failed(error: impl ToString) -> Failure {
    Failure::Failed(error.to_string())
}
