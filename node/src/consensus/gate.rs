//! Validates Raft requests and answers before they reach openraft. All functions are pure.
//!
//! openraft trusts every member: one forged message with a higher term takes over the cluster, a term of
//! `u64::MAX` halts it, and an out-of-order entry causes a panic.
//!
//! **Invariant.** A message names only its authenticated sender as leader or candidate. Terms never jump by
//! more than [`TERM_JUMP_MAX`]. A leader needs a verified election certificate for its exact vote. So does an
//! answer that deposes a leader, unless the agent has accepted the vote of a voter at a higher term.
//!
//! Deliberately absent: checks of certificates (`elections`), membership changes (`membership_rules`) and
//! snapshot contents (`snapshot_check`).

use super::wire::{Answer, AppendAnswer, Ballot, EntryId, Frame, LogEntry, Members, Payload};
use std::collections::BTreeSet;
use stead_proto::limits::{COMMAND_FRAME_BYTES_MAX, NODES_MAX, TERM_JUMP_MAX, TERM_MAX, VOTERS_MAX};
use stead_proto::rules::Rule;

/// Unreachable in practice; prevents overflow in index arithmetic.
const INDEX_MAX: u64 = u64::MAX / 4;

/// Why a message was rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum GateError {
    /// The message names a leader or candidate that did not send it.
    #[error("the message names node #{claimed} as sender, but came from #{from}")]
    Impostor { claimed: u64, from: u64 },
    /// The sender is demoted, or stalled as leader.
    #[error("node #{leader} is currently rejected as leader")]
    LeaderRejected { leader: u64 },
    #[error("term {term} is more than {TERM_JUMP_MAX} above the highest plausible term ({believed})")]
    TermJump {
        term: u64,
        /// The highest term that honest elections can have reached.
        believed: u64,
    },
    /// A candidate that claims to be elected, or a leader that does not.
    #[error("a {kind} sent a vote that only a {other} may send")]
    WrongVote { kind: &'static str, other: &'static str },
    #[error("the entries are not consecutive, or are newer than their leader")]
    Disorder,
    #[error("entry {index} is named differently than in the log of this node")]
    OtherHistory { index: u64 },
    #[error("the membership has too many or too few nodes")]
    Members,
    #[error("the membership in entry {index} does not follow from the previous one and the replicated state")]
    InvalidMembershipChange { index: u64 },
    #[error("a command exceeds {COMMAND_FRAME_BYTES_MAX} bytes")]
    Command,
    #[error("the answer has the higher term {term}, but no election certificate for it is known")]
    Unproven { term: u64 },
    #[error("node #{leader} claims to lead term {term} without a known election certificate")]
    Unelected { term: u64, leader: u64 },
    #[error("the vote of node #{from} has no valid signed grant")]
    Grant { from: u64 },
    #[error("the answer does not match the request")]
    Mismatch,
}

/// Validates a request from `from`. `plausible` is the highest term that honest elections can have reached;
/// `elected` returns whether a ballot's certificate was verified.
///
/// # Errors
/// [`GateError`] if the sender is broken or hostile.
pub(crate) fn request(
    from: u64,
    plausible: u64,
    elected: impl Fn(Ballot) -> bool,
    frame: &Frame,
) -> Result<(), GateError> {
    match frame {
        Frame::Append { ballot, prev, entries, commit } => {
            leader(from, &elected, *ballot)?;
            sequence(*ballot, *prev, entries)?;
            not_newer(*ballot, commit.as_ref())
        }
        Frame::Vote { ballot, last } => {
            check_sender(from, ballot.node)?;
            if ballot.committed {
                return Err(GateError::WrongVote { kind: "candidate", other: "leader" });
            }
            term(plausible, ballot.term)?;
            not_newer(*ballot, last.as_ref())
        }
        Frame::Snapshot { ballot, name, image } => {
            leader(from, &elected, *ballot)?;
            not_newer(*ballot, image.last.as_ref())?;
            not_newer(*ballot, image.members_at.as_ref())?;
            let index = image.last.map(|id| id.index).ok_or(GateError::Disorder)?;
            if image.members_at > image.last || !is_snapshot_name(index, name) {
                return Err(GateError::Disorder);
            }
            members(&image.members)
        }
        // They never reach openraft.
        Frame::Elected { .. } | Frame::Vouch { .. } | Frame::Image { .. } => Ok(()),
    }
}

