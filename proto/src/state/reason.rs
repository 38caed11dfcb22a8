//! Reasons for refusing a command, as codes with fields: see [`crate::sentences`].
//!
//! Refusals that were already structured in mesh version 1, such as [`Refusal::Stale`], are variants of
//! [`Refusal`].

use crate::codec::versions::MeshVersion;
use crate::config::ChangeError;
use crate::id::{Name, NodeId};
use crate::isolation::AccusationError;
use crate::plan::PlanError;
use crate::sentences::{Listed, has_codes, sentences};
use alloc::vec::Vec;
use alloc::{format, string::String};
use core::fmt;
use serde::{Deserialize, Serialize};

sentences! {
    /// Why a command was refused. Node names are those at the time of the refusal.
    pub enum Reason {
        // Unknown names. `into_first_wording` depends on their common prefix.
        NoSuchNode { node: NodeId } = "there is no node {node}";
        NoSuchEndpoint { endpoint: Name } = "there is no endpoint {endpoint}";
        NoSuchOperator = "there is no this operator"
            => "no operator has this key: `stead operator list` shows all";
        NoSuchVersion { version: u64 } = "there is no version {version} in the history"
            => "there is no version {version} in the history: `stead site history` lists the stored versions";
        NoSuchRecipient { to: Name } = "there is no recipient {to}";

        // Operator commands and the site.
        SerialTooHigh = "its serial number would leave no room for later orders"
            => "the serial number of this command is too high. It comes from the clock: check the time on \
               the machine that sent it";
        SiteUnsound { keys: Listed<String> } = "{keys}"
            => "the mesh cannot serve these settings: {keys}. The site was not changed. If this command accepts them, \
               the servers run an older release: upgrade them first";
        NoPlanYet { endpoint: Name } = "{endpoint} has no plan yet: try again in a moment"
            => "{endpoint} cannot be moved yet: the mesh has not chosen its successors. Try again in a few seconds";
        MayNotHold { node: String, endpoint: Name }
            = "{node} may not hold {endpoint} (drained, a witness, or not planned yet): undrain it or choose another"
            => "{node} cannot serve {endpoint}: it is drained, a witness, or was added a moment ago. Run `stead \
               undrain {node}`, or choose another node";
        ProbationHolds { node: Name } = "{node} is on probation: it holds nothing"
            => "{node} is on probation and serves nothing, so it does not need to be drained";
        NobodyToTell = "the site names nobody to be told: add [notify.NAME] to it, and apply it"
            => "the site has no recipients for notifications: add a section [notify.NAME] to it and \
                 apply it";

        // Drills.
        DrillUnderWay { endpoint: Name }
            = "a drill of {endpoint} is under way: one at a time. If it was cut short, `stead move {endpoint} --to \
               NODE` ends it, and after 10 min it is in nobody's way"
            => "the drill of {endpoint} has not ended, and only one can run at a time. If it was interrupted, end it \
               with `stead move {endpoint} --to NODE`, or wait 10 minutes";
        MovesAlready { endpoint: Name } = "{endpoint} is being moved already: `stead why {endpoint}`"
            => "{endpoint} is already being moved: `stead why {endpoint}` shows details";
        NoDrill = "no drill of it is under way"
            => "no drill of this endpoint is running";

        // Admission.
        NodeTaken { node: Name } = "a node with the name or key of {node} is there already"
            => "the mesh already has a node with the name or key of {node}: `stead nodes` lists all";
        NodeKeyUsed { node: Name }
            = "the key of {node} belonged to a node that was removed, and keys are never used twice: make a new one"
            => "the key of {node} belonged to a node that was removed, and such a key is never accepted again. Create \
               a new one for this node";
        NodeKeyIsOperators = "this is an operator's key: give the node one of its own"
            => "this key belongs to an operator. Create a separate key for the node";
        NoPublicKey { name: Name } = "the key of {name} is no public key: copy it again"
            => "the key of {name} is not a valid public key: copy it again";
        NodeIdUsed { highest: NodeId } = "node ids are never used twice: take one above {highest}"
            => "node IDs cannot be reused: the ID must be higher than {highest}";
        NodeIdTooHigh { node: NodeId, next: u64 } = "{node} is far above all ids so far: take {next}"
            => "the node ID {node} is too high: the next free ID is {next}";
        TooManyNodes = "32 nodes are the most"
            => "the mesh has 32 nodes, and more are not allowed. Remove a node first";
        TooManyAddresses { addresses: usize } = "{addresses} addresses: name at most 8"
            => "{addresses} addresses were given, but a node can have at most 8";
        TooManyVoters = "9 voters are the most: make it a learner, or another one first"
            => "the mesh has 9 voters, and more are not allowed. Make this node a learner, or make one of the voters \
               a learner first";

        // Removal, readmission and role changes.
        StillVotes { node: String }
            = "{node} still votes: `stead remove` makes it a learner first and waits until it does not"
            => "{node} still votes and cannot be removed yet. `stead remove {node}` takes its vote first, and then \
               removes it";
        OnProbation { node: Name } = "{node} is on probation: `stead undrain {node}` ends it"
            => "{node} is on probation, so its role cannot be changed. `stead undrain {node}` ends the \
               probation";
        NotOnProbation { node: Name } = "{node} is not on probation";
        ProbationAsLearner { node: Name } = "on probation {node} is a learner"
            => "{node} must be a learner while it is on probation";
        NothingToReadmit { node: Name } = "{node} is not cut off: there is nothing to readmit"
            => "{node} is not isolated, so there is nothing to readmit";
        ReadmitOnProbation { node: Name } = "{node} comes back on probation, or not at all"
            => "{node} can only be readmitted on probation";
        ReadmitAsLearner { node: Name } = "{node} comes back under its name, as a learner"
            => "{node} can only be readmitted under the same name and as a learner";
        ProbationGoesOn { agree: usize, node: String, needed: usize }
            = "{agree} voters hear {node} and say that its probation is over, where it takes {needed}"
            => "the probation of {node} cannot end yet: {needed} voters must reach it and confirm the \
               time, but only {agree} do";
        IsolatedMeanwhile { node: String } = "{node} was cut off meanwhile"
            => "the probation of {node} cannot end, because it has been isolated";

        // Operators and tickets.
        OperatorNameTaken { name: Name } = "another operator is called {name}: choose another name";
        TooManyOperators = "32 operators are the most"
            => "the mesh has 32 operators, and more are not allowed. Remove an operator first";
        OperatorKeyIsNodes = "this is the key of a node: give the person one of their own"
            => "this key belongs to a node. Create a separate key for the operator";
        OperatorKeyIsTickets = "this is the key of a ticket: give the person one of their own"
            => "this key belongs to a ticket. Create a separate key for the operator";
        LastAdmin = "nobody else is an admin, and one has to be: make another one first"
            => "this is the only admin, and a mesh needs one. Make another operator an admin first";
        InvitedAlready { name: Name } = "there is a node {name} already: invite it under another name"
            => "the mesh already has a node {name}: choose another name";
        TicketTooLong = "a ticket is good for 30 days at most"
            => "a ticket can be valid for at most 30 days";
        NoTicketKey = "this key cannot be a ticket's: make a new one"
            => "the key of this ticket is invalid or already in use: create a new ticket";
        TooManyTickets = "32 operators and tickets are the most"
            => "the mesh has 32 operators and tickets, and more are not allowed. Remove an operator, or \
               wait until a ticket expires";
        TicketGoesOn { agree: usize, needed: usize }
            = "{agree} voters say that this ticket's time is over, where it takes {needed}"
            => "this ticket has not expired yet: {needed} voters must confirm the time, but only {agree} do";

        // Isolations and fences.
        Certificate { why: AccusationError } = "{why}";
        CertificateIsolatesNobody = "this certificate isolates nobody"
            => "this certificate does not call for an isolation";
        IsolatedAlready { node: String } = "{node} is isolated already";
        TooFewWithout { node: String }
            = "without {node} too few voters are left to go on: admit another node first, or wait until the last \
               isolated one does not vote any more"
            => "{node} cannot be isolated now: too few voters would be left to decide anything. Add another node \
               first, or wait until the last isolated node has lost its vote";
        FenceUnwarranted { node: String } = "fencing {node}: no operator gave a warrant for it"
            => "cannot fence {node}: the site has no section [fence]";
        FenceTrusted { node: String } = "fencing {node}: it is not cut off"
            => "cannot fence {node}: it is not isolated";
        FenceSpent { node: String } = "fencing {node}: the warrant allows no more nodes"
            => "cannot fence {node}: the limit `nodes` under [fence] is reached";
        FenceGivenUp { node: String } = "fencing {node}: enough have tried; it is left to an operator"
            => "cannot fence {node}: no attempts are left. Switch the server off yourself";
        FenceDone { node: String } = "fencing {node}: it is done"
            => "{node} is already fenced";
        FenceTooEarly { node: String }
            = "fencing {node}: most voters do not say that they have cut it off, and that it is time"
            => "cannot fence {node}: no majority of voters confirms that it is isolated and that an \
               attempt is allowed now";
        FenceByNobody { node: String } = "fencing {node}: nobody is left to do it"
            => "cannot fence {node}: no voter is left that may do it";
        FenceNoNews { node: String } = "nothing new of the fencing of {node}"
            => "the report has no new result of fencing {node}";

        // Host keys and deliveries.
        HostKeyKnown { node: String } = "the host key of {node} is known: an operator may change it"
            => "the SSH host key of {node} is already recorded, and only an operator can change it";
        HostKeyUnseen { seen: usize, needed: usize } = "{seen} nodes saw this host key where it takes {needed}"
            => "{needed} nodes must confirm this SSH host key, but only {seen} do";
        DeliveryByStranger = "no node of this mesh signed that"
            => "the delivery record is not signed by a node of this mesh";
        DeliveryByIsolated { node: String } = "{node} is cut off"
            => "the delivery record is signed by {node}, which is isolated";

        // Plans.
        PlanUnsound { why: PlanError } = "{why}";
        PlanSeats = "a plan seats each node once that may serve, and no other one"
            => "a plan must list exactly the nodes that may serve, each once";
        PlanSlack = "a gate that needs longer than 2500 ms is no gate"
            => "a plan cannot allow a gate more than 2500 ms to close";
        PlanMissing = "there is no plan yet to refresh or to succeed"
            => "the endpoint has no plan to replace";
        PlanThere = "there is a plan already"
            => "the endpoint already has a plan";
        RefreshMoves = "a refresh keeps the node that is first"
            => "refreshing a plan must not change the holder";
        NotSucceeded { signed: usize, voters: usize, needed: usize }
            = "{signed} of {voters} voters have signed that the holder was succeeded; it takes {needed}"
            => "only {signed} of {voters} voters confirm the takeover, but {needed} are needed";

        // Voter changes.
        VotersUnsettled { why: ChangeError } = "{why}";
        RemovalTooFewLeft { node: String }
            = "{node} does not vote any more: too few of the others answer to go on without it"
            => "{node} keeps its vote: too few other voters answer to form a majority without it";
        RemovalBelowCharter { node: String }
            = "{node} does not vote any more: the charter keeps at least as many voters as there are"
            => "{node} keeps its vote: `voters_min` under [charter] does not allow fewer voters";
        RemovalTooEarly { node: String }
            = "{node} does not vote any more: no majority has missed it for as long as the charter asks"
            => "{node} keeps its vote: it has not been unreachable for a majority as long as \
               `demote_after` under [charter] requires";
        VoteUnwanted { node: String } = "{node} votes now: no operator gave it a vote"
            => "{node} cannot vote: it has no voting role, or is isolated";
        VoteWithoutDisk { node: String } = "{node} votes now: its disk takes no writes"
            => "{node} cannot vote: it cannot write to its disk";
        VoteTooEarly { node: String }
            = "{node} votes now: it is not back and caught up in the eyes of a majority"
            => "{node} cannot vote yet: it must catch up with the log and be reachable by a majority";
        PairForbidden { node: String } = "{node} may go on alone: the charter does not allow it"
            => "{node} may not serve alone: `pair` under [charter] is off";

        // Recoveries.
        NoRecovery = "this order is no recovery"
            => "this command is not a recovery";
        RecoveryOfAnotherLog
            = "this recovery is of another log, or something was decided since: run `stead recover` again"
            => "this recovery was signed for another log, or the log has changed since: run `stead \
               recover` again";
        RecoveryWithout { heir: String }
            = "{heir} cannot go on alone: it is given up, cut off, on probation or unknown"
            => "the mesh cannot be recovered from {heir}: it is listed as lost, isolated, on probation or \
               unknown";
        RecoveryNeedless
            = "most voters are still there, and they can decide this by themselves: `stead remove NODE`"
            => "no recovery is needed, because a majority of voters remains. Remove each lost server with \
               `stead remove NODE`";

        AddressUnseen { seen: usize, needed: usize } = "{seen} nodes see it at this address, where it takes {needed}"
            => "{needed} nodes must confirm the new address, but only {seen} do";

        // Two voters.
        TiebreakerUnwanted = "the site does not name this tiebreaker";

        // Databases.
        NoSuchDatabase { database: Name } = "the mesh has not adopted a database {database}: `stead status` lists all";
        NoCopyThere { database: Name, node: String } = "{node} keeps no copy of {database}: add it to `on` in site.toml";
        DatabaseChangeUnjustified { database: Name } = "the reports do not justify this change of database {database}";

        // Backups.
        NoSuchBackup { backup: Name } = "the site has no backup {backup}: `stead backup list` shows all";

        // Firewall and baselines.
        FirewallUntried = "these firewall rules are not on trial, perhaps because another operator is trying others: run the command again";
        BaselineOutdated = "the report does not fit the current baseline";
        BaselineFull = "there are too many files to remember: add directories to `ignore` under [integrity]";

        // Absences.
        AbsenceTooLong = "an absence lasts 90 days at most";
        NotDue = "the servers' reports do not justify this step";

        // Files.
        NoSuchFiles { name: Name } = "the site shares no directory or SQLite database {name}: `stead status` shows all";

        // Releases.
        NoRelease { node: String } = "the site has no [release], or {node} is not one of its servers";

        // Quarantines.
        QuarantineUnjustified { node: String } = "nothing justifies a quarantine of {node}";
        NotQuarantined { node: String } = "{node} is not in quarantine";

        // Kept releases, and rehearsals.
        NoSuchRelease { release: u64 } = "release {release} is no longer kept: `stead sync --list` shows those that are";
        NoRehearsal = "the site has no `rehearse = true` under [release]";

        // Late copies.
        NoLateCopy { database: Name }
            = "no late copy of {database} is about to take over. To forbid that for good, write `promote_late_copy = false` in its section";
    }
}

