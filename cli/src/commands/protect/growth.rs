//! A later `stead protect`: adds to site.toml what the server has got since.
//!
//! **Invariant.** Nothing is taken out of the file. A project that is down for an hour looks like one that is gone. Only a container
//! that Kamal has replaced gives way to its successor.

use super::compose::Container;
use super::output::Shown;
use super::overrides::Managed;
use super::plan::{Fate, Place, Plan};
use super::site_edit::Edit;
use super::site_text::{self, Choices, ENDPOINT};
use super::steps::Server;
use super::survey::Survey;
use super::{ProtectArgs, draft_plan, following, lacks, questions, refuse_unless_covered, single};
use crate::agreement::Agreement;
use crate::commands::deploy::targets::name_and_destination;
use crate::commands::shared::change::confirm;
use crate::commands::shared::session::settled_state;
use crate::exit::Failure;
use crate::features::absence::section::tidy;
use crate::file;
use crate::output::{note, warn};
use crate::site_file::SiteFile;
use crate::site_file::toml_text::{list, quoted};
use crate::words::{self, terminal_safe};
use std::collections::BTreeSet;
use stead_deploy::servers::{RemoteError, pages};
use stead_proto::features::absence::accounting::{self, Accounting, Part};
use stead_proto::features::database::spec::Installation;
use stead_proto::features::files::spec::Owners;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::features::pages::spec::Aspect;
use stead_proto::site::values::is_within;
use stead_proto::site::{Site, dns};

/// What a server has beside its site.
pub(super) struct Growth {
    /// Only its places, jobs and names that are new.
    pub(super) plan: Plan,
    /// Whether the application is stopped on the standby.
    is_cold: bool,
    accounting: Accounting,
}

/// The operator's file, with what he has agreed to add.
pub(super) async fn extend(
    args: &ProtectArgs,
    [first, standby]: [&Server; 2],
    witness: &str,
    mesh: &Agreement<'_>,
    file: SiteFile,
) -> Result<SiteFile, Failure> {
    let (state, shown) = (settled_state(mesh)?, args.site.display().to_string());
    let holder = state.site.endpoints.keys().find_map(|name| mesh.holding(name).holder);
    if holder.map(|holder| state.name_of(holder)).as_deref() != Some(first.name.as_str()) {
        warn(&format!("{} does not serve the site now, so nothing new is looked for there.", first.name));
        return Ok(file);
    }
    if state.version < accounting::SINCE {
        warn(
            "nothing new is looked for until the mesh version has risen. That happens ten minutes after the last server is upgraded.",
        );
        return Ok(file);
    }
    let before = SiteFile::parse(&shown, &file.text).map_err(Failure::Problems)?.site;
    let (unchanged, file) = (file.clone(), with_redeployed(file, &first.survey)?);
    let is_redeployed = file.site != before;
    let wishes = Wishes { domains: &args.domains, caches: &args.caches, left_out: &args.left_out };
    let mut growth = Growth::find(&file.site, [&first.survey, &standby.survey], &wishes);
    let gone = gone(&file.site, &first.survey);
    if !gone.is_empty() {
        let gone = terminal_safe(&words::list(&gone));
        warn(&format!("{} no longer has {gone}. If that is for good, take it out of {shown}.", first.name));
    }
    let servers = [&first.name, &standby.name, &name_and_destination(witness)?.0].map(ToString::to_string);
    let (mut choices, has_news) = (growth.choices(&file.site, servers), growth.has_news());
    if !choices.domains.is_empty() {
        questions::look_up_names(&mut choices, &file.site).await;
        growth.plan.obstacles.extend(questions::names_left_behind(&choices, &file.site));
        let tried = growth.try_names(&file.site, first, &mut choices).await;
        tried.map_err(|error| Failure::Failed(format!("{error}\nNothing was changed.")))?;
    }
    if has_news {
        growth.plan.obstacles.extend(lacks(&growth.plan, &first.survey, &standby.survey));
        note(&Shown::of(first.name.as_str(), &growth.plan, &first.survey).render());
        refuse_unless_covered(args, &growth.plan)?;
    }
    let text = growth.added_to(&file, &first.survey, &choices)?;
    let grown = SiteFile::parse(&shown, &text).map_err(Failure::Problems)?;
    if grown.site == before {
        return Ok(unchanged);
    }
    if has_news {
        let names = String::from_iter(
            choices.domains.iter().map(|name| format!(" {name} will point to both servers.")),
        );
        let question = format!(
            "stead will add this to {shown}, and copy it to {}.{names} New databases are restarted once, and visitors wait during the drill.",
            standby.name
        );
        confirm(&terminal_safe(&question), args.yes).await?;
    } else if is_redeployed {
        confirm(&format!("stead will write that to {shown}, and copy it to {}.", standby.name), args.yes)
            .await?;
    }
    file::replace(&args.site, text.as_bytes())
        .map_err(|error| Failure::Failed(format!("cannot write {shown}: {error}")))?;
    SiteFile::load(&args.site).map_err(Failure::Problems)
}

