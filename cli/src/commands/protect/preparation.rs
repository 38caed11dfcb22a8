//! What `stead protect` prepares on the servers by ssh: the agent's sandbox, sources of apt, accounts, ufw, Docker, volumes, networks, and the mounts of certificates.

use super::certbot::Served;
use super::overrides::Managed;
use super::signed::{names_directory, names_stand_in};
use super::steps::{Server, Steps};
use super::survey::Survey;
use super::volumes::volume_path;
use super::{approved_logins, networks, people, recipe, single};
use crate::commands::shared::setup::{Goal, Stage};
use crate::progress;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use stead_deploy::servers::accounts::{self, Logins};
use stead_deploy::servers::{RemoteError, application, apt_sources, database_logins, supplies};
use stead_node::base::container_definition::{Definition, path_for};
use stead_proto::features::database::spec::Engine;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::site::values::{is_plain_path, is_within};

/// The agent's sandbox makes these read-only.
const READ_ONLY: [&str; 4] = ["/home", "/root", "/etc", "/usr"];
const MESH_PORTS: &str = "7832:7834/udp";
/// Those of Debian, of Ubuntu and of Docker's own source.
const DOCKER_PACKAGES: &str = "docker.io docker-cli docker-compose docker-compose-v2 docker-buildx containerd \
    docker-ce docker-ce-cli docker-compose-plugin docker-buildx-plugin containerd.io";

