//! `stead deploy`: installs a mesh on servers over ssh.
//!
//! ```text
//! connect ─▶ check all servers, try the health checks ─▶ install packages, secrets, program and keys
//!         ─▶ start the agents ─▶ apply the site in steps ─▶ list what is left to do
//! ```
//!
//! **Invariant.** No server is changed unless all pass the checks. What only the operator can supply holds up no other
//! step.

mod architectures;
mod args;
mod first_site;
mod install;
mod known;
mod logins;
mod newcomers;
mod output;
pub(super) mod program;
mod server;
mod serving;
mod settle;
pub(super) mod targets;
mod tokens;
mod upgrade;
mod upgrader;

use super::init::first_file;
use super::shared::change::confirm;
use super::shared::servers::begun::Begun;
use super::shared::servers::checks::{DryRuns, FailingChecks, Present};
use super::shared::servers::destinations;
use super::shared::servers::supplies::{NFT, Packages, Supplies};
use super::shared::session::{Global, Session};
use super::shared::setup::{self, Goal, Step, Then};
use crate::agreement::{Agreement, Answers};
use crate::context::context_file;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note};
use crate::site_file::SiteFile;
use crate::words::list;
use crate::{preflight, progress};
pub(super) use args::{DeployArgs, OPERATOR};
use first_site::Serving;
use futures_util::future::join_all;
use known::Known;
use output::{Deployed, DeployedNode};
use program::{Programs, hash};
use server::{Server, all, all_before_changes, context};
use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use stead_deploy::servers::steps;
use stead_deploy::servers::{Finding, Host, Requirements, Ssh, Survey};
use stead_proto::id::Name;
use stead_proto::site::Site;
use targets::{ExistingMesh, Target, directory, targets};
use tokio::time::Instant;
use upgrader::Upgrader;

/// One run of the command, once the servers are surveyed.
struct Deployment<'a> {
    args: &'a DeployArgs,
    global: &'a Global,
    output: &'a Output,
    started: Instant,
    directory: PathBuf,
    servers: Vec<Server>,
}

/// What was found out about the site, before any change.
#[derive(Default)]
struct Preparation {
    /// The file, if the mesh does not have all of it yet.
    pending: Option<SiteFile>,
    /// The site that the mesh has, or will have.
    site: Site,
    serving: Serving,
    dry_runs: DryRuns,
    supplies: Supplies,
}

pub(super) fn run(args: &DeployArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    super::shared::session::run_to_end(async {
        tokio::select! {
            ended = deploy(args, global, output) => output.finish(&ended?),
            _ = tokio::signal::ctrl_c() => Err(Failure::Failed(
                "interrupted; run the same command again to continue".into(),
            )),
        }
    })
}

pub(super) async fn deploy(args: &DeployArgs, global: &Global, output: &Output) -> Result<Deployed, Failure> {
    let started = Instant::now();
    let ssh = Ssh::new(&args.ssh)
        .map_err(|error| Failure::Failed(format!("cannot create a directory for ssh sockets: {error}")))?;
    let (programs, directory) = (Programs::load(&args.programs)?, directory(args)?);
    let targets = targets(args, &ssh).await?;
    let existing = ExistingMesh::load(&directory)?;
    if args.add || args.replace {
        let mesh = Upgrader::open(args, global, *output, existing, &directory).await?;
        let mesh = Upgrader { session: mesh.session.patient(), ..mesh };
        let mut servers = survey_servers(&ssh, targets, &programs).await?;
        check_servers(args, &servers, Some(hash(&mesh.genesis)))?;
        let (to_do, next_steps) = newcomers::admit(args, &mesh, &mut servers).await?;
        let deployment = Deployment { args, global, output, started, directory, servers };
        return Ok(deployment.with_newcomers(&mesh, to_do, next_steps));
    }
    let names: Vec<&Name> = targets.iter().map(|target| &target.name).collect();
    let file = first_file(args.site.as_deref(), &names)?;
    // An upgrade goes by the current roster instead.
    if let Some(existing) = existing.as_ref().filter(|_| !args.upgrade) {
        existing.fits(&targets, &directory)?;
    }
    let servers = survey_servers(&ssh, targets, &programs).await?;
    let deployment = Deployment { args, global, output, started, directory, servers };
    if args.upgrade {
        deployment.upgrade(existing, file).await
    } else {
        Box::pin(deployment.install(existing, file)).await
    }
}

