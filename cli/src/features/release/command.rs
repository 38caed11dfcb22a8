//! `stead sync`.

use super::json::{ReleaseState, Releases};
use super::newer::{self, Loss};
use super::waiting::finish;
use super::{compare, kept, text, view};
use crate::agreement::Agreement;
use crate::commands::shared::change::{confirm, order};
use crate::commands::shared::inspections;
use crate::commands::shared::lookup::no_such_node;
use crate::commands::shared::session::{Session, settled_state};
use crate::exit::{Exit, Failure};
use crate::output::{Outcome, note, warn};
use crate::render::Paint;
use crate::words::{list, terminal_safe};
use clap::Args;
use std::collections::BTreeMap;
use stead_proto::features::release::scope::Scope;
use stead_proto::features::release::{Comparison, FOLLOW_SINCE};
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;
use stead_proto::report::serves;
use stead_proto::state::State;

/// Copy the site's release from one server to the others
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Shows how the servers differ in what [release] in site.toml names, and asks. Then they get exactly the release that was shown, one
after another. A server whose services or pages fail with it goes back to its earlier release, and the sync ends.

What `follow` under [release] names reaches the other servers without this command. For all else, run it after each deployment,
also if nothing differs: a rebuilt server gets the release of the last sync.

--yes alone does not overwrite or delete what may be newer on another server: the command refuses, and exits with 1. Add --from then.

Examples:
  stead sync                  # from the holder
  stead sync --from web2      # you have deployed to a standby; the site moves there
  stead sync --dry-run        # only show; exits with 3 if a server differs
  stead sync --back           # the last deployment was a mistake")]
pub(crate) struct SyncArgs {
    /// The server that has the right release [default: the holder]
    #[arg(long, value_name = "SERVER")]
    from: Option<Name>,
    /// Show the differences, and change nothing
    #[arg(long, visible_alias = "check")]
    dry_run: bool,
    /// List the releases that the servers keep
    #[arg(long, conflicts_with_all = ["from", "dry_run", "back", "yes"])]
    list: bool,
    /// Give all servers a kept release [default: the one before the present one]
    #[arg(long, value_name = "RELEASE", conflicts_with_all = ["from", "dry_run"])]
    back: Option<Option<u64>>,
    /// Do not ask for confirmation
    #[arg(long, conflicts_with = "dry_run")]
    yes: bool,
}

impl SyncArgs {
    /// As with `--yes`.
    pub(crate) const fn confirmed(from: Option<Name>) -> Self {
        Self { from, dry_run: false, list: false, back: None, yes: true }
    }
}

impl Outcome for Releases {
    fn text(&self, _: Paint) -> String {
        text::render(self)
    }

    fn exit(&self) -> Exit {
        if self.has_failed {
            Exit::Failed
        } else if self.servers.iter().all(|server| server.state == ReleaseState::Same) {
            Exit::Ok
        } else {
            Exit::Degraded
        }
    }
}

pub(crate) async fn run_and_print(session: &Session, args: &SyncArgs) -> Result<Exit, Failure> {
    match args.back {
        Some(number) => session.output.finish(&kept::go_back(session, number, args.yes).await?),
        None if args.list => session.output.finish(&kept::all(session).await?),
        None => session.output.finish(&run(session, args).await?),
    }
}

pub(crate) async fn run(session: &Session, args: &SyncArgs) -> Result<Releases, Failure> {
    if !args.dry_run {
        session.submitter()?;
    }
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let (scope, from) = source(state, args.from.as_ref())?;
    let comparisons = compare(session, &answers, state, from).await;
    let before = view::releases(state, from, &comparisons, &BTreeMap::new());
    let source = comparisons.get(&from).filter(|source| source.is_same());
    let Some(source) = source.filter(|_| !args.dry_run && !is_done(&agreement, state, &before)) else {
        return Ok(Releases { has_failed: !args.dry_run && source.is_none(), ..before });
    };
    check_source(&agreement, state, from, &before)?;
    check_all_known(&agreement, state, &before)?;
    note(text::render(&before).trim_end());
    let losses = losses(state, from, &comparisons);
    if args.yes && args.from.is_none() && !losses.is_empty() {
        return Err(Failure::Failed(format!("{}\nNothing was changed.", losses.join("\n"))));
    }
    let changes = inspections::of_all(session, &answers)
        .await
        .remove(&from)
        .and_then(|it| it.changes)
        .unwrap_or_default();
    let (own, others): (Vec<_>, Vec<_>) = changes
        .into_iter()
        .partition(|change| !change.grants_access && scope.is_written_by_sync(&change.name));
    if let Some(other) = others.first() {
        let (from, what) = (&before.from, terminal_safe(&other.name));
        warn(&format!(
            "on {from}, {what} {}. If that was not you, copy nothing from it: see `stead inspect {from}`",
            other.kind
        ));
    }
    let updates = Vec::from_iter(own.into_iter().map(|change| (change.name, change.now)));
    let accepted = Vec::from_iter(updates.iter().map(|(name, _)| terminal_safe(name)));
    let mut question = question(&agreement, state, &scope, &before, &accepted);
    if args.from.is_none() {
        question.extend(losses.iter().map(|loss| format!("\n{loss}")));
    }
    if args.yes {
        note(&question);
    }
    confirm(&question, args.yes).await?;
    if !updates.is_empty() {
        order(session, Act::AcceptFiles { node: from, updates }, &answers, String::new()).await?;
    }
    // A server that comes back meanwhile may have newer work.
    let on = comparisons.keys().copied().filter(|_| state.version >= FOLLOW_SINCE).collect();
    let act = Act::Sync { from, fingerprint: source.fingerprint, on };
    finish(session, from, order(session, act, &session.ask().await, String::new()).await?.index).await
}