impl Reason {
    /// The refusal that release 0.1.0 stored for this reason.
    pub(crate) fn into_first_wording(self) -> Refusal {
        let words = format!("{self:#}");
        match (self, words.strip_prefix("there is no ")) {
            (Self::SiteUnsound { keys }, _) => Refusal::Site(keys.0),
            (
                Self::NoSuchNode { .. }
                | Self::NoSuchEndpoint { .. }
                | Self::NoSuchOperator
                | Self::NoSuchVersion { .. }
                | Self::NoSuchRecipient { .. },
                Some(what),
            ) => Refusal::Unknown(what.into()),
            _ => Refusal::Forbidden(words),
        }
    }
}

/// Why a command was refused. `{:#}` prints the first wording, which mesh version 1 stores and which never changes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Refusal {
    /// Not readable in this mesh version.
    Unreadable,
    /// The signature is invalid.
    Signature,
    UnknownOperator,
    /// The operator's role is too low.
    Role {
        name: Name,
        has: String,
        needed: String,
    },
    /// Already applied, or older than an applied order.
    Replayed,
    /// Based on a version that has been replaced since.
    Stale {
        base: u64,
        newest: u64,
    },
    /// The site is invalid.
    Site(Vec<String>),
    /// The command names something that does not exist.
    Unknown(String),
    /// A rule forbids it.
    Forbidden(String),
    /// Any other reason, from version 2 on. Mesh version 1 stores it as one of the three above.
    Because(Reason),
}

