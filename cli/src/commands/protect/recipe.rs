//! What a rehearsal copies and starts. It follows from site.toml, so it lacks whatever the real standby would lack.

use super::overrides::{Managed, naming_volumes};
use super::survey::Survey;
use super::{networks, single, volumes};
use std::collections::BTreeSet;
use stead_deploy::servers::application::making_container;
use stead_deploy::servers::rehearsal::{Part, Recipe};
use stead_node::base::container_definition::{Definition, path_for};
use stead_proto::cron;
use stead_proto::features::release::scope::Scope;
use stead_proto::site::Site;
use stead_proto::site::values::is_within;

pub(super) fn of(site: &Site, survey: &Survey) -> Recipe {
    let mut recipe = Recipe { units: units(site, survey), ..Recipe::default() };
    if let Some(scope) = Scope::of(site) {
        // stead's own certificates are not ordered yet, so certbot's stand in for them.
        let is_of_certbot = |path: &str| survey.certbot.iter().any(|it| is_within(path, &it.directory));
        let ignored = Vec::from_iter(scope.ignored().filter(|path| !is_of_certbot(path)));
        for tree in scope.trees() {
            let inner = ignored.iter().filter(|path| !path.starts_with('/') || is_within(path, tree));
            recipe
                .code
                .push(Part { path: tree.into(), excluded: inner.map(|path| (*path).into()).collect() });
        }
        recipe.packages = scope.spec.packages.iter().cloned().collect();
        recipe.images = scope.spec.images.iter().cloned().collect();
    }
    add_data(&mut recipe, site, survey);
    add_containers(&mut recipe, site, survey);
    recipe
}

/// Those of the site's databases outside containers.
pub(super) fn database_units(site: &Site) -> impl Iterator<Item = &str> {
    site.databases.values().filter_map(|spec| spec.installation.own_unit())
}

/// What runs all the time. A scheduled job has no part in a page.
fn units(site: &Site, survey: &Survey) -> Vec<String> {
    let of_release = site.release.iter().flat_map(|release| &release.units);
    let running = of_release.filter(|name| survey.units.iter().any(|unit| unit.name == **name));
    let is_scheduled = |name: &str| {
        let has_timer = survey.units.iter().any(|unit| unit.started == name && unit.name != name);
        name == cron::UNIT || name.ends_with(".timer") || has_timer
    };
    let all = BTreeSet::from_iter(running.map(String::as_str).chain(site.job_units()));
    all.into_iter().filter(|name| !is_scheduled(name)).map(String::from).collect()
}

fn add_data(recipe: &mut Recipe, site: &Site, survey: &Survey) {
    for spec in site.files.values() {
        let parts = Part::of_files(spec);
        let mut mounts = survey.containers.iter().flat_map(|container| &container.mounts);
        let is_mounted =
            mounts.any(|mount| mount.source != "/" && is_within(&spec.path, survey.real(&mount.source)));
        if spec.has_numbered_owners() || (spec.mirror().is_none() && is_mounted) {
            recipe.numbered_data.extend(parts);
        } else {
            recipe.data.extend(parts);
        }
    }
    recipe.databases = database_units(site).map(String::from).collect();
    for container in survey.containers.iter().filter(|container| site.has_database_in(container.name())) {
        let data = container.variable("PGDATA").unwrap_or("/var/lib/mysql");
        let around = container.mounts.iter().filter(|mount| is_within(data, &mount.destination));
        let mount = around.max_by_key(|mount| mount.destination.len());
        recipe.numbered_data.extend(mount.map(|mount| Part::whole(survey.real(&mount.source).into())));
    }
}

fn add_containers(recipe: &mut Recipe, site: &Site, survey: &Survey) {
    let (projects, singles) = (Managed::all(survey, site), single::in_site(survey, site));
    recipe.docker_root = (!projects.is_empty() || !singles.is_empty()).then(|| survey.docker_root.clone());
    recipe.containers = site.lasting_containers().map(String::from).collect();
    let docker = |verb: &str, words: Vec<String>| verb.split(' ').map(String::from).chain(words).collect();
    for words in networks::made_by_hand(survey, site) {
        recipe.commands.push(docker("docker network create", words));
    }
    for managed in &projects {
        for volume in managed.config.volumes.values().filter(|volume| volume.is_external()) {
            recipe.commands.push(docker("docker volume create --", vec![volume.name.clone()]));
        }
        // The real copy of a database is made by its agent, in any volume.
        let mut unnamed = managed.unnamed.clone();
        for (service, _, bridged) in &managed.databases {
            let containers = survey.containers.iter().filter(|it| it.name() == bridged.container);
            unnamed.extend(containers.flat_map(volumes::unnamed_of).map(|mounted| (*service, mounted)));
        }
        for (_, mounted) in &unnamed {
            recipe.commands.push(docker("docker volume create --", vec![mounted.name.clone()]));
        }
        let file = format!("/run/stead-rehearsal/{}.yaml", recipe.files.len());
        let up = managed.project.command_with(&file, "up --detach --no-deps", managed.services());
        recipe.commands.push(docker("docker", up));
        recipe.files.push((file, naming_volumes(&unnamed)));
    }
    for container in &singles {
        let path = path_for(container.name());
        recipe.commands.push(making_container(container.name(), &path));
        recipe.files.push((path, Definition::of(&container.inspected).text()));
    }
    // Docker lists the newest first, and that may need the others.
    let names = Vec::from_iter(singles.iter().rev().map(|container| container.name().to_owned()));
    if !names.is_empty() {
        // One may end until its database is ready. The agent would start it again too.
        recipe.commands.push(docker("docker update --restart=on-failure --", names.clone()));
        recipe.commands.push(docker("docker start --", names));
    }
}