/// Compares the ids in an append with the local log, and returns the commit position that openraft may be given.
///
/// openraft takes any id up to the committed index for its own, and orders ids by term first. It checks neither in a release build. So
/// a leader could move the commit position back or beyond the log, and the next start would purge committed entries.
///
/// `own` returns the id at an index, or `None` if that is purged or beyond the log.
///
/// # Errors
/// [`GateError::OtherHistory`] if the leader contradicts a committed entry, or its own request.
pub(crate) fn compare_with_log(
    (prev, entries, commit): (Option<EntryId>, &[LogEntry], Option<EntryId>),
    committed: Option<EntryId>,
    own: impl Fn(u64) -> Option<EntryId>,
) -> Result<Option<EntryId>, GateError> {
    let sent = || prev.into_iter().chain(entries.iter().map(|entry| entry.id));
    let contradicts = |id: &EntryId| {
        committed.is_some_and(|committed| match id.index <= committed.index {
            true => *id > committed || own(id.index).is_some_and(|own| own != *id),
            false => *id < committed,
        })
    };
    if let Some(id) = sent().chain(commit).find(contradicts) {
        return Err(GateError::OtherHistory { index: id.index });
    }
    let (Some(commit), Some(last)) = (commit, sent().last()) else { return Ok(None) };
    // If this log has `prev`, it equals the leader's up to there. If not, openraft refuses the entries, but would remember the commit
    // position for whatever the leader sends next.
    if prev.is_some_and(|prev| Some(prev) > committed && own(prev.index) != Some(prev)) {
        return Ok(None);
    }
    let known = sent().find(|id| id.index == commit.index).or_else(|| own(commit.index));
    match known {
        _ if commit.index > last.index => Ok(Some(last)),
        Some(known) if known != commit => Err(GateError::OtherHistory { index: commit.index }),
        Some(_) | None => Ok(known),
    }
}

/// The request that an answer must match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Sent {
    /// Entries after `prev` up to `last` (equal for a heartbeat).
    Append {
        ballot: Ballot,
        prev: Option<EntryId>,
        last: Option<EntryId>,
    },
    Vote(Ballot),
    Snapshot(Ballot),
    /// An election certificate.
    Elected,
}

impl Sent {
    /// Whether this is a heartbeat.
    pub(crate) fn is_idle(self) -> bool {
        matches!(self, Self::Append { prev, last, .. } if prev == last)
    }
}

/// Validates an answer to `sent`. `proven` returns whether a higher vote is trusted.
///
/// # Errors
/// [`GateError`] if the answer must be ignored.
pub(crate) fn answer(sent: Sent, proven: impl Fn(Ballot) -> bool, answer: &Answer) -> Result<(), GateError> {
    let claimed = match (sent, answer) {
        (Sent::Append { .. }, Answer::Append(AppendAnswer::Success)) => return Ok(()),
        (Sent::Append { prev, last, .. }, Answer::Append(AppendAnswer::UpTo(id))) => {
            return if prev <= *id && *id <= last { Ok(()) } else { Err(GateError::Mismatch) };
        }
        (Sent::Append { prev, .. }, Answer::Append(AppendAnswer::Conflict)) => {
            return if prev.is_some() { Ok(()) } else { Err(GateError::Mismatch) };
        }
        (Sent::Append { ballot: ours, .. }, Answer::Append(AppendAnswer::Higher(ballot))) => {
            if *ballot > ours { ballot } else { return Err(GateError::Mismatch) }
        }
        (Sent::Elected, Answer::Elected { .. }) => return Ok(()),
        (Sent::Vote(ours), Answer::Vote { ballot, granted: true, .. }) => {
            return if *ballot == ours { Ok(()) } else { Err(GateError::Mismatch) };
        }
        (Sent::Vote(ours), Answer::Vote { ballot, .. })
        | (Sent::Snapshot(ours), Answer::Snapshot { ballot }) => {
            if *ballot > ours {
                ballot
            } else {
                return Ok(());
            }
        }
        (Sent::Append { .. } | Sent::Vote(_) | Sent::Snapshot(_) | Sent::Elected, _) => {
            return Err(GateError::Mismatch);
        }
    };
    if proven(*claimed) { Ok(()) } else { Err(GateError::Unproven { term: claimed.term }) }
}

