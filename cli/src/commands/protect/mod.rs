//! `stead protect`: makes a running server redundant, without a change of the operator's files.
//!
//! ```text
//! survey ─▶ plan ─▶ site.toml ─▶ closing ─▶ rehearsal ─▶ steps: deploy, sync, databases, backups, DNS, drill, away
//! ```
//!
//! **Invariant.** Nothing is changed before the operator has seen what is not covered. From then on site.toml decides, so he
//! can edit it, and run the same command again.

mod adoption;
mod approved_logins;
mod certbot;
mod closing;
mod compose;
mod containers;
#[cfg(test)]
mod containers_tests;
mod cron;
mod distance;
mod estimate;
#[cfg(target_os = "linux")]
pub(super) mod export;
mod floating_ip;
mod following;
#[cfg(test)]
mod following_tests;
mod growth;
#[cfg(test)]
mod growth_tests;
mod images;
mod native;
#[cfg(test)]
mod native_tests;
mod networks;
mod offsite;
mod output;
mod overrides;
mod packages;
mod people;
mod php;
mod plan;
mod preparation;
mod proofs;
mod questions;
mod recipe;
mod redis;
mod rehearsal;
mod replacement;
mod rest;
mod runner;
mod sharing;
mod signed;
mod single;
mod site_edit;
mod site_text;
mod steps;
mod survey;
#[cfg(all(test, target_os = "linux"))]
mod survey_tests;
#[cfg(test)]
mod tests;
mod undoing;
pub(super) mod vacancy;
mod volumes;
mod watch;

use super::apply::would_change;
use super::deploy::targets::{default_directory, name_and_destination};
use super::deploy::{DeployArgs, OPERATOR};
use super::shared::change::confirm;
use super::shared::servers::begun::Begun;
use super::shared::session::{Global, Session, ms, settled_state};
use super::shared::setup::{Goal, Running, Stage};
use crate::agreement::{Agreement, Answers};
use crate::context::context_file;
use crate::exit::{Exit, Failure};
use crate::output::{Output, note, warn};
use crate::site_file::SiteFile;
use crate::stored_text::setup::PROTECTED_SITE;
use crate::words::hex;
use crate::{file, progress};
use clap::Args;
use output::{Protected, Shown};
use overrides::Managed;
use plan::Plan;
use runner::{AGAIN, Runner};
use site_text::{TOKEN_FILE, WEBHOOK_FILE};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant, UNIX_EPOCH};
use stead_deploy::servers::pages;
use stead_node::base::replace;
use stead_proto::features::files::spec::Owners;
use stead_proto::site::Site;
use stead_proto::state::State;
use steps::{Deployment, Server, Steps, name};
use survey::Survey;
use vacancy::{in_use_by, lacks, unfit};
use watch::Watch;

const PASSWORD_FILE: &str = "backup.password";

/// Put a running site on two servers, with backups and failover
#[derive(Debug, Args)]
#[command(after_long_help = "\
It reads what runs on the server, and shows every place that holds data: how stead would copy it, or that it is not covered. After your
yes it writes site.toml, and rehearses: a throwaway copy of the site must show the same pages on the empty standby. Only then it installs
stead, copies the code and the data, proves a backup, adds the standby to the domain, and runs a drill. It edits none of your files. Each database is restarted once.

Save the token of your DNS service as dns.token first. If the command is interrupted, the site keeps running: run it again, also
after a change of site.toml. `stead unprotect` undoes it, wherever it has stopped. If a step breaks the pages, it undoes itself.

Run it again, too, when the server has got a new application, name or volume. It adds that to site.toml, and keeps your edits.

The exit code is 0 if the site can be left alone, and 3 if something is left for you to do, such as naming whom to notify. With --check
it is 0 if everything would be covered.

Examples:
  stead protect root@old --check      # what would I lose today? Changes nothing
  stead protect root@old --standby root@new --witness root@tiny
  stead protect root@old --standby root@new --witness root@tiny --dns cloudflare --cache redis --yes
  stead protect root@new --standby root@old --replace     # old was lost, and is empty now")]
