//! `stead accept`: confirms that the operator, not an attacker, changed a node's system files or SSH host key, or caused its
//! quarantine.

use crate::agreement::{Agreement, Answers};
use crate::arg_values::probation;
use crate::commands::shared::change::{confirm, finish, order, until_within};
use crate::commands::shared::inspections;
use crate::commands::shared::lookup::no_such_node;
use crate::commands::shared::session::{Session, ms, settled_state};
use crate::exit::{Exit, Failure};
use crate::json::Done;
use crate::output::note;
use crate::view;
use crate::words::{now_unix_ms, span, terminal_safe};
use clap::Args;
use stead_proto::id::{Name, NodeId};
use stead_proto::incident::IncidentKind;
use stead_proto::limits::ANNOUNCED_MS_MAX;
use stead_proto::order::Act;
use stead_proto::outside::HostKey;
use stead_proto::state::State;

/// A flood counts as over some time after its last packet.
const CALM_WITHIN: std::time::Duration = std::time::Duration::from_secs(90);

/// Accept a server's changed files or host key; end its quarantine
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Shows how the server's system files, SSH keys and accounts differ from its baseline, and asks. Exactly what is shown becomes the
new baseline. A quarantine of the server ends too, such as after your own port scan from it.

To avoid the incident, announce your changes with --later, make them, and run `stead accept` within that time. A new SSH key or a changed
sshd is reported all the same.

The servers also check each other's SSH host keys and remember the first one that they see. A different key may mean that an attacker
controls the server. Until you accept it, that server cannot lead, and serves only if no other server can. Compare the key first, on
the server's console: ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub

Examples:
  stead accept b                          # shows what has changed, and asks
  stead accept b --later 15m              # before you edit a unit
  stead accept b --host-key SHA256:47DEQpj8HBSa+/TImW+5JCeuQeRkm5NMpJWZG3hSuFU")]
pub(crate) struct AcceptArgs {
    /// The server
    node: Name,
    /// Accept only this host key [default: the one that the other servers see]
    #[arg(long, value_name = "FINGERPRINT")]
    host_key: Option<HostKey>,
    /// Accept nothing yet, but report no changed files for this long, at most 2h
    #[arg(long, value_name = "TIME", value_parser = delay_ms, conflicts_with = "host_key")]
    later: Option<u64>,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

fn delay_ms(text: &str) -> Result<u64, String> {
    let delay_ms = probation(text).ok().map(ms).filter(|ms| *ms <= ANNOUNCED_MS_MAX);
    delay_ms.ok_or_else(|| "write a time from 1m to 2h, such as 15m".into())
}

pub(crate) async fn run(session: &Session, args: &AcceptArgs) -> Result<Exit, Failure> {
    let AcceptArgs { ref node, host_key: given, later, yes } = *args;
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let state = settled_state(&agreement)?;
    let id = state.member_named(node.as_str()).ok_or_else(|| no_such_node(state, node))?.id;
    if let Some(ms) = later {
        let act = Act::AnnounceChanges {
            node: id,
            until_unix_ms: agreement.unix_ms(now_unix_ms()).saturating_add(ms),
        };
        let text = format!("make your changes on {node}, and run `stead accept {node}` within {}", span(ms));
        return finish(session, &order(session, act, &answers, text).await?);
    }
    let known = state.host_keys.get(&id).copied();
    let key = given.map_or_else(|| observed_key(&agreement, node, id), Ok);
    let has_changes = agreement
        .recent_report_of(id)
        .and_then(|report| report.integrity.as_ref())
        .is_some_and(|seen| seen.count > 0);
    let has_new_key =
        given.is_some() || key.as_ref().is_ok_and(|key| known.is_some_and(|known| known != *key));
    let ends_quarantine = state.quarantines.contains_key(&id) && given.is_none();
    let mut done = None;
    if has_changes && given.is_none() {
        done = Some(accept_files(session, &answers, state, id, args).await?);
    } else if ends_quarantine {
        let lines = state
            .incidents
            .open(&IncidentKind::Quarantined(id))
            .into_iter()
            .flat_map(|incident| incident.lines.iter().skip(1));
        lines.for_each(|line| note(&terminal_safe(&line.to_string())));
        confirm(&format!("{node} will be trusted again, and the other servers will take its files."), yes)
            .await?;
    }
    if ends_quarantine {
        done.iter().for_each(|done| note(&format!("stead: {}", done.text)));
        done = Some(end_quarantine(session, id, node).await?);
    }
    match done {
        Some(done) if !has_new_key => return finish(session, &done),
        Some(done) => note(&format!("stead: {}", done.text)),
        None => {}
    }
    let key =
        key.map_err(|failure| Failure::Failed(format!("{node} reports no changed files, and {failure}")))?;
    if known == Some(key) {
        return Err(Failure::Failed(format!(
            "{key} is the host key that the mesh already expects from {node}. Nothing was changed."
        )));
    }
    let was = known.map_or_else(|| "none was known before".into(), |known| format!("it was {known}"));
    let question = format!(
        "The mesh will expect the SSH host key {key} from {node} ({was}). First compare it on the \
         server's console with `ssh-keygen -lf /etc/ssh/ssh_host_ed25519_key.pub`."
    );
    confirm(&question, yes).await?;
    let text = format!(
        "the mesh now expects the host key {key} from {node}; within ten minutes the server may lead and serve again"
    );
    let done = order(session, Act::AcceptHostKey { node: id, key }, &answers, text).await?;
    finish(session, &done)
}

/// The server's own report would begin the next quarantine at once, so this waits until that shows nothing wrong.
async fn end_quarantine(session: &Session, id: NodeId, node: &Name) -> Result<Done, Failure> {
    let is_calm = |agreement: &Agreement<'_>| {
        agreement.recent_report_of(id).is_some_and(|report| {
            report.traffic.flood.as_ref().is_none_or(|flood| flood.ended_unix_ms.is_some())
                && report.integrity.as_ref().is_none_or(|seen| seen.count == 0)
        })
    };
    if !until_within(
        session,
        session.timeout().unwrap_or(CALM_WITHIN),
        &format!("waiting until {node} reports nothing wrong"),
        is_calm,
    )
    .await
    {
        return Err(Failure::Failed(format!(
            "{node} does not answer, or still reports a flood or changed files, so it stays in quarantine. See `stead syn` and `stead inspect {node}`"
        )));
    }
    order(
        session,
        Act::EndQuarantine(id),
        &session.ask().await,
        format!("the quarantine of {node} has ended"),
    )
    .await
}

