//! The operator who upgrades or extends a mesh: with which key, and whether the baselines will trust a new program.
//!
//! **Invariant.** Only an admin vouches for a program. The servers report a caretaker's as a changed file, until an admin
//! accepts it.

use super::args::DeployArgs;
use super::program::digests;
use super::server::Server;
use super::targets::ExistingMesh;
use crate::agreement::{Agreement, Answers};
use crate::commands::admit;
use crate::commands::shared::change::ask_until;
use crate::commands::shared::session::{Global, Session};
use crate::context::context_file;
use crate::exit::Failure;
use crate::output::Output;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stead_proto::id::{ClusterId, Digest, PublicKey};
use stead_proto::roster::OperatorRole;
use stead_proto::state::State;

const MAJORITY_WITHIN: Duration = Duration::from_secs(30);

pub(super) struct Upgrader {
    pub(super) session: Session,
    pub(super) context_file: PathBuf,
    pub(super) cluster: ClusterId,
    /// Encoded.
    pub(super) genesis: Vec<u8>,
}

/// What the checks of system files need to hear about the new program.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Vouching {
    /// The checks are off, or an admin has deployed this program before.
    Unneeded,
    /// This operator announces it first.
    Announce,
    /// An admin has to accept it afterwards.
    LeftToAdmin,
}

impl Upgrader {
    /// Only the operator who has deployed a mesh has its directory. The others have a context, like for any command.
    pub(super) async fn open(
        args: &DeployArgs,
        global: &Global,
        output: Output,
        existing: Option<ExistingMesh>,
        directory: &Path,
    ) -> Result<Self, Failure> {
        let names_own_key = |existing: &ExistingMesh| {
            let named = global.context.as_ref().and_then(|_| Session::context(global).ok());
            args.out.is_none() && named.is_some_and(|context| context.cluster == existing.context.cluster)
        };
        match existing {
            Some(existing) if !names_own_key(&existing) => Ok(Self {
                session: Session::open(
                    &Global { context: Some(context_file(directory)), ..global.clone() },
                    output,
                )?,
                context_file: context_file(directory),
                cluster: existing.context.cluster,
                genesis: existing.bytes,
            }),
            None if args.out.is_some() => {
                Err(Failure::Usage(format!("there is no mesh in {}", directory.display())))
            }
            Some(_) | None => Self::of_context(Session::open(global, output)?).await,
        }
    }

    /// Fails if this operator may not upgrade.
    pub(super) async fn vouching(&self, servers: &[Server]) -> Result<Vouching, Failure> {
        let key = self.session.submitter()?.operator.public();
        let mut answers = self.session.ask().await;
        if !Agreement::of(&answers).quorum && servers.iter().any(Server::is_outdated) {
            answers = ask_majority(&self.session).await?;
        }
        let Some(state) = Agreement::of(&answers).state() else { return Ok(Vouching::Unneeded) };
        Vouching::of(state, &key, &digests(servers.iter().map(|server| &*server.program)))
    }

    async fn of_context(session: Session) -> Result<Self, Failure> {
        let cluster = session.submitter()?.cluster;
        let genesis = admit::genesis(&session, &session.ask().await, cluster).await.map_err(|_| {
            Failure::NoQuorum("no server of the mesh answers. `stead status` shows why".into())
        })?;
        let context_file = session.context_file().map(Path::to_owned).unwrap_or_default();
        Ok(Self { session, context_file, cluster, genesis })
    }
}

impl Vouching {
    /// To be added to the question before the upgrade.
    pub(super) const fn warning(self) -> &'static str {
        match self {
            Self::LeftToAdmin => {
                " You are not an admin, so each server will report the new program as a changed file, until an admin accepts it."
            }
            Self::Unneeded | Self::Announce => "",
        }
    }

    pub(super) fn next_steps(self, servers: &[Server]) -> Vec<String> {
        let upgraded =
            servers.iter().filter(|server| self == Self::LeftToAdmin && !server.changed.is_empty());
        let step = |server: &Server| {
            format!(
                "Ask an admin to run `stead accept {0}`. Until then, {0} reports the new program as a changed file.",
                server.target.name
            )
        };
        upgraded.map(step).collect()
    }

    fn of(state: &State, operator: &PublicKey, files: &[Digest]) -> Result<Self, Failure> {
        let is_trusted = files.iter().all(|file| state.baselines.deployed.contains(file));
        match state.operators.get(operator).map(|operator| operator.role) {
            None | Some(OperatorRole::Viewer) => Err(Failure::Failed(
                "an upgrade needs the role caretaker or admin. Nothing was changed.".into(),
            )),
            // Not whether there are baselines: a first scan that is under way may have read the old program.
            Some(OperatorRole::Admin | OperatorRole::Caretaker) if !state.checks_files() => {
                Ok(Self::Unneeded)
            }
            Some(OperatorRole::Admin) => Ok(Self::Announce),
            Some(OperatorRole::Caretaker) => Ok(if is_trusted { Self::Unneeded } else { Self::LeftToAdmin }),
        }
    }
}

/// A busy server may miss a question, and a restart may have caused an election.
pub(super) async fn ask_majority(session: &Session) -> Result<Answers, Failure> {
    let what = "waiting for a majority of the voters";
    ask_until(session, MAJORITY_WITHIN, what, |agreement| agreement.quorum).await.ok_or_else(|| {
        Failure::NoQuorum(
            "less than a majority of the voters answers, so the upgrade stops. `stead status` shows which are missing. \
             The same command goes on with the servers that are left"
                .into(),
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;
    use stead_proto::codec::versions::MeshVersion;
    use stead_proto::roster::Operator;

    #[test]
    fn an_admin_vouches_for_a_program_and_a_caretaker_upgrades_without_that() {
        let mut state = Agreement::of(&sample::healthy()).state().unwrap().clone();
        (state.version, state.site.integrity.enabled) = (MeshVersion(8), true);
        state.baselines.deployed = vec![[1; 32]];
        let mut vouching = |role, program| {
            let key = PublicKey([9; 32]);
            state.operators.insert(key, Operator { name: sample::name("bob"), role, serial: 0 });
            Vouching::of(&state, &key, &[program]).ok()
        };
        assert_eq!(vouching(OperatorRole::Admin, [2; 32]), Some(Vouching::Announce));
        assert_eq!(vouching(OperatorRole::Caretaker, [2; 32]), Some(Vouching::LeftToAdmin));
        assert_eq!(vouching(OperatorRole::Caretaker, [1; 32]), Some(Vouching::Unneeded));
        assert_eq!(vouching(OperatorRole::Viewer, [1; 32]), None);
    }

    #[test]
    fn a_program_is_announced_while_the_first_scans_are_under_way() {
        let mut state = Agreement::of(&sample::healthy()).state().unwrap().clone();
        let key = PublicKey([9; 32]);
        state
            .operators
            .insert(key, Operator { name: sample::name("bob"), role: OperatorRole::Admin, serial: 0 });
        state.baselines.of.clear();
        let mut vouching = |version, enabled| {
            (state.version, state.site.integrity.enabled) = (MeshVersion(version), enabled);
            Vouching::of(&state, &key, &[[2; 32]]).ok()
        };
        assert_eq!(vouching(8, true), Some(Vouching::Announce));
        assert_eq!(vouching(8, false), Some(Vouching::Unneeded));
        assert_eq!(vouching(7, true), Some(Vouching::Unneeded));
    }
}