impl Deployment<'_> {
    async fn upgrade(
        mut self,
        existing: Option<ExistingMesh>,
        file: Option<SiteFile>,
    ) -> Result<Deployed, Failure> {
        let upgrader =
            Upgrader::open(self.args, self.global, *self.output, existing, &self.directory).await?;
        check_servers(self.args, &self.servers, Some(hash(&upgrader.genesis)))?;
        warn_of_demo(self.args);
        upgrade::check(&self.servers)?;
        let vouching = upgrader.vouching(&self.servers).await?;
        let question = "This will install the program and restart the agent, on one server at a time.";
        confirm(&format!("{question}{}", vouching.warning()), self.args.yes).await?;
        let _locks = all(join_all(self.servers.iter().map(|server| steps::lock(&server.host))).await)?;
        upgrade::run(&mut self.servers, &upgrader.session, vouching).await?;
        let mut steps = vouching.next_steps(&self.servers);
        steps.extend(settle::remaining_problems(&upgrader.session, &Known::default()).await);
        self.record_destinations(&upgrader.context_file);
        let prepared =
            Preparation { site: file.map(|file| file.site).unwrap_or_default(), ..Preparation::default() };
        let (cluster, context) =
            (Some(upgrader.cluster.to_string()), upgrader.context_file.display().to_string());
        let deployed = Deployed { cluster, context, ..self.deployed(None, &prepared) };
        Ok(Deployed { is_enough: true, ..deployed.with_steps(steps) })
    }

    async fn install(
        mut self,
        existing: Option<ExistingMesh>,
        file: Option<SiteFile>,
    ) -> Result<Deployed, Failure> {
        let (args, genesis) = (self.args, existing.as_ref().map(|existing| hash(&existing.bytes)));
        check_servers(args, &self.servers, genesis.clone())?;
        let is_new = |server: &&Server| genesis.is_some() && server.survey.fact("key") != "yes";
        if let Some(server) = self.servers.iter().find(is_new) {
            return Err(install::reinstalled(server));
        }
        let of_stead = |server| missing(server, genesis.as_deref());
        let missing: Vec<Vec<&str>> = self.servers.iter().map(of_stead).collect();
        let installs = missing.iter().any(|missing| !missing.is_empty());
        if installs {
            warn_of_demo(args);
        }
        let answers = match &existing {
            Some(existing) if self.servers.iter().any(|server| server.survey.runs_stead()) => {
                self.session(existing)?.ask().await
            }
            Some(_) | None => Answers::new(),
        };
        let mut prepared = self.prepare(file, &Agreement::of(&answers)).await?;
        if installs {
            architectures::check(&prepared.site, &Vec::from_iter(self.servers.iter().map(Server::machine)))?;
        }
        // A script that repeats a finished deployment needs no --yes, and gets no packages without it.
        let asks = installs || args.yes || args.check || std::io::stdin().is_terminal();
        let packages = if asks && !args.no_packages { Packages::Install } else { Packages::Leave };
        let todo = self.todo(&missing, &prepared.supplies, packages);
        if args.check {
            todo.iter().for_each(|line| note(line));
            let deployed = self.deployed(existing.as_ref(), &prepared);
            let problems = match (todo.is_empty(), &prepared.pending) {
                (false, _) => Vec::new(),
                (true, Some(_)) => vec![
                    "The mesh does not have all of the site yet. Run this command without --check.".into(),
                ],
                (true, None) => settle::problems(&Agreement::of(&answers), &prepared.known()),
            };
            return Ok(Deployed { to_do: todo.len(), ..deployed }.with_steps(prepared.next_steps(problems)));
        }
        if asks && !todo.is_empty() {
            confirm(&format!("Planned changes:\n  {}", todo.join("\n  ")), args.yes).await?;
        }
        if prepared
            .pending
            .as_ref()
            .is_some_and(|file| !file.text.starts_with(crate::stored_text::setup::PROTECT_SITE))
        {
            Begun::forget(&context_file(&self.directory))?;
        }
        let _locks = all(join_all(self.servers.iter().map(|server| steps::lock(&server.host))).await)?;
        let reached = Vec::from_iter(self.servers.iter().map(Server::reached));
        let mut delivered = match existing.as_ref().filter(|_| !answers.is_empty()) {
            Some(running) => {
                prepared.supplies.deliver_holders_first(&self.session(running)?, &reached, packages).await
            }
            None => prepared.supplies.deliver(&reached, packages).await,
        };
        for server in &mut self.servers {
            server.changed.extend(delivered.remove(&server.target.name).unwrap_or_default());
        }
        let existing = match existing {
            Some(existing) if !installs => {
                all(logins::install(&mut self.servers, &existing, &context(&existing, &self.directory)?)
                    .await)?;
                existing
            }
            Some(_) | None => {
                let site = first_site::without_effects(&prepared.site);
                install::run(args, &mut self.servers, site, &self.directory).await?
            }
        };
        self.record_destinations(&context_file(&self.directory));
        let session = self.session(&existing)?;
        let problems = if installs || prepared.pending.is_some() {
            self.bring_up(&session, &prepared).await?
        } else if self.servers.iter().any(|server| !server.changed.is_empty()) {
            settle::remaining_problems(&session, &prepared.known()).await
        } else {
            settle::problems(&Agreement::of(&session.ask().await), &prepared.known())
        };
        // Scripts may copy the secrets after this command.
        let lacks_only_secrets = problems.is_empty()
            && prepared.supplies.missing_programs().is_empty()
            && prepared.dry_runs.failing().count() == 0;
        let deployed = self.deployed(Some(&existing), &prepared).with_steps(prepared.next_steps(problems));
        Ok(Deployed { is_enough: lacks_only_secrets, ..deployed })
    }

    /// After --add or --replace.
    fn with_newcomers(&self, mesh: &Upgrader, to_do: usize, next_steps: Vec<String>) -> Deployed {
        let (cluster, context) = (Some(mesh.cluster.to_string()), mesh.context_file.display().to_string());
        let deployed = Deployed { cluster, context, to_do, ..self.deployed(None, &Preparation::default()) };
        Deployed { are_newcomers: true, ..deployed.with_steps(next_steps) }
    }

    /// Changes nothing. `mesh` has no answers before the first deployment.
    async fn prepare(&self, file: Option<SiteFile>, mesh: &Agreement<'_>) -> Result<Preparation, Failure> {
        let (args, path) = (self.args, self.args.site.clone().unwrap_or_default());
        let mut prepared = Preparation::default();
        let file = match file {
            Some(file) => Some(tokens::choose(file, &path, &self.servers, mesh.state()).await?),
            None => None,
        };
        match (file, mesh.state()) {
            (Some(file), Some(state)) if !first_site::is_pending(state, &file.site) => {
                if file.site != state.site {
                    let path = path.display();
                    note(&format!(
                        "note: the mesh has another site than {path}. To change it, run `stead apply {path}`."
                    ));
                }
                prepared.site = state.site.clone();
            }
            (Some(file), _) => (prepared.site, prepared.pending) = (file.site.clone(), Some(file)),
            (None, state) => prepared.site = state.map(|state| state.site.clone()).unwrap_or_default(),
        }
        if prepared.pending.is_some() {
            let mut present = Present::of(mesh);
            if present.site.endpoints.is_empty() {
                check_site(args, &prepared.site, &self.servers).await;
                prepared.serving = serving::find(&prepared.site, &path, &self.servers).await;
                present = Present { serving: prepared.serving.clone(), ..Present::default() };
            }
            let servers = Vec::from_iter(self.servers.iter().map(|server| {
                (server.reached(), (!server.survey.runs_stead()).then_some(server.program.bytes.as_slice()))
            }));
            prepared.dry_runs = DryRuns::of(&present, &prepared.site);
            prepared.dry_runs.run(&prepared.site, &servers).await;
            if !args.allow_failing_checks {
                prepared.dry_runs.refuse_harm()?;
            }
            prepared.print();
        }
        let members = Vec::from_iter(self.servers.iter().filter_map(|server| server.as_member(mesh.state())));
        let supplies = Supplies::survey(&prepared.site, args.site.as_deref(), &members).await;
        prepared.supplies =
            supplies.map_err(|error| Failure::Failed(format!("{error}\nNothing was changed.")))?;
        Ok(prepared)
    }

    /// The planned changes, one line per server. `missing` is what each lacks of stead itself.
    fn todo(&self, missing: &[Vec<&str>], supplies: &Supplies, packages: Packages) -> Vec<String> {
        let line = |(server, missing): (&Server, &Vec<&str>)| {
            let Target { name, role, address, .. } = &server.target;
            let mut changes = supplies.planned(name, packages);
            changes.extend(missing.iter().map(ToString::to_string));
            (!changes.is_empty())
                .then(|| format!("{name} ({}, {address}): {}", role.as_str(), changes.join(", ")))
        };
        self.servers.iter().zip(missing).filter_map(line).collect()
    }

    /// From started agents to a protected site. Returns the problems that remain.
    async fn bring_up(&self, session: &Session, prepared: &Preparation) -> Result<Vec<String>, Failure> {
        settle::formed(session, &self.servers).await?;
        let (mut known, mut problems) = (prepared.known(), Vec::new());
        if let Some(file) = &prepared.pending {
            let failing =
                if self.args.allow_failing_checks { FailingChecks::Allow } else { FailingChecks::Refuse };
            let lacks_firewall =
                file.site.firewall.is_some() && prepared.supplies.missing_programs().contains(NFT);
            let run = async |step| {
                if step == Step::ChooseHolders {
                    first_site::begin(session, file, &prepared.serving, failing).await?;
                } else if lacks_firewall {
                    return Ok(Then::Wait);
                } else if let Err(failure) = first_site::finish(session, file, self.args.yes).await {
                    return Err(self.unfinished(prepared, &failure));
                }
                Ok(Then::GoOn)
            };
            let progress = first_site::progress(session, &file.site).await?;
            if setup::take(Goal::Deploy.steps().iter().copied(), progress, run).await? == Then::Wait {
                problems.push(format!(
                    "The firewall is off. When all servers have nftables, run {}.",
                    self.apply_command()
                ));
                known.is_unfinished = true;
            }
        }
        problems.extend(settle::remaining_problems(session, &known).await);
        Ok(problems)
    }

    /// After the last version of the site has failed.
    fn unfinished(&self, prepared: &Preparation, failure: &Failure) -> Failure {
        let lack =
            if prepared.site.firewall.is_some() { "its firewall" } else { "the last version of the site" };
        let steps = prepared.next_steps(vec![format!("Run {}.", self.apply_command())]).join("\n- ");
        Failure::Failed(format!("{failure}\nThe mesh runs, but without {lack}. Next steps:\n- {steps}"))
    }

    fn apply_command(&self) -> String {
        format!("`stead apply {}`", self.args.site.clone().unwrap_or_default().display())
    }

    fn session(&self, existing: &ExistingMesh) -> Result<Session, Failure> {
        Ok(Session::with(context(existing, &self.directory)?, *self.output, self.global).patient())
    }

    fn record_destinations(&self, context_file: &Path) {
        let targets = self.servers.iter().map(|server| &server.target);
        destinations::record(
            context_file,
            targets.map(|target| (target.name.to_string(), target.destination.clone())),
        );
    }

    fn deployed(&self, existing: Option<&ExistingMesh>, prepared: &Preparation) -> Deployed {
        let node = |server: &Server| DeployedNode {
            name: server.target.name.to_string(),
            role: server.target.role.as_str().into(),
            destination: server.target.destination.clone(),
            address: server.target.address.clone(),
            changed: server.changed.iter().map(ToString::to_string).collect(),
            missing: prepared.supplies.missing_files(&server.target.name),
        };
        Deployed {
            cluster: existing.map(|existing| existing.context.cluster.to_string()),
            context: context_file(&self.directory).display().to_string(),
            nodes: self.servers.iter().map(node).collect(),
            to_do: 0,
            tiebreaker: prepared.site.charter.tiebreaker.is_some(),
            well: false,
            took_ms: u64::try_from(self.started.elapsed().as_millis()).unwrap_or(u64::MAX),
            next_steps: Vec::new(),
            is_enough: false,
            are_newcomers: false,
        }
    }
}

