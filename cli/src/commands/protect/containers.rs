//! Adds a server's containers to the plan.

use super::compose::{Config, Container, Project, Service, is_plain_name};
use super::images::{Kind, kind_of, lacks_host_name};
use super::plan::{Fate, Job, Place, Plan, Purpose};
use super::redis::{self, Saving};
use super::single;
use super::survey::Survey;
use super::volumes::{self, Volume};
use std::net::Ipv4Addr;
use stead_node::base::container_definition;
use stead_proto::features::absence::accounting::{hosts_in, is_label_of_hosts};
use stead_proto::features::database::bridge::{Bridged, Network, Product};
use stead_proto::features::database::spec::Installation;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::values::{is_within, parent_of};

/// The processes of database servers.
const SERVERS: [&str; 4] = ["postgres", "postmaster", "mariadbd", "mysqld"];

/// One service of a project, or a container of `docker run`.
struct Part<'a> {
    project: Option<&'a Project>,
    config: &'a Config,
    name: &'a str,
    service: &'a Service,
    /// Those that run come first.
    containers: Vec<&'a Container>,
    volumes: Vec<Volume>,
    kind: Kind,
}

/// `caches` are the services that the site can lose. `routes` are those of all servers.
pub(super) fn add(plan: &mut Plan, survey: &Survey, caches: &[String], routes: &[String]) {
    for project in &survey.projects {
        plan.application = Some(project.name.clone());
        let containers =
            || survey.containers.iter().filter(|container| container.project() == Some(&project.name));
        match &project.config {
            Ok(config) if containers().next().is_none() || containers().any(Container::is_running) => {
                add_project(plan, survey, (project, config), caches, routes);
            }
            Err(why) if containers().any(Container::is_running) => {
                plan.leave(
                    &project.directory,
                    &project.name,
                    format!("`docker compose config` cannot read it: {why}"),
                );
            }
            Ok(_) | Err(_) => plan.leave(&project.directory, &project.name, "none of its containers runs"),
        }
    }
    for container in single::all(survey) {
        add_single(plan, survey, container, caches);
    }
    plan.application = None;
    for file in survey.projects.iter().flat_map(Project::files) {
        let around =
            plan.places.iter().find(|place| place.fate.is_directory() && is_within(file, &place.path));
        plan.obstacles.extend(around.map(|Place { path, user, .. }| {
            format!("{user} can write to {path}, which has {file}. Root runs that file, so mount only the data, or mount it read-only.")
        }));
    }
    for volume in &survey.unused {
        plan.leave(volume, "", "no container uses this volume");
    }
}

fn add_project(
    plan: &mut Plan,
    survey: &Survey,
    (project, config): (&Project, &Config),
    caches: &[String],
    routes: &[String],
) {
    let mut parts = Vec::new();
    for (name, service) in &config.services {
        if !is_plain_name(name) {
            plan.obstacles.push(format!("Name the service {name:?} with letters, digits and . _ - only."));
        }
        let mut containers = Vec::from_iter(survey.containers_of(project, name));
        containers.sort_by_key(|container| !container.is_running());
        // One without a container, among others that have one, is of a profile that is not in use.
        if !containers.is_empty() || survey.containers.is_empty() {
            parts.push(Part::new(survey, (Some(project), config), (name, service), containers));
        }
    }
    // A store's volume is its own, also if a service for backups mounts it.
    parts.sort_by_key(|part| part.kind == Kind::Application);
    for part in &parts {
        let is_database = part.add_data(plan, survey, caches.iter().any(|cache| cache == part.name), routes);
        part.add_programs(plan, survey, is_database);
    }
    for part in &parts {
        part.add_settings(plan, survey);
    }
    let resources = config
        .secrets
        .values()
        .chain(config.configs.values())
        .filter_map(|resource| resource.file.as_deref());
    let is_home = project.directory == "/root" || parent_of(&project.directory) == "/home";
    let own = if is_home { project.override_file() } else { project.directory.clone() };
    for path in [own.as_str()].into_iter().chain(project.files()).chain(resources) {
        plan.add(path, &project.name, Fate::Release);
    }
    if is_home {
        plan.obstacles.push(format!(
            "Move the project {} from {} into a directory of its own.",
            project.name, project.directory
        ));
    }
    if !project.loads_override {
        plan.notes.push(format!(
            "From then on, add `--file {}` to each `docker compose` of {}. Compose does not read it by itself here.",
            project.override_file(),
            project.name
        ));
    }
}