pub(super) struct ProtectArgs {
    /// The ssh destination of the server that has the site; NAME= sets its name
    #[arg(value_name = "[NAME=]DESTINATION")]
    server: String,
    /// An empty server that takes over
    #[arg(long, value_name = "[NAME=]DESTINATION", required_unless_present = "check")]
    standby: Option<String>,
    /// A tiny server that votes, and keeps the DNS token and a backup
    #[arg(long, value_name = "[NAME=]DESTINATION", required_unless_present_any = ["check", "replace"])]
    witness: Option<String>,
    /// The standby takes the place of a lost server with its name, in a site that is protected already
    #[arg(long, conflicts_with_all = ["check", "witness"])]
    replace: bool,
    /// Show the plan, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    check: bool,
    /// A name that visitors use, the main one first [default: the web server's, if it has one]
    #[arg(long = "domain", value_name = "NAME")]
    domains: Vec<String>,
    /// The DNS service, such as cloudflare
    #[arg(long, value_name = "SERVICE")]
    dns: Option<String>,
    /// The zone that has the names [default: the registered domain]
    #[arg(long, value_name = "ZONE")]
    zone: Option<String>,
    /// For rfc2136, the primary name server
    #[arg(long, value_name = "ADDRESS")]
    dns_server: Option<String>,
    #[command(flatten)]
    floating: floating_ip::FloatingIpArgs,
    /// A webhook for notifications, such as a topic at ntfy.sh; saved as notify.url [default: ask, or nobody]
    #[arg(long, value_name = "URL")]
    notify: Option<String>,
    /// A place outside the mesh for a backup of the whole site: s3:https://HOST/BUCKET or sftp:USER@HOST:/PATH; save its key as offsite.key [default: ask, or none]
    #[allow(clippy::doc_markdown, rustdoc::bare_urls, reason = "it is help")]
    #[arg(long, value_name = "PLACE")]
    offsite: Option<String>,
    /// A Compose service or a unit whose data the site can lose, such as a Redis
    #[arg(long = "cache", value_name = "SERVICE")]
    caches: Vec<String>,
    /// A row of the plan that shall not be copied, such as a directory of old backups; later also what `stead status` names
    #[arg(long = "leave-out", value_name = "PATH")]
    left_out: Vec<String>,
    /// Go on although some data is not covered
    #[arg(long)]
    allow_uncovered_data: bool,
    /// Do not try the site on the standby, now or later; for a site that cannot start without a network
    #[arg(long)]
    no_rehearsal: bool,
    /// Leave the drill for later, which makes visitors wait twice; until then, `stead away` says no
    #[arg(long)]
    no_drill: bool,
    /// The site file to write, or to go on with
    #[arg(long, value_name = "FILE", default_value = "site.toml")]
    site: PathBuf,
    /// The directory for your key and the mesh's files [default: ~/.config/stead/mesh]
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
    /// The program to install; one for each architecture [default: this release]
    #[arg(long = "program", value_name = "FILE")]
    programs: Vec<PathBuf>,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    ssh: String,
    /// Do not ask
    #[arg(long)]
    yes: bool,
    /// Read what runs there from this file, for tests
    #[arg(long, hide = true, requires = "check", conflicts_with = "standby")]
    survey: Option<PathBuf>,
}

pub(super) fn run(args: &ProtectArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    super::shared::session::run_to_end(protect(args, global, output))
}

