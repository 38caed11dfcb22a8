//! `stead operator`: manages operators and their keys.
//!
//! **Invariant.** A key is on disk before it is sent to the mesh. Every step is idempotent, so `add` can be
//! interrupted and run again.

use super::shared::change::{confirm, finish, order};
use super::shared::session::{Global, Session, on_runtime, state};
use crate::agreement::Agreement;
use crate::context::Context;
use crate::exit::{Exit, Failure};
use crate::json::Document;
use crate::output::Output;
use crate::render::{Paint, Table};
use crate::words::date;
use crate::{operator_key, passphrase};
use clap::{Args, Subcommand, ValueEnum};
use serde::Serialize;
use std::fs::DirBuilder;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use stead_node::base::identity::Identity;
use stead_proto::id::{Name, PublicKey};
use stead_proto::order::Act;
use stead_proto::roster::OperatorRole;
use stead_proto::state::State;

const KEY: &str = "operator.key";

/// Manage operators and their keys
#[derive(Debug, Subcommand)]
#[command(after_long_help = "\
Examples:
  stead operator list
  stead operator add bob --role caretaker --out ./bob")]
pub(super) enum OperatorCommand {
    /// List operators, and when each last changed something
    #[command(after_long_help = "\
Examples:
  stead operator list
  stead operator list --json | jq -r '.operators[] | select(.role == \"admin\") | .name'")]
    List,
    /// Add an operator, or change the role of one (needs the admin role)
    #[command(after_long_help = "\
A viewer has read-only access. A caretaker can also move endpoints, drain and isolate servers, but cannot change the site or add servers and
operators. An admin can do everything. --out creates a key here and writes everything that the new operator needs into a directory:
hand it over, then delete it. Safer: the new operator runs `stead operator key FILE`, and you pass the printed public key to --key.

Examples:
  stead operator add bob --role caretaker --out ./bob
  stead operator add bob --role viewer     # changes the role if bob exists already")]
    Add(OperatorArgs),
    /// Revoke an operator's access (needs the admin role)
    #[command(after_long_help = "\
Examples:
  stead operator remove bob
  stead operator remove bob --yes")]
    Remove {
        /// The operator
        name: Name,
        /// Do not ask for confirmation
        #[arg(long)]
        yes: bool,
    },
    /// Create an operator's key, unless the file exists, and print the public key
    #[command(after_long_help = "\
Examples:
  stead operator key ~/.config/stead/operator.key
  stead operator key ./ci.key --json | jq -r .key")]
    Key {
        /// The key file
        file: PathBuf,
    },
    /// Set, change or remove the passphrase of your own key
    #[command(after_long_help = "\
Every command then asks for the passphrase. For a script, set $STEAD_PASSPHRASE_FILE to a file that contains it, or create an
operator with the role viewer.

Examples:
  stead operator passphrase
  stead operator passphrase --context ./bob/mesh.toml")]
    Passphrase,
}

#[derive(Debug, Args)]
pub(super) struct OperatorArgs {
    /// The operator's name
    name: Name,
    /// The operator's role
    #[arg(long, value_enum, default_value = "caretaker")]
    role: RoleArg,
    /// The operator's public key, if there is one already
    #[arg(long, value_name = "PUBLICKEY", conflicts_with = "out")]
    key: Option<PublicKey>,
    /// The directory for a new key and the files that the operator needs
    #[arg(long, value_name = "DIR")]
    out: Option<PathBuf>,
}

/// The role of an operator.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum RoleArg {
    /// Has read-only access.
    Viewer,
    /// Can also move endpoints, drain and isolate servers.
    Caretaker,
    /// Can do everything.
    Admin,
}

impl From<RoleArg> for OperatorRole {
    fn from(role: RoleArg) -> Self {
        match role {
            RoleArg::Viewer => Self::Viewer,
            RoleArg::Caretaker => Self::Caretaker,
            RoleArg::Admin => Self::Admin,
        }
    }
}

/// `operator list`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Operators {
    /// The operators, by name.
    operators: Vec<Operator>,
}

