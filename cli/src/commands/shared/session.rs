//! The global flags, and the session of a command that contacts a mesh: connection, timeouts, output,
//! signals.

use super::setup::Running;
use crate::agreement::{Agreement, Answers};
use crate::arg_values::time;
use crate::ask::{MeshAccess, query_all};
use crate::context::{Contact, Context, DEPLOYED, Found, SearchPaths, config_home, context_file};
use crate::exit::{Exit, Failure};
use crate::output::{Color, Output};
use crate::submit::Submitter;
use crate::{operator_key, passphrase, progress};
use clap::Args;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};
use stead_proto::id::NodeId;
use stead_proto::state::State;
use tokio::signal::unix::{Signal, SignalKind, signal};

/// The help heading of the global flags.
const GLOBAL_HEADING: &str = "Options of every command";

const ASK_WITHIN: Duration = Duration::from_millis(1_500);
/// For a step of a long change, which would be left half done if it took a slow answer for none.
pub(crate) const ASK_PATIENTLY_WITHIN: Duration = Duration::from_secs(6);
/// How long to wait for the majority to catch up with the most advanced voter. Also bounds the delay from a
/// lying voter.
const CATCH_UP_WITHIN: Duration = Duration::from_millis(1_000);
const CATCH_UP_EVERY: Duration = Duration::from_millis(30);
/// Timeout for a change of voters.
const SETTLE_WITHIN: Duration = Duration::from_secs(60);
const ORDER_WITHIN: Duration = Duration::from_secs(10);

/// Flags that every command takes.
#[derive(Clone, Debug, Args)]
pub(crate) struct Global {
    /// Print JSON; its fields stay the same in later releases
    #[arg(long, global = true, help_heading = GLOBAL_HEADING)]
    pub(crate) json: bool,
    /// The mesh to use: its mesh.toml, or the name of its directory in ~/.config/stead
    ///
    /// By default the first one found of ./mesh.toml, ~/.config/stead/mesh.toml and /etc/stead/mesh.toml; as root on a
    /// server, the socket of its agent.
    #[arg(long, global = true, value_name = "FILE", env = "STEAD_CONTEXT", help_heading = GLOBAL_HEADING)]
    pub(crate) context: Option<PathBuf>,
    /// Use colours: auto, always or never; NO_COLOR is respected
    #[arg(long, global = true, value_name = "WHEN", default_value = "auto", hide_possible_values = true)]
    #[arg(help_heading = GLOBAL_HEADING)]
    pub(crate) color: Color,
    /// How long to wait for answers, for example 3s [default: 1500ms, more on a slow network; 10s for changes]
    #[arg(long, global = true, value_name = "TIME", value_parser = time, help_heading = GLOBAL_HEADING)]
    pub(crate) timeout: Option<Duration>,
}

pub(crate) struct Session {
    pub(crate) access: MeshAccess,
    pub(crate) output: Output,
    context_file: Option<PathBuf>,
    timeout: Option<Duration>,
    /// How long [`Session::ask`] waits without `--timeout`.
    ask_within: Duration,
    under_way: AtomicBool,
    /// Set once an operator command is committed.
    changed: AtomicBool,
    /// Set by a command that handles signals itself.
    handles_signals: AtomicBool,
}

impl Session {
    pub(crate) fn has_mesh(global: &Global) -> bool {
        SearchPaths::usual(global.context.clone(), |name| std::env::var_os(name)).find().is_ok()
    }

    /// The step of the `stead protect` that works on the selected mesh from this machine. That mesh may not exist yet.
    pub(crate) fn step_of_protect(global: &Global) -> Option<String> {
        let file = match places(global).find() {
            Ok(Found::Context(path)) => path,
            Ok(Found::Socket(_)) => return None,
            Err(_) => context_file(&config_home(|name| std::env::var_os(name))?.join(DEPLOYED)),
        };
        Running::step_of(&file)
    }