fn source(state: &State, named: Option<&Name>) -> Result<(Scope, NodeId), Failure> {
    let Some((scope, reference)) = Scope::of(&state.site).zip(state.release_reference()) else {
        let advice = "the site has no release. Add for example [release] with paths = [\"/srv/shop\"] to site.toml, and run `stead apply site.toml`";
        return Err(Failure::Failed(advice.into()));
    };
    let Some(name) = named else { return Ok((scope, reference)) };
    let node = state.member_named(name.as_str()).ok_or_else(|| no_such_node(state, name))?.id;
    if !state.has_release(node) {
        return Err(Failure::Usage(format!(
            "{name} is a witness or isolated; name a server that runs the site"
        )));
    }
    Ok((scope, node))
}

/// A release that fails where it comes from would only make the other servers fail, and the holder hand over.
fn check_source(
    agreement: &Agreement<'_>,
    state: &State,
    from: NodeId,
    releases: &Releases,
) -> Result<(), Failure> {
    let works = agreement.recent_report_of(from).is_some_and(|report| {
        let mut pages = report.pages.values().flat_map(|seen| &seen.pages);
        state.site.endpoints.values().all(|spec| serves(report, spec)) && !pages.any(|page| page.has_failed())
    });
    let advice = "Repair it, or name another server with --from. `stead status` shows the errors";
    works
        .then_some(())
        .ok_or_else(|| Failure::Failed(format!("a service or a page fails on {}. {advice}", releases.from)))
}

/// Each server that is up gets a turn, so the operator must have seen what would change there.
fn check_all_known(agreement: &Agreement<'_>, state: &State, releases: &Releases) -> Result<(), Failure> {
    let is_up = |node: &str| {
        state.member_named(node).is_some_and(|member| agreement.recent_report_of(member.id).is_some())
    };
    let mut up = releases.servers.iter().filter(|server| is_up(&server.node));
    match up.find_map(|server| Some((&server.node, server.problem.as_ref()?))) {
        None => Ok(()),
        Some((node, problem)) => Err(Failure::Failed(format!(
            "{node} {problem}. Its differences are not known, so nothing was changed"
        ))),
    }
}

/// A warning for each server that could lose newer work.
fn losses(state: &State, from: NodeId, comparisons: &BTreeMap<NodeId, Comparison>) -> Vec<String> {
    let mut warnings = Vec::new();
    for (node, comparison) in comparisons.iter().filter(|(_, comparison)| comparison.count > 0) {
        let has = match newer::loss(state, *node, comparison) {
            Loss::NothingNewer => continue,
            Loss::PerhapsNewer => "may have",
            Loss::Newer => "has",
        };
        let choice = newer::choice(state, *node, from);
        warnings.push(format!(
            "{} {has} newer work than {}. {choice}",
            state.name_of(*node),
            state.name_of(from)
        ));
    }
    warnings
}

fn question(
    agreement: &Agreement<'_>,
    state: &State,
    scope: &Scope,
    releases: &Releases,
    accepted: &[String],
) -> String {
    let from = &releases.from;
    let differing =
        Vec::from_iter(releases.servers.iter().filter(|server| server.state == ReleaseState::Differs));
    let mut sentences =
        vec![format!("The release of {from} will be the approved one, which a rebuilt server gets.")];
    if !differing.is_empty() {
        let names = list(&Vec::from_iter(differing.iter().map(|server| &server.node)));
        let units = Vec::from_iter(&scope.spec.units);
        let effects = if units.is_empty() {
            ", and lose what is extra".into()
        } else {
            format!(", lose what is extra, and restart {}", list(&units))
        };
        sentences = vec![format!("{names} will get the release of {from}{effects}.")];
    }
    for server in differing {
        let node = &server.node;
        if state
            .member_named(node)
            .and_then(|member| agreement.recent_report_of(member.id))
            .is_some_and(|it| it.holds_any())
        {
            sentences.push(format!("The site moves away from {node} first."));
        }
    }
    if !accepted.is_empty() {
        sentences.push(format!(
            "These changes of system files on {from} will count as yours: {}.",
            accepted.join(", ")
        ));
    }
    if state.is_syncing() {
        sentences.push("Another sync is under way, and will not be finished.".into());
    }
    sentences.join("\n")
}

/// A sync also signs a release that has followed, and renews the servers' copies.
fn is_done(agreement: &Agreement<'_>, state: &State, releases: &Releases) -> bool {
    let lacks_copy = |node| {
        agreement.recent_report_of(node).and_then(|it| it.release()).is_some_and(|seen| seen.own.lacks_copy)
    };
    let is_signed = state.releases.approved.is_some_and(|approved| approved.is_signed());
    let lacks_records = state.site.follows() && state.releases.had.is_empty();
    is_signed
        && !lacks_records
        && !state.trusted().any(lacks_copy)
        && releases.approved
        && releases.servers.iter().all(|server| server.state != ReleaseState::Differs)
}
