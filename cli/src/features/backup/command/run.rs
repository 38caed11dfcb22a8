//! `stead backup run`.

use super::list::Backups;
use crate::agreement::Agreement;
use crate::commands::shared::change::order;
use crate::commands::shared::lookup::backup_named;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::features::backup::json::Backup;
use crate::features::backup::{text, view};
use crate::json::Document;
use crate::output::{Outcome, warn};
use crate::progress;
use crate::render::Paint;
use clap::Args;
use serde::Serialize;
use std::cell::RefCell;
use std::time::{Duration, Instant};
use stead_proto::id::Name;
use stead_proto::order::Act;

const ASK_EVERY: Duration = Duration::from_millis(300);
/// A server that reports nothing for this long is not waited for.
const SILENCE_MAX: Duration = Duration::from_secs(15);

/// Make a backup now, and wait for it
#[derive(Debug, Args)]
#[command(after_long_help = "\
Needs the caretaker role. After Ctrl-C or --timeout, the servers go on. Exits with 1 if a server reports a problem, and with 3
if one has not finished.

Examples:
  stead backup run main
  stead backup run main --prove
  stead backup run offsite      # all backups, and then their copy outside the mesh")]
pub(crate) struct RunArgs {
    /// The backup's name in site.toml
    pub(crate) backup: Name,
    /// Also restore it into a scratch server, as each night
    #[arg(long)]
    pub(crate) prove: bool,
}

#[derive(Serialize)]
pub(crate) struct Run {
    #[serde(flatten)]
    shown: Backups,
    /// Whether each server has finished.
    #[serde(skip)]
    is_done: bool,
}

impl Document for Run {
    const KIND: &'static str = Backups::KIND;
}

impl Outcome for Run {
    fn text(&self, paint: Paint) -> String {
        self.shown.render(paint)
    }

    fn exit(&self) -> Exit {
        if !self.is_done {
            Exit::Degraded
        } else if self.shown.backups.iter().any(|backup| backup.problem.is_some()) {
            Exit::Failed
        } else {
            Exit::Ok
        }
    }
}

pub(crate) async fn run(session: &Session, args: &RunArgs) -> Result<Run, Failure> {
    session.submitter()?;
    let (name, answers) = (&args.backup, session.ask().await);
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let is_unadopted = |of: &Name| state.site.databases.contains_key(of) && !state.databases.contains_key(of);
    match backup_named(state, name)?.map(|spec| &spec.of) {
        Some(of) if is_unadopted(of) => {
            return Err(Failure::Failed(format!(
                "database {of} is not adopted yet: `stead status` says why"
            )));
        }
        Some(_) => {}
        // The offsite backup copies the newest snapshots of the others.
        None => {
            for other in state.site.backups.keys() {
                let run = request(session, other, false).await?;
                if run.exit() != Exit::Ok {
                    warn(&format!(
                        "backup {other} has not succeeded on each server: see `stead backup list {other}`."
                    ));
                }
            }
        }
    }
    request(session, name, args.prove).await
}

async fn request(session: &Session, name: &Name, prove: bool) -> Result<Run, Failure> {
    let answers = session.ask().await;
    let before = view::backups(&Agreement::of(&answers));
    let act = Act::RunBackup { backup: name.clone(), prove };
    let index = order(session, act, &answers, String::new()).await?.index.unwrap_or_default();
    let (backups, is_done) = follow(session, name, index).await;
    let is_new = |backup: &&Backup| before.iter().all(|old| old.newest != backup.newest);
    let shown = Backups {
        snapshots: backups.iter().filter(is_new).filter_map(|backup| backup.newest.clone()).collect(),
        backups,
    };
    Ok(Run { shown, is_done })
}

/// Waits until each server has carried out the request at `index`, and returns whether all have.
async fn follow(session: &Session, name: &Name, index: u64) -> (Vec<Backup>, bool) {
    let (begun, backups) = (Instant::now(), RefCell::new(Vec::new()));
    let waiting = async {
        let mut worked_at = begun;
        loop {
            let answers = session.ask_again().await;
            let agreement = Agreement::of(&answers);
            backups.replace(
                view::backups(&agreement).into_iter().filter(|backup| backup.name == name.as_str()).collect(),
            );
            // A later request replaces this one.
            let state = agreement.state();
            let wanted = state
                .and_then(|state| state.backups.get(name))
                .map_or(index, |request| request.index.max(index));
            let servers = state.map(|state| state.backup_servers(name)).unwrap_or_default();
            let answered =
                |node| view::backup_seen(&agreement, node, name).map(|seen| seen.answered == wanted);
            let all = Vec::from_iter(servers.into_iter().map(answered));
            if all.contains(&Some(false)) {
                worked_at = Instant::now();
            }
            let is_done = !all.is_empty() && all.iter().all(|is_done| *is_done == Some(true));
            if is_done
                || worked_at.elapsed() >= SILENCE_MAX
                || session.timeout().is_some_and(|max| begun.elapsed() >= max)
            {
                return is_done;
            }
            tokio::time::sleep(ASK_EVERY).await;
        }
    };
    let step = |backup: &Backup| format!("{}: {}", backup.node, text::backup_step(backup));
    let is_done =
        progress::during_steps(|| Vec::from_iter(backups.borrow().iter().map(step)).join(", "), waiting)
            .await;
    (backups.take(), is_done)
}