/// Replaces a higher vote for this node with an even higher vote for no node. Another machine with this
/// node's key requested that vote. openraft would mistake it for its own candidacy, and never lead or
/// campaign again.
pub(crate) fn mask_own_vote(me: u64, sent: Sent, answer: &mut Answer) {
    let ours = match sent {
        Sent::Append { ballot, .. } | Sent::Vote(ballot) | Sent::Snapshot(ballot) => ballot,
        Sent::Elected => return,
    };
    let theirs = match answer {
        Answer::Append(AppendAnswer::Higher(ballot))
        | Answer::Vote { ballot, .. }
        | Answer::Snapshot { ballot } => ballot,
        Answer::Append(_) | Answer::Elected { .. } | Answer::Vouch { .. } | Answer::Image { .. } => return,
    };
    if theirs.node == me && *theirs > ours {
        *theirs = Ballot { term: theirs.term + 1, node: 0, committed: false };
    }
}

/// The name of a snapshot of the state at `index`; names sort by index and are never used twice.
pub(crate) fn snapshot_name(index: u64, nonce: u128) -> String {
    format!("{index:020}-{nonce:032x}")
}

/// Names become file names, so a peer may not choose them freely.
fn is_snapshot_name(index: u64, name: &str) -> bool {
    name.strip_prefix(&format!("{index:020}-"))
        .is_some_and(|nonce| nonce.len() == 32 && nonce.bytes().all(|byte| byte.is_ascii_hexdigit()))
}

fn check_sender(from: u64, claimed: u64) -> Result<(), GateError> {
    if from == claimed { Ok(()) } else { Err(GateError::Impostor { claimed, from }) }
}

fn leader(from: u64, elected: &impl Fn(Ballot) -> bool, ballot: Ballot) -> Result<(), GateError> {
    check_sender(from, ballot.node)?;
    if !ballot.committed {
        return Err(GateError::WrongVote { kind: "leader", other: "candidate" });
    }
    let unelected = GateError::Unelected { term: ballot.term, leader: ballot.node };
    if elected(ballot) { Ok(()) } else { Err(unelected) }
}

/// The limit is not relative to this node's own vote: repeated requests could then raise it without bound.
fn term(plausible: u64, term: u64) -> Result<(), GateError> {
    let leaps = term > plausible.saturating_add(TERM_JUMP_MAX) || term > TERM_MAX;
    if !leaps || !Rule::TermJump.holds() {
        Ok(())
    } else {
        Err(GateError::TermJump { term, believed: plausible })
    }
}

fn not_newer(ballot: Ballot, id: Option<&EntryId>) -> Result<(), GateError> {
    let fine = id.is_none_or(|id| (id.term, id.node) <= (ballot.term, ballot.node) && id.index <= INDEX_MAX);
    if fine { Ok(()) } else { Err(GateError::Disorder) }
}

fn sequence(ballot: Ballot, prev: Option<EntryId>, entries: &[LogEntry]) -> Result<(), GateError> {
    not_newer(ballot, prev.as_ref())?;
    let mut before = prev;
    for entry in entries {
        let next_index = before.map_or(0, |id| id.index + 1);
        let leader_goes_back = before.is_some_and(|id| (id.term, id.node) > (entry.id.term, entry.id.node));
        if entry.id.index != next_index || leader_goes_back {
            return Err(GateError::Disorder);
        }
        not_newer(ballot, Some(&entry.id))?;
        match &entry.payload {
            Payload::Blank => {}
            Payload::Command(bytes) if bytes.0.len() > COMMAND_FRAME_BYTES_MAX => {
                return Err(GateError::Command);
            }
            Payload::Command(_) => {}
            Payload::Members(list) => members(list)?,
        }
        before = Some(entry.id);
    }
    Ok(())
}

fn members(members: &Members) -> Result<(), GateError> {
    let voters_fit = |set: &BTreeSet<u64>| {
        !set.is_empty() && set.len() <= VOTERS_MAX && set.iter().all(|node| members.nodes.contains(node))
    };
    let fine = (1..=2).contains(&members.voters.len())
        && members.voters.iter().all(voters_fit)
        && members.nodes.len() <= NODES_MAX;
    if fine { Ok(()) } else { Err(GateError::Members) }
}

#[cfg(test)]
mod tests {
    use super::super::wire::{Bytes, SnapshotImage};
    use super::*;

    const OURS: Ballot = Ballot { term: 10, node: 1, committed: true };
    const BELIEVED: u64 = OURS.term;

    fn any(_: Ballot) -> bool {
        true
    }

    fn nobody(_: Ballot) -> bool {
        false
    }

    fn led_by(node: u64, term: u64) -> Ballot {
        Ballot { term, node, committed: true }
    }

    fn heartbeat(ballot: Ballot) -> Frame {
        Frame::Append { ballot, prev: None, entries: Vec::new(), commit: None }
    }