fn add_single(plan: &mut Plan, survey: &Survey, container: &Container, caches: &[String]) {
    let config = single::config_of(container);
    let Some((name, service)) = config.services.first_key_value() else { return };
    plan.application = Some(name.clone());
    if let Some(why) = single::refusal(container) {
        return plan.leave(&format!("container {}", container.name()), name, why);
    }
    let part = Part::new(survey, (None, &config), (name, service), vec![container]);
    part.add_data(plan, survey, caches.contains(name), &[]);
    part.add_programs(plan, survey, false);
    part.add_settings(plan, survey);
    if single::kamal_stem(container).is_some() {
        plan.notes.push(format!(
            "Each `kamal deploy` gives the container of {name} another name. Run this command again afterwards: until then, the standby cannot take over."
        ));
    }
    plan.application = None;
    plan.add(container_definition::DIRECTORY, "docker run", Fate::Release);
}

impl<'a> Part<'a> {
    fn new(
        survey: &Survey,
        (project, config): (Option<&'a Project>, &'a Config),
        (name, service): (&'a str, &'a Service),
        containers: Vec<&'a Container>,
    ) -> Self {
        let container = containers.first().copied();
        let kind = match kind_of(service, container) {
            // A container for dumps is often built on the database's image.
            Kind::Database(_) if container.is_some_and(|it| lacks_server(survey, it)) => Kind::Application,
            Kind::Database(_) if project.is_none() => Kind::Unsupported("it is in no Compose project".into()),
            kind @ (Kind::Database(_)
            | Kind::Application
            | Kind::Redis
            | Kind::Memcached
            | Kind::Unsupported(_)) => kind,
        };
        let volumes = volumes::of(survey, config, service, &containers);
        Self { project, config, name, service, containers, volumes, kind }
    }