impl Preparation {
    fn print(&self) {
        self.dry_runs.passed().iter().for_each(|line| note(line));
        let warnings = [self.dry_runs.next_steps(), self.dry_runs.not_checked()].concat();
        warnings.iter().for_each(|line| note(&format!("warning: {line}")));
        for (endpoint, servers) in self.serving.iter().filter(|(_, servers)| !servers.is_empty()) {
            let servers = Vec::from_iter(servers.iter().map(Name::as_str));
            let stays = if servers.len() == 1 { "there" } else { "on one of them" };
            note(&format!(
                "Visitors of {endpoint} arrive at {} now. The site stays {stays}.",
                list(&servers)
            ));
        }
    }

    fn known(&self) -> Known {
        Known::new(&self.supplies, self.dry_runs.failing().map(ToString::to_string).collect())
    }

    fn next_steps(&self, problems: Vec<String>) -> Vec<String> {
        [self.supplies.next_steps(), self.dry_runs.next_steps(), problems].concat()
    }
}

fn warn_of_demo(args: &DeployArgs) {
    if cfg!(feature = "demo") && args.programs.is_empty() {
        note(
            "This build contains the demo and its SYN flooder. To keep them off your servers, deploy with the \
             build from `cargo install --locked --path cli --no-default-features`.",
        );
    }
}

