//! `stead admit` and `stead readmit`: create a key, add it to the roster, and write the new server's files.
//!
//! **Invariant.** Every step is idempotent, so the command can be interrupted and run again. The key is on
//! disk before it is sent to the mesh.

mod output;

use super::shared::change::{order, until_within};
use super::shared::session::{Session, ms, settled_state};
use crate::agreement::{Agreement, Answers};
use crate::arg_values::{NodeRole, new_node, probation};
use crate::ask::{Link, roster};
use crate::exit::{Exit, Failure};
use crate::init::{InitError, NewNode, join};
use crate::words::now_unix_ms;
use clap::Args;
use output::Admitted;
use std::path::{Path, PathBuf};
use std::time::Duration;
use stead_proto::admin::{Answer, Request};
use stead_proto::genesis::Genesis;
use stead_proto::id::{ClusterId, Name, NodeId, PublicKey};
use stead_proto::order::Act;
use stead_proto::roster::{Member, Role, Standing};
use stead_proto::seed::Seed;
use stead_proto::state::State;

/// Timeout for fetching the genesis from one node.
const GENESIS_WITHIN: Duration = Duration::from_secs(3);

/// Add a server to the mesh, and create its key and files here
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
You can run it again at any time; it does only what is missing. To replace a server that lost its disk, run
`stead remove b` first, then add it again under its old name.

Examples:
  stead admit d=10.0.0.4 --out ./d            # then copy ./d to the server, and start its agent
  stead admit w=10.0.0.5 --role witness --out ./w
  stead admit b=10.0.0.2 --out ./b-new        # after `stead remove b`")]
pub(super) struct AdmitArgs {
    /// The server's name, and the address at which the other servers reach it
    #[arg(value_name = "NAME=ADDRESS", value_parser = new_node)]
    pub(super) node: (Name, String),
    /// The server's role
    #[arg(long, value_enum, default_value = "voter")]
    pub(super) role: NodeRole,
    /// The directory for its key and files
    #[arg(long, value_name = "DIR", required_unless_present = "key")]
    pub(super) out: Option<PathBuf>,
    /// Its public key, if it has a key already
    #[arg(long, value_name = "PUBLICKEY")]
    pub(super) key: Option<PublicKey>,
    /// The network interface for the site's address [default: the default route's interface]
    #[arg(long, value_name = "INTERFACE")]
    pub(super) uplink: Option<String>,
}

/// Add an isolated server again, after you reinstalled it
///
/// Needs the admin role.
#[derive(Debug, Args)]
#[command(after_long_help = "\
Reinstall the server first; cleaning it is not enough. It gets a new key, and starts on probation: it copies the mesh's data, but
neither votes nor serves. After the probation it takes the role in --role by itself. `stead undrain` ends the probation sooner.
You can run the command again at any time, like `stead admit`.

Examples:
  stead readmit b=10.0.0.2 --out ./b-new
  stead readmit b=10.0.0.2 --out ./b-new --probation 7d
  stead readmit w=10.0.0.5 --role witness --out ./w-new")]
pub(super) struct ReadmitArgs {
    /// The server, and where its files go
    #[command(flatten)]
    pub(super) admit: AdmitArgs,
    /// How long the probation lasts
    #[arg(long, value_name = "TIME", default_value = "24h", value_parser = probation)]
    pub(super) probation: Duration,
}

pub(super) async fn run(
    session: &Session,
    args: &AdmitArgs,
    probation: Option<Duration>,
) -> Result<Exit, Failure> {
    let admitted = admit(session, args, probation).await?;
    session.output.document(&admitted, output::render)?;
    Ok(Exit::Ok)
}

