//! `stead apply`: checks a site file, and makes it the newest version of the site.

mod data;
mod servers;

use super::shared::change::{confirm, done, failure, finish, submit};
use super::shared::servers::begun::Begun;
use super::shared::servers::checks::FailingChecks;
use super::shared::session::{Global, Session, block_on, on_runtime, state};
use crate::agreement::Agreement;
use crate::exit::{Exit, Failure};
use crate::features::firewall::trial as firewall_trial;
use crate::json::{Document, Done};
use crate::output::{Output, note};
use crate::preflight::{self, live::LiveTest};
use crate::site_file::{SiteFile, write};
use crate::submit::SubmitError;
use crate::words::{list, terminal_safe};
use clap::Args;
use serde::Serialize;
use servers::Servers;
use similar::TextDiff;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write;
use std::io::IsTerminal as _;
use std::path::PathBuf;
use stead_node::dns::Findings;
use stead_proto::command::Refusal;
use stead_proto::id::Name;
use stead_proto::order::Act;
use stead_proto::site::Site;
use stead_proto::state::State;

/// Apply a site file: endpoints, services, notifications
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
If it reaches the servers by ssh, it first runs each new or changed health check on them, and refuses one that would harm the site.
It also copies the token and password files that lie beside the site file, and offers to install missing packages. Without ssh it
says what it could not check, and applies the file.

Examples:
  stead apply site.toml --check     # only show what would change
  stead apply site.toml --check --live
  stead apply site.toml
  stead apply site.toml --base 7    # refuse if the site has changed since version 7

An endpoint with `exec = [\"/usr/local/bin/move\"]` is moved by that program. The server that takes the endpoint over runs
`move claim ENDPOINT ADDRESS EPOCH`, the server that gives it up runs `move release …`, each for up to 10 s. A release can come
late, during the next claim, or never, because a dead server runs nothing. So the program must be safe to run twice, and your
provider must refuse an EPOCH lower than the highest one it has seen. An epoch is PLAN.RANK: compare PLAN first, then RANK.")]
pub(super) struct ApplyArgs {
    /// The site file
    file: PathBuf,
    /// Check the file, show what would change, and change nothing
    #[arg(long, visible_alias = "dry-run")]
    check: bool,
    /// With --check: write, read and delete a test record at each DNS service, and order each certificate for a trial
    #[arg(long, requires = "check")]
    live: bool,
    /// The version that the file is based on; refused if there is a newer one [default: the newest]
    #[arg(long, value_name = "VERSION")]
    base: Option<u64>,
    /// Apply the file even if a new health check fails, because the application is really down
    #[arg(long)]
    allow_failing_checks: bool,
    /// The ssh command
    #[arg(long, value_name = "COMMAND", env = "STEAD_SSH", default_value = "ssh")]
    ssh: String,
    /// Do not connect by ssh: try no health check, and copy and install nothing
    #[arg(long)]
    no_ssh: bool,
    /// Do not ask before packages are installed, an endpoint or a database is removed, or firewall rules stay untested
    #[arg(long)]
    yes: bool,
}

/// `apply --check`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Checked {
    /// The newest version of the site; `null` if there is no mesh, or no node answered.
    newest: Option<u64>,
    /// Whether applying the file would change anything; `null` if no node answered.
    changes: Option<bool>,
    /// A unified diff from the newest version to the file.
    diff: String,
    /// Problems outside the file, for example with the DNS names of endpoints.
    warnings: Vec<String>,
    /// Hints: untested tokens, tokens with more rights than needed, a suitable driver.
    notes: Vec<String>,
    /// The results of `--live`.
    live: Vec<LiveTest>,
}

impl Document for Checked {
    const KIND: &'static str = "check";
}

/// `apply` of an unchanged file, which has copied secrets or installed packages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub(super) struct Supplied {
    /// The newest version of the site.
    newest: u64,
    /// The servers that were changed.
    nodes: Vec<String>,
}

impl Document for Supplied {
    const KIND: &'static str = "supplied";
}

/// What `apply` has changed.
pub(super) enum Applied {
    Site(Done),
    OnlyServers(Supplied),
}

impl ApplyArgs {
    /// As with `--yes`.
    pub(super) fn confirmed(file: PathBuf, ssh: String, failing: FailingChecks) -> Self {
        let allow_failing_checks = failing == FailingChecks::Allow;
        Self {
            file,
            check: false,
            live: false,
            base: None,
            allow_failing_checks,
            ssh,
            no_ssh: false,
            yes: true,
        }
    }
}