async fn check_site(args: &DeployArgs, site: &Site, servers: &[Server]) {
    let servers = servers.iter().map(|Server { target, survey, .. }| preflight::Server {
        name: target.name.clone(),
        role: target.role,
        addresses: vec![target.address.clone()],
        vendor: survey.fact("vendor").into(),
    });
    let file = args.site.clone().unwrap_or_default();
    preflight::print(&preflight::check_with_progress(site, &file, servers.collect()).await);
}

/// Connects to all servers and surveys them. Reports the failures of all servers together.
async fn survey_servers(
    ssh: &Arc<Ssh>,
    targets: Vec<Target>,
    programs: &Programs,
) -> Result<Vec<Server>, Failure> {
    let mut hosts = Vec::new();
    // One at a time, because ssh may prompt.
    for target in &targets {
        let connected = Host::connect(ssh.clone(), &target.destination);
        hosts.push(progress::during(&format!("connecting to {}", target.destination), connected).await);
    }
    let mut hosts = all_before_changes(hosts)?;
    let surveys = progress::during("checking the servers", join_all(hosts.iter().map(Survey::of))).await;
    let surveys = all_before_changes(surveys)?;
    for (host, survey) in hosts.iter_mut().zip(&surveys) {
        if survey.needs_sudo() {
            host.use_sudo();
        }
    }
    let servers = targets.into_iter().zip(hosts).zip(surveys);
    let server = |((target, host), survey): (_, Survey)| {
        let program = programs.for_machine(survey.fact("machine"));
        Server { target, host, survey, program, changed: Vec::new() }
    };
    Ok(servers.map(server).collect())
}