/// The file with the containers and images of Kamal's latest deployment.
pub(super) fn with_redeployed(file: SiteFile, survey: &Survey) -> Result<SiteFile, Failure> {
    let (redeployed, mut edit) = (single::redeployed(survey, &file.site), Edit::of(&file.text)?);
    if redeployed.is_empty() {
        return Ok(file);
    }
    let in_use = BTreeSet::from_iter(
        survey.containers.iter().filter(|it| it.is_running()).map(Container::tagged_image),
    );
    let repository = |image: &str| image.rsplit_once(':').map(|(name, _)| name.to_owned());
    for (service, container) in redeployed {
        note(&terminal_safe(&format!("The service {service} has the container {} now.", container.name())));
        let (images, image) = (["release", "images"], container.tagged_image());
        edit.set(&["service", service.as_str(), "container"], &quoted(container.name()));
        edit.remove(&images, |old| repository(old) == repository(&image) && !in_use.contains(old));
        edit.extend(&images, [quoted(&image)]);
    }
    SiteFile::parse("site.toml", &edit.text()).map_err(Failure::Problems)
}

/// The operator's flags.
#[derive(Default)]
pub(super) struct Wishes<'a> {
    pub(super) domains: &'a [String],
    pub(super) caches: &'a [String],
    pub(super) left_out: &'a [String],
}

impl Growth {
    pub(super) fn find(site: &Site, [first, standby]: [&Survey; 2], wishes: &Wishes<'_>) -> Self {
        let mut accounting = site.accounting.clone().unwrap_or_default();
        accounting.leave_out.extend(wishes.left_out.iter().map(|label| tidy(label).into()));
        let units = accounting.leave_out.iter().filter(|label| label.ends_with(".service"));
        let caches = Vec::from_iter(wishes.caches.iter().chain(units).cloned());
        let mut plan = draft_plan(first, Some(standby), &caches, Some(site));
        let mut needed = Vec::new();
        for place in plan.places.iter_mut().filter(|place| accounting.leaves_out(&place.path)) {
            needed.extend(project_that_needs(first, place).map(|project| (project, place.path.clone())));
            place.fate = Fate::LeftOut;
        }
        plan.finish();
        following::add(&mut plan, first);
        let is_cold = plan.front().is_some();
        let is_new = |part: &Part| !site.covers(part) && !accounting.leaves_out(&part.label());

        // Without the section, nothing tells a new name from one that the operator has not chosen.
        let found = plan.names.iter().filter(|_| site.accounting.is_some()).map(|name| name.to_lowercase());
        let named = wishes.domains.iter().map(|name| name.trim_end_matches('.').to_lowercase());
        let mut names =
            Vec::from_iter(found.filter(|name| !name.contains('*') && is_new(&Part::Host(name.clone()))));
        names.extend(named.filter(|name| !site.covers(&Part::Host(name.clone()))));
        for name in names.extract_if(.., |name| !dns::is_within(name, zone_of(site))) {
            plan.leave(&name, "", "it is outside the zone of the DNS token. Add it to `aliases` yourself");
        }
        let hosts = site.endpoints.values().flat_map(|spec| spec.hosts()).map(String::from);
        let left_out = plan.left_out(first, &Vec::from_iter(hosts.chain(names.iter().cloned())));

        let (jobs, old_jobs): (Vec<_>, Vec<_>) = std::mem::take(&mut plan.jobs)
            .into_iter()
            .partition(|job| is_new_job(site, &accounting, &job.target));
        let is_of_old_job = |user: &str| {
            old_jobs.iter().any(|job| job.name == user) && jobs.iter().all(|job| job.name != user)
        };
        plan.places.retain(|place| {
            let is_known = site.accounting.as_ref().is_some_and(|earlier| earlier.leaves_out(&place.path));
            // Such as the files that a container has written outside its volumes.
            let is_old = !place.path.starts_with('/') && is_of_old_job(&place.user);
            !is_known && !has_place(site, place) && (place.fate.is_backed_up() || !is_old)
        });
        for (project, path) in needed {
            let containers = first.containers.iter().filter(|container| container.project() == Some(project));
            for name in containers
                .map(Container::name)
                .filter(|name| jobs.iter().any(|job| job.target.name() == *name))
            {
                plan.obstacles.push(format!(
                    "{path} is left out, but {name} needs it. Add --leave-out 'container {name}', or take the path out of `leave_out`."
                ));
            }
        }
        plan.jobs = jobs;
        // The site has its check, and its web server.
        plan.jobs.iter_mut().for_each(|job| job.rank = 0);
        (plan.web_server, plan.php, plan.names) = (None, Vec::new(), names.into_iter().collect());
        plan.release.units.retain(|unit| is_new(&Part::Unit(unit.clone())));
        plan.certificates.retain(|served| {
            site.certificates.values().all(|spec| spec.names.is_disjoint(&served.lineage.names))
        });
        let users = Vec::from_iter(
            plan.places.iter().map(|place| format!(" {}", place.user)).filter(|user| user.len() > 1),
        );
        plan.notes.retain(|note| users.iter().any(|user| note.contains(user)));
        let is_new_label =
            |label: &String| !accounting.leaves_out(label) && !site.covers(&Part::Path(label.clone()));
        let left_out = Vec::from_iter(left_out.into_iter().filter(is_new_label));
        accounting.leave_out.extend(left_out);
        Self { plan, is_cold, accounting }
    }