async fn protect(args: &ProtectArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    if let Some(path) = &args.survey {
        return check(
            args,
            output,
            &Survey::parse(&file::read_text(path).map_err(Failure::Problems)?)?,
            None,
        );
    }
    let (begun, first) = (Instant::now(), examine(args, &args.server).await?);
    let standby = match &args.standby {
        Some(standby) => Some(examine(args, standby).await?),
        None => None,
    };
    let (false, Some(standby)) = (args.check, &standby) else {
        return check(args, output, &first.survey, standby.as_ref());
    };
    let directory = args.out.clone().map_or_else(default_directory, Ok)?;
    let context = context_file(&directory);
    let running = Running::begin(&context)?;
    let open = || {
        Ok::<_, Failure>(
            Session::open(&Global { context: Some(context.clone()), ..global.clone() }, *output)?.patient(),
        )
    };
    let answers = if context.exists() { open()?.ask().await } else { Answers::new() };
    let mesh = Agreement::of(&answers);
    let reached = stage_of(&mesh)?;
    let servers = [&first, standby];
    let (goal, file) = match &args.witness {
        Some(witness) => {
            let is_whole = reached == Some(Stage::Whole);
            if is_whole && args.site.exists() {
                refuse_older_file(&args.site, settled_state(&mesh)?)?;
            }
            let mut file = site_file(args, servers, witness, context.exists()).await?;
            file = offsite::add_later(args, file, witness)?;
            if is_whole {
                file = Box::pin(growth::extend(args, servers, witness, &mesh, file)).await?;
            }
            (Goal::Protect, file)
        }
        None if context.exists() => {
            (Goal::Replace, replacement::site_to_keep(args, servers, (&mesh, reached), &open()?).await?)
        }
        None => return Err(replacement::without_mesh()),
    };
    if let Some(witness) = &args.witness
        && !context.exists()
    {
        let [kept, standby] = servers.map(|server| (server.name.clone(), server.host.destination().into()));
        let floating_ip = floating_ip::of(&file.site);
        Begun { kept, standby, witness: name_and_destination(witness)?, floating_ip }.record(&context)?;
    }
    let steps = Steps {
        goal,
        first: &first,
        standby,
        file: &file,
        path: &args.site,
        ssh: &args.ssh,
        // Once the first step has begun, the rehearsal has passed.
        wants_rehearsal: goal == Goal::Protect && !context.exists() && !args.no_rehearsal,
        wants_drill: !args.no_drill,
        baseline: mesh
            .state()
            .and_then(|state| state.baselines.of.get(&state.member_named(first.name.as_str())?.id).cloned()),
        runner: Runner::default(),
        running: &running,
    };
    let global = Global { context: Some(context.clone()), timeout: None, ..global.clone() };
    let deployment = Deployment { args: deploy_arguments(args)?, global: &global, output };
    let work = async {
        Box::pin(steps.close_standby(&args.programs)).await?;
        if steps.wants_rehearsal {
            steps.rehearse().await?;
        }
        let watch = undoing::watch_over(args, &steps, reached).await;
        match steps.take_all(deployment, reached, watch.as_ref(), || Ok(open()?.for_step())).await {
            Err(cause) if watch.as_ref().is_some_and(Watch::is_broken) => {
                Err(undoing::undo(args, &first, open(), &cause).await)
            }
            ended => ended,
        }
    };
    progress::show_without_terminal();
    let ready = steps.runner.until_interrupted(work).await?;
    let (site, took_ms) = (args.site.display().to_string(), ms(begun.elapsed()));
    let notifies = !file.site.notify.is_empty();
    output.document(
        &Protected {
            site,
            finished: ready.is_some(),
            drilled: ready.is_some() && !args.no_drill,
            ready: ready == Some(true),
            notifies,
            offsite: file.site.offsite.as_ref().map(|offsite| offsite.location.clone()),
            for_restore: offsite::lines_to_keep(&args.site, &file.site),
            took_ms,
        },
        Protected::render,
    )?;
    Ok(if ready == Some(true) { Exit::Ok } else { Exit::Degraded })
}

/// The step adds the site file.
fn deploy_arguments(args: &ProtectArgs) -> Result<DeployArgs, Failure> {
    let standby = args.standby.clone().unwrap_or_default();
    let (nodes, witnesses) = match &args.witness {
        Some(witness) => (vec![args.server.clone(), standby], vec![witness.into()]),
        None => (vec![standby], Vec::new()),
    };
    Ok(DeployArgs {
        nodes,
        witnesses,
        learners: Vec::new(),
        addresses: Vec::new(),
        site: None,
        uplink: None,
        out: args.out.clone(),
        operator: name(OPERATOR)?,
        programs: args.programs.clone(),
        ssh: args.ssh.clone(),
        upgrade: false,
        add: false,
        replace: args.witness.is_none(),
        check: false,
        allow_failing_checks: false,
        no_packages: false,
        yes: true,
    })
}

fn check(
    args: &ProtectArgs,
    output: &Output,
    survey: &Survey,
    standby: Option<&Server>,
) -> Result<Exit, Failure> {
    let plan = plan_without(&args.left_out, survey, standby.map(|standby| &standby.survey), &args.caches);
    output.document(&Shown::of(&args.server, &plan, survey), Shown::render)?;
    Ok(if plan.uncovered().next().is_none() && plan.obstacles.is_empty() { Exit::Ok } else { Exit::Degraded })
}

async fn examine(args: &ProtectArgs, server: &str) -> Result<Server, Failure> {
    // A check needs no name.
    let (name, destination) = name_and_destination(&if args.check && !server.contains('=') {
        format!("server={server}")
    } else {
        server.into()
    })?;
    vacancy::read_server(&args.ssh, name, &destination).await
}

fn plan_for(survey: &Survey, standby: Option<&Survey>, caches: &[String]) -> Plan {
    plan_without(&[], survey, standby, caches)
}