/// Fails with all problems that prevent the deployment. `genesis` is its hash, if the mesh exists.
fn check_servers(args: &DeployArgs, servers: &[Server], genesis: Option<String>) -> Result<(), Failure> {
    let mut stops = Vec::new();
    for server in servers {
        let name = &server.target.name;
        let wanted = Requirements {
            machine: server.program.machine.into(),
            glibc: server.program.glibc,
            genesis: genesis.clone(),
            names_uplink: args.uplink.is_some(),
        };
        for finding in server.survey.findings(&wanted) {
            match finding {
                Finding::Stop(text) => stops.push(format!("{name} ({}): {text}", server.target.destination)),
                Finding::Note(text) => note(&format!("{name}: {text}")),
            }
        }
    }
    if stops.is_empty() {
        Ok(())
    } else {
        Err(Failure::Failed(format!("{}\nNothing was changed.", stops.join("\n"))))
    }
}

fn missing(server: &Server, genesis: Option<&str>) -> Vec<&'static str> {
    let Server { survey, program, .. } = server;
    let mut missing = Vec::new();
    if survey.fact("program") != program.hash {
        match survey.runs_stead() {
            true => note(&format!(
                "{}: runs a different build of stead; --upgrade replaces it",
                server.target.name
            )),
            false => missing.push("install stead"),
        }
    }
    if survey.fact("key") != "yes" {
        missing.push("create a key");
    }
    if genesis.is_none_or(|genesis| survey.fact("genesis") != genesis) {
        missing.push("configure it");
    }
    if !survey.runs_stead() {
        missing.push("start the agent");
    }
    missing
}