    /// A name whose page fails would stop the steps halfway, and the site could not move until it works.
    async fn try_names(
        &mut self,
        site: &Site,
        first: &Server,
        choices: &mut Choices,
    ) -> Result<(), RemoteError> {
        let has_tls = self.plan.ports.contains(&443);
        let statuses = pages::statuses(&first.host, has_tls, &choices.domains).await?;
        let failing = statuses.iter().filter(|(_, status)| !(100..500).contains(*status));
        let mut faults = Vec::from_iter(failing.map(|(name, _)| (name.clone(), "does not work")));
        if has_tls && site.pages.values().all(|spec| !spec.ignore.contains(&Aspect::Certificate)) {
            let names = pages::wrong_certificates(&first.host, &choices.domains).await?;
            faults.extend(
                names.into_iter().map(|name| (name, "has an expired certificate, or that of another name")),
            );
        }
        let obstacle = |(name, fault)| {
            format!("The front page of {name} {fault}. Correct that, or add --leave-out {name}.")
        };
        self.plan.obstacles.extend(faults.into_iter().map(obstacle));
        if self.is_cold {
            choices.statuses = statuses;
        }
        Ok(())
    }

    fn has_news(&self) -> bool {
        let is_waived = |place: &Place| matches!(place.fate, Fate::Cache | Fate::LeftOut);
        !(self.plan.jobs.is_empty() && self.plan.names.is_empty() && self.plan.places.iter().all(is_waived))
    }

    pub(super) fn choices(&self, site: &Site, servers: [String; 3]) -> Choices {
        let domains = self.plan.names.iter().cloned().collect();
        Choices { servers, domains, zone: zone_of(site).into(), ..Choices::default() }
    }

    /// What root has begun to run becomes an exception, also in the earlier paths.
    fn extend_follow(&self, edit: &mut Edit, site: &Site) {
        let Some(release) = site.release.as_deref() else { return };
        let Some((earlier, found)) = release.follow.as_ref().zip(self.plan.release.follow.as_ref()) else {
            return;
        };
        let is_added = |path: &&String| {
            self.plan.places.iter().any(|it| it.fate == Fate::Release && is_within(path, &it.path))
        };
        let paths = BTreeSet::from_iter(found.paths.iter().filter(is_added).chain(&earlier.paths).cloned());
        let images = found.images.iter().filter(|image| self.has_news() && !release.images.contains(*image));
        edit.extend(&["release", "follow", "paths"], paths.iter().map(|path| quoted(path)));
        edit.extend(&["release", "follow", "images"], images.map(|image| quoted(image)));
        edit.extend(
            &["release", "follow", "except"],
            following::exceptions_in(found, &paths).map(|path| quoted(path)),
        );
    }