pub(super) fn run(args: &ApplyArgs, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let file = SiteFile::load(&args.file).map_err(Failure::Problems)?;
    if !args.check {
        return on_runtime(Session::open(global, *output)?, async |session| {
            match apply(session, args, &file).await? {
                Applied::Site(done) => finish(session, &done),
                Applied::OnlyServers(supplied) => {
                    output.document(&supplied, render_supplied).map(|()| Exit::Ok)
                }
            }
        });
    }
    let testing = async { Ok::<_, Failure>(preflight::live::run(&file.site, &args.file).await) };
    let live = if args.live { block_on(testing)?? } else { Vec::new() };
    let exit = if live.iter().all(|test| test.passed) { Exit::Ok } else { Exit::Degraded };
    if Session::has_mesh(global) {
        on_runtime(Session::open(global, *output)?, async |session| check(session, args, &file, live).await)?;
    } else {
        check_offline(output, args, &file, live)?;
    }
    Ok(exit)
}

/// Whether the mesh would take the file as a new version.
pub(super) fn would_change(state: &State, file: &SiteFile) -> Result<bool, Failure> {
    Ok(differs(state, &fitted(state, file)?))
}

pub(super) async fn apply(session: &Session, args: &ApplyArgs, file: &SiteFile) -> Result<Applied, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let file = &fitted(state, file)?;
    let newest = state.site_version;
    let base = args.base.unwrap_or(newest);
    if base != newest {
        return Err(stale(base, state, args, file));
    }
    let mut servers = Servers::examine(session, &agreement, args, &file.site).await;
    servers.judge_checks(args)?;
    if !differs(state, file) {
        let nodes = servers.deliver(session, args).await;
        servers.print_next_steps();
        if nodes.is_empty() {
            return Err(Failure::Failed(format!("nothing to do: the file is the same as version {newest}")));
        }
        return Ok(Applied::OnlyServers(Supplied { newest, nodes }));
    }
    let is_removed = |endpoint: &&Name| !file.site.endpoints.contains_key(*endpoint);
    let databases = state.site.databases.keys().filter(|name| !file.site.databases.contains_key(*name));
    let removed: Vec<&str> =
        state.site.endpoints.keys().filter(is_removed).chain(databases).map(Name::as_str).collect();
    // Ask only on a terminal: scripts rely on there being no prompt.
    if !removed.is_empty() && std::io::stdin().is_terminal() {
        let question =
            format!("{} will no longer be served, because it is not in the file.", removed.join(", "));
        confirm(&question, args.yes).await?;
    }
    data::notes(state, file).iter().for_each(|text| note(&format!("stead: {text}")));
    servers.deliver(session, args).await;
    servers.print_next_steps();
    firewall_trial::run(session, &answers, state, &file.site, args.yes).await?;
    if let Some(context) = session.context_file() {
        Begun::forget(context)?;
    }
    let act = Act::Apply { base, site: Box::new(file.site.clone()), text: file.text.clone() };
    match submit(session, act.clone(), &answers).await {
        Ok(timed) => Ok(Applied::Site(done(&act, format!("{} is applied", args.file.display()), timed))),
        Err(SubmitError::Refused(Refusal::Stale { base, .. })) => {
            let answers = session.ask().await;
            Err(match Agreement::of(&answers).state() {
                Some(state) => stale(base, state, args, file),
                None => Failure::Failed(
                    "another operator has just applied a site file. Check it with `stead site show`, \
                         then apply yours again"
                        .into(),
                ),
            })
        }
        Err(error) => Err(failure(error)),
    }
}

async fn check(
    session: &Session,
    args: &ApplyArgs,
    file: &SiteFile,
    live: Vec<LiveTest>,
) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let newest = agreement.state();
    let file = &newest.map_or_else(|| Ok(file.clone()), |state| fitted(state, file))?;
    let servers =
        newest.into_iter().flat_map(|state| state.members.values()).map(|member| preflight::Server {
            name: member.name.clone(),
            role: member.role,
            addresses: member.addresses.iter().map(ToString::to_string).collect(),
            vendor: agreement.status_of(member.id).map(|status| status.vendor.clone()).unwrap_or_default(),
        });
    let Findings { mut warnings, mut notes } =
        preflight::check_with_progress(&file.site, &args.file, servers.collect()).await;
    notes.extend(newest.into_iter().flat_map(|state| data::notes(state, file)));
    if let Some(state) = newest {
        let of_servers = Servers::examine(session, &agreement, args, &file.site).await.findings();
        for found in [of_servers, data::survey(session, &answers, state, file).await] {
            warnings.extend(found.warnings);
            notes.extend(found.notes);
        }
    }
    let checked = Checked {
        newest: newest.map(|state| state.site_version),
        changes: newest.map(|state| differs(state, file)),
        diff: newest.map(|state| difference(state, args, file)).unwrap_or_default(),
        warnings,
        notes,
        live,
    };
    session.output.document(&checked, render)?;
    Ok(Exit::Ok)
}