async fn accept_files(
    session: &Session,
    answers: &Answers,
    state: &State,
    id: NodeId,
    AcceptArgs { node, yes, .. }: &AcceptArgs,
) -> Result<Done, Failure> {
    let changes = inspections::of_one(session, answers, id, node).await?.changes.unwrap_or_default();
    if changes.is_empty() {
        return Err(Failure::Failed(format!("the files of {node} match its baseline. Nothing was changed.")));
    }
    let shown = Vec::from_iter(changes.iter().map(|change| view::file_change(state, id, change)));
    note(&super::text::file_changes(&shown, crate::render::Paint::Plain));
    confirm(&format!("These changes will count as yours, and become the baseline of {node}."), *yes).await?;
    let mut text = format!("the baseline of {node} now has these changes");
    if changes.iter().any(|change| change.grants_access) && !state.quarantines.contains_key(&id) {
        text.push_str("; within ten minutes the server may lead and serve again");
    }
    let updates = changes.into_iter().map(|change| (change.name, change.now)).collect();
    order(session, Act::AcceptFiles { node: id, updates }, answers, text).await
}

/// The host key that the other nodes observe. Fails if they observe none, or several.
fn observed_key(agreement: &Agreement<'_>, name: &Name, node: NodeId) -> Result<HostKey, Failure> {
    let statuses =
        agreement.answers.keys().filter(|other| **other != node).filter_map(|id| agreement.status_of(*id));
    let reach = statuses.flat_map(|status| &status.own.reach).filter(|(peer, _)| *peer == node);
    let mut seen: Vec<HostKey> = reach.filter_map(|(_, reach)| reach.host_key()).collect();
    seen.sort_unstable();
    seen.dedup();
    match seen[..] {
        [key] => Ok(key),
        [] => Err(Failure::Failed(format!(
            "no other server sees a host key of {name}. Check that they can reach its SSH server on the port in `[watch]` of \
             site.toml, or give the key with --host-key"
        ))),
        [..] => {
            let all: Vec<String> = seen.iter().map(ToString::to_string).collect();
            Err(Failure::Failed(format!(
                "the other servers see different host keys of {name}: {}. Give the right one with --host-key",
                all.join(", ")
            )))
        }
    }
}
