//! Samples of stored codes: refusal reasons, incident lines, and the errors inside them.

use std::net::IpAddr;

use stead_proto::command::{Command, PlanReason as PlanGround, Refusal};
use stead_proto::config::ChangeError;
use stead_proto::detect::Detector;
use stead_proto::id::NodeId;
use stead_proto::incident::{IncidentKind, Line};
use stead_proto::incident_text::{Cause, IncidentText};
use stead_proto::isolation::{AccusationError, EvidenceKind};
use stead_proto::limits::COMMAND_FRAME_BYTES_MAX;
use stead_proto::outside::HostKey;
use stead_proto::plan::PlanError;
use stead_proto::reason::Reason;
use stead_proto::report::NodeFault;
use stead_proto::sentences::{Lasted, Listed};

use crate::parts::{UNIX_MS, changes, name};
use crate::sample::{Samples, every};

fn text() -> String {
    "b".into()
}

pub(crate) fn reasons() -> [(&'static str, Reason); 95] {
    every!(Reason:
        NoSuchNode { node: NodeId(300) };
        NoSuchEndpoint { endpoint: name("www") };
        NoSuchOperator;
        NoSuchVersion { version: 70_000 };
        NoSuchRecipient { to: name("www") };
        SerialTooHigh;
        SiteUnsound { keys: Listed(vec![text(), text()]) };
        NoPlanYet { endpoint: name("www") };
        MayNotHold { node: text(), endpoint: name("www") };
        ProbationHolds { node: name("www") };
        NobodyToTell;
        DrillUnderWay { endpoint: name("www") };
        MovesAlready { endpoint: name("www") };
        NoDrill;
        NodeTaken { node: name("www") };
        NodeKeyUsed { node: name("www") };
        NodeKeyIsOperators;
        NoPublicKey { name: name("www") };
        NodeIdUsed { highest: NodeId(300) };
        NodeIdTooHigh { node: NodeId(300), next: 70_000 };
        TooManyNodes;
        TooManyAddresses { addresses: 300 };
        TooManyVoters;
        StillVotes { node: text() };
        OnProbation { node: name("www") };
        NotOnProbation { node: name("www") };
        ProbationAsLearner { node: name("www") };
        NothingToReadmit { node: name("www") };
        ReadmitOnProbation { node: name("www") };
        ReadmitAsLearner { node: name("www") };
        ProbationGoesOn { agree: 300, node: text(), needed: 300 };
        IsolatedMeanwhile { node: text() };
        OperatorNameTaken { name: name("www") };
        TooManyOperators;
        OperatorKeyIsNodes;
        OperatorKeyIsTickets;
        LastAdmin;
        InvitedAlready { name: name("www") };
        TicketTooLong;
        NoTicketKey;
        TooManyTickets;
        TicketGoesOn { agree: 300, needed: 300 };
        Certificate { why: AccusationError::Spread };
        CertificateIsolatesNobody;
        IsolatedAlready { node: text() };
        TooFewWithout { node: text() };
        FenceUnwarranted { node: text() };
        FenceTrusted { node: text() };
        FenceSpent { node: text() };
        FenceGivenUp { node: text() };
        FenceDone { node: text() };
        FenceTooEarly { node: text() };
        FenceByNobody { node: text() };
        FenceNoNews { node: text() };
        HostKeyKnown { node: text() };
        HostKeyUnseen { seen: 300, needed: 300 };
        DeliveryByStranger;
        DeliveryByIsolated { node: text() };
        PlanUnsound { why: PlanError::NoSeats };
        PlanSeats;
        PlanSlack;
        PlanMissing;
        PlanThere;
        RefreshMoves;
        NotSucceeded { signed: 300, voters: 300, needed: 300 };
        VotersUnsettled { why: ChangeError::NotTwo(3) };
        RemovalTooFewLeft { node: text() };
        RemovalBelowCharter { node: text() };
        RemovalTooEarly { node: text() };
        VoteUnwanted { node: text() };
        VoteWithoutDisk { node: text() };
        VoteTooEarly { node: text() };
        PairForbidden { node: text() };
        NoRecovery;
        RecoveryOfAnotherLog;
        RecoveryWithout { heir: text() };
        RecoveryNeedless;
        AddressUnseen { seen: 300, needed: 300 };
        TiebreakerUnwanted;
        NoSuchDatabase { database: name("main") };
        NoCopyThere { database: name("main"), node: text() };
        DatabaseChangeUnjustified { database: name("main") };
        NoSuchBackup { backup: name("main") };
        FirewallUntried;
        BaselineOutdated;
        BaselineFull;
        AbsenceTooLong;
        NotDue;
        NoSuchFiles { name: name("main") };
        NoRelease { node: text() };
        QuarantineUnjustified { node: text() };
        NotQuarantined { node: text() };
        NoSuchRelease { release: 70_000 };
        NoRehearsal;
        NoLateCopy { database: name("main") };
    )
}

pub(crate) fn remarks() -> [(&'static str, IncidentText); 157] {
    every!(IncidentText:
        TooLong;
        Moved { from: text(), to: text(), cause: Cause::TwoVoters };
        Serves { node: text() };
        Ordered { by: name("www"), to: text() };
        Vacant;
        EndpointRemoved;
        DrillBegun { by: name("www"), endpoint: name("www"), from: text(), to: text() };
        DrillBack { to: text() };
        DrillResult { text: text() };
        DrillInterrupted;
        VotesNow { node: text(), cause: Cause::TwoVoters };
        VotesNoMore { node: text(), cause: Cause::TwoVoters };
        MayGoOnAlone { node: text(), cause: Cause::TwoVoters };
        NobodyAlone { cause: Cause::TwoVoters };
        Recovered { by: name("www"), heir: text(), lost: text() };
        Admitted { by: name("www"), name: name("www"), node: NodeId(300), role: text() };
        AdmittedOnProbation { by: name("www"), name: name("www"), node: NodeId(300), then: text() };
        Invited { by: name("www"), name: name("www"), role: text() };
        RoleChanged { by: name("www"), node: name("www"), role: text(), before: text() };
        Removed { by: name("www"), name: name("www"), node: NodeId(300) };
        ProbationEnded { by: name("www"), node: name("www") };
        ProbationOver { node: text() };
        HostKeyAccepted { by: name("www"), key: HostKey([8; 32]), node: text() };
        OperatorMade { by: name("www"), name: name("www"), role: text() };
        OperatorChanged { by: name("www"), name: name("www"), role: text(), before: text() };
        OperatorDismissed { by: name("www"), name: name("www") };
        OrderRefused { why: Refusal::Because(Reason::NoDrill) };
        NoticesTried { by: name("www") };
        IsolatedByPeers { node: text() };
        IsolatedByOperator { by: name("www"), node: text(), reason: text() };
        Testifies { by: text(), grounds: Listed(vec![EvidenceKind::AtHome, EvidenceKind::Flooded { per_second: 300 }]) };
        FenceBegun { by: text(), node: text(), attempt: 7 };
        Fenced { by: text(), node: text() };
        FenceFailed { by: text(), output: text() };
        Demoted { node: text() };
        DemotionOver { node: text() };
        LeftIsolation { leader: text(), seconds: 70_000, node: text() };
        LeftOrder { leader: text(), seconds: 70_000, operator: name("www") };
        LeftStrangersOrder { leader: text(), seconds: 70_000 };
        LeftPlan { leader: text(), seconds: 70_000 };
        MayLeadAgain { node: text() };
        ReachedBySome { node: text() };
        Silent { node: text() };
        Back { node: text() };
        Unhealthy { reasons: Listed(vec![NodeFault::DiskFull, NodeFault::Stalled]) };
        HealthyAgain;
        ServiceFails { output: text() };
        ServiceWorks { service: name("www") };
        ServiceRemoved;
        NodeRemoved;
        NodeIsolated { node: text() };
        HostKeyDiffers { node: text(), key: HostKey([8; 32]), known: HostKey([8; 32]) };
        HostKeyAsKnown { node: text() };
        SshClosed { node: text(), port: 22 };
        SshOpen { node: text() };
        SshUnwatched;
        FloodHeld { node: text() };
        FloodUnheld { node: text() };
        FloodFound { by: Detector::Drip };
        FloodTarget { address: IpAddr::from([192, 0, 2, 7]) };
        FloodSender { program: text() };
        FloodProven { seconds: 70_000, sent: 70_000, peak: 7, escaped: 70_000 };
        FloodSuspected { seconds: 70_000, sent: 70_000, peak: 7, escaped: 70_000 };
        Flooded { node: text() };
        FloodedByMember { node: name("www") };
        Shielded { node: text() };
        FloodedUntil { seconds: 70_000, received: 70_000, peak: 7, queue_full: 70_000 };
        FloodOver;
        SensorsBlind { node: text(), blind: text() };
        SensorTampered { node: text(), what: text() };
        SensorsTampered { node: text(), what: text(), blind: text() };
        SensorsSee;
        Diverged { node: text() };
        Rebuilt { node: text() };
        AddressChanged { node: name("www"), address: [192, 0, 2, 10].into() };
        Copied { node: text(), address: [192, 0, 2, 10].into() };
        CopyGone { node: text() };
        ShownWrong { endpoint: name("www"), port: 443, shown: text() };
        RoutingFailed { host: text(), node: text(), why: text() };
        RoutingUnready { host: text(), node: text(), why: text() };
        RoutingWorks { host: text() };
        RoutingEnded;
        TiebreakerDecides { host: text() };
        CertificateProblem { node: text(), problem: text() };
        CertificateValid { node: text() };
        CertificateUnneeded;
        ForwarderFails { node: text(), why: text() };
        ForwarderUnreachable { node: text(), peer: text(), port: 7833 };
        ForwarderWorks { node: text() };
        ForwarderUnneeded;
        DatabaseAdopted { node: text() };
        DatabaseMoved { from: text(), to: text() };
        DatabaseResumed { node: text() };
        DatabaseForced { by: name("ann"), node: text() };
        DatabaseProblem { problem: text() };
        DatabaseAlone { node: text() };
        DatabaseDown { node: text() };
        DatabaseSafe { node: text() };
        DatabaseRemoved;
        DataProblem { node: text(), problem: text() };
        BackupWithoutServer;
        BackupWorks;
        BackupRemoved;
        FilesCopied;
        FilesRemoved;
        FirewallFails { node: text(), why: text() };
        FirewallRestored { node: text() };
        FirewallWorks;
        FileChanged { name: text(), kind: stead_proto::features::integrity::baseline::ChangeKind::Changed };
        FilesAdvice { node: text() };
        FilesAccepted { by: name("www") };
        FilesAsBefore;
        FilesUnwatched;
        LoginRefused { node: text(), user: text() };
        LoginWithoutShell { node: text(), user: text() };
        WrongKeyAccepted { node: text(), user: text() };
        LoginWorks;
        LoginUnchecked;
        PortOpen { node: text(), port: 300, program: text() };
        PortsAdvice { node: text() };
        PortsNamed;
        AbsenceBegun { by: name("www"), days: 300 };
        AbsenceEnded;
        RebuildBegun { name: name("www"), by: text() };
        RebuildDelayed { node: text(), why: text() };
        RebuildCreated { machine: text() };
        RebuildJoined { name: name("www") };
        RebuildWaits { node: text(), what: text() };
        RebuildDone { name: name("www") };
        RebuildUnneeded { name: name("www"), machine: text() };
        RebuildNeverJoined { machine: text() };
        RebuildCancelled { machine: text() };
        RebuildEnded;
        Locked { provider: text(), node: text() };
        Unlocked;
        RolloutFailed { node: text(), why: text() };
        ConfigurationFails { node: text(), why: text() };
        ConfigurationWorks;
        ErrorPage;
        PageProblem { node: text(), what: text() };
        PagesWork { node: text() };
        PagesUnchecked;
        ReleaseProblem { node: text(), what: text() };
        ReleaseSame { node: text() };
        ReleaseUnchecked;
        LeftEntry { leader: text(), what: text() };
        Quarantined { node: text() };
        QuarantineEnded { by: name("me"), node: text() };
        DatabaseSalvaged { from: text(), to: text() };
        MoveCalledOff { to: text(), why: text() };
        OlderReleaseEnded { node: text() };
        RehearsalPassed { node: text() };
        Unanswered;
        LateCopyDue { database: name("main"), primary: text(), node: text(), wait: Lasted(70_000), loss: Lasted(300) };
        LateCopyStopped { by: name("ann"), primary: text() };
        LateCopyUnneeded;
        LateCopyPromoted { from: text(), to: text(), loss: Lasted(300) };
    )
}

fn causes() -> [(&'static str, Cause); 21] {
    every!(Cause:
        Said { text: text() };
        Isolated { node: text() };
        Silent { node: text() };
        Removed { node: text() };
        Drained { node: text() };
        ServiceFailed { service: name("www"), node: text(), output: text() };
        LeaseEnded { node: text() };
        IsIsolated;
        VoteTaken;
        CaughtUp;
        Unreached;
        ThirdVoter;
        EndpointMoves;
        TwoVoters;
        TiebreakerChanged;
        DiskFull { node: text() };
        PageFailed { node: text(), what: text() };
        CalledOff { why: text() };
        Returned { node: text() };
        DatabaseFailed { database: name("a"), node: text() };
        HolderSuffices;
    )
}

fn change_errors() -> [(&'static str, ChangeError); 11] {
    every!(ChangeError:
        Index { index: 300, current: 400 };
        Unsettled { confirmed: 1, needed: 2 };
        PairMode(NodeId(300));
        PairNotLeft(NodeId(300));
        AlreadyVotes(NodeId(300));
        NoVoter(NodeId(300));
        LastVoter(NodeId(300));
        TooManyVoters;
        NotTwo(3);
        NotPaired;
        Tiebreaker;
    )
}

fn plan_errors() -> [(&'static str, PlanError); 5] {
    every!(PlanError:
        NoSeats;
        TooManySeats(300);
        SeatTwice(NodeId(300));
        Lease(70_000);
        Slack(NodeId(300), 70_000);
    )
}

fn disbeliefs() -> [(&'static str, AccusationError); 16] {
    every!(AccusationError:
        Key;
        Signature;
        TooLong { bytes: 300, bytes_max: 200 };
        Newer(2);
        Malformed;
        Witness(NodeId(300));
        Void(NodeId(300));
        Stranger(NodeId(300));
        Electorate { theirs: 1, ours: 300 };
        Grounds(NodeId(300));
        Mixed;
        Charter;
        Twice(NodeId(300));
        Spread;
        Witnesses { given: 1, needed: 2 };
        Budget(1);
    )
}

/// Meshes of version 1 store and compare these texts.
#[test]
fn the_first_words_stay_what_they_are() {
    let reasons = reasons().map(|(word, reason)| format!("{word}: {reason:#}"));
    let remarks = remarks().map(|(word, remark)| format!("{word}: {remark:#}"));
    let causes = causes().map(|(word, cause)| format!("{word}: {cause:#}"));
    insta::assert_snapshot!([reasons.join("\n"), remarks.join("\n"), causes.join("\n")].join("\n\n"));
}

pub(crate) fn add(samples: &mut Samples) {
    let limit = COMMAND_FRAME_BYTES_MAX;
    samples.add_all("reason::Reason", reasons(), limit);
    samples.add_all("remark::Remark", remarks(), limit);
    samples.add_all("remark::Cause", causes(), limit);
    samples.add_all("config::ChangeError", change_errors(), limit);
    samples.add_all("plan::PlanError", plan_errors(), limit);
    samples.add_all("tribunal::certificate::Disbelief", disbeliefs(), limit);
    samples.add("sentences::Listed<Unwell>", Listed(vec![NodeFault::DiskFull]), limit);

    // In their stored form: inside frames of the version that introduced them.
    let mut refuse = |word: String, reason| {
        samples.add(&format!("command::Refusal::Because {word}"), Refusal::Because(reason), limit);
    };
    reasons().into_iter().for_each(|(word, reason)| refuse(word.into(), reason));
    for (word, why) in change_errors() {
        refuse(format!("VotersUnsettled {word}"), Reason::VotersUnsettled { why });
    }
    for (word, why) in plan_errors() {
        refuse(format!("PlanUnsound {word}"), Reason::PlanUnsound { why });
    }
    for (word, why) in disbeliefs() {
        refuse(format!("Certificate {word}"), Reason::Certificate { why });
    }
    let line = |remark| Line { unix_ms: UNIX_MS, text: String::new(), remark: Some(remark) };
    for (word, remark) in remarks() {
        samples.add(&format!("incident::Line with {word}"), line(remark), limit);
    }
    for (word, cause) in causes() {
        samples.add(
            &format!("incident::Line because {word}"),
            line(IncidentText::NobodyAlone { cause }),
            limit,
        );
    }
    let (matter, text, remark) = (IncidentKind::Voters, String::new(), Some(IncidentText::SensorsSee));
    let note = Command::Note { matter, text, closes: true, unix_ms: UNIX_MS, remark };
    samples.add("command::Command::Note with a remark", note, limit);
    let (because, cause) = (String::new(), Some(Cause::TwoVoters));
    let ground = PlanGround::Witnessed { reports: Vec::new(), because, cause: cause.clone() };
    samples.add("command::Ground::Witnessed with a cause", ground, limit);
    let ([(_, change), ..], reason) = (changes(), String::new());
    let voters = Command::Voters { change, reports: Vec::new(), reason, unix_ms: UNIX_MS, cause };
    samples.add("command::Command::Voters with a cause", voters, limit);
}