    fn entry(term: u64, index: u64) -> LogEntry {
        LogEntry { id: EntryId { term, node: 2, index }, payload: Payload::Blank }
    }

    fn entries(prev: Option<EntryId>, entries: Vec<LogEntry>) -> Frame {
        Frame::Append { ballot: led_by(2, 11), prev, entries, commit: None }
    }

    #[test]
    fn a_message_must_name_its_sender() {
        let impostor = Err(GateError::Impostor { claimed: 2, from: 3 });
        assert_eq!(request(3, BELIEVED, any, &heartbeat(led_by(2, 11))), impostor);
        let vote = Frame::Vote { ballot: Ballot { term: 11, node: 2, committed: false }, last: None };
        assert_eq!(request(3, BELIEVED, any, &vote), impostor);
        assert_eq!(request(2, BELIEVED, any, &vote), Ok(()));
        assert_eq!(request(2, BELIEVED, any, &heartbeat(led_by(2, 11))), Ok(()));
    }

    #[test]
    fn a_leader_needs_a_verified_certificate() {
        let claimed = led_by(2, 11);
        let refused = Err(GateError::Unelected { term: 11, leader: 2 });
        assert_eq!(request(2, BELIEVED, nobody, &heartbeat(claimed)), refused);
        assert_eq!(request(2, BELIEVED, |ballot| ballot == led_by(2, 10), &heartbeat(claimed)), refused);
        assert_eq!(request(2, BELIEVED, |ballot| ballot == claimed, &heartbeat(claimed)), Ok(()));
        let far = led_by(2, 10 + TERM_JUMP_MAX + 1);
        assert_eq!(request(2, BELIEVED, |ballot| ballot == far, &heartbeat(far)), Ok(()));
    }

    #[test]
    fn a_candidates_term_jumps_no_further_than_allowed() {
        let asked = |plausible, term| {
            let ballot = Ballot { term, node: 2, committed: false };
            request(2, plausible, nobody, &Frame::Vote { ballot, last: None })
        };
        let far = 10 + TERM_JUMP_MAX + 1;
        assert_eq!(asked(10, far - 1), Ok(()));
        assert_eq!(asked(10, far), Err(GateError::TermJump { term: far, believed: 10 }));
        assert!(asked(u64::MAX - 3, u64::MAX).is_err());
    }

    #[test]
    fn a_candidate_cannot_call_itself_elected() {
        let vote = Frame::Vote { ballot: led_by(2, 11), last: None };
        assert!(matches!(request(2, BELIEVED, any, &vote), Err(GateError::WrongVote { .. })));
        let append = heartbeat(Ballot { term: 11, node: 2, committed: false });
        assert!(matches!(request(2, BELIEVED, any, &append), Err(GateError::WrongVote { .. })));
    }

    #[test]
    fn entries_follow_each_other_and_are_no_newer_than_their_leader() {
        let prev = Some(EntryId { term: 9, node: 1, index: 4 });
        let good = vec![entry(9, 5), entry(11, 6)];
        assert_eq!(request(2, BELIEVED, any, &entries(prev, good)), Ok(()));
        for bad in [
            vec![entry(9, 6)],
            vec![entry(9, 5), entry(9, 7)],
            vec![entry(11, 5), entry(9, 6)],
            vec![entry(12, 5)],
            vec![entry(8, 5)],
        ] {
            assert_eq!(request(2, BELIEVED, any, &entries(prev, bad)), Err(GateError::Disorder));
        }
        let endless = Some(EntryId { term: 9, node: 1, index: u64::MAX });
        assert_eq!(request(2, BELIEVED, any, &entries(endless, vec![entry(9, 0)])), Err(GateError::Disorder));
    }

    #[test]
    fn oversized_commands_and_invalid_memberships_are_refused() {
        let with = |payload| {
            let one = LogEntry { id: EntryId { term: 9, node: 2, index: 0 }, payload };
            request(2, BELIEVED, any, &entries(None, vec![one]))
        };
        let long = Payload::Command(Bytes(vec![0; COMMAND_FRAME_BYTES_MAX + 1]));
        assert_eq!(with(long), Err(GateError::Command));
        let list = |voters, nodes| Payload::Members(Members { voters, nodes });
        assert_eq!(with(list(vec![], BTreeSet::new())), Err(GateError::Members));
        assert_eq!(with(list(vec![BTreeSet::new()], BTreeSet::new())), Err(GateError::Members));
        assert_eq!(with(list(vec![BTreeSet::from([1])], BTreeSet::from([2]))), Err(GateError::Members));
        assert_eq!(with(list(vec![BTreeSet::from([1])], BTreeSet::from([1, 2]))), Ok(()));
    }

