//! Runs the [steps](crate::commands::shared::setup) of `stead protect`. Most of them call ordinary commands of stead.
//!
//! **Invariant.** Each step can be repeated, and the site keeps running if the command ends at any point.

use super::distance;
use super::estimate;
use super::overrides::Managed;
use super::runner::{AGAIN, Runner, failed_on_server as failed, success_of, wait};
use super::site_text::ENDPOINT;
use super::survey::Survey;
use super::watch::Watch;
use crate::agreement::Agreement;
use crate::commands::apply::{self, ApplyArgs, would_change};
use crate::commands::away::{self, AwayArgs};
use crate::commands::deploy::{self, DeployArgs};
use crate::commands::drain::{self, DrainArgs};
use crate::commands::drill::{self, DrillArgs};
use crate::commands::shared::servers::checks::FailingChecks;
use crate::commands::shared::session::{Global, Session, settled_state};
use crate::commands::shared::setup::{self, Goal, Progress, Running, Stage, Step, Then};
use crate::exit::Failure;
use crate::features::database::command::CopyArgs;
use crate::features::database::view::databases;
use crate::features::release::command::SyncArgs;
use crate::features::release::page_comparison::front_pages;
use crate::features::{database, release};
use crate::output::{Outcome as _, Output, note};
use crate::render::Paint;
use crate::site_file::SiteFile;
use crate::words::span;
use crate::{progress, view};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use stead_deploy::servers::pages::Visit;
use stead_deploy::servers::{Host, application};
use stead_proto::features::certificates::seen::Condition;
use stead_proto::features::database::FAILBACK_AFTER;
use stead_proto::features::database::spec::Engine;
use stead_proto::features::files::spec::FilesSpec;
use stead_proto::features::integrity::baseline::Baseline;
use stead_proto::features::jobs::spec::JobTarget;
use stead_proto::id::Name;
use stead_proto::report::Report;
use stead_proto::roster::Standing;
use stead_proto::site::Site;
use stead_proto::state::State;

/// For a restart of a database, or of a service.
pub(super) const SOON: Duration = Duration::from_secs(120);
/// A DNS service may take minutes to publish a challenge.
const ORDERED_WITHIN: Duration = Duration::from_secs(600);
/// For the first copy of all data. The same command waits again.
pub(super) const COPIED_WITHIN: Duration = Duration::from_secs(3_600);

pub(super) struct Server {
    pub(super) name: Name,
    pub(super) host: Host,
    /// As this machine resolves it.
    pub(super) address: Option<IpAddr>,
    pub(super) runs_stead: bool,
    /// As `service` of a floating IP.
    pub(super) provider: Option<&'static str>,
    pub(super) survey: Survey,
}

pub(super) struct Steps<'a> {
    pub(super) goal: Goal,
    pub(super) first: &'a Server,
    pub(super) standby: &'a Server,
    pub(super) file: &'a SiteFile,
    pub(super) path: &'a Path,
    pub(super) ssh: &'a str,
    /// After a rehearsal, the code, the images and the mirrors do not travel again.
    pub(super) wants_rehearsal: bool,
    pub(super) wants_drill: bool,
    /// That of the first server, once there is a mesh.
    pub(super) baseline: Option<Arc<Baseline>>,
    pub(super) runner: Runner,
    pub(super) running: &'a Running,
}

/// All that `stead deploy` needs but the site.
pub(super) struct Deployment<'a> {
    pub(super) args: DeployArgs,
    pub(super) global: &'a Global,
    pub(super) output: &'a Output,
}

/// Where a run has found the mesh.
#[derive(Clone, Copy)]
struct Start {
    reached: Stage,
    /// Whether the standby has never been in service, so that nobody can have deployed there.
    is_standby_new: bool,
}