    /// Finds the mesh and reads the operator's key.
    pub(crate) fn open(global: &Global, output: Output) -> Result<Self, Failure> {
        let (access, context_file) = match places(global).find().map_err(Failure::Usage)? {
            Found::Socket(path) => (MeshAccess::Socket(path), None),
            Found::Context(path) => {
                let context = Context::load(&path).map_err(Failure::Problems)?;
                let operator = operator_key::load(&context.operator_key, passphrase::of);
                let operator = operator.map_err(|error| Failure::Usage(error.to_string()))?;
                (MeshAccess::Network { context, operator: Arc::new(operator) }, Some(path))
            }
        };
        Ok(Self { context_file, ..Self::with(access, output, global) })
    }

    /// A session over the given connection, ignoring `--context`.
    pub(crate) const fn with(access: MeshAccess, output: Output, global: &Global) -> Self {
        Self {
            access,
            output,
            context_file: None,
            timeout: global.timeout,
            ask_within: ASK_WITHIN,
            under_way: AtomicBool::new(false),
            changed: AtomicBool::new(false),
            handles_signals: AtomicBool::new(false),
        }
    }

    /// Waits longer for a silent server, as a deployment must.
    pub(crate) fn patient(self) -> Self {
        Self { ask_within: ASK_PATIENTLY_WITHIN, ..self }
    }

    /// For a command that is a step of another. `--timeout` has another meaning for each.
    pub(crate) fn for_step(&self) -> Self {
        Self {
            access: self.access.clone(),
            output: self.output,
            context_file: self.context_file.clone(),
            timeout: None,
            ask_within: self.ask_within,
            under_way: AtomicBool::new(false),
            changed: AtomicBool::new(false),
            handles_signals: AtomicBool::new(false),
        }
    }

    /// Loads the context without reading the operator's key.
    pub(crate) fn context(global: &Global) -> Result<Context, Failure> {
        match places(global).find().map_err(Failure::Usage)? {
            Found::Context(path) => Context::load(&path).map_err(Failure::Problems),
            Found::Socket(_) => Err(Failure::Usage(
                "this needs your operator key: give your mesh.toml with --context FILE or $STEAD_CONTEXT"
                    .into(),
            )),
        }
    }

    /// Queries all nodes. Without `--timeout`, a slow network gets a second, longer try.
    pub(crate) async fn ask(&self) -> Answers {
        let asked = async {
            let answers = self.ask_for_current(self.timeout.unwrap_or(self.ask_within)).await;
            let may_wait_longer = self.timeout.is_none() && self.ask_within < ASK_PATIENTLY_WITHIN;
            if may_wait_longer && may_be_too_slow(&answers) {
                return self.ask_for_current(ASK_PATIENTLY_WITHIN).await;
            }
            answers
        };
        progress::during("asking all servers", asked).await
    }

    /// Retries briefly while the majority lags behind one voter.
    ///
    /// A change is acknowledged when the leader has applied it; followers apply it with the leader's next
    /// message. Without the retry, a query right after a change could show the old state.
    async fn ask_for_current(&self, within: Duration) -> Answers {
        let end = Instant::now() + CATCH_UP_WITHIN.min(within);
        loop {
            let answers = query_all(&self.access, within).await;
            if !Agreement::of(&answers).may_be_outdated() || Instant::now() >= end {
                return answers;
            }
            tokio::time::sleep(CATCH_UP_EVERY).await;
        }
    }

    /// Queries all nodes once, for polling.
    pub(crate) async fn ask_again(&self) -> Answers {
        query_all(&self.access, ASK_WITHIN.min(self.timeout.unwrap_or(ASK_WITHIN))).await
    }

    /// Queries all nodes once. `--timeout` overrides `within`.
    pub(crate) async fn ask_within(&self, within: Duration) -> Answers {
        query_all(&self.access, self.timeout.unwrap_or(within)).await
    }

    pub(crate) fn order_within(&self) -> Duration {
        self.timeout.unwrap_or(ORDER_WITHIN)
    }

    pub(crate) fn context_file(&self) -> Option<&Path> {
        self.context_file.as_deref()
    }

    /// The value of `--timeout`.
    pub(crate) const fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Records that a change was committed, for the message after Ctrl-C.
    pub(crate) fn mark_changed(&self) {
        self.changed.store(true, Ordering::Relaxed);
    }

