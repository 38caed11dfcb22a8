//! Why the mesh refuses something, as codes with fields: see [`crate::sentences`].
//!
//! Deliberately absent: refusals that had fields and no sentence from the beginning, such as
//! [`Refusal::Stale`].

use crate::codec::versions::MeshVersion;
use crate::config::ChangeError;
use crate::id::{Name, NodeId};
use crate::isolation::Disbelief;
use crate::plan::PlanError;
use crate::sentences::{Listed, has_codes, sentences};
use alloc::vec::Vec;
use alloc::{format, string::String};
use serde::{Deserialize, Serialize};

sentences! {
    /// Why a command changed nothing. A node is named as it was called at that time.
    pub enum Reason {
        // What an order or a command names and nobody knows: see `in_first_words`.
        NoSuchNode { node: NodeId } = "there is no node {node}";
        NoSuchEndpoint { endpoint: Name } = "there is no endpoint {endpoint}";
        NoSuchOperator = "there is no this operator"
            => "no operator has this key: `stead operator list` shows all";
        NoSuchVersion { version: u64 } = "there is no version {version} in the history";
        NoSuchRecipient { to: Name } = "there is no recipient {to}";

        // Orders, and the site.
        SerialTooHigh = "its serial number would leave no room for later orders";
        SiteUnsound { keys: Listed<String> } = "{keys}"
            => "the mesh cannot serve these settings: {keys}. The site was not changed. If this command accepts them, \
               the servers run an older release: upgrade them first";
        NoPlanYet { endpoint: Name } = "{endpoint} has no plan yet: try again in a moment"
            => "{endpoint} cannot be moved yet: the mesh has not chosen its successors. Try again in a few seconds";
        MayNotHold { node: String, endpoint: Name }
            = "{node} may not hold {endpoint} (drained, a witness, or not planned yet): undrain it or choose another"
            => "{node} cannot serve {endpoint}: it is drained, a witness, or was added a moment ago. Run `stead \
               undrain {node}`, or choose another node";
        ProbationHolds { node: Name } = "{node} is on probation: it holds nothing";
        NobodyToTell = "the site names nobody to be told: add [notify.NAME] to it, and apply it"
            => "the site names no recipients of notices: add a section [notify.NAME] to it and apply it";

        // Drills.
        DrillUnderWay { endpoint: Name }
            = "a drill of {endpoint} is under way: one at a time. If it was cut short, `stead move {endpoint} --to \
               NODE` ends it, and after 10 min it is in nobody's way"
            => "the drill of {endpoint} has not ended, and only one can run at a time. If it was interrupted, end it \
               with `stead move {endpoint} --to NODE`, or wait 10 minutes";
        MovesAlready { endpoint: Name } = "{endpoint} is being moved already: `stead why {endpoint}`";
        NoDrill = "no drill of it is under way";

        // Nodes that come.
        NodeTaken { node: Name } = "a node with the name or key of {node} is there already";
        NodeKeyUsed { node: Name }
            = "the key of {node} belonged to a node that was removed, and keys are never used twice: make a new one"
            => "the key of {node} belonged to a node that was removed, and such a key is never accepted again. Create \
               a new one for this node";
        NodeKeyIsOperators = "this is an operator's key: give the node one of its own";
        NoPublicKey { name: Name } = "the key of {name} is no public key: copy it again";
        NodeIdUsed { highest: NodeId } = "node ids are never used twice: take one above {highest}";
        NodeIdTooHigh { node: NodeId, next: u64 } = "{node} is far above all ids so far: take {next}";
        TooManyNodes = "32 nodes are the most";
        TooManyAddresses { addresses: usize } = "{addresses} addresses: name at most 8";
        TooManyVoters = "9 voters are the most: make it a learner, or another one first"
            => "the mesh has 9 voters, and more are not allowed. Make this node a learner, or make one of the voters \
               a learner first";

        // Nodes that go, come back, or get another role.
        StillVotes { node: String }
            = "{node} still votes: `stead remove` makes it a learner first and waits until it does not"
            => "{node} still votes and cannot be removed yet. `stead remove {node}` takes its vote first, and then \
               removes it";
        OnProbation { node: Name } = "{node} is on probation: `stead undrain {node}` ends it";
        NotOnProbation { node: Name } = "{node} is not on probation";
        ProbationAsLearner { node: Name } = "on probation {node} is a learner";
        NothingToReadmit { node: Name } = "{node} is not cut off: there is nothing to readmit"
            => "{node} is not isolated, so there is nothing to readmit";
        ReadmitOnProbation { node: Name } = "{node} comes back on probation, or not at all";
        ReadmitAsLearner { node: Name } = "{node} comes back under its name, as a learner";
        ProbationGoesOn { agree: usize, node: String, needed: usize }
            = "{agree} voters hear {node} and say that its probation is over, where it takes {needed}";
        IsolatedMeanwhile { node: String } = "{node} was cut off meanwhile";

        // Operators and tickets.
        OperatorNameTaken { name: Name } = "another operator is called {name}: choose another name";
        TooManyOperators = "32 operators are the most";
        OperatorKeyIsNodes = "this is the key of a node: give the person one of their own";
        OperatorKeyIsTickets = "this is the key of a ticket: give the person one of their own";
        LastAdmin = "nobody else is an admin, and one has to be: make another one first"
            => "this is the only admin, and a mesh needs one. Make somebody else an admin first";
        InvitedAlready { name: Name } = "there is a node {name} already: invite it under another name";
        TicketTooLong = "a ticket is good for 30 days at most";
        NoTicketKey = "this key cannot be a ticket's: make a new one";
        TooManyTickets = "32 operators and tickets are the most";
        TicketGoesOn { agree: usize, needed: usize }
            = "{agree} voters say that this ticket's time is over, where it takes {needed}";

        // Isolations and fences.
        Certificate { why: Disbelief } = "{why}";
        CertificateIsolatesNobody = "this certificate isolates nobody";
        IsolatedAlready { node: String } = "{node} is isolated already";
        TooFewWithout { node: String }
            = "without {node} too few voters are left to go on: admit another node first, or wait until the last \
               isolated one does not vote any more"
            => "{node} cannot be isolated now: too few voters would be left to decide anything. Add another node \
               first, or wait until the last isolated node has lost its vote";
        FenceUnwarranted { node: String } = "fencing {node}: no operator gave a warrant for it";
        FenceTrusted { node: String } = "fencing {node}: it is not cut off";
        FenceSpent { node: String } = "fencing {node}: the warrant allows no more nodes";
        FenceGivenUp { node: String } = "fencing {node}: enough have tried; it is left to an operator";
        FenceDone { node: String } = "fencing {node}: it is done";
        FenceTooEarly { node: String }
            = "fencing {node}: most voters do not say that they have cut it off, and that it is time";
        FenceByNobody { node: String } = "fencing {node}: nobody is left to do it";
        FenceNoNews { node: String } = "nothing new of the fencing of {node}";

        // What nodes see of one another.
        HostKeyKnown { node: String } = "the host key of {node} is known: an operator may change it";
        HostKeyUnseen { seen: usize, needed: usize } = "{seen} nodes saw this host key where it takes {needed}";
        DeliveryByStranger = "no node of this mesh signed that";
        DeliveryByIsolated { node: String } = "{node} is cut off";

        // Plans.
        PlanUnsound { why: PlanError } = "{why}";
        PlanSeats = "a plan seats each node once that may serve, and no other one";
        PlanSlack = "a gate that needs longer than 2500 ms is no gate";
        PlanMissing = "there is no plan yet to refresh or to succeed";
        PlanThere = "there is a plan already";
        RefreshMoves = "a refresh keeps the node that is first";
        NotSucceeded { signed: usize, voters: usize, needed: usize }
            = "{signed} of {voters} voters have signed that the holder was succeeded; it takes {needed}";

        // Changes of the voters.
        VotersUnsettled { why: ChangeError } = "{why}";
        RemovalTooFewLeft { node: String }
            = "{node} does not vote any more: too few of the others answer to go on without it";
        RemovalBelowCharter { node: String }
            = "{node} does not vote any more: the charter keeps at least as many voters as there are";
        RemovalTooEarly { node: String }
            = "{node} does not vote any more: no majority has missed it for as long as the charter asks";
        VoteUnwanted { node: String } = "{node} votes now: no operator gave it a vote";
        VoteWithoutDisk { node: String } = "{node} votes now: its disk takes no writes";
        VoteTooEarly { node: String }
            = "{node} votes now: it is not back and caught up in the eyes of a majority";
        PairForbidden { node: String } = "{node} may go on alone: the charter does not allow it";

        // Recoveries.
        NoRecovery = "this order is no recovery";
        RecoveryOfAnotherLog
            = "this recovery is of another log, or something was decided since: run `stead recover` again";
        RecoveryWithout { heir: String }
            = "{heir} cannot go on alone: it is given up, cut off, on probation or unknown";
        RecoveryNeedless
            = "most voters are still there, and they can decide this by themselves: `stead remove NODE`";

        AddressUnseen { seen: usize, needed: usize } = "{seen} nodes see it at this address, where it takes {needed}";

        // Two voters.
        TiebreakerUnwanted = "the site does not name this tiebreaker";
    }
}