    fn container(&self) -> Option<&'a Container> {
        self.containers.first().copied()
    }

    fn data(&self) -> impl Iterator<Item = &Volume> {
        self.volumes.iter().filter(|volume| !volume.is_setting)
    }

    /// Returns whether it is a database that stead takes over.
    fn add_data(&self, plan: &mut Plan, survey: &Survey, is_cache: bool, routes: &[String]) -> bool {
        let name = self.name;
        let fate = match &self.kind {
            Kind::Database(product) => return self.add_database(plan, survey, *product, routes),
            _ if is_cache => Fate::Cache,
            Kind::Memcached => Fate::Cache,
            Kind::Redis => match self.redis_fate(plan, survey) {
                Ok((path, fate)) => {
                    plan.add(&path, name, fate);
                    return false;
                }
                Err(fate) => fate,
            },
            Kind::Unsupported(why) if plan.mirrors.is_none() => Fate::Uncovered(why.clone()),
            Kind::Unsupported(_) if self.data().next().is_none() => {
                Fate::Uncovered("it has no volume for its data".into())
            }
            Kind::Unsupported(_) if lacks_host_name(self.service) => Fate::Uncovered(
                "a new container would not find this data. Set `hostname:` to the one that it has now".into(),
            ),
            Kind::Unsupported(why) => {
                plan.notes.push(format!("{name} follows as files, and not with every commit: {why}."));
                self.add_volumes(plan, survey);
                return false;
            }
            Kind::Application => {
                self.add_volumes(plan, survey);
                return false;
            }
        };
        // The name of an unnamed volume changes with each `docker compose down`.
        let named = self.data().filter(|volume| volume.is_named);
        let paths = Vec::from_iter(named.filter_map(|volume| volume.path.clone().ok()));
        for path in if paths.is_empty() { vec![format!("container {name}")] } else { paths } {
            plan.add(survey.real(&path), name, fate.clone());
        }
        false
    }

    fn add_volumes(&self, plan: &mut Plan, survey: &Survey) {
        let name = self.name;
        for Volume { target, path, .. } in self.data() {
            match path {
                Ok(path) => plan.add_path(survey, path, name, Purpose::Data),
                Err(why) => plan.leave(&format!("{target} in {name}"), name, *why),
            }
            if let Some(file) = path.as_ref().ok().filter(|path| survey.acme.contains(*path)) {
                plan.notes.push(format!(
                    "{name} rewrites {file} at each renewal, and a single file follows only by `stead sync`. Mount its directory instead."
                ));
            }
        }
        self.refuse_hidden_mounts(plan);
        self.add_layer(plan, survey);
    }

    /// stead's override keeps a volume without a name, and wins over a mount that the Compose file has got since.
    fn refuse_hidden_mounts(&self, plan: &mut Plan) {
        let Some(project) = self.project else { return };
        let has_name = |target: &str| self.volumes.iter().any(|it| it.is_named && it.target == target);
        for Volume { target, .. } in self.volumes.iter().filter(|it| !it.is_named && has_name(&it.target)) {
            plan.obstacles.push(format!(
                "The Compose file has a mount for {target} of {}, but the container still uses a volume without a name there. Copy its data, take it out of {} if it stands there, and run `docker compose up --detach`.",
                self.name,
                project.override_file()
            ));
        }
    }

    /// With the path of its data. The error is the fate of all its volumes.
    fn redis_fate(&self, plan: &mut Plan, survey: &Survey) -> Result<(String, Fate), Fate> {
        let uncovered = |why: &str| redis::uncovered(self.name, why);
        let directory = match Saving::of(self.service) {
            Saving::In(directory) => directory,
            Saving::Nothing => return Err(Fate::Cache),
            Saving::Foreign(option) => {
                return Err(uncovered(&format!("stead cannot copy a Redis with {option}")));
            }
        };
        let path = match self.volumes.iter().find(|volume| volume.target == directory) {
            Some(volume) => survey.real(volume.path.as_ref().map_err(|why| uncovered(why))?).to_owned(),
            None if self.containers.is_empty() || self.data().next().is_some() => {
                return Err(uncovered(&format!("it has no volume for {directory}")));
            }
            None => {
                plan.notes.push(format!(
                    "{} has no volume, so each update loses its data already. It will start empty on the standby.",
                    self.name
                ));
                return Err(Fate::Cache);
            }
        };
        if self.containers.len() > 1 || self.container().is_some_and(|container| !container.is_running()) {
            return Err(uncovered("it must run, in one container"));
        }
        let fate = redis::fate(plan, survey, self.name, &path, JobTarget::Container(self.container_name()));
        Ok((path, fate))
    }

    fn container_name(&self) -> String {
        let project = self.project.map_or("", |project| &project.name);
        self.container().map_or(format!("{project}-{}-1", self.name), |container| container.name().into())
    }

    fn add_database(&self, plan: &mut Plan, survey: &Survey, product: Product, routes: &[String]) -> bool {
        let name = self.name;
        let named = self
            .container()
            .and_then(|container| container.variable("PGDATA"))
            .or(self.service.variable("PGDATA"));
        let data = if product == Product::Postgres {
            named.unwrap_or("/var/lib/postgresql/data")
        } else {
            "/var/lib/mysql"
        };
        let around = self.volumes.iter().filter(|volume| is_within(data, &volume.target));
        let volume = around.max_by_key(|volume| volume.target.len());
        let path = volume
            .and_then(|volume| volume.path.as_deref().ok())
            .map_or(format!("container {name}"), |path| survey.real(path).into());
        let taken = Vec::from_iter(plan.places.iter().filter_map(|place| place.fate.database()?.network()));
        let Some(network) = free_network(routes, &taken) else {
            plan.leave(&path, name, "no private network is free for it");
            return false;
        };
        let is_used =
            |other: &Service| !std::ptr::eq(other, self.service) && other.shares_network_with(self.service);
        let problem = if !self.config.services.values().any(is_used) {
            Some("no other service shares a network with it, so stead does not know what uses it")
        } else if self.containers.len() > 1 {
            Some("it has several containers")
        } else {
            volume.filter(|volume| volume.is_named).and_then(|volume| volume.path.as_ref().err().copied())
        };
        if let Some(problem) = problem {
            plan.leave(&path, name, problem);
            return false;
        }
        if self.service.ports.iter().any(|port| port.is_public()) {
            plan.notes.push(format!("{name} publishes its port, and the standby's read-only copy will too. The firewall closes it to other machines."));
        }
        let container = self.container_name();
        plan.add(&path, name, Fate::Database(Installation::Bridged(Bridged { container, product, network })));
        true
    }

    /// Files in the container itself. The container on the standby has none of them.
    fn add_layer(&self, plan: &mut Plan, survey: &Survey) {
        let Some(container) = self.container() else { return };
        let [written, at_start] = [&survey.layers, &survey.layers_of_start].map(|layers| {
            let is_mounted =
                |path: &String| container.mounts.iter().any(|it| is_within(&it.destination, path));
            layers.get(container.name())?.iter().find(|path| !is_mounted(path))
        });
        if let Some(file) = written {
            let why = format!("it has written {file} outside its volumes. Give that a volume");
            plan.leave(&format!("container {}", self.name), self.name, why);
        } else if let Some(file) = at_start {
            plan.notes.push(format!(
                "At its start, {} has written files outside its volumes, such as {file}. They are not copied: it will write its own on the standby.",
                self.name
            ));
        }
    }

    /// Whatever is mounted, and has no fate yet.
    fn add_settings(&self, plan: &mut Plan, survey: &Survey) {
        for Volume { path, is_setting, .. } in self.volumes.iter().filter(|volume| volume.is_named) {
            let is_known = |path: &str| plan.places.iter().any(|place| place.path == survey.real(path));
            if let Some(path) = path.as_ref().ok().filter(|path| !is_known(path)) {
                plan.add_path(
                    survey,
                    path,
                    self.name,
                    if *is_setting { Purpose::Settings } else { Purpose::Data },
                );
            }
        }
    }

    fn add_programs(&self, plan: &mut Plan, survey: &Survey, is_database: bool) {
        let (name, mut rank) = (self.name, u8::from(!self.service.ports.is_empty()));
        for port in self.service.ports.iter().filter(|port| port.is_public() && !is_database) {
            match (port.number(), port.protocol.as_str()) {
                (Some(number), "udp") => plan.add_udp_port(number, name),
                (Some(number @ (80 | 443)), _) => (rank, _) = (2, plan.ports.insert(number)),
                (number, _) => plan.other_ports.extend(number),
            }
        }
        plan.names.extend(names_of(self.service));
        let Some(container) = self.container() else { return };
        let image = container.image_name();
        plan.release.images.insert(container.tagged_image());
        if image.contains('@') {
            plan.obstacles.push(format!(
                "Name the image of {name} by a tag: a digest is lost when an image is copied."
            ));
        } else if container.is_running()
            && (survey.images.get(image) != Some(&container.image) || self.has_changed(container))
        {
            plan.obstacles.push(match self.project {
                Some(Project { directory, .. }) => format!(
                    "The container of {name} differs from its image or its Compose file. Run `docker compose up --detach --force-recreate` in {directory}, and check the site."
                ),
                None => format!("The container {name} is older than its image. Make it anew, and check the site."),
            });
        }
        for container in self.containers.iter().filter(|container| container.is_running() && !is_database) {
            let (target, project) = (JobTarget::Container(container.name().into()), plan.application.clone());
            plan.jobs.push(Job { name: name.into(), project, target, rank });
        }
    }

    /// A variable may have come from the shell in which the operator has started it.
    fn has_changed(&self, container: &Container) -> bool {
        let same = |text: &str| text.replace("$$", "$");
        let differs = |(name, value): (&String, &Option<String>)| {
            value.as_deref().is_some_and(|value| {
                container.variable(name).map(same) != Some(same(value))
                    && container.variable(name) != Some(&same(value))
            })
        };
        self.service.environment.iter().any(differs)
            || self.service.image.as_ref().is_some_and(|image| image != container.image_name())
    }
}

