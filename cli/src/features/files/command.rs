//! `stead files`: decides about a held change of a shared directory or SQLite database, or restores an earlier state.

use crate::agreement::{Agreement, Answers};
use crate::arg_values::moment;
use crate::commands::shared::change::{confirm, finish, order, until_within};
use crate::commands::shared::lookup::{no_such_node, unknown};
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::Done;
use crate::words::{date, list, now_unix_ms};
use clap::{Args, Subcommand};
use std::time::Duration;
use stead_proto::features::files::FilesSeen;
use stead_proto::features::files::brake::{FilesAnswer, FilesOrder};
use stead_proto::features::files::spec::FilesKind;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;
use stead_proto::state::State;

/// A server looks at its files every few seconds, and may have to copy much.
const ANSWERED_WITHIN: Duration = Duration::from_secs(120);

/// Undo or confirm a mass deletion, or restore shared files
///
/// Needs the admin role. `stead status --all` shows the shared directories and SQLite databases.
#[derive(Debug, Subcommand)]
#[command(after_long_help = "\
Examples:
  stead files reject uploads
  stead files accept uploads
  stead files restore uploads --at '2027-03-01 14:05'")]
pub(crate) enum FilesCommand {
    /// Undo a change that a server holds because it looks like a mistake
    #[command(after_long_help = "\
The server gets the files or the database of the others again. A rejected database is kept beside it, as FILE.rejected, with
all that visitors have written there since the change.

Examples:
  stead files reject uploads
  stead files reject shop --json")]
    Reject(Target),
    /// Pass a held change on to the other servers
    #[command(after_long_help = "\
That server then holds nothing for ten minutes, so you can also run this before a cleanup. An accepted database replaces what visitors
have written since it was held. `stead files restore` undoes it.

Examples:
  stead files accept uploads
  stead files accept shop --on web1 --yes")]
    Accept {
        #[command(flatten)]
        target: Target,
        /// The server with the change [default: the one that holds one]
        #[arg(long, value_name = "SERVER")]
        on: Option<Name>,
    },
    /// Bring back deleted and replaced files, or an earlier database
    #[command(after_long_help = "\
A directory gets back the files that were deleted or replaced since that time, and keeps newer ones. A mirror or a SQLite database returns to the
last state that was kept before it. What this replaces is kept too.

Examples:
  stead files restore uploads --at '2027-03-01 14:05'
  stead files restore shop --at '2027-03-01 15:05+01:00' --yes")]
    Restore {
        #[command(flatten)]
        target: Target,
        /// A time before the mistake; UTC unless it ends with an offset
        #[arg(long, value_name = "TIME", value_parser = moment)]
        at: u64,
    },
}

#[derive(Debug, Args)]
pub(crate) struct Target {
    /// The name of the directory or SQLite database in site.toml
    name: Name,
    /// Do not ask for confirmation
    #[arg(long)]
    yes: bool,
}

pub(crate) async fn run(session: &Session, command: &FilesCommand) -> Result<Exit, Failure> {
    session.submitter()?;
    let (FilesCommand::Reject(target)
    | FilesCommand::Accept { target, .. }
    | FilesCommand::Restore { target, .. }) = command;
    let (name, answers) = (&target.name, session.ask().await);
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let (wanted, question) = decide(command, name, state, &reports(&agreement, name))?;
    if let Some(question) = question {
        confirm(&question, target.yes).await?;
    }
    finish(session, &carry_out(session, &answers, name, wanted).await?)
}

/// Commits an order, and waits for the servers' answers. A server whose changes are undone is not believed.
pub(crate) async fn carry_out(
    session: &Session,
    answers: &Answers,
    name: &Name,
    wanted: FilesOrder,
) -> Result<Done, Failure> {
    let reports = |agreement: &Agreement<'_>, name| {
        let mut all = reports(agreement, name);
        all.retain(|(node, _)| !matches!(wanted, FilesOrder::Undo(undo) if undo.node == *node));
        all
    };
    let mut done =
        order(session, Act::Files { name: name.clone(), order: wanted }, answers, String::new()).await?;
    let index = done.index.unwrap_or_default();
    let answer =
        |seen: &FilesSeen| seen.answer.filter(|(answered, _)| *answered >= index).map(|(_, answer)| answer);
    let all_have = |agreement: &Agreement<'_>| {
        let all = reports(agreement, name);
        !all.is_empty() && all.iter().all(|(_, seen)| answer(seen).is_some())
    };
    let is_done = until_within(
        session,
        session.timeout().unwrap_or(ANSWERED_WITHIN),
        "waiting for the servers",
        all_have,
    )
    .await;
    let last = session.ask_again().await;
    let results =
        Vec::from_iter(reports(&Agreement::of(&last), name).iter().filter_map(|(_, seen)| answer(seen)));
    done.text = if is_done {
        result(name, wanted, &results)?
    } else {
        format!("not every server has answered about {name}")
    };
    done.carried_out = Some(is_done);
    Ok(done)
}