impl Reason {
    /// What release 0.1.0 stored in its place.
    pub(crate) fn in_first_words(self) -> Refusal {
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

/// Why a command changed nothing. A mesh of version 1 stores these words: they never change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Refusal {
    /// Not readable by this version.
    #[error("unreadable command")]
    Unreadable,
    /// The signature does not hold.
    #[error("the signature does not hold")]
    Signature,
    /// Signed by nobody whom the mesh knows.
    #[error("this key belongs to no operator of this mesh")]
    UnknownOperator,
    /// The operator may not do that.
    #[error("this takes the role {needed}, and {name} is {has}: ask an operator with that role")]
    Role {
        /// Whose order it was.
        name: Name,
        /// The role that he has.
        has: String,
        /// The role that it takes.
        needed: String,
    },
    /// Already done, or older than an order that was.
    #[error("an order with this or a later serial number was carried out already: try again")]
    Replayed,
    /// Written against something that has changed since.
    #[error(
        "written against version {base}, but version {newest} is the newest: look at the difference and apply again"
    )]
    Stale {
        /// The version it was written against.
        base: u64,
        /// The version that there is.
        newest: u64,
    },
    /// The site cannot be served.
    #[error("{}", .0.join("; "))]
    Site(Vec<String>),
    /// Something it names is not there.
    #[error("there is no {0}")]
    Unknown(String),
    /// A rule forbids it.
    #[error("{0}")]
    Forbidden(String),
    /// Any other reason, from version 2 on. In a mesh of version 1 it is one of the three above.
    #[error(transparent)]
    Because(#[from] Reason),
}

impl Refusal {
    /// As a mesh of `version` stores it, and a reader of that version understands it.
    #[must_use]
    pub fn for_version(self, version: MeshVersion) -> Self {
        if has_codes(version) {
            return self;
        }
        if let Self::Because(reason) = self { reason.in_first_words() } else { self }
    }
}