/// Whether it is known that no database server runs in it.
fn lacks_server(survey: &Survey, container: &Container) -> bool {
    let processes = survey.processes.get(container.name());
    processes.is_some_and(|all| !SERVERS.iter().any(|server| all.contains(*server)))
}

/// From the labels and variables that Traefik, Caddy and nginx-proxy read.
fn names_of(service: &Service) -> impl Iterator<Item = String> {
    let labels =
        service.labels.iter().filter(|(key, _)| is_label_of_hosts(key)).map(|(_, value)| value.as_str());
    labels.chain(service.variable("VIRTUAL_HOST")).flat_map(hosts_in)
}

/// One that no server has a route for.
fn free_network(routes: &[String], taken: &[Network]) -> Option<Network> {
    let overlaps = |network: Network, route: &String| {
        let (address, bits) = route.split_once('/').unwrap_or((route, "32"));
        let (address, bits) = (address.parse::<Ipv4Addr>().ok()?, bits.parse::<u32>().ok()?);
        Some((address.to_bits() ^ network.gateway().to_bits()).leading_zeros() >= bits.min(24))
    };
    let candidates = [[10, 213], [192, 168], [172, 16]]
        .into_iter()
        .flat_map(|[a, b]| (213..224).map(move |c| Network([a, b, c])));
    candidates.into_iter().find(|network| {
        !taken.contains(network) && !routes.iter().any(|route| overlaps(*network, route) == Some(true))
    })
}