impl fmt::Display for Refusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let first = f.alternate();
        match self {
            Self::Unreadable => f.write_str("unreadable command"),
            Self::Signature if first => f.write_str("the signature does not hold"),
            Self::Signature => f.write_str("the signature is invalid"),
            Self::UnknownOperator => f.write_str("this key belongs to no operator of this mesh"),
            Self::Role { name, has, needed } => {
                let verb = if first { "takes" } else { "needs" };
                write!(
                    f,
                    "this {verb} the role {needed}, and {name} is {has}: ask an operator with that role"
                )
            }
            Self::Replayed if first => {
                f.write_str("an order with this or a later serial number was carried out already: try again")
            }
            Self::Replayed => {
                f.write_str("this command or a later one of the same operator was already applied: try again")
            }
            Self::Stale { base, newest } => write!(
                f,
                "written against version {base}, but version {newest} is the newest: look at the difference \
                 and apply again"
            ),
            Self::Site(problems) => f.write_str(&problems.join("; ")),
            Self::Unknown(what) => write!(f, "there is no {what}"),
            Self::Forbidden(text) => f.write_str(text),
            Self::Because(reason) => reason.fmt(f),
        }
    }
}

impl core::error::Error for Refusal {}

impl From<Reason> for Refusal {
    fn from(reason: Reason) -> Self {
        Self::Because(reason)
    }
}

impl Refusal {
    /// The form that a mesh of `version` stores and its clients can read.
    #[must_use]
    pub fn for_version(self, version: MeshVersion) -> Self {
        if has_codes(version) {
            return self;
        }
        if let Self::Because(reason) = self { reason.into_first_wording() } else { self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::incident_text::IncidentText;
    use crate::sentences::stored;

    #[test]
    fn mesh_version_1_stores_refusals_in_their_first_wording() {
        let role =
            Refusal::Role { name: "ann".parse().unwrap(), has: "viewer".into(), needed: "admin".into() };
        for (why, text) in [
            (Refusal::Signature, "the signature does not hold"),
            (role, "this takes the role admin, and ann is viewer: ask an operator with that role"),
            (
                Refusal::Replayed,
                "an order with this or a later serial number was carried out already: try again",
            ),
            (Reason::NoDrill.into(), "no drill of it is under way"),
        ] {
            assert_eq!(stored(MeshVersion(1), IncidentText::OrderRefused { why }).0, text);
        }
    }
}