impl Steps<'_> {
    pub(super) async fn prepare_for_agents(&self) -> Result<(), RemoteError> {
        // The sandbox needs the homes of the accounts.
        self.prepare_standby().await?;
        let directories = Vec::from_iter(self.sandboxed());
        for server in [self.first, self.standby] {
            if !directories.is_empty() && (self.goal == Goal::Protect || !server.runs_stead) {
                application::open_sandbox(&server.host, &directories).await?;
            }
        }
        Ok(())
    }

    /// It only reads the first server.
    pub(super) async fn prepare_standby(&self) -> Result<(), RemoteError> {
        self.copy_apt_sources().await?;
        // The accounts need Docker's group.
        self.install_docker().await?;
        self.copy_accounts().await?;
        self.open_ufw(self.standby).await
    }

    /// What the standby gets only once a sync has brought its packages and directories.
    pub(super) async fn complete_standby(&self) -> Result<(), RemoteError> {
        let (first, standby) = (&self.first.host, &self.standby.host);
        if self.site().release.iter().any(|release| !release.units.is_empty()) {
            accounts::copy_services(first, standby).await?;
        }
        // No copy has the directories above its own.
        let above = self.site().copied_paths().flat_map(|path| Path::new(path).ancestors().skip(1));
        let above = BTreeSet::from_iter(above.filter_map(Path::to_str));
        accounts::copy_owners(first, standby, &Vec::from_iter(above)).await?;
        for file in self.site().copied_paths().filter(|path| is_within(path, "/etc/tmpfiles.d")) {
            let command = ["systemd-tmpfiles", "--create", file].map(String::from);
            application::run(standby, &format!("make the directories of {file}"), &command).await?;
        }
        for unit in recipe::database_units(self.site()) {
            database_logins::copy(first, standby, unit).await?;
        }
        Ok(())
    }

    /// Only in the first run: later the holder may have the sources of an intruder.
    async fn copy_apt_sources(&self) -> Result<(), RemoteError> {
        let [first, standby] = [self.first, self.standby];
        let mut packages =
            Vec::from_iter(self.site().release.iter().flat_map(|it| &it.packages).map(String::as_str));
        packages.extend(docker_packages_of(&self.first.survey));
        if self.goal != Goal::Protect
            || standby.runs_stead
            || packages.is_empty()
            || first.survey.system != standby.survey.system
        {
            return Ok(());
        }
        apt_sources::copy(&first.host, &standby.host, &packages).await
    }

    /// By the time that a standby is replaced, the holder may have the keys of an intruder.
    async fn copy_accounts(&self) -> Result<(), RemoteError> {
        let users = Vec::from_iter(people::of(&self.first.survey).map(|account| account.name.as_str()));
        if users.is_empty() || self.standby.runs_stead {
            return Ok(());
        }
        let (first, standby) = (&self.first.host, &self.standby.host);
        if self.goal == Goal::Protect {
            return accounts::copy(first, standby, &users, Logins::With).await;
        }
        if let Some(baseline) = &self.baseline {
            let all = accounts::read(first, &users, Logins::With).await?;
            accounts::add_people(standby, &approved_logins::filter(&all, baseline)).await?;
        }
        accounts::copy(first, standby, &users, Logins::Without).await
    }

    /// The first server keeps its own rules for the site's ports.
    pub(super) async fn open_ufw(&self, server: &Server) -> Result<(), RemoteError> {
        if server.survey.ufw.is_none() {
            return Ok(());
        }
        let mut rules = vec![MESH_PORTS.to_owned()];
        if server.name == self.standby.name {
            let ports = self.site().endpoints.values().flat_map(|spec| &spec.ports);
            rules.extend(ports.map(|port| format!("{port}/tcp")));
        }
        // A database in a container reaches its primary by the agent, at the server's address in its network.
        let networks = self.site().databases.values().filter_map(|spec| spec.installation.network());
        rules.extend(networks.map(|network| format!("from {network} to {} proto tcp", network.gateway())));
        application::open_ufw(&server.host, &Vec::from_iter(rules.iter().map(String::as_str))).await
    }

    async fn install_docker(&self) -> Result<(), RemoteError> {
        if !self.has_containers() {
            return Ok(());
        }
        let (host, packages) = (&self.standby.host, Vec::from_iter(docker_packages_of(&self.first.survey)));
        let plugin = if self.projects().is_empty() { "" } else { "compose" };
        progress::during("installing Docker", application::install_docker(host, plugin, &packages)).await
    }

    pub(super) async fn install_curl(&self) -> Result<(), RemoteError> {
        if self.standby.survey.installed.contains("curl") {
            return Ok(());
        }
        supplies::install(&self.standby.host, "curl").await.map(drop)
    }

    fn has_containers(&self) -> bool {
        !self.projects().is_empty() || !single::in_site(&self.first.survey, self.site()).is_empty()
    }

    /// The standby gets the override of a unit with the release, and a container gets the mount when it is made anew.
    pub(super) async fn mount_certificates(&self) -> Result<(), RemoteError> {
        // A holder that was once the standby has none of certbot's own files.
        let is_named = |own: &str, live: &str| names_stand_in(self.site(), own, live);
        for (own, live) in self.first.survey.stand_ins.iter().filter(|(own, live)| is_named(own, live)) {
            application::stand_in_for_certbot(&self.standby.host, own, live).await?;
        }
        let mut units = BTreeMap::<String, Vec<_>>::new();
        for (own, served) in Served::in_site(&self.first.survey, self.site()) {
            if self.goal == Goal::Replace && !is_named(&own, &served.live()) {
                continue;
            }
            for server in [self.first, self.standby] {
                application::stand_in_for_certbot(&server.host, &own, &served.live()).await?;
            }
            if let JobTarget::Unit(unit) = &served.server {
                units.entry(unit.clone()).or_default().push((own, served.mount_point()));
            }
        }
        for (unit, mounts) in units {
            application::mount_in_unit(&self.first.host, &unit, &mounts).await?;
        }
        Ok(())
    }

    pub(super) async fn prepare_projects(&self, reached: Stage) -> Result<(), RemoteError> {
        for managed in self.projects() {
            if self.goal == Goal::Protect {
                application::write_override(
                    &self.first.host,
                    &managed.project.override_file(),
                    &managed.text(),
                )
                .await?;
            }
            self.make_volumes(&managed).await?;
        }
        self.prepare_singles().await?;
        for words in networks::made_by_hand(&self.first.survey, self.site()) {
            application::make_network(&self.standby.host, &words).await?;
        }
        if reached == Stage::Whole && self.has_containers() {
            // The next sync makes the containers too.
            let shared = self.site().files.values().map(|spec| spec.directory());
            let volumes = shared.filter(|path| is_within(path, &self.first.survey.docker_root));
            application::mark_as_used(&self.standby.host, &Vec::from_iter(volumes)).await?;
        }
        Ok(())
    }

    /// Docker would give a volume that it finds there to root.
    async fn make_volumes(&self, managed: &Managed<'_>) -> Result<(), RemoteError> {
        let is_missing =
            |name: &str| !self.standby.survey.places.contains_key(&volume_path(&self.first.survey, name));
        let commands = volumes_of(managed, is_missing);
        application::docker(&self.standby.host, "make the volumes", &commands).await
    }

    async fn prepare_singles(&self) -> Result<(), RemoteError> {
        let (first, singles) = (&self.first.host, single::in_site(&self.first.survey, self.site()));
        if singles.is_empty() {
            return Ok(());
        }
        if self.goal == Goal::Protect {
            for container in &singles {
                let (path, definition) = (path_for(container.name()), Definition::of(&container.inspected));
                application::write_definition(first, &path, &definition.text()).await?;
            }
            let jobs = Vec::from_iter(single::jobs_of(self.site()).map(|(_, name)| path_for(name)));
            // On the standby, a sync would take one that is left over for newer work.
            for host in [first, &self.standby.host] {
                application::keep_definitions(host, &Vec::from_iter(jobs.iter().map(String::as_str))).await?;
            }
        }
        let volumes = singles.iter().flat_map(|it| &it.mounts).filter(|mounted| mounted.kind == "volume");
        let commands = Vec::from_iter(volumes.map(|mounted| making_volume(&mounted.name)));
        application::docker(&self.standby.host, "make the volumes", &commands).await
    }

    /// Only after the first copy: Docker fills an empty volume with the image's files, which would then reach the first server.
    pub(super) async fn make_containers(&self) -> Result<(), RemoteError> {
        let (host, step) = (&self.standby.host, "make the containers");
        let of_projects =
            Vec::from_iter(self.projects().iter().map(|it| it.project.command("create", it.services())));
        application::docker(host, step, &of_projects).await?;
        let singles = single::in_site(&self.first.survey, self.site());
        if !singles.is_empty() {
            self.install_curl().await?;
        }
        for container in singles {
            let command = application::making_container(container.name(), &path_for(container.name()));
            application::run(host, step, &command).await?;
        }
        Ok(())
    }

    /// The directories that the agent must write to, and that its sandbox would not let it.
    fn sandboxed(&self) -> BTreeSet<&str> {
        let has_mysqld = |is_mysql| {
            let installations = self.site().databases.values().map(|spec| &spec.installation);
            installations.into_iter().any(|it| {
                it.bridged().is_none() && it.engine() == Engine::MariaDb && it.is_mysql() == is_mysql
            })
        };
        let settings = [("/etc/mysql/mariadb.conf.d", false), ("/etc/mysql/mysql.conf.d", true)];
        let projects = self.first.survey.projects.iter().map(|project| project.directory.as_str());
        let projects = projects.filter(|directory| names_directory(self.site(), directory));
        let mut all =
            BTreeSet::from_iter(projects.chain(self.site().files.values().map(|spec| spec.directory())));
        all.extend(settings.into_iter().filter(|(_, is_mysql)| has_mysqld(*is_mysql)).map(|(path, _)| path));
        let outer = all.clone();
        all.retain(|path| {
            let is_below = |other: &&str| other != path && is_within(path, other);
            READ_ONLY.iter().any(is_below) && !outer.iter().any(is_below) && is_plain_path(path)
        });
        all
    }
}

pub(super) fn docker_packages_of(survey: &Survey) -> impl Iterator<Item = &str> {
    let is_docker = |package: &&str| DOCKER_PACKAGES.split_whitespace().any(|known| known == *package);
    survey.installed.iter().map(String::as_str).filter(is_docker)
}

/// The arguments of `docker` that make each volume of a project.
pub(super) fn volumes_of(managed: &Managed<'_>, is_missing: impl Fn(&str) -> bool) -> Vec<Vec<String>> {
    let mut commands = Vec::new();
    for (key, volume) in
        managed.config.volumes.iter().filter(|(_, it)| it.driver_opts.is_empty() && is_missing(&it.name))
    {
        let labels = [("project", &managed.project.name), ("volume", key)]
            .map(|(label, value)| format!("--label=com.docker.compose.{label}={value}"));
        commands
            .push([["volume".into(), "create".into()], labels, ["--".into(), volume.name.clone()]].concat());
    }
    commands.extend(managed.unnamed.iter().map(|(_, mounted)| making_volume(&mounted.name)));
    commands
}

pub(super) fn making_volume(name: &str) -> Vec<String> {
    ["volume", "create", "--", name].map(String::from).into()
}