/// Admits a node. With `probation`, it replaces the isolated node of that name.
pub(super) async fn admit(
    session: &Session,
    args: &AdmitArgs,
    probation: Option<Duration>,
) -> Result<Admitted, Failure> {
    session.submitter()?;
    let (name, address) = &args.node;
    let answers = session.ask().await;
    let known = known_key(args)?;
    let is_member = {
        let agreement = Agreement::of(&answers);
        let state = settled_state(&agreement)?;
        match probation {
            None => is_member(state, args, known)?,
            Some(_) => is_readmitted(state, args, known)?,
        }
    };
    let key = match (known, &args.out) {
        (Some(key), None) => key,
        (Some(key), Some(out)) if join::key_in(out).map_err(failure)?.is_some() => key,
        (_, Some(out)) => join::begin(out, args.key).map_err(failure)?,
        (None, None) => return Err(Failure::Usage("add --out DIR or --key PUBLICKEY".into())),
    };
    let index = if is_member {
        None
    } else {
        let act = {
            let agreement = Agreement::of(&answers);
            let until = probation.map(|lasts| agreement.unix_ms(now_unix_ms()).saturating_add(ms(lasts)));
            act(settled_state(&agreement)?, args, key, until)?
        };
        let done = order(session, act, &answers, String::new()).await?;
        Some(done.index.unwrap_or_default())
    };
    let (state, term) = confirmed_state(session, key).await?;
    let admitted = state.members.values().find(|member| member.key == key);
    let admitted = admitted.ok_or_else(|| Failure::Failed(format!("{name} was removed again meanwhile")))?;
    session.update_context(&state, Some((admitted.id, address)));
    if let Some(out) = &args.out {
        write(session, args, out, &state, term).await?;
    }
    let promote_after = state.site.charter.promote_after_ms;
    Ok(Admitted {
        name: name.to_string(),
        id: admitted.id.0,
        role: admitted.role.as_str().into(),
        address: address.clone(),
        key: key.to_string(),
        directory: args.out.as_ref().map(|out| out.display().to_string()),
        has_secret: args.out.as_ref().is_some_and(|out| join::key_in(out).is_ok_and(|key| key.is_some())),
        index,
        promote_after_ms: admitted.role.votes().then_some(promote_after.into()),
        probation_until_unix_ms: until(admitted),
    })
}

/// The node's key, from `--key` or from an earlier run.
fn known_key(args: &AdmitArgs) -> Result<Option<PublicKey>, Failure> {
    let made = match &args.out {
        Some(out) => join::key_in(out).map_err(failure)?,
        None => None,
    };
    match (made, args.key) {
        (Some(made), Some(named)) if made != named => Err(Failure::Usage(format!(
            "the key in {} is {made}, which differs from --key. Omit --key, or choose another directory",
            args.out.as_deref().unwrap_or(Path::new("")).display()
        ))),
        (made, named) => Ok(made.or(named)),
    }
}

/// Whether the node is already a member. Refuses another node's name or key before any file is created.
fn is_member(state: &State, args: &AdmitArgs, key: Option<PublicKey>) -> Result<bool, Failure> {
    let (name, address) = &args.node;
    let with_key = state.members.values().find(|member| Some(member.key) == key);
    match (with_key, state.member_named(name.as_str())) {
        (Some(one), Some(other)) if one.id == other.id && one.role == args.role.into() => Ok(true),
        (Some(one), Some(other)) if one.id == other.id => Err(Failure::Usage(format!(
            "{name} is already in the mesh as a {}. Pass that role to --role, or change it with `stead \
             role {name} ROLE`",
            one.role.as_str()
        ))),
        (Some(one), _) => Err(Failure::Usage(format!(
            "this key belongs to {}. Each server needs its own key: choose another --out DIR, or create \
             a new key",
            one.name
        ))),
        // The ticket of a rebuild takes the name over.
        (None, Some(other)) if state.rebuild_of(other.id).is_some() => Ok(false),
        (None, Some(other)) => Err(Failure::Usage(format!(
            "there is already a server {name} ({}). To replace it, run `stead remove {name}`, then \
             `stead admit {name}={address} --out DIR`. To add a server, choose another name",
            other.id
        ))),
        (None, None) if key.is_some_and(|key| state.former_keys.contains(&key)) => Err(Failure::Usage(
            "this key belonged to a removed server, and is refused permanently: choose another --out \
                 DIR, or create a new key"
                .into(),
        )),
        (None, None) => Ok(false),
    }
}

/// Whether the isolated node is already readmitted with this key.
fn is_readmitted(state: &State, args: &AdmitArgs, key: Option<PublicKey>) -> Result<bool, Failure> {
    let name = &args.node.0;
    let member = state.member_named(name.as_str()).ok_or_else(|| {
        Failure::Usage(format!("there is no server {name}. To add a new server, use `stead admit`"))
    })?;
    if Some(member.key) == key && until(member).is_some() {
        return Ok(true);
    }
    if !state.is_isolated(member.id) {
        return Err(Failure::Usage(format!(
            "{name} is not isolated: `stead nodes` shows its state. Nothing was changed."
        )));
    }
    if state.config.voters.contains(&member.id) {
        return Err(Failure::Failed(format!(
            "{name} still votes. The others take its vote within seconds: try again in a moment"
        )));
    }
    if key.is_some_and(|key| key == member.key) {
        return Err(Failure::Usage(format!(
            "{name} was isolated under this key: choose another --out DIR, or create a new key"
        )));
    }
    Ok(false)
}