    /// The text of the file with all that is new.
    pub(super) fn added_to(
        &self,
        file: &SiteFile,
        survey: &Survey,
        choices: &Choices,
    ) -> Result<String, Failure> {
        let (plan, site) = (&self.plan, &file.site);
        let (mut sections, needed) = site_text::additions(plan, choices, site);
        if site.accounting.is_none() {
            sections += &site_text::accounting_section([].into());
        }
        let mut edit = Edit::of(&format!("{}\n{sections}", file.text.trim_end()))?;
        let texts = |all: &[String]| Vec::from_iter(all.iter().map(|text| quoted(text)));
        edit.extend(
            &["accounting", "leave_out"],
            self.accounting.leave_out.iter().map(|label| quoted(label)),
        );
        self.extend_follow(&mut edit, site);
        if !self.has_news() {
            return Ok(edit.text());
        }
        edit.extend(
            &["endpoint", ENDPOINT, "aliases"],
            choices.domains.iter().map(|name| site_text::alias(name, choices)),
        );
        edit.extend(&["endpoint", ENDPOINT, "services"], texts(&needed));
        if !plan.jobs.is_empty() {
            let ports = Vec::from_iter(plan.other_ports.iter().map(u16::to_string));
            edit.extend(&["endpoint", ENDPOINT, "ports"], ports.clone());
            if site.firewall.is_some() {
                edit.extend(&["firewall", "allow"], texts(&ports));
            }
        }
        let earlier =
            Vec::from_iter(site.release.iter().flat_map(|release| &release.paths).map(String::as_str));
        for (key, entries) in site_text::release_lists(plan, choices, &earlier) {
            edit.extend(&["release", key], texts(&entries));
        }
        let grown = SiteFile::parse("site.toml", &edit.text()).map_err(Failure::Problems)?.site;
        let [before, after] = [site, &grown].map(|site| questions::reload(&Managed::all(survey, site)));
        match site.release.as_ref().and_then(|release| release.reload.as_ref()) {
            _ if before == after => {}
            Some(own) if commands_of(&own.command()) != commands_of(&before) => {
                warn(
                    "`reload` under [release] stays as you have written it. It must make the new containers too.",
                );
            }
            Some(_) | None => edit.set(&["release", "reload"], &format!("{{ command = {} }}", list(&after))),
        }
        Ok(edit.text())
    }
}

/// If the place is the directory of a Compose project, or one of its databases.
fn project_that_needs<'a>(survey: &'a Survey, place: &Place) -> Option<&'a str> {
    match place.fate.database().and_then(Installation::bridged) {
        Some(database) => survey.containers.iter().find(|it| it.name() == database.container)?.project(),
        None => {
            survey.projects.iter().find(|project| project.directory == place.path).map(|it| it.name.as_str())
        }
    }
}

/// The projects of a `reload` have no fixed order.
fn commands_of(reload: &[String]) -> BTreeSet<&str> {
    reload.iter().flat_map(|word| word.split("; ")).collect()
}

/// A unit that is in the release but is no job runs on both servers, because the operator has said so.
fn is_new_job(site: &Site, accounting: &Accounting, target: &JobTarget) -> bool {
    let name = target.name().to_owned();
    let part = if matches!(target, JobTarget::Unit(_)) { Part::Unit(name) } else { Part::Container(name) };
    !site.covers(&part) && !accounting.leaves_out(&part.label())
}

fn has_place(site: &Site, Place { path, fate, .. }: &Place) -> bool {
    let is_in_files = |needs_mirror: bool| {
        let mut files = site.files.values();
        files.any(|spec| {
            spec.path == *path || (is_within(path, &spec.path) && (!needs_mirror || spec.mirror().is_some()))
        })
    };
    match fate {
        Fate::Database(Installation::Bridged(bridged)) => site.has_database_in(&bridged.container),
        Fate::Database(installation) => {
            site.databases.values().any(|spec| spec.installation == *installation)
        }
        Fate::Sqlite { .. } | Fate::Redis { .. } => is_in_files(true),
        // A container writes there, so the release does not cover it.
        Fate::Mirror { owners: Owners::Numbers, .. } | Fate::Cache | Fate::LeftOut => is_in_files(false),
        // It may have been taken for code. One that the release names itself stays there.
        Fate::Mirror { .. } => {
            is_in_files(false) || site.release.iter().any(|release| release.paths.contains(path))
        }
        Fate::Directory { .. } | Fate::Release | Fate::Uncovered(_) => site.covers(&Part::Path(path.clone())),
    }
}

/// The containers of the site that the server does not have.
fn gone(site: &Site, survey: &Survey) -> Vec<String> {
    let jobs = single::jobs_of(site).map(|(_, name)| name);
    let databases =
        site.databases.values().filter_map(|spec| Some(spec.installation.bridged()?.container.as_str()));
    let is_gone = |name: &&str| survey.containers.iter().all(|container| container.name() != *name);
    jobs.chain(databases).filter(is_gone).map(|name| format!("the container {name}")).collect()
}

fn zone_of(site: &Site) -> &str {
    site.endpoints.values().find_map(|spec| spec.domain()).map_or("", |(dns, _)| &dns.zone)
}