impl Document for Operators {
    const KIND: &'static str = "operators";
}

/// One operator.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct Operator {
    /// The operator's name.
    name: String,
    /// `admin`, `caretaker` or `viewer`.
    role: &'static str,
    /// The public key.
    key: String,
    /// Whether this operator runs the command.
    you: bool,
    /// When this operator last changed something; `null` if never.
    ordered_unix_ms: Option<u64>,
}

/// `operator key` and `operator passphrase`: a key of an operator, on this machine.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct OperatorKey {
    /// The key file.
    file: String,
    /// The public key.
    key: String,
    /// Whether it has a passphrase.
    passphrase: bool,
}

impl Document for OperatorKey {
    const KIND: &'static str = "operator-key";
}

pub(super) fn run(command: &OperatorCommand, global: &Global, output: &Output) -> Result<Exit, Failure> {
    let session = || Session::open(global, *output);
    match command {
        OperatorCommand::List => on_runtime(session()?, list),
        OperatorCommand::Add(args) => on_runtime(session()?, async |s| add(s, args).await),
        OperatorCommand::Remove { name, yes } => {
            on_runtime(session()?, async |s| remove(s, name, *yes).await)
        }
        OperatorCommand::Key { file } => key(output, file),
        OperatorCommand::Passphrase => protect(output, global),
    }
}

async fn list(session: &Session) -> Result<Exit, Failure> {
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, exit) = state(&agreement)?;
    let me = session.submitter().ok().map(|submitter| submitter.operator.public());
    let one = |(key, operator): (&PublicKey, &stead_proto::roster::Operator)| Operator {
        name: operator.name.to_string(),
        role: operator.role.as_str(),
        key: key.to_string(),
        you: Some(*key) == me,
        // By convention a serial number is the command's Unix time in microseconds. Small numbers are not
        // times.
        ordered_unix_ms: Some(operator.serial / 1_000).filter(|ms| *ms > 1_000_000_000_000),
    };
    let mut all = Operators { operators: state.operators.iter().map(one).collect() };
    all.operators.sort_by(|one, other| one.name.cmp(&other.name));
    session.output.document(&all, |all| render(all, session.output.paint))?;
    Ok(exit)
}

async fn add(session: &Session, args: &OperatorArgs) -> Result<Exit, Failure> {
    session.submitter()?;
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let (name, role) = (&args.name, OperatorRole::from(args.role));
    let known = named(state, name);
    let key = match (args.key, &args.out, known) {
        (Some(key), ..) => key,
        (None, Some(out), _) => key_in(out, name)?,
        (None, None, Some(key)) => key,
        (None, None, None) => {
            return Err(Failure::Usage(format!(
                "{name} is a new operator: add --out DIR to create a key, or --key PUBLICKEY if there is one"
            )));
        }
    };
    if known.is_some_and(|known| known != key) {
        return Err(Failure::Usage(format!(
            "there is an operator {name} with another key already: `stead operator remove {name}` first, or choose another name"
        )));
    }
    if let Some(out) = &args.out {
        write_context(session, state, out)?;
    }
    let (word, there) = (role.as_str(), args.out.as_deref().map(Path::display));
    if state.operators.get(&key).is_some_and(|operator| operator.role == role && operator.name == *name) {
        return Err(Failure::Failed(format!("{name} already has the role {word}. Nothing was changed.")));
    }
    let files = there.map(|there| format!("; hand over {there}, and delete it here")).unwrap_or_default();
    let act = Act::SetOperator { key, name: name.clone(), role };
    let a = if role == OperatorRole::Admin { "an" } else { "a" };
    let done = order(session, act, &answers, format!("{name} is {a} {word} now{files}")).await?;
    finish(session, &done)
}