impl Steps<'_> {
    /// Goes on after the stage that the mesh has `reached`.
    ///
    /// Returns whether the site can be left alone; `None` if a step waits for the operator.
    pub(super) async fn take_all(
        &self,
        mut deployment: Deployment<'_>,
        reached: Option<Stage>,
        watch: Option<&Watch<'_>>,
        open: impl Fn() -> Result<Session, Failure>,
    ) -> Result<Option<bool>, Failure> {
        for server in [self.first, self.standby] {
            self.open_ufw(server).await.map_err(failed)?;
        }
        let goal = self.goal;
        self.running.set_step(&Step::Install.title(goal));
        let before = Progress { goal, stage: reached, is_edited: false };
        setup::take([Step::Install], before, async |_| watched(watch, self.deploy(&mut deployment)).await)
            .await?;

        let session = &open()?;
        let start = self.start(session).await?;
        if goal == Goal::Protect && start.reached == Stage::Whole && self.has_grown(session).await? {
            note("\nCopy what is new to the standby");
            Box::pin(self.add_new_parts(session, start)).await?;
        }
        let is_edited = goal == Goal::Protect && self.apply_edits(session, start.reached).await?;
        let progress = Progress { goal, stage: Some(start.reached), is_edited };
        if is_edited && Step::CopyFiles.is_done(progress) {
            self.copy_files(session, start).await?;
        }
        let mut is_ready = false;
        let run = async |step: Step| {
            self.running.set_step(&step.title(goal));
            match step {
                // They have run above.
                Step::Install | Step::ChooseHolders | Step::ApplySite => {}
                Step::CopyFiles => watched(watch, self.copy_release_and_files(session, start)).await?,
                Step::AdoptDatabases => watched(watch, self.adopt_databases(session, start.reached)).await?,
                Step::CopyDatabases => {
                    let copying = watched(watch, self.copy_databases(session, start));
                    estimate::during(&self.standby.host, self.kb_of_databases_and_mirrors(), copying).await?;
                    self.remove_seed().await.map_err(failed)?;
                    distance::tell_cost_of_writes(session, &self.first.name, &self.standby.name).await;
                    return self.ask_for_relay(session, start.reached).await;
                }
                Step::ProveBackups => self.prove_backups(session).await?,
                Step::Publish => {
                    self.sync(session, start).await?;
                    self.apply_file(session, self.path, FailingChecks::Refuse).await?;
                }
                Step::Drill => self.drill(session).await?,
                Step::Away => {
                    self.prove_offsite_backup(session).await?;
                    is_ready = self.ask_about_absence(session).await?;
                }
            }
            Ok(Then::GoOn)
        };
        let rest = goal.steps().iter().copied().filter(|step| *step != Step::Install);
        let then = Box::pin(setup::take(rest, progress, run)).await?;
        Ok((then == Then::GoOn).then_some(is_ready))
    }

    /// The mesh is asked anew: one that did not answer before may be far beyond the first stage.
    async fn start(&self, session: &Session) -> Result<Start, Failure> {
        let answers = session.ask().await;
        let mesh = Agreement::of(&answers);
        let (state, reached) = (settled_state(&mesh)?, super::stage_of(&mesh)?.unwrap_or(Stage::Mesh));
        let member = state.member_named(self.standby.name.as_str());
        let is_waiting = member.is_some_and(|member| member.standing != Standing::Active);
        let is_standby_new = match self.goal {
            Goal::Deploy | Goal::Protect => {
                reached < Stage::Standby || (reached < Stage::Whole && is_waiting)
            }
            Goal::Replace => {
                let has_no_release = member
                    .is_some_and(|member| state.servers_without_approved_release().contains(&member.id));
                super::in_use_by(&self.standby.survey).is_none() || (is_waiting && has_no_release)
            }
        };
        Ok(Start { reached, is_standby_new })
    }

    async fn deploy(&self, deployment: &mut Deployment<'_>) -> Result<Then, Failure> {
        self.prepare_for_agents().await.map_err(failed)?;
        let interim = if self.goal == Goal::Protect { Some(self.interim_file(Stage::Mesh)?) } else { None };
        let site = interim.as_ref().map_or(self.path, InterimFile::path);
        deployment.args.site = Some(site.into());
        // What it leaves to do is no failure: the standby lacks the application.
        self.runner
            .quietly(
                "deploy",
                Box::pin(deploy::deploy(&deployment.args, deployment.global, deployment.output)),
            )
            .await?;
        Ok(Then::GoOn)
    }

    /// A drained standby is what an interrupted [`Self::add_new_parts`] leaves.
    async fn has_grown(&self, session: &Session) -> Result<bool, Failure> {
        let answers = session.ask().await;
        let state = settled_state(&Agreement::of(&answers))?;
        Ok(has_more(self.site(), &state.site) || self.standing_of_standby(state) == Some(Standing::Drained))
    }

    /// The steps of the first run, without its interim versions: the rest of the site stays as it is. It cannot move meanwhile.
    async fn add_new_parts(&self, session: &Session, start: Start) -> Result<(), Failure> {
        self.drain(session, true).await?;
        self.prepare_for_agents().await.map_err(failed)?;
        self.prepare_projects(start.reached).await.map_err(failed)?;
        if would_change(settled_state(&Agreement::of(&session.ask().await))?, self.file)? {
            self.apply_file(session, self.path, FailingChecks::Allow).await?;
        }
        self.copy_release_and_files(session, start).await?;
        self.adopt_databases(session, start.reached).await?;
        self.copy_databases(session, start).await
    }

    /// Applies the stage that the mesh has reached again, if the operator has changed his file since. Returns whether he has.
    async fn apply_edits(&self, session: &Session, reached: Stage) -> Result<bool, Failure> {
        let answers = session.ask().await;
        let state = settled_state(&Agreement::of(&answers))?;
        let interim = if reached < Stage::Whole { Some(self.interim_file(reached)?) } else { None };
        let path = interim.as_ref().map_or(self.path, InterimFile::path);
        if !would_change(state, &SiteFile::load(path).map_err(Failure::Problems)?)? {
            return Ok(false);
        }
        // In these stages, no check can move the site.
        let is_harmless = matches!(reached, Stage::Copies | Stage::Databases);
        self.apply_file(
            session,
            path,
            if is_harmless { FailingChecks::Allow } else { FailingChecks::Refuse },
        )
        .await?;
        Ok(true)
    }

    async fn drill(&self, session: &Session) -> Result<(), Failure> {
        self.wait_for_rehearsal(session).await?;
        wait(session, SOON, "the mesh is healthy", is_healthy).await?;
        if !self.wants_drill {
            note(&format!("Left out, as you have said. Run `stead drill {ENDPOINT}` at a quiet time."));
            return Ok(());
        }
        // The drill refuses a database that is still on its way, as after an interrupted drill.
        let failback = Duration::from_millis(FAILBACK_AFTER.as_ms());
        let what = format!("the databases are back on the holder (up to {})", span(FAILBACK_AFTER.as_ms()));
        wait(session, failback.saturating_add(SOON), &what, |mesh| {
            let is_holder =
                |node| self.site().endpoints.keys().any(|name| mesh.holding(name).holder == Some(node));
            let mut records = mesh.state().into_iter().flat_map(|state| state.databases.iter());
            records.all(|(_, record)| is_holder(record.primary) && !record.synced.is_empty())
        })
        .await?;
        let args = DrillArgs::of(name(ENDPOINT)?);
        let drilled = async {
            let result = Box::pin(drill::run(session, &args)).await?;
            success_of(&result)?;
            Ok(result)
        };
        note(self.runner.run("drill", drilled).await?.text(Paint::Plain).trim_end());
        // The holder repeats its checks of the pages.
        wait(session, SOON, "the mesh is healthy", is_healthy).await
    }

    /// Returns whether the site can be left alone.
    async fn ask_about_absence(&self, session: &Session) -> Result<bool, Failure> {
        let answer = self.runner.run("away", away::check(session, &AwayArgs::asking_about("3w")?)).await?;
        note(answer.text(Paint::Plain).trim_end());
        Ok(answer.ready)
    }

    async fn copy_release_and_files(&self, session: &Session, start: Start) -> Result<(), Failure> {
        let (standby, reached) = (self.standby, start.reached);
        self.drain(session, true).await?;
        self.wait_for_certificates(session).await?;
        self.prepare_projects(reached).await.map_err(failed)?;
        self.mount_certificates().await.map_err(failed)?;
        self.apply(session, Stage::Copies, reached).await?;
        let survey = &self.first.survey;
        let early =
            self.site().files.values().filter(|spec| !Stage::needs_jobs(spec) || reached == Stage::Whole);
        let mut kb = survey.kb_of(early.map(|spec| spec.path.as_str()));
        if !self.wants_rehearsal {
            let code = self.site().release.iter().flat_map(|release| &release.paths).map(String::as_str);
            kb = kb.saturating_add(survey.kb_of(code)).saturating_add(survey.kb_of_images());
        }
        let kb = if start.is_standby_new { kb } else { 0 };
        estimate::during(&standby.host, kb, self.copy_files(session, start)).await?;
        if self.goal == Goal::Replace {
            return self.run_reload().await;
        }
        progress::during("making the containers", self.make_containers()).await.map_err(failed)
    }

    /// Makes the containers with the site's own command. A sync that has found no difference has not run it.
    async fn run_reload(&self) -> Result<(), Failure> {
        let reload = self.site().release.as_ref().and_then(|release| release.reload.as_ref());
        let Some(reload) = reload.filter(|_| !self.projects().is_empty()) else { return Ok(()) };
        let command = reload.command();
        let running = application::run(&self.standby.host, "make the containers", &command);
        progress::during("making the containers", running).await.map_err(failed)
    }

    /// The default settings of a new standby's packages are newer than the site's, and only a named direction overwrites them.
    async fn sync(&self, session: &Session, start: Start) -> Result<(), Failure> {
        // The holder may have the changes of an intruder.
        if self.goal == Goal::Replace {
            let installing = release::kept::install_approved(session, &self.standby.name);
            if self.runner.quietly("sync", installing).await? {
                return Ok(());
            }
        }
        let args = SyncArgs::confirmed(start.is_standby_new.then(|| self.first.name.clone()));
        self.runner.expect_success("sync", release::command::run(session, &args)).await
    }

    /// The sync gives each directory its owner. The mesh's site tells which there are so far.
    async fn copy_files(&self, session: &Session, start: Start) -> Result<(), Failure> {
        // A sync refuses a source whose new checks have not passed yet. After a takeover, the standby is the source.
        let is_served = |mesh: &Agreement<'_>| {
            let Some(site) = mesh.state().map(|state| &state.site) else { return false };
            let mut reports =
                [self.first, self.standby].into_iter().filter_map(|server| report_of(mesh, server));
            reports.any(|report| site.endpoints.keys().all(|name| report.serves_visitors(site, name)))
        };
        wait(session, SOON, "the holder passes its checks", is_served).await?;
        self.sync(session, start).await?;
        if start.is_standby_new && self.goal == Goal::Protect {
            self.complete_standby().await.map_err(failed)?;
        }
        let has_files = |mesh: &Agreement<'_>| {
            let seen = |name| report_of(mesh, self.standby)?.files.get(name);
            let mut names = mesh.state().into_iter().flat_map(|state| state.site.files.keys());
            names.all(|name| seen(name).is_some_and(|seen| seen.waiting == 0 && seen.has_all(2)))
        };
        wait(session, COPIED_WITHIN, "the standby has all files", has_files).await
    }

    async fn wait_for_certificates(&self, session: &Session) -> Result<(), Failure> {
        let has_all = |report: &Report| {
            let ready = report.certificates.iter().filter(|seen| {
                seen.expires_unix_s.is_some()
                    && !matches!(seen.condition, Condition::Pending | Condition::Missing)
            });
            ready.count() == self.site().certificates.len()
        };
        let have_all = |mesh: &Agreement<'_>| {
            [self.first, self.standby].iter().all(|server| report_of(mesh, server).is_some_and(has_all))
        };
        wait(session, ORDERED_WITHIN, "both servers have their certificates", have_all).await
    }

    async fn adopt_databases(&self, session: &Session, reached: Stage) -> Result<(), Failure> {
        self.apply(session, Stage::Databases, reached).await?;
        Box::pin(self.adopt_databases_and_containers(session)).await
    }

    async fn copy_databases(&self, session: &Session, start: Start) -> Result<(), Failure> {
        let reached = start.reached;
        self.apply(session, Stage::Standby, reached).await?;
        if reached < Stage::Whole && self.site().files.values().any(Stage::needs_jobs) {
            self.copy_files(session, start).await?;
        }
        self.drain(session, false).await?;
        let has_copy = |mesh: &Agreement<'_>, name: &Name| {
            databases(mesh).iter().any(|database| {
                database.name == name.as_str() && database.servers.iter().any(|server| server.synchronous)
            })
        };
        for (name, _) in
            self.site().databases.iter().filter(|(_, spec)| spec.installation.bridged().is_none())
        {
            // Its package has made an empty database there.
            if !has_copy(&Agreement::of(&session.ask().await), name) {
                let copy = CopyArgs { database: name.clone(), on: self.standby.name.clone() };
                self.runner
                    .expect_success("database replace", database::command::replace(session, &copy))
                    .await?;
            }
        }
        let are_copied = |mesh: &Agreement<'_>| self.site().databases.keys().all(|name| has_copy(mesh, name));
        wait(session, COPIED_WITHIN, "the standby has all databases", are_copied).await
    }

    fn kb_of_databases_and_mirrors(&self) -> u64 {
        let is_seeded = |spec: &FilesSpec| self.wants_rehearsal && spec.mirror().is_some();
        let mirrors = self.site().files.values().filter(|spec| Stage::needs_jobs(spec) && !is_seeded(spec));
        let (survey, units) = (&self.first.survey, super::recipe::database_units(self.site()));
        let containers = survey.containers.iter().filter(|it| self.site().has_database_in(it.name()));
        let volumes = containers.flat_map(|container| &container.mounts).map(|it| survey.real(&it.source));
        survey.kb_of(mirrors.map(|spec| spec.path.as_str()).chain(units).chain(volumes))
    }

    async fn ask_for_relay(&self, session: &Session, reached: Stage) -> Result<Then, Failure> {
        let Some(lines) = self.settings_to_change(reached).filter(|_| self.goal == Goal::Protect) else {
            return Ok(Then::GoOn);
        };
        note(&lines);
        self.apply(session, Stage::Relay, reached).await?;
        Ok(Then::Wait)
    }

    /// What the operator must do for an application outside containers, unless he has done it.
    fn settings_to_change(&self, reached: Stage) -> Option<String> {
        let spec = self
            .site()
            .databases
            .values()
            .find(|spec| !spec.is_direct && spec.installation.bridged().is_none())?;
        let settings = &self.first.survey.database_settings;
        // A setting that cannot be found is asked for once. The agent reports each session that bypasses the relay.
        if settings.iter().any(|setting| setting.names_relay)
            || (settings.is_empty() && reached == Stage::Relay)
        {
            return None;
        }
        let lines = String::from_iter(
            settings.iter().map(|setting| format!("\n  {}, line {}", setting.file, setting.line)),
        );
        let place = if lines.is_empty() { " stead has not found that setting." } else { &lines };
        let socket = if spec.engine() == Engine::MariaDb {
            " Do not write `localhost`, which means the socket."
        } else {
            ""
        };
        Some(format!(
            "\nOne change is left for you. On {}, point the application to the database at 127.0.0.1, port {}, and restart it.{socket}{place}\n{AGAIN}",
            self.first.name, spec.port
        ))
    }

    async fn drain(&self, session: &Session, is_wanted: bool) -> Result<(), Failure> {
        let (answers, name) = (session.ask().await, &self.standby.name);
        let standing = Agreement::of(&answers).state().and_then(|state| self.standing_of_standby(state));
        // The successor of an isolated server. It would get no database, and the site would have no standby, for a day.
        if matches!(standing, Some(Standing::Probation { .. })) && self.goal == Goal::Replace {
            self.runner.expect_success("undrain", drain::undrain(session, name)).await?;
        }
        let is_drained = standing == Some(Standing::Drained);
        if is_wanted && !is_drained {
            self.runner.expect_success("drain", drain::drain(session, &DrainArgs::of(name.clone()))).await?;
        } else if is_drained && !is_wanted {
            self.runner.expect_success("undrain", drain::undrain(session, name)).await?;
        }
        Ok(())
    }

    fn standing_of_standby(&self, state: &State) -> Option<Standing> {
        state.member_named(self.standby.name.as_str()).map(|member| member.standing)
    }

    async fn apply(&self, session: &Session, stage: Stage, reached: Stage) -> Result<(), Failure> {
        if reached < stage {
            // The standby is not meant to pass the checks yet.
            self.apply_file(session, self.interim_file(stage)?.path(), FailingChecks::Allow).await?;
        }
        Ok(())
    }

    async fn apply_file(
        &self,
        session: &Session,
        path: &Path,
        failing: FailingChecks,
    ) -> Result<(), Failure> {
        let file = SiteFile::load(path).map_err(Failure::Problems)?;
        let args = ApplyArgs::confirmed(path.into(), self.ssh.into(), failing);
        self.runner.quietly("apply", apply::apply(session, &args, &file)).await?;
        Ok(())
    }

    /// Beside the operator's file, where `deploy` and `apply` look for secrets.
    fn interim_file(&self, stage: Stage) -> Result<InterimFile, Failure> {
        let path = self.path.with_added_extension("interim");
        let written = crate::file::replace(&path, stage.text(self.site()).as_bytes());
        written.map_err(|error| Failure::Failed(format!("cannot write {}: {error}", path.display())))?;
        Ok(InterimFile(path))
    }

    pub(super) async fn watch(&self, patience: Duration) -> Watch<'_> {
        Watch::begin(&self.first.host, self.visit_of_live_server(), front_pages(self.site()), patience).await
    }

    pub(super) fn visit_of_live_server(&self) -> Visit<'_> {
        match self.first.address.filter(|_| !self.first.survey.installed.contains("curl")) {
            Some(address) => Visit::From(&self.standby.host, address),
            None => Visit::Own(&self.first.host),
        }
    }

    pub(super) fn projects(&self) -> Vec<Managed<'_>> {
        Managed::all(&self.first.survey, self.site())
    }

    pub(super) const fn site(&self) -> &Site {
        &self.file.site
    }
}