    #[test]
    fn a_snapshot_is_no_newer_than_its_leader_and_named_after_its_index() {
        let named = |name: String, last, members_at| {
            let members = Members { voters: vec![BTreeSet::from([1])], nodes: BTreeSet::from([1]) };
            let image = SnapshotImage { last, members_at, members, state: Bytes(Vec::new()) };
            request(2, BELIEVED, any, &Frame::Snapshot { ballot: led_by(2, 11), name, image })
        };
        let with = |last, members_at| named(snapshot_name(7, 99), last, members_at);
        let at = |term, index| Some(EntryId { term, node: 2, index });
        assert_eq!(with(at(11, 7), at(9, 3)), Ok(()));
        assert_eq!(with(at(12, 7), at(9, 3)), Err(GateError::Disorder));
        assert_eq!(with(at(11, 7), at(11, 8)), Err(GateError::Disorder));
        assert_eq!(with(None, None), Err(GateError::Disorder));
        for name in ["", "../../etc/passwd", &snapshot_name(8, 99), &format!("{}/", snapshot_name(7, 99))] {
            assert_eq!(named(name.into(), at(11, 7), at(9, 3)), Err(GateError::Disorder), "{name}");
        }
    }

    const APPEND: Sent = Sent::Append { ballot: OURS, prev: None, last: None };

    #[test]
    fn a_higher_vote_in_an_answer_needs_a_certificate() {
        let higher = led_by(2, 12);
        let unproven = Err(GateError::Unproven { term: 12 });
        let append = Answer::Append(AppendAnswer::Higher(higher));
        assert_eq!(answer(APPEND, nobody, &append), unproven);
        assert_eq!(answer(APPEND, |ballot| ballot == higher, &append), Ok(()));
        let vote = Answer::Vote { ballot: higher, granted: false, last: None, grant: None };
        assert_eq!(answer(Sent::Vote(OURS), nobody, &vote), unproven);
        let snapshot = |ballot| answer(Sent::Snapshot(OURS), nobody, &Answer::Snapshot { ballot });
        assert_eq!(snapshot(higher), unproven);
        assert_eq!(snapshot(OURS), Ok(()));
        assert_eq!(answer(APPEND, nobody, &Answer::Append(AppendAnswer::Success)), Ok(()));
    }

    #[test]
    fn answers_that_claim_what_was_not_asked_are_refused() {
        let mismatch = Err(GateError::Mismatch);
        let lower = Answer::Append(AppendAnswer::Higher(led_by(2, 9)));
        assert_eq!(answer(APPEND, nobody, &lower), mismatch);
        let other = Answer::Vote { ballot: led_by(2, 12), granted: true, last: None, grant: None };
        assert_eq!(answer(Sent::Vote(OURS), nobody, &other), mismatch);
        assert_eq!(answer(APPEND, nobody, &other), mismatch);
        assert_eq!(answer(APPEND, nobody, &Answer::Append(AppendAnswer::Conflict)), mismatch);
        let at = |index| Some(EntryId { term: 9, node: 1, index });
        let sent = Sent::Append { ballot: OURS, prev: at(3), last: at(5) };
        let up_to = |index| answer(sent, nobody, &Answer::Append(AppendAnswer::UpTo(at(index))));
        assert_eq!([up_to(2), up_to(3), up_to(5), up_to(6)], [mismatch, Ok(()), Ok(()), mismatch]);
    }

    /// `cargo test --release -p stead-node --lib what_an_append_costs -- --nocapture` prints it.
    #[test]
    fn what_an_append_costs() {
        let table: std::collections::BTreeMap<_, ()> = (1..=4_u64).map(|n| ((11, n), ())).collect();
        let is_elected = |ballot: Ballot| table.contains_key(&(ballot.term, ballot.node));
        let prev = Some(EntryId { term: 9, node: 1, index: 4 });
        for (what, count) in [("a heartbeat", 0), ("an entry", 1), ("64 entries", 64)] {
            let frame = entries(prev, (0..count).map(|i| entry(11, 5 + i)).collect());
            let start = std::time::Instant::now();
            (0..10_000).for_each(|_| {
                assert!(request(2, BELIEVED, is_elected, core::hint::black_box(&frame)).is_ok())
            });
            println!("{what}: {:?}", start.elapsed() / 10_000);
        }
    }
}