fn plan_without(left_out: &[String], survey: &Survey, standby: Option<&Survey>, caches: &[String]) -> Plan {
    let mut plan = draft_plan(survey, standby, caches, None);
    left_out.iter().for_each(|path| plan.leave_out(path));
    plan.warn_of_http3();
    plan.finish();
    following::add(&mut plan, survey);
    plan.obstacles.extend(survey.panel.iter().map(|path| {
        format!("{path} belongs to a control panel, which stead cannot run on two servers. Move the site to a server without one.")
    }));
    let unknown = caches
        .iter()
        .filter(|cache| plan.places.iter().all(|place| ![&place.user, &place.path].contains(cache)));
    let unknown = Vec::from_iter(
        unknown.map(|cache| format!("--cache names {cache}, which is no service of this server.")),
    );
    let unfit = standby.map(|standby| unfit(&plan, survey, standby)).unwrap_or_default();
    plan.obstacles.extend(unknown.into_iter().chain(unfit));
    plan
}

/// It is not finished yet, so rows can still be left out. `site` is that of an earlier run.
fn draft_plan(survey: &Survey, standby: Option<&Survey>, caches: &[String], site: Option<&Site>) -> Plan {
    let routes =
        [survey.routes.clone(), standby.map(|standby| standby.routes.clone()).unwrap_or_default()].concat();
    let has_php = survey.units.iter().any(|unit| php::runs_in(&unit.name));
    let draft = |is_cold: bool, stops_php: bool| {
        let mut plan = Plan { mirrors: is_cold.then_some(Owners::Numbers), stops_php, ..Plan::default() };
        containers::add(&mut plan, survey, caches, &routes);
        plan.mirrors = (is_cold && (stops_php || !has_php)).then_some(Owners::Names);
        native::add(&mut plan, survey, standby, caches);
        plan.add_certificates(survey);
        plan
    };
    // A project that has not been started yet has no jobs.
    let will_have_jobs = survey.containers.is_empty() && !survey.projects.is_empty();
    let usual = draft(will_have_jobs || draft(false, false).front().is_some(), false);
    if !has_php {
        return usual;
    }
    let stopped = draft(true, true);
    if site.map_or_else(|| php::needs_mirrors(survey, &usual, &stopped), php::is_job_in) {
        stopped
    } else {
        usual
    }
}

fn stage_of(mesh: &Agreement<'_>) -> Result<Option<Stage>, Failure> {
    // A deployment may have ended before the agents were started.
    if mesh.state().is_none() {
        return Ok(None);
    }
    Stage::of(settled_state(mesh)?).map_err(|()| {
        Failure::Usage("this machine has a mesh that `stead protect` has not made. Change it with `stead apply`, or choose another --out".into())
    })
}

/// The file of an earlier run, or else a new one to which the operator has agreed.
async fn site_file(
    args: &ProtectArgs,
    [first, standby]: [&Server; 2],
    witness: &str,
    has_mesh: bool,
) -> Result<SiteFile, Failure> {
    let (path, shown) = (&args.site, args.site.display());
    if path.exists() {
        let file = SiteFile::load(path).map_err(Failure::Problems)?;
        if !file.text.starts_with(PROTECTED_SITE.trim_end()) {
            return Err(Failure::Usage(format!(
                "{shown} exists, and `stead protect` has not written it. Choose another --site"
            )));
        }
        floating_ip::refuse_another(args, &file.site)?;
        note(&format!("Going on with {shown}."));
        return with_recipient(args, file);
    }
    if has_mesh {
        return Err(Failure::Usage(format!(
            "this machine has a mesh, but no {shown}. Name its file with --site, or choose another --out"
        )));
    }
    let plan = plan_without(&args.left_out, &first.survey, Some(&standby.survey), &args.caches);
    note(&Shown::of(first.name.as_str(), &plan, &first.survey).render());
    let token = path.with_file_name(TOKEN_FILE);
    refuse_unless_covered(args, &plan)?;
    if !token.is_file() {
        let token = token.display();
        return Err(Failure::Usage(format!(
            "save the token of your DNS service as {token}. Nothing was changed."
        )));
    }
    let names = [&first.name, &standby.name, &name_and_destination(witness)?.0].map(ToString::to_string);
    let mut choices = questions::choices(args, &plan, names).await?;
    let floating_ip = floating_ip::choose(args, [first.provider, standby.provider]).await?;
    choices.floating_ip = floating_ip.as_ref().map(floating_ip::Chosen::keys);
    choices.offsite = offsite::choose(args).await?;
    choices.addresses = [first, standby]
        .iter()
        .filter_map(|server| Some((server.name.clone(), vec![server.address?])))
        .collect();
    choices.left_out = plan.left_out(&first.survey, &choices.domains);
    let asked = pages::statuses(&first.host, plan.ports.contains(&443), &choices.domains).await;
    choices.statuses = asked.map_err(|error| Failure::Failed(error.to_string()))?;
    let parse = |choices: &_| {
        SiteFile::parse(&shown.to_string(), &site_text::write(&plan, choices)).map_err(Failure::Problems)
    };
    let draft = parse(&choices)?.site;
    choices.reload = questions::reload(&Managed::all(&first.survey, &draft));
    let published = questions::look_up_names(&mut choices, &draft).await;
    let left_behind = questions::names_left_behind(&choices, &draft);
    if !left_behind.is_empty() {
        return Err(Failure::Usage(format!("{}\nNothing was changed.", left_behind.join("\n"))));
    }
    if let Some(floating_ip) = floating_ip {
        floating_ip.warn_of_other_family(&published);
    }
    questions::keep_ipv6(
        &mut choices,
        [first, standby].map(|server| (&server.name, &server.survey)),
        &published,
    );
    let file = parse(&choices)?;
    if site_text::ordered(&plan, &choices).count() < plan.certificates.len() {
        warn(&format!(
            "certbot keeps each certificate with a name outside {}. Run `stead sync` after its renewals.",
            choices.zone
        ));
    }
    let packages = Vec::from_iter(&plan.release.packages);
    let installs = if packages.is_empty() {
        String::new()
    } else {
        format!(", with the packages {}", crate::words::list(&packages))
    };
    let drill = if args.no_drill {
        ""
    } else {
        " The drill at the end costs them two restarts of the application; --no-drill leaves it for later."
    };
    let question = format!(
        "stead will write {shown}, and copy {} to {}{installs}. Visitors wait for a moment when the database restarts.{drill}",
        choices.domains.join(", "),
        standby.name
    );
    confirm(&question, args.yes).await?;
    if let Some(url) = &choices.webhook {
        write_webhook(path, url)?;
    }
    if choices.offsite.is_some() {
        offsite::write_password(path)?;
    }
    write_password(&path.with_file_name(PASSWORD_FILE))
        .and_then(|()| file::replace(path, file.text.as_bytes()))
        .map_err(|error| {
            Failure::Failed(format!("cannot write {shown} or {PASSWORD_FILE}: {error}. {AGAIN}"))
        })?;
    Ok(file)
}