async fn watched<T>(
    watch: Option<&Watch<'_>>,
    step: impl Future<Output = Result<T, Failure>>,
) -> Result<T, Failure> {
    let step = Box::pin(step);
    let Some(watch) = watch else { return step.await };
    let broken = |url| Failure::Failed(format!("{url} has stopped working during this step"));
    watch.during(step).await.map_err(broken)?
}

/// It is deleted when it is dropped.
struct InterimFile(PathBuf);

impl InterimFile {
    fn path(&self) -> &Path {
        &self.0
    }
}

impl Drop for InterimFile {
    fn drop(&mut self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// One of the names that this command chooses itself.
pub(super) fn name(text: &str) -> Result<Name, Failure> {
    text.parse().map_err(|error| Failure::Usage(format!("{text}: {error}")))
}

/// Whether `site` has jobs or data that `earlier` lacks.
pub(super) fn has_more(site: &Site, earlier: &Site) -> bool {
    let mut jobs = site.services.values().filter_map(|service| service.job.as_ref());
    jobs.any(|job| job.target != JobTarget::Check && !has_job(earlier, &job.target))
        || site.databases.keys().any(|name| !earlier.databases.contains_key(name))
        || site.files.keys().any(|name| !earlier.files.contains_key(name))
        || site.certificates.keys().any(|name| !earlier.certificates.contains_key(name))
}

fn has_job(site: &Site, target: &JobTarget) -> bool {
    site.services.values().any(|service| service.job.as_ref().is_some_and(|job| job.target == *target))
}

pub(super) fn report_of<'a>(mesh: &'a Agreement<'_>, server: &Server) -> Option<&'a Report> {
    mesh.recent_report_of(mesh.state()?.member_named(server.name.as_str())?.id)
}

fn is_healthy(mesh: &Agreement<'_>) -> bool {
    view::mesh(mesh).health == crate::json::Health::Ok
}
