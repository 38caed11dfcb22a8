//! Turns an empty server into the site's, up to the check of its pages.

use super::sets::Chosen;
use super::{AGAIN, failed};
use crate::commands::protect::vacancy::Vacancy;
use crate::exit::Failure;
use crate::features::release::page_comparison::{front_pages, works};
use crate::output::note;
use crate::progress::during;
use crate::words::lines_for_terminal;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use stead_deploy::servers::RemoteError;
use stead_deploy::servers::application::{self, Afterwards};
use stead_deploy::servers::dependents::{Dependents, Part};
use stead_deploy::servers::pages::Visit;
use stead_deploy::servers::restore::Restore;
use stead_proto::features::release::scope::Scope;

/// For the application to start.
const WORKS_WITHIN: Duration = Duration::from_secs(180);
/// The same for the other names, once the main one works.
const OTHERS_WITHIN: Duration = Duration::from_secs(60);
/// For units and containers to show that they keep running.
const WATCHED_FOR: Duration = Duration::from_secs(10);
const LOOK_EVERY: Duration = Duration::from_secs(1);

struct Steps<'a> {
    place: &'a Restore<'a>,
    chosen: &'a Chosen,
    /// Those of the release and of the databases.
    units: Vec<&'a str>,
}

/// Returns the other front pages, the units and the containers that do not work.
pub(super) async fn take_all(
    place: &Restore<'_>,
    server: &Vacancy,
    chosen: &Chosen,
) -> Result<Vec<String>, Failure> {
    let site = &chosen.site;
    let of_databases = site.databases.values().filter_map(|spec| spec.installation.own_unit());
    let units =
        of_databases.chain(site.release.iter().flat_map(|it| &it.units).map(String::as_str)).collect();
    let steps = Steps { place, chosen, units };
    during("installing packages", steps.install()).await.map_err(failed)?;
    during("unpacking the code", steps.unpack_code()).await.map_err(failed)?;
    during("loading the data", steps.load_data()).await.map_err(failed)?;
    let complaints = during("starting the site", steps.start(server.has_ufw)).await.map_err(failed)?;
    let failing = during("waiting for the pages", steps.failing_pages()).await.map_err(failed)?;
    let units = Vec::from_iter(BTreeSet::from_iter(steps.units.iter().copied().chain(site.job_units())));
    let containers = Vec::from_iter(site.lasting_containers());
    if let Some(main) = front_pages(site).first().filter(|main| failing.contains(main)) {
        note(&lines_for_terminal(&(complaints + &place.logs(&units, &containers).await.map_err(failed)?)));
        return Err(Failure::Failed(format!(
            "{main} does not work on the new server, so the domain stays as it is. Repair that there and point the domain to it, or try an \
             earlier time with --at. {AGAIN}"
        )));
    }
    let stopped = during("checking that all keeps running", stopping(place, &units, &containers)).await;
    let stopped = stopped.map_err(failed)?;
    place.finish().await.map_err(failed)?;
    Ok(failing.into_iter().chain(stopped).collect())
}

/// Looks repeatedly, because a worker that crashes after each start runs some of the time.
async fn stopping(
    place: &Restore<'_>,
    units: &[&str],
    containers: &[&str],
) -> Result<BTreeSet<String>, RemoteError> {
    let (mut stopped, begun) = (BTreeSet::new(), Instant::now());
    while begun.elapsed() < WATCHED_FOR {
        tokio::time::sleep(LOOK_EVERY).await;
        stopped.extend(place.failed(units, containers).await?);
    }
    Ok(stopped)
}

impl Steps<'_> {
    async fn install(&self) -> Result<(), RemoteError> {
        let (Chosen { description, site, .. }, host) = (self.chosen, self.place.host);
        self.place.begin(description).await?;
        if !description.docker_root.is_empty() {
            let plugins = if description.has_compose_project() { "compose" } else { "" };
            let packages = Vec::from_iter(description.docker_packages.iter().map(String::as_str));
            application::install_docker(host, plugins, &packages).await?;
            self.place.expect_docker_root(&description.docker_root).await?;
        }
        if site.databases.values().any(|spec| spec.installation.own_unit().is_some()) {
            self.place.make_locales(description).await?;
        }
        let packages = Vec::from_iter(site.release.iter().flat_map(|it| &it.packages).map(String::as_str));
        self.place.install(description, &packages, &self.units).await
    }

    async fn unpack_code(&self) -> Result<(), RemoteError> {
        let (Chosen { description, site, set, .. }, host) = (self.chosen, self.place.host);
        for words in &description.networks {
            application::make_network(host, words).await?;
        }
        for command in &description.preparations {
            application::run(host, "make the volumes", command).await?;
        }
        let scope = Scope::of(site);
        self.place.unpack_code(&set.code, &Vec::from_iter(scope.iter().flat_map(Scope::trees))).await?;
        match &set.images {
            Some(images) => self.place.load_images(images).await,
            None => Ok(()),
        }
    }

    /// Docker would fill an empty volume with the files of its image, so the containers come after the files.
    async fn load_data(&self) -> Result<(), RemoteError> {
        let Chosen { description, site, .. } = self.chosen;
        // A directory may have a database in it.
        let mut files = Vec::from_iter(&site.files);
        files.sort_by_key(|(_, spec)| &spec.path);
        for (name, spec) in files {
            let Some(part) = self.chosen.dump_of(name) else { continue };
            self.place.unpack_files(part, spec).await?;
        }
        for command in &description.creations {
            application::run(self.place.host, "make the containers", command).await?;
        }
        for (name, spec) in &site.databases {
            let server =
                spec.installation.own_unit().or(spec.installation.bridged().map(|it| it.container.as_str()));
            let Some((part, server)) = self.chosen.dump_of(name).zip(server) else { continue };
            self.place.load_database(part, spec, server).await?;
        }
        Ok(())
    }

    /// Returns the complaints of systemd.
    async fn start(&self, has_ufw: bool) -> Result<String, RemoteError> {
        let (Chosen { description, site, .. }, host) = (self.chosen, self.place.host);
        let substitute = Dependents::of(host).await?.substitute(Part::Kept);
        application::remove_overrides(host, Afterwards::Start).await?;
        for name in &description.single_containers {
            application::docker(
                host,
                "start the containers",
                &[["start", "--", name].map(String::from).into()],
            )
            .await?;
        }
        if has_ufw {
            self.place
                .open_ufw(&Vec::from_iter(site.endpoints.values().flat_map(|spec| &spec.ports).copied()))
                .await?;
        }
        let jobs = Vec::from_iter(site.job_units());
        self.place.start_units(&description.enabled_units, &jobs, substitute.as_deref()).await
    }

    async fn failing_pages(&self) -> Result<Vec<String>, RemoteError> {
        let (urls, mut deadline) = (front_pages(&self.chosen.site), Instant::now() + WORKS_WITHIN);
        loop {
            let statuses = Visit::Own(self.place.host).statuses(&urls).await?;
            let failing = urls.iter().zip(statuses).filter(|(_, status)| !status.is_some_and(works));
            let failing = Vec::from_iter(failing.map(|(url, _)| url.clone()));
            if failing.is_empty() || Instant::now() >= deadline {
                return Ok(failing);
            }
            if failing.first() != urls.first() {
                deadline = deadline.min(Instant::now() + OTHERS_WITHIN);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}