const fn until(member: &Member) -> Option<u64> {
    match member.standing {
        Standing::Probation { until_unix_ms, .. } => Some(until_unix_ms),
        Standing::Active | Standing::Drained => None,
    }
}

/// The operator command: `Readmit` with probation until `until` (Unix ms), else `Admit`.
fn act(state: &State, args: &AdmitArgs, key: PublicKey, until: Option<u64>) -> Result<Act, Failure> {
    let member = member(state, args, key);
    let Some(until_unix_ms) = until else { return Ok(Act::Admit(Box::new(member))) };
    let old = state.member_named(args.node.0.as_str()).map(|old| old.id);
    let old = old.ok_or_else(|| Failure::Failed(format!("{} was removed meanwhile", member.name)))?;
    let standing = Standing::Probation { until_unix_ms, then: member.role };
    Ok(Act::Readmit { old, member: Box::new(Member { role: Role::Learner, standing, ..member }) })
}

fn member(state: &State, args: &AdmitArgs, key: PublicKey) -> Member {
    let (name, address) = &args.node;
    Member {
        id: NodeId(state.node_id_max.0.saturating_add(1)),
        name: name.clone(),
        key,
        role: args.role.into(),
        // The roster stores only IP addresses. Host names are resolved when a peer connects.
        addresses: address.parse().into_iter().collect(),
        standing: Standing::Active,
    }
}

/// Waits until a majority has the node in its roster. Returns that state and the majority's term.
async fn confirmed_state(session: &Session, key: PublicKey) -> Result<(State, u64), Failure> {
    let knows = |agreement: &Agreement<'_>| {
        let state = agreement.state().filter(|_| agreement.quorum);
        state.is_some_and(|state| state.members.values().any(|member| member.key == key))
    };
    let what = "waiting until a majority confirms the change";
    if !until_within(session, session.settle_within(), what, knows).await {
        return Err(Failure::Unknown(
            "the change is stored, but not yet confirmed by a majority: run the same command again in a moment".into(),
        ));
    }
    let answers = session.ask_again().await;
    let agreement = Agreement::of(&answers);
    let term = agreement.majority_has(|status| status.own.log.term);
    // The new node trusts the seed until it has applied this index, so no single node may choose the index.
    let applied = agreement.majority_has(|status| status.state.applied);
    Ok((State { applied, ..settled_state(&agreement)?.clone() }, term))
}

async fn write(
    session: &Session,
    args: &AdmitArgs,
    out: &Path,
    state: &State,
    term: u64,
) -> Result<(), Failure> {
    let answers = session.ask_again().await;
    let genesis = genesis(session, &answers, state.cluster).await?;
    let roster = Seed::of(state, term).encode().map_err(|error| Failure::Failed(error.to_string()))?;
    let (name, address) = &args.node;
    let node = NewNode::new(name.clone(), args.role.into(), address);
    let node = match &args.uplink {
        Some(uplink) => node.with("uplink", uplink.as_str()),
        None => node,
    };
    // Prefer the host names in the operator's context to the roster's addresses.
    let peers: Vec<NewNode> = session
        .contacts(state)
        .into_iter()
        .map(|contact| NewNode {
            name: contact.name,
            role: Role::Voter,
            addresses: contact.addresses,
            key: None,
            settings: Vec::new(),
        })
        .collect();
    join::finish(out, &node, &join::Mesh { peers: &peers, genesis: &genesis, roster: &roster })
        .map_err(failure)
}

/// Fetches the genesis from the first node whose copy hashes to the mesh's ID.
pub(super) async fn genesis(
    session: &Session,
    answers: &Answers,
    cluster: ClusterId,
) -> Result<Vec<u8>, Failure> {
    let members = roster(answers);
    let mut last = "no server answered".to_string();
    for node in answers.iter().filter(|(_, heard)| heard.answer.is_ok()).map(|(node, _)| *node) {
        let asked = async {
            let link = Link::to_node(&session.access, node, &members, GENESIS_WITHIN).await?;
            let answer = link.ask(&Request::Genesis, GENESIS_WITHIN).await;
            link.close().await;
            answer
        };
        match asked.await {
            Ok(Answer::Genesis(bytes)) => {
                let identity = Genesis::decode(&bytes).ok().and_then(|genesis| genesis.cluster().ok());
                if identity == Some(cluster) {
                    return Ok(bytes);
                }
                last =
                    format!("{node} sent a genesis that does not match this mesh: do not trust that server");
            }
            Ok(_) => last = format!("{node} sent an unexpected answer"),
            Err(error) => last = error.to_string(),
        }
    }
    Err(Failure::Failed(format!(
        "the server was added, but its files are incomplete: {last}. Run the same command again"
    )))
}