/// Applying it would undo what somebody has applied since.
fn refuse_older_file(path: &Path, state: &State) -> Result<(), Failure> {
    let applied = state.site_history.last().map(|newest| UNIX_EPOCH + Duration::from_millis(newest.unix_ms));
    let edited = std::fs::metadata(path).and_then(|file| file.modified()).ok();
    if edited >= applied || !would_change(state, &SiteFile::load(path).map_err(Failure::Problems)?)? {
        return Ok(());
    }
    let shown = path.display();
    Err(Failure::Failed(format!(
        "the mesh has a newer site than {shown}. To keep that, save `stead site show` as {shown}. To discard it, run \
         `stead apply {shown}`. {AGAIN}"
    )))
}

fn refuse_unless_covered(args: &ProtectArgs, plan: &Plan) -> Result<(), Failure> {
    let refusal = if !plan.obstacles.is_empty() {
        "the server cannot be protected as it is"
    } else if plan.uncovered().next().is_some() && !args.allow_uncovered_data {
        "some data is not covered. To go on without it, add --leave-out for each row, or --allow-uncovered-data"
    } else {
        return Ok(());
    };
    Err(Failure::Usage(format!("{refusal}. Nothing was changed.")))
}

/// A later run may name the recipient that the first one lacked.
fn with_recipient(args: &ProtectArgs, file: SiteFile) -> Result<SiteFile, Failure> {
    let Some(url) = args.notify.as_ref().filter(|_| file.site.notify.is_empty()) else { return Ok(file) };
    questions::check_webhook(url)?;
    let (shown, text) = (args.site.display().to_string(), file.text + &site_text::notify_section(url));
    let file = SiteFile::parse(&shown, &text).map_err(Failure::Problems)?;
    write_webhook(&args.site, url)?;
    file::replace(&args.site, text.as_bytes())
        .map_err(|error| Failure::Failed(format!("cannot write {shown}: {error}")))?;
    Ok(file)
}

fn write_webhook(site: &Path, url: &str) -> Result<(), Failure> {
    let path = site.with_file_name(WEBHOOK_FILE);
    replace::file(&path, replace::PRIVATE, format!("{url}\n").as_bytes())
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}. {AGAIN}", path.display())))
}

/// Keeps one that is there.
fn write_password(path: &Path) -> std::io::Result<()> {
    let mut secret = zeroize::Zeroizing::new([0; 32]);
    if !path.exists() {
        stead_node::base::random::fill(&mut *secret)?;
        replace::file(path, replace::PRIVATE, format!("{}\n", hex(&*secret)).as_bytes())?;
    }
    Ok(())
}
