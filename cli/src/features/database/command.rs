//! `stead database`: the decisions about a database that only an operator may make.

use super::json::{Database, DatabaseState};
use crate::agreement::Agreement;
use crate::commands::shared::change::{confirm, finish, order, until};
use crate::commands::shared::lookup::no_such_node;
use crate::commands::shared::session::{Session, state};
use crate::exit::{Exit, Failure};
use crate::json::Done;
use clap::{Args, Subcommand};
use std::io::IsTerminal as _;
use stead_proto::id::{Name, NodeId};
use stead_proto::order::Act;

/// Replace a database copy, choose a primary, or wait for a lost one
///
/// Needs the admin role. `stead status --all` shows the databases.
#[derive(Debug, Subcommand)]
#[command(after_long_help = "\
Examples:
  stead database replace main --on b
  stead database promote main --on b --accept-loss
  stead database wait main")]
pub(crate) enum DatabaseCommand {
    /// Set aside the other data on a server, and make a copy there
    #[command(after_long_help = "\
The old data directory is moved to DIRECTORY.stead/replaced-TIME once the new copy is complete. Nothing is deleted.

Examples:
  stead database replace main --on b
  stead database replace main --on b --json")]
    Replace {
        #[command(flatten)]
        copy: CopyArgs,
        /// Accepted for scripts; this command never asks
        #[arg(long)]
        yes: bool,
    },
    /// Make a copy the primary, although it may lack commits
    #[command(after_long_help = "\
Use this only if the primary is lost, and you cannot wait until a late copy takes over by itself. To move a healthy database, move its endpoint or drain its server.

Examples:
  stead database promote main --on b --accept-loss
  stead database promote main --on b     # shows what is known about the loss, and asks")]
    Promote {
        #[command(flatten)]
        copy: CopyArgs,
        /// Do not ask: commits that only the old primary has are lost; the same as --yes
        #[arg(long, alias = "yes")]
        accept_loss: bool,
    },
    /// Keep a late copy from taking over, until the lost primary returns
    #[command(after_long_help = "\
The site stays down meanwhile, and no commit is lost. `stead database promote` ends the wait.

Examples:
  stead database wait main
  stead database wait main --json")]
    Wait {
        /// The database's name in site.toml
        database: Name,
        /// Accepted for scripts; this command never asks
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Debug, Args)]
pub(crate) struct CopyArgs {
    /// The database's name in site.toml
    pub(crate) database: Name,
    /// The server
    #[arg(long, value_name = "SERVER")]
    pub(crate) on: Name,
}

pub(crate) async fn run(session: &Session, command: &DatabaseCommand) -> Result<Exit, Failure> {
    let done = match command {
        DatabaseCommand::Replace { copy, .. } => replace(session, copy).await?,
        DatabaseCommand::Promote { copy, accept_loss } => promote(session, copy, *accept_loss).await?,
        DatabaseCommand::Wait { database, .. } => wait(session, database).await?,
    };
    finish(session, &done)
}

pub(crate) async fn replace(session: &Session, copy: &CopyArgs) -> Result<Done, Failure> {
    session.submitter()?;
    let (database, on, answers) = (copy.database.clone(), &copy.on, session.ask().await);
    let (node, shown) = copy.find(&Agreement::of(&answers))?;
    if shown.primary.as_deref() == Some(on.as_str()) {
        return Err(Failure::Failed(format!(
            "{on} is the primary of {database}, so its data cannot be replaced"
        )));
    }
    let text = format!(
        "{on} may replace its data with a copy of {database}; `stead status --all` shows the progress"
    );
    order(session, Act::ReplaceCopy { database, node }, &answers, text).await
}

async fn promote(session: &Session, copy: &CopyArgs, accept_loss: bool) -> Result<Done, Failure> {
    session.submitter()?;
    let (database, on, answers) = (copy.database.clone(), &copy.on, session.ask().await);
    let (node, shown) = copy.find(&Agreement::of(&answers))?;
    let question = loss(&shown, on.as_str()).map_err(Failure::Failed)?;
    if !accept_loss && !std::io::stdin().is_terminal() {
        return Err(Failure::Usage(format!("{question} To go on, add --accept-loss")));
    }
    confirm(&question, accept_loss).await?;
    let text = format!("{on} is the primary of {database}");
    let mut done = order(session, Act::ForcePrimary { database, node }, &answers, text).await?;
    let serves = |agreement: &Agreement<'_>| {
        copy.find(agreement).is_ok_and(|(_, now)| {
            now.primary.as_deref() == Some(on.as_str()) && now.state != DatabaseState::Down
        })
    };
    done.carried_out = Some(until(session, &format!("waiting until {on} serves the database"), serves).await);
    Ok(done)
}

async fn wait(session: &Session, database: &Name) -> Result<Done, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let text = format!(
        "no late copy of {database} takes over. Bring its primary back, or run `stead database promote {database} --on SERVER`"
    );
    order(session, Act::WaitForPrimary(database.clone()), &answers, text).await
}

impl CopyArgs {
    fn find(&self, agreement: &Agreement<'_>) -> Result<(NodeId, Database), Failure> {
        let (state, _) = state(agreement)?;
        let node = state.member_named(self.on.as_str()).ok_or_else(|| no_such_node(state, &self.on))?.id;
        let found = super::view::databases(agreement)
            .into_iter()
            .find(|database| database.name == self.database.as_str());
        let missing = || {
            Failure::Failed(format!("there is no database {}: `stead status --all` lists all", self.database))
        };
        Ok((node, found.ok_or_else(missing)?))
    }
}

/// What the operator must accept, or why the promotion is refused.
fn loss(database: &Database, node: &str) -> Result<String, String> {
    let (name, primary) = (&database.name, database.primary.as_deref().unwrap_or("its server"));
    if database.state != DatabaseState::Down {
        return Err(format!(
            "{name} is {}, not down. To move it without a loss, run `stead drain {primary}`",
            database.state
        ));
    }
    let server = database.servers.iter().find(|server| server.node == node && server.state.is_some());
    let server = server
        .ok_or_else(|| format!("{node} keeps no copy of {name}, or does not answer. See `stead status`"))?;
    let behind = server.behind_bytes.map(|bytes| format!("{bytes} bytes of the log"));
    let known = match behind.or(server.behind_commits.map(|commits| format!("{commits} of the commits"))) {
        Some(behind) => format!("It lacks {behind} that {primary} last reported, and whatever came later."),
        None => "How many is unknown.".into(),
    };
    Ok(format!("{node} may lack acknowledged commits of {name}. {known}"))
}