fn failure(error: InitError) -> Failure {
    match error {
        InitError::Exists(_) | InitError::Invalid(_) | InitError::Size(_) => {
            Failure::Usage(error.to_string())
        }
        InitError::Key(_) | InitError::Write { .. } => Failure::Failed(error.to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sample;

    fn args(name: &str) -> AdmitArgs {
        AdmitArgs {
            node: (sample::name(name), "10.0.0.9:7832".into()),
            role: NodeRole::Voter,
            out: Some("out".into()),
            key: None,
            uplink: None,
        }
    }

    #[test]
    fn a_name_or_key_of_another_node_is_refused_before_anything_is_made() {
        let answers = sample::healthy();
        let agreement = Agreement::of(&answers);
        let mut state = settled_state(&agreement).unwrap().clone();
        let [of_b, fresh] = [state.members[&NodeId(2)].key, PublicKey([9; 32])];
        assert_eq!(is_member(&state, &args("b"), Some(of_b)), Ok(true), "run again");
        assert_eq!(is_member(&state, &args("d"), None), Ok(false));
        let message = |found: Result<bool, Failure>| found.unwrap_err().to_string();
        insta::assert_snapshot!(message(is_member(&state, &args("b"), Some(fresh))), @"there is already a server b (#2). To replace it, run `stead remove b`, then `stead admit b=10.0.0.9:7832 --out DIR`. To add a server, choose another name");
        insta::assert_snapshot!(message(is_member(&state, &args("d"), Some(of_b))), @"this key belongs to b. Each server needs its own key: choose another --out DIR, or create a new key");
        state.former_keys.push(fresh);
        insta::assert_snapshot!(message(is_member(&state, &args("d"), Some(fresh))), @"this key belonged to a removed server, and is refused permanently: choose another --out DIR, or create a new key");
    }

    #[test]
    fn only_an_isolated_node_is_readmitted_and_only_with_a_new_key() {
        let answers = sample::healthy();
        let agreement = Agreement::of(&answers);
        let mut state = settled_state(&agreement).unwrap().clone();
        let (b, fresh) = (state.members[&NodeId(2)].clone(), PublicKey([9; 32]));
        let message = |found: Result<bool, Failure>| found.unwrap_err().to_string();
        insta::assert_snapshot!(message(is_readmitted(&state, &args("b"), None)), @"b is not isolated: `stead nodes` shows its state. Nothing was changed.");
        insta::assert_snapshot!(message(is_readmitted(&state, &args("d"), None)), @"there is no server d. To add a new server, use `stead admit`");
        let by =
            stead_proto::state::Authority::Operator { name: "ann".parse().unwrap(), reason: "coins".into() };
        let isolation = stead_proto::state::Isolation { index: 1, unix_ms: 0, by };
        state.isolations.insert(b.id, isolation);
        insta::assert_snapshot!(message(is_readmitted(&state, &args("b"), None)), @"b still votes. The others take its vote within seconds: try again in a moment");
        state.config.voters.remove(&b.id);
        insta::assert_snapshot!(message(is_readmitted(&state, &args("b"), Some(b.key))), @"b was isolated under this key: choose another --out DIR, or create a new key");
        assert_eq!(is_readmitted(&state, &args("b"), None), Ok(false));
        let ordered = act(&state, &args("b"), fresh, Some(60_000)).unwrap();
        let Act::Readmit { old, member } = ordered else { panic!("{ordered:?}") };
        assert_eq!((old, member.role), (b.id, Role::Learner));
        assert!(matches!(member.standing, Standing::Probation { then: Role::Voter, .. }));
        state.isolations.clear();
        state.members.remove(&old);
        state.members.insert(member.id, *member);
        assert_eq!(is_readmitted(&state, &args("b"), Some(fresh)), Ok(true), "run again");
    }

    #[test]
    fn a_new_node_gets_an_unused_id() {
        let answers = sample::healthy();
        let mut state = settled_state(&Agreement::of(&answers)).unwrap().clone();
        state.node_id_max = NodeId(17);
        assert_eq!(member(&state, &args("d"), PublicKey([9; 32])).id, NodeId(18));
    }

    #[test]
    fn one_node_alone_cannot_raise_the_term() {
        let mut answers = sample::healthy();
        for (node, term) in [(1, u64::MAX), (2, 7), (3, 6)] {
            sample::status(&mut answers, node).own.log.term = term;
        }
        assert_eq!(Agreement::of(&answers).majority_has(|status| status.own.log.term), 7);
    }
}