/// Those of the servers that answer.
fn reports(agreement: &Agreement<'_>, name: &Name) -> Vec<(NodeId, FilesSeen)> {
    let servers = agreement.state().map(|state| state.files_servers(name)).unwrap_or_default();
    let seen =
        |node| Some((node, agreement.recent_report_of(node)?.files.get(name).cloned().unwrap_or_default()));
    servers.into_iter().filter_map(seen).collect()
}

/// The order, and what the operator must confirm.
fn decide(
    command: &FilesCommand,
    name: &Name,
    state: &State,
    reports: &[(NodeId, FilesSeen)],
) -> Result<(FilesOrder, Option<String>), Failure> {
    let known = Vec::from_iter(state.site.files.keys().map(Name::as_str));
    let spec = state
        .site
        .files
        .get(name)
        .ok_or_else(|| Failure::Usage(unknown("shared file", name.as_str(), &known)))?;
    let held = Vec::from_iter(reports.iter().filter(|(_, seen)| seen.is_held).map(|(node, _)| *node));
    let held_names = list(&Vec::from_iter(held.iter().map(|node| state.name_of(*node))));
    match command {
        FilesCommand::Reject(_) if held.is_empty() => Err(Failure::Failed(format!(
            "no server that answers holds a change of {name}. `stead files restore {name} --at TIME` undoes one that was passed on"
        ))),
        FilesCommand::Reject(_) => Ok((FilesOrder::Reject, None)),
        FilesCommand::Accept { on, .. } => {
            let node = match (on, held.as_slice()) {
                (Some(on), _) => state.member_named(on.as_str()).ok_or_else(|| no_such_node(state, on))?.id,
                (None, [only]) => *only,
                (None, []) => {
                    return Err(Failure::Usage(format!(
                        "no server holds a change of {name}. To announce one, add --on SERVER"
                    )));
                }
                (None, _) => {
                    return Err(Failure::Usage(format!(
                        "{held_names} hold changes of {name}. Choose one with --on SERVER"
                    )));
                }
            };
            let server = state.name_of(node);
            if !state.files_servers(name).contains(&node) {
                return Err(Failure::Usage(format!("{server} has no copy of {name}")));
            }
            let question = match spec.kind {
                FilesKind::Directory | FilesKind::Mirror(_) => format!(
                    "The other servers will delete or replace the files of {name} that {server} has lost."
                ),
                FilesKind::Sqlite { .. } | FilesKind::Redis { .. } => format!(
                    "The database {name} on {server} will replace that of the other servers, with all later changes."
                ),
            };
            Ok((FilesOrder::Accept(node), held.contains(&node).then_some(question)))
        }
        FilesCommand::Restore { .. } if !held.is_empty() => Err(Failure::Failed(format!(
            "a change of {name} is held on {held_names}. Run `stead files reject {name}` or `stead files accept {name}` first"
        ))),
        FilesCommand::Restore { at, .. } if *at > now_unix_ms() => Err(Failure::Usage(format!(
            "{} is in the future. Add your offset from UTC, such as +01:00",
            date(*at)
        ))),
        FilesCommand::Restore { at, .. } => {
            let question = match spec.kind {
                FilesKind::Directory => format!(
                    "The files of {name} that were deleted or replaced since {} will come back.",
                    date(*at)
                ),
                FilesKind::Mirror(_) => format!(
                    "All of {name} will return to {} or earlier, on all servers. The application is stopped for that.",
                    date(*at)
                ),
                FilesKind::Sqlite { .. } | FilesKind::Redis { .. } => {
                    format!("The database {name} will return to {} or earlier, on all servers.", date(*at))
                }
            };
            Ok((FilesOrder::Restore(*at), Some(question)))
        }
    }
}

fn result(name: &Name, order: FilesOrder, answers: &[FilesAnswer]) -> Result<String, Failure> {
    let mut files = 0_u32;
    for answer in answers {
        match answer {
            FilesAnswer::Done => {}
            FilesAnswer::RestoredFiles(count) => files = files.saturating_add(*count),
            FilesAnswer::RestoredDatabase(at) => return Ok(format!("{name} is as it was at {}", date(*at))),
            FilesAnswer::TooEarly(at) => {
                return Err(Failure::Failed(format!(
                    "the earliest state of {name} that can be restored is of {}. Nothing was changed. A backup may have an earlier one: `stead backup list`",
                    date(*at)
                )));
            }
            FilesAnswer::Expired => {
                return Err(Failure::Failed("a server has ignored the command, because its clock and yours differ by over ten minutes".into()));
            }
        }
    }
    match order {
        FilesOrder::Accept(_) => {
            Ok(format!("changes of {name} on that server are passed on, for ten minutes"))
        }
        FilesOrder::Reject => Ok(format!(
            "the change of {name} is undone; `stead status --all` shows the progress. \
                 If files were deleted slowly, the first of them were not held: `stead files restore {name} --at TIME` brings those back"
        )),
        FilesOrder::Undo(_) => Ok(format!("the changes of {name} are undone")),
        FilesOrder::Restore(_) if files > 0 => Ok(format!("{files} of the files of {name} came back")),
        FilesOrder::Restore(at) => {
            Err(Failure::Failed(format!("no server has anything of {name} to restore since {}", date(at))))
        }
    }
}