    /// Timeout for steps that wait for leases to expire or voters to change.
    pub(crate) fn settle_within(&self) -> Duration {
        self.timeout.unwrap_or(SETTLE_WITHIN)
    }

    /// Writes the current members to the operator's context file; `newcomer` has the address of a new node. A
    /// write error is only a warning, because the listed nodes report the others.
    pub(crate) fn update_context(&self, state: &State, newcomer: Option<(NodeId, &str)>) {
        let (MeshAccess::Network { context, .. }, Some(path)) = (&self.access, &self.context_file) else {
            return;
        };
        let now = context.following(state, newcomer);
        if now == *context {
            return;
        }
        if let Err(error) = now.replace(path) {
            let path = path.display();
            crate::output::note(&format!("stead: cannot update {path}: {error}"));
        }
    }

    /// The known addresses of all nodes that are not isolated, for a new node or operator.
    pub(crate) fn contacts(&self, state: &State) -> Vec<Contact> {
        let mut contacts = self.all_contacts(state);
        contacts.retain(|contact| !state.is_isolated(contact.id));
        contacts
    }

    fn all_contacts(&self, state: &State) -> Vec<Contact> {
        match &self.access {
            MeshAccess::Network { context, .. } => context.following(state, None).nodes,
            MeshAccess::Socket(_) => state.members.values().map(crate::context::contact_of).collect(),
        }
    }

    /// Fails without an operator key.
    pub(crate) fn submitter(&self) -> Result<Submitter<'_>, Failure> {
        match &self.access {
            MeshAccess::Network { context, operator } => Ok(Submitter {
                access: &self.access,
                cluster: context.cluster,
                operator,
                under_way: &self.under_way,
            }),
            MeshAccess::Socket(_) => Err(Failure::Usage(
                "changes need your operator key: give your mesh.toml with --context FILE or $STEAD_CONTEXT"
                    .into(),
            )),
        }
    }
}

/// Whether no majority has answered, and no server confirms that the mesh has lost it.
fn may_be_too_slow(answers: &Answers) -> bool {
    let mut statuses = answers.values().filter_map(|heard| heard.answer.as_ref().ok());
    !Agreement::of(answers).quorum && statuses.all(|status| status.leader_fresh)
}

fn places(global: &Global) -> SearchPaths {
    SearchPaths::usual(global.context.clone(), |name| std::env::var_os(name))
}

/// The state to show. Fails if no node answers; warns if there is no quorum.
pub(crate) fn state<'a>(agreement: &Agreement<'a>) -> Result<(&'a State, Exit), Failure> {
    let Some(state) = agreement.state() else {
        return Err(Failure::NoQuorum(crate::view::mesh(agreement).advice.join("\n")));
    };
    if agreement.quorum {
        return Ok((state, Exit::Ok));
    }
    crate::output::note(
        "stead: less than a majority of the voters answers, so this output may be out of date",
    );
    Ok((state, Exit::Degraded))
}

/// The state that a majority agrees on. Membership changes require it.
pub(crate) fn settled_state<'a>(agreement: &Agreement<'a>) -> Result<&'a State, Failure> {
    match agreement.state().filter(|_| agreement.quorum) {
        Some(state) => Ok(state),
        None => Err(Failure::NoQuorum(crate::view::mesh(agreement).advice.join("\n"))),
    }
}

/// Carries out `command` until it is done or Ctrl-C is pressed.
pub(crate) fn on_runtime(
    session: Session,
    command: impl AsyncFnOnce(&Session) -> Result<Exit, Failure>,
) -> Result<Exit, Failure> {
    run_to_end(async {
        tokio::select! {
            // Poll the command first: for some commands Ctrl-C is the normal exit.
            biased;
            ended = command(&session) => ended,
            () = ctrl_c(&session) => Err(interrupted(&session)),
        }
    })
}

/// Runs a command's work on this thread.
pub(crate) fn run_to_end<T>(work: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|error| Failure::Failed(format!("cannot start: {error}")))?;
    let ended = runtime.block_on(work);
    // DNS lookups cannot be cancelled, and must not delay the exit.
    runtime.shutdown_background();
    ended
}