async fn remove(session: &Session, name: &Name, yes: bool) -> Result<Exit, Failure> {
    let me = session.submitter()?.operator.public();
    let answers = session.ask().await;
    let agreement = Agreement::of(&answers);
    let (state, _) = state(&agreement)?;
    let key = named(state, name).ok_or_else(|| {
        let known: Vec<String> = state.operators.values().map(|operator| operator.name.to_string()).collect();
        Failure::Usage(format!("there is no operator {name}; there are: {}", known.join(", ")))
    })?;
    if key == me {
        return Err(Failure::Usage("you cannot remove yourself: ask another admin".into()));
    }
    confirm(&format!("{name} will lose all access to this mesh."), yes).await?;
    let text = format!("{name} has no access any more, and all connections of this operator were closed");
    let done = order(session, Act::DismissOperator(key), &answers, text).await?;
    finish(session, &done)
}

/// Creates a key unless the file exists.
fn key(output: &Output, file: &Path) -> Result<Exit, Failure> {
    let identity = if file.exists() { load(file)? } else { create(file, "this key")? };
    output.document(&key_info(file, &identity), |key_info| format!("{}\n", key_info.key))?;
    Ok(Exit::Ok)
}

/// Changes the passphrase of the context's key.
fn protect(output: &Output, global: &Global) -> Result<Exit, Failure> {
    let context = Session::context(global)?;
    let file = &context.operator_key;
    let identity = load(file)?;
    let new = passphrase::new(&file.display().to_string()).map_err(Failure::Usage)?;
    if new.is_none() && !operator_key::is_encrypted(file) {
        return Err(Failure::Failed(format!("{} has no passphrase, and none was set", file.display())));
    }
    operator_key::protect(file, &identity, new.as_ref())
        .map_err(|error| Failure::Failed(error.to_string()))?;
    output.document(&key_info(file, &identity), |key_info| {
        let now = if key_info.passphrase { "has a new passphrase" } else { "has no passphrase any more" };
        format!("{} {now}\n", key_info.file)
    })?;
    Ok(Exit::Ok)
}

fn key_info(file: &Path, identity: &Identity) -> OperatorKey {
    OperatorKey {
        file: file.display().to_string(),
        key: identity.public().to_string(),
        passphrase: operator_key::is_encrypted(file),
    }
}

fn named(state: &State, name: &Name) -> Option<PublicKey> {
    state.operators.iter().find(|(_, operator)| operator.name == *name).map(|(key, _)| *key)
}

fn load(file: &Path) -> Result<Identity, Failure> {
    operator_key::load(file, passphrase::of).map_err(|error| Failure::Usage(error.to_string()))
}

fn create(file: &Path, what: &str) -> Result<Identity, Failure> {
    let passphrase = passphrase::new(what).map_err(Failure::Usage)?;
    operator_key::create(file, passphrase.as_ref()).map_err(|error| Failure::Failed(error.to_string()))
}

/// Loads or creates the key in the new operator's directory.
fn key_in(out: &Path, name: &Name) -> Result<PublicKey, Failure> {
    let made = DirBuilder::new().recursive(true).mode(0o700).create(out);
    made.map_err(|error| Failure::Failed(format!("cannot create {}: {error}", out.display())))?;
    let file = out.join(KEY);
    if file.exists() {
        return Ok(load(&file)?.public());
    }
    Ok(create(&file, &format!("the key of {name}"))?.public())
}

fn write_context(session: &Session, state: &State, out: &Path) -> Result<(), Failure> {
    let context =
        Context { cluster: state.cluster, operator_key: out.join(KEY), nodes: session.contacts(state) };
    let file = out.join("mesh.toml");
    context
        .replace(&file)
        .map_err(|error| Failure::Failed(format!("cannot write {}: {error}", file.display())))
}

fn render(all: &Operators, paint: Paint) -> String {
    let mut table = Table::new(["operator", "role", "last change", "key"]);
    for one in &all.operators {
        let name = if one.you { format!("{} (you)", one.name) } else { one.name.clone() };
        let last = one.ordered_unix_ms.map_or_else(|| "never".into(), date);
        table.row([name, one.role.into(), last, one.key.clone()]);
    }
    table.render(paint)
}