/// `apply --check` of a valid file, without a mesh to compare it with.
fn check_offline(
    output: &Output,
    args: &ApplyArgs,
    file: &SiteFile,
    live: Vec<LiveTest>,
) -> Result<Exit, Failure> {
    let Findings { warnings, notes } = preflight::check(&file.site, &args.file, &[]);
    let checked = Checked { newest: None, changes: None, diff: String::new(), warnings, notes, live };
    output.document(&checked, render)?;
    Ok(Exit::Ok)
}

/// The file as this mesh takes it. Fails if it names a node that is no member.
fn fitted(state: &State, file: &SiteFile) -> Result<SiteFile, Failure> {
    let names: Vec<&Name> = state.members.values().map(|member| &member.name).collect();
    let problems = file.unknown_nodes(&names);
    if !problems.is_empty() {
        return Err(Failure::Problems(problems));
    }
    let fitted = file.for_mesh(state.version);
    if fitted != *file {
        note(&format!(
            "stead: mesh version {} cannot forward visitors. Apply the file again when the upgrade is complete.",
            state.version
        ));
    }
    fitted.or_with_tokens(state.site.tokens.as_deref()).map_err(Failure::Problems)
}

fn stale(base: u64, state: &State, args: &ApplyArgs, file: &SiteFile) -> Failure {
    let (newest, by) = (
        state.site_version,
        state.site_history.last().map_or("another operator", |newest| newest.by.as_str()),
    );
    let refused = format!(
        "refused: your file is based on version {base}, but {by} has applied version {newest} since. Nothing was changed."
    );
    Failure::Failed(if differs(state, file) {
        format!(
            "{refused}\nYour file would make these changes:\n\n{}\nAdd what is missing to your file, \
             then run `stead apply {} --base {newest}`.",
            difference(state, args, file),
            args.file.display()
        )
    } else {
        format!("{refused}\nThat version is the same as your file: there is nothing to do.")
    })
}

fn differs(state: &State, file: &SiteFile) -> bool {
    let text = state.site_history.last().map(|version| version.text.as_str()).unwrap_or_default();
    state.site != file.site || (!text.is_empty() && text != file.text)
}

/// A unified diff from the newest version to the file. If that version has no stored text, both are
/// serialized first.
fn difference(state: &State, args: &ApplyArgs, file: &SiteFile) -> String {
    let kept = state.site_history.last().map(|version| version.text.as_str()).unwrap_or_default();
    let (old, new) = if kept.is_empty() {
        (write(&state.site), write(&file.site))
    } else {
        (kept.to_string(), file.text.clone())
    };
    let (from, to) = (format!("version {}", state.site_version), args.file.display().to_string());
    let mut text = TextDiff::from_lines(&old, &new).unified_diff().header(&from, &to).to_string();
    let [old, new] = [&state.site, &file.site].map(configuration_files);
    for path in BTreeSet::from_iter(old.keys().chain(new.keys())) {
        let [old, new] = [&old, &new].map(|files| files.get(path).map_or("", String::as_str));
        text += &TextDiff::from_lines(old, new)
            .unified_diff()
            .header(&format!("{from}: {path}"), path)
            .to_string();
    }
    text
}

/// By `SECTION/PATH`.
fn configuration_files(site: &Site) -> BTreeMap<String, String> {
    let files = site
        .configuration
        .iter()
        .flat_map(|(name, spec)| spec.tree.files.iter().map(move |file| (name, file)));
    files
        .map(|(name, (path, file))| (format!("{name}/{path}"), String::from_utf8_lossy(&file.bytes).into()))
        .collect()
}

fn render(checked: &Checked) -> String {
    let mut text = compared(checked);
    let result = |test: &LiveTest| {
        format!(
            "{}: {}. {}.",
            test.what,
            if test.passed { "passed" } else { "FAILED" },
            terminal_safe(test.text.trim_end_matches('.'))
        )
    };
    let live = Vec::from_iter(checked.live.iter().map(result));
    for (heading, lines) in
        [("Live tests", &live), ("Warnings", &checked.warnings), ("Notes", &checked.notes)]
    {
        if !lines.is_empty() {
            let _ = writeln!(text, "\n{heading}:\n- {}", lines.join("\n- "));
        }
    }
    text
}

fn render_supplied(Supplied { newest, nodes }: &Supplied) -> String {
    format!(
        "Changed {}. The file is the same as version {newest}, so the site stays as it is.\n",
        list(nodes)
    )
}

fn compared(checked: &Checked) -> String {
    match (checked.changes, checked.newest) {
        (Some(false), Some(version)) => {
            format!("The file is valid, and the same as version {version}.\n")
        }
        (Some(true), Some(version)) => {
            format!(
                "{}\nThe file is valid. It would replace version {version}. Nothing was changed.\n",
                checked.diff
            )
        }
        (_, _) => {
            "The file is valid. No mesh answers, so it was not compared with the current site.\n".into()
        }
    }
}