/// The same for work with any error.
pub(crate) fn block_on<T>(work: impl Future<Output = Result<T, impl ToString>>) -> Result<T, Failure> {
    run_to_end(async { work.await.map_err(|error| Failure::Failed(error.to_string())) })
}

/// Completes on Ctrl-C, unless the command handles signals itself.
async fn ctrl_c(session: &Session) {
    let _ = tokio::signal::ctrl_c().await;
    if session.handles_signals.load(Ordering::Relaxed) {
        std::future::pending().await
    }
}

/// SIGINT, SIGTERM and SIGHUP, for commands that must clean up before they exit.
pub(crate) struct Interruption([Signal; 3]);

/// Whether an [`Interruption`] exists.
static IS_CATCHING: AtomicBool = AtomicBool::new(false);

impl Drop for Interruption {
    fn drop(&mut self) {
        IS_CATCHING.store(false, Ordering::Relaxed);
    }
}

impl Interruption {
    /// Whether a command that runs now would clean up after a signal, and must not be dropped.
    pub(crate) fn is_expected() -> bool {
        IS_CATCHING.load(Ordering::Relaxed)
    }

    /// After this call the signals no longer terminate the process.
    pub(crate) fn catch_signals(session: &Session) -> Result<Self, Failure> {
        let of =
            |kind| signal(kind).map_err(|error| Failure::Failed(format!("cannot wait for signals: {error}")));
        let signals = [of(SignalKind::interrupt())?, of(SignalKind::terminate())?, of(SignalKind::hangup())?];
        session.handles_signals.store(true, Ordering::Relaxed);
        IS_CATCHING.store(true, Ordering::Relaxed);
        Ok(Self(signals))
    }

    /// `None` if a signal comes before `work` ends.
    pub(crate) async fn unless_received<T>(&mut self, work: impl Future<Output = T>) -> Option<T> {
        let [interrupt, terminate, hangup] = &mut self.0;
        tokio::select! {
            result = work => Some(result),
            _ = interrupt.recv() => None,
            _ = terminate.recv() => None,
            _ = hangup.recv() => None,
        }
    }
}

fn interrupted(session: &Session) -> Failure {
    if session.under_way.load(Ordering::Relaxed) {
        return Failure::Unknown(
            "interrupted: the change was sent and may be carried out; check `stead status` before you try again".into(),
        );
    }
    if session.changed.load(Ordering::Relaxed) {
        return Failure::Failed("interrupted; run the same command again to continue".into());
    }
    Failure::Failed("interrupted; nothing was changed".into())
}

pub(crate) fn ms(span: Duration) -> u64 {
    u64::try_from(span.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use stead_proto::admin::{Answer, Request};

    /// Whether a session finds a majority if the other servers answer only the second time that they are asked.
    async fn finds_majority(hears_leader: bool, timeout: Option<Duration>) -> bool {
        let (mut answers, mut rounds) = (sample::healthy(), 0);
        sample::status(&mut answers, 1).leader_fresh = hears_leader;
        let agent = sample::agent(move |request| {
            let node = if let Request::StatusOf(node) = request { node } else { NodeId(1) };
            rounds += u32::from(node == NodeId(1));
            if node != NodeId(1) && rounds == 1 {
                return Answer::Unavailable { why: "no answer in time".into(), unknown: false };
            }
            Answer::Status(answers[&node].answer.clone().unwrap())
        });
        let global = Global { json: true, context: None, color: Color::Never, timeout };
        let session = Session::with(agent.access(), Output::json(), &global);
        Agreement::of(&session.ask().await).quorum
    }

    #[tokio::test]
    async fn slow_answers_are_not_taken_for_a_lost_majority() {
        assert!(finds_majority(true, None).await);
    }

    #[tokio::test]
    async fn there_is_no_second_try_after_a_timeout_flag_or_a_confirmed_loss() {
        assert!(!finds_majority(true, Some(Duration::from_secs(5))).await);
        assert!(!finds_majority(false, None).await);
    }
}
