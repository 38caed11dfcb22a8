//! Incident lines, as codes with fields: see [`crate::sentences`].
//!
//! Text from outside stays text, such as an operator's reason or the output of a command.

use crate::detect::Detector;
use crate::features::integrity::baseline::ChangeKind;
use crate::id::{Name, NodeId};
use crate::isolation::EvidenceKind;
use crate::outside::HostKey;
use crate::reason::Refusal;
use crate::report::NodeFault;
use crate::sentences::{Lasted, Listed, sentences};
use crate::text::bounded_text;
use alloc::string::String;
use core::net::IpAddr;

sentences! {
    /// One line of an incident. Node names are those at the time of the event.
    pub enum IncidentText {
        /// Replaces a line longer than [`crate::limits::INCIDENT_TEXT_BYTES_MAX`].
        TooLong = "this line was too long to be kept";

        // Endpoints.
        Moved { from: String, to: String, cause: Cause } = "from {from} to {to}: {cause}"
            => "moved from {from} to {to}: {cause}";
        Serves { node: String } = "{node} serves it"
            => "{node} serves the endpoint";
        Ordered { by: Name, to: String } = "{by} ordered it to {to}"
            => "{by} requested a move to {to}";
        Vacant = "no node serves it"
            => "no server serves the endpoint, so visitors cannot reach it. See `stead status`";
        EndpointRemoved = "the endpoint was removed";
        DrillBegun { by: Name, endpoint: Name, from: String, to: String }
            = "{by} has it moved from {from} to {to}, to see that it can be. If nobody moves it back: `stead move \
               {endpoint} --to {from}`"
            => "{by} started a drill that moves {endpoint} from {from} to {to}. If it does not move back, \
               run `stead move {endpoint} --to {from}`";
        DrillBack { to: String } = "back to {to}"
            => "moving back to {to}";
        DrillResult { text: String } = "{text}";
        DrillInterrupted = "it was interrupted, and nobody came back to it"
            => "the drill was interrupted and never finished";

        // Voters.
        VotesNow { node: String, cause: Cause } = "{node} votes now: {cause}";
        VotesNoMore { node: String, cause: Cause } = "{node} does not vote any more: {cause}";
        MayGoOnAlone { node: String, cause: Cause } = "{node} may go on alone: {cause}"
            => "{node} may keep serving if the other voter fails: {cause}";
        NobodyAlone { cause: Cause } = "nobody may go on alone any more: {cause}"
            => "two-voter mode ended, and serving needs a majority again: {cause}";
        Recovered { by: Name, heir: String, lost: String }
            = "most voters were lost: by the word of {by} the mesh goes on with what {heir} has, and without {lost}"
            => "most voters were lost: {by} recovered the mesh from the data on {heir}, and removed {lost}";

        // The roster.
        Admitted { by: Name, name: Name, node: NodeId, role: String } = "{by} admitted {name} as {node}, a {role}"
            => "{by} admitted {name} ({node}) as a {role}";
        AdmittedOnProbation { by: Name, name: Name, node: NodeId, then: String }
            = "{by} admitted {name} as {node}, on probation, then a {then}"
            => "{by} admitted {name} ({node}) on probation; afterwards it becomes a {then}";
        Invited { by: Name, name: Name, role: String } = "{by} invited {name} as a {role}";
        RoleChanged { by: Name, node: Name, role: String, before: String }
            = "{by} made {node} a {role} ({before} before)"
            => "{by} changed the role of {node} from {before} to {role}";
        Removed { by: Name, name: Name, node: NodeId } = "{by} removed {name} ({node})";
        ProbationEnded { by: Name, node: Name } = "{by} ended the probation of {node}";
        ProbationOver { node: String } = "the probation of {node} is over";
        HostKeyAccepted { by: Name, key: HostKey, node: String } = "{by} accepted {key} as the host key of {node}";
        OperatorMade { by: Name, name: Name, role: String } = "{by} made {name} an operator: {role}"
            => "{by} added the operator {name} with the role {role}";
        OperatorChanged { by: Name, name: Name, role: String, before: String }
            = "{by} made {name} {role} ({before} before)"
            => "{by} changed the role of the operator {name} from {before} to {role}";
        OperatorDismissed { by: Name, name: Name } = "{by} dismissed the operator {name}"
            => "{by} removed the operator {name}";
        OrderRefused { why: Refusal } = "{why}";
        NoticesTried { by: Name } = "{by} wants to see that notices arrive"
            => "{by} sent this test notification. No action is needed";

        // Isolations and fences.
        IsolatedByPeers { node: String } = "{node} was cut off by its peers"
            => "{node} was isolated by its peers and can no longer serve or vote. `stead cases` shows why";
        IsolatedByOperator { by: Name, node: String, reason: String } = "{by} cut {node} off: {reason}"
            => "{by} isolated {node}: {reason}";
        Testifies { by: String, grounds: Listed<EvidenceKind> } = "{by} testifies: {grounds}"
            => "evidence from {by}: {grounds}";
        FenceBegun { by: String, node: String, attempt: u32 }
            = "{by} runs the fence command against {node} (attempt {attempt})";
        Fenced { by: String, node: String } = "the fence command of {by} ended well: {node} is fenced"
            => "the fence command of {by} succeeded: {node} is fenced";
        FenceFailed { by: String, output: String } = "the fence command of {by} failed: {output}";
        Demoted { node: String }
            = "{node} may not lead for now, nor serve while others can: enough of its peers ask for it"
            => "{node} was demoted by its peers: for now it may not lead, and serves only if no other \
               server can. `stead cases` shows why";
        DemotionOver { node: String } = "{node} may lead and serve again";

        // Stalled leaders.
        LeftIsolation { leader: String, seconds: u64, node: String }
            = "{leader} led, and left undone for {seconds} s: the isolation of {node}; the others elected another \
               leader"
            => "leader {leader} did not commit the isolation of {node} for {seconds} s; the others \
               elected another leader";
        LeftOrder { leader: String, seconds: u64, operator: Name }
            = "{leader} led, and left undone for {seconds} s: an order of {operator}; the others elected another \
               leader"
            => "leader {leader} did not commit a command of {operator} for {seconds} s; the others \
               elected another leader";
        LeftStrangersOrder { leader: String, seconds: u64 }
            = "{leader} led, and left undone for {seconds} s: an order; the others elected another leader"
            => "leader {leader} did not commit an operator command for {seconds} s; the others elected \
               another leader";
        LeftPlan { leader: String, seconds: u64 }
            = "{leader} led, and left undone for {seconds} s: a plan that lasts; the others elected another leader"
            => "leader {leader} did not commit a stable failover plan for {seconds} s; the others elected \
               another leader";
        MayLeadAgain { node: String } = "{node} may lead again";

        // Nodes and services.
        ReachedBySome { node: String } = "{node} is reached by some of the others, not by most"
            => "most other servers cannot reach {node}, but some can. Check the network between them";
        Silent { node: String } = "{node} is silent: no other node reaches it"
            => "no other server can reach {node}. Check that it is up and that its agent runs";
        Back { node: String } = "{node} is back"
            => "{node} is reachable again";
        Unhealthy { reasons: Listed<NodeFault> } = "{reasons}";
        HealthyAgain = "well again"
            => "the node is healthy again";
        ServiceFails { output: String } = "{output}";
        ServiceWorks { service: Name } = "{service} works again";
        ServiceRemoved = "the service was removed";
        NodeRemoved = "the node was removed";
        NodeIsolated { node: String } = "{node} was cut off: what it says does not count any more"
            => "{node} was isolated, so its reports are ignored from now on";

        // SSH servers.
        HostKeyDiffers { node: String, key: HostKey, known: HostKey }
            = "the SSH host key of {node} is {key}, and was {known}: if you changed it, `stead accept {node}`; if \
               not, somebody else has that server, or answers for it on its network: see for yourself, and `stead \
               isolate {node}` if he has"
            => "the SSH host key of {node} changed from {known} to {key}. If you changed it, run `stead \
               accept {node}`. If not, the server may be compromised, or another host answers at its \
               address. Check it, and if it is compromised run `stead isolate {node}`";
        HostKeyAsKnown { node: String } = "{node} has the host key that the mesh knows"
            => "{node} has the expected SSH host key";
        SshClosed { node: String, port: u16 }
            = "port {port} of {node} lets nobody in any more, and its agent is well: if you did not close it, \
               somebody locks you out, and the way in is your provider's console; if you did, let the other servers \
               in, or set `ssh_port = 0` under [watch]"
            => "most other servers can no longer connect to SSH port {port} of {node}, but its agent \
               runs. If you closed the port, open it for them, or set `ssh_port = 0` under [watch]. If \
               not, an attacker may have locked you out: log in through your provider's console";
        SshOpen { node: String } = "the SSH server of {node} answers again";
        SshUnwatched = "nobody looks any more: the site says `ssh_port = 0`"
            => "SSH is no longer checked: the site sets `ssh_port = 0`";

        // Floods and sensors.
        FloodHeld { node: String }
            = "{node} opens more connections than its limit: its kernel holds it down to the limit"
            => "{node} opens more connections than its SYN limit allows; its kernel drops the excess. See \
               `stead syn`";
        FloodUnheld { node: String }
            = "{node} opens more connections than its limit: no limit in its kernel can hold it: see `stead doctor`"
            => "{node} opens more connections than its SYN limit allows, and its kernel cannot enforce \
               the limit. See `stead doctor`";
        FloodFound { by: Detector } = "{by}";
        FloodTarget { address: IpAddr } = "it goes to {address}"
            => "target of the flood: {address}";
        FloodSender { program: String } = "a program with a raw or packet socket open meanwhile: {program}"
            => "possible sender, with a raw or packet socket open during the flood: {program}";
        FloodProven { seconds: u64, sent: u64, peak: u32, escaped: u64 }
            = "over after {seconds} s (proven): {sent} SYNs, at most {peak} a second; {escaped} left the host";
        FloodSuspected { seconds: u64, sent: u64, peak: u32, escaped: u64 }
            = "over after {seconds} s (suspected, not proven): {sent} SYNs, at most {peak} a second; {escaped} left \
               the host";
        Flooded { node: String } = "{node} is flooded with SYNs from outside; it defends itself, and is not at fault"
            => "{node} receives a SYN flood from outside. It is the target, not the sender. See `stead syn`";
        FloodedByMember { node: Name } = "much of it comes from the address of {node}, unless somebody forges that"
            => "much of the flood comes from the address of {node}, but source addresses can be forged";
        Shielded { node: String } = "a SYN proxy stands in front of the endpoints of {node}"
            => "a SYN proxy protects the endpoints of {node}";
        FloodedUntil { seconds: u64, received: u64, peak: u32, queue_full: u64 }
            = "over after {seconds} s: {received} SYNs, at most {peak} a second; {queue_full} of them met a full queue"
            => "over after {seconds} s: {received} SYNs, at most {peak} a second; {queue_full} arrived \
               while the queue was full";
        FloodOver = "over" => "the flood is over";
        SensorsBlind { node: String, blind: String }
            = "{node}: a sensor was lost; blind for now: {blind}; see `stead doctor`"
            => "{node}: a sensor failed; flood detectors without input: {blind}. See `stead doctor`";
        SensorTampered { node: String, what: String } = "{node}: {what}; see `stead doctor`";
        SensorsTampered { node: String, what: String, blind: String }
            = "{node}: {what}; blind for now: {blind}; see `stead doctor`"
            => "{node}: {what}; flood detectors without input: {blind}. See `stead doctor`";
        SensorsSee = "its sensors see again"
            => "the sensors work again";

        // Diverged state.
        Diverged { node: String } = "{node} came to another state than most of the others, and takes theirs"
            => "the replicated state on {node} differs from the majority's, and is replaced with theirs \
               automatically";
        Rebuilt { node: String } = "{node} has the same state as the others again";

        // Addresses and keys.
        AddressChanged { node: Name, address: IpAddr } = "{node} has moved: its address is {address} now"
            => "the address of {node} changed to {address}";
        Copied { node: String, address: IpAddr }
            = "the server at {address} has the key and the data of {node}, and takes no part. If it is a copy, switch it off, or \
               delete its data and join it under a name of its own"
            => "the server at {address} has the key and the data of {node}, and is kept out of the mesh. \
               If it is a copy, switch it off, or delete its data and join it under a new name";
        CopyGone { node: String } = "nobody but {node} uses its key any more"
            => "no other server uses the key of {node} any more";

        // Checks of public ports.
        ShownWrong { endpoint: Name, port: u16, shown: String } = "visitors of {endpoint} at port {port}: {shown}";

        // Routing by a DNS service or a provider.
        RoutingFailed { host: String, node: String, why: String }
            = "{node} serves the endpoint, but new visitors of {host} do not reach it: {why}"
            => "{node} serves the endpoint, but cannot make sure that new visitors of {host} reach it: {why}";
        RoutingUnready { host: String, node: String, why: String }
            = "{node} could not take over {host} now: {why}";
        RoutingWorks { host: String } = "new visitors of {host} reach its server, and the other servers could take over";
        RoutingEnded = "no DNS service or provider routes visitors to the endpoint any more";

        // Two voters.
        TiebreakerDecides { host: String } = "if the two voters lose contact, the DNS record of {host} decides which one serves";

        // TLS certificates.
        CertificateProblem { node: String, problem: String } = "{node} {problem}";
        CertificateValid { node: String } = "{node} has a valid certificate";
        CertificateUnneeded = "the server no longer needs the certificate";

        // Forwarding.
        ForwarderFails { node: String, why: String } = "the forwarder on {node} does not work: {why}";
        ForwarderUnreachable { node: String, peer: String, port: u64 }
            = "{node} cannot forward visitors to {peer}: open UDP port {port} between them";
        ForwarderWorks { node: String } = "{node} forwards visitors again";
        ForwarderUnneeded = "the server no longer needs a forwarder";

        // Databases.
        DatabaseAdopted { node: String } = "the database on {node} was adopted";
        DatabaseMoved { from: String, to: String } = "{to} took over from {from}, with every acknowledged commit";
        DatabaseResumed { node: String } = "the database has restarted on {node}, which remains the primary";
        DatabaseForced { by: Name, node: String } = "{by} made {node} the primary, and accepted the loss of commits";
        DatabaseProblem { problem: String } = "{problem}";
        DatabaseAlone { node: String } = "{node} is the primary, and no copy could take over now";
        DatabaseDown { node: String }
            = "the primary {node} does not serve, and no copy can take over without a loss. See `stead status`";
        DatabaseSafe { node: String } = "{node} is the primary, and a copy has every commit";
        DatabaseRemoved = "the database is no longer part of the site";

        // Backups and directories.
        DataProblem { node: String, problem: String } = "{node} {problem}";
        BackupWithoutServer = "no server that makes this backup is in service. Repair one, or add another to `to` in site.toml";
        BackupWorks = "the backup works again";
        BackupRemoved = "the backup is no longer part of the site";
        FilesCopied = "each server has the files of all others";
        FilesRemoved = "the directory is no longer part of the site";

        // Firewall and system files.
        FirewallFails { node: String, why: String } = "{node} cannot apply its firewall rules, so its ports may be open: {why}";
        FirewallRestored { node: String }
            = "a program changed or deleted the firewall rules of {node}, and stead restored them. If you did not reload \
               nftables there, run `stead inspect {node}`";
        FirewallWorks = "the firewall is as the site describes it";
        FileChanged { name: String, kind: ChangeKind } = "{name} {kind}";
        FilesAdvice { node: String }
            = "`stead inspect {node}` shows all changes. If they are yours, run `stead accept {node}`. If not, the server is \
               compromised: run `stead isolate {node}`";
        FilesAccepted { by: Name } = "{by} accepted the changes";
        FilesAsBefore = "the changes are gone. If they were not yours, the server may still be compromised";
        FilesUnwatched = "system files are no longer checked: the site sets `enabled = false` under [integrity]";

        // Access checks.
        LoginRefused { node: String, user: String }
            = "{node} refuses the other servers' keys for {user}, so you may be locked out too. Try to log in. If you can, run \
               `stead deploy` again to install those keys. If not, see `stead inspect {node}`";
        LoginWithoutShell { node: String, user: String }
            = "the other servers get no shell as {user} on {node}, so you may be locked out too. Try to log in, and see \
               `stead inspect {node}`";
        WrongKeyAccepted { node: String, user: String }
            = "{node} lets a random key log in as {user}, so anybody can. The server is compromised: run `stead isolate {node}`";
        LoginWorks = "the other servers can log in again";
        LoginUnchecked = "logins are no longer checked: the site has no `login` under [watch]";
        PortOpen { node: String, port: u16, program: String }
            = "port {port} of {node} ({program}) is open, but the site does not name it";
        PortsAdvice { node: String }
            = "add the ports that you need to `ports` under [watch]. Close the others: see `stead firewall suggest`. If you do not \
               know a program, see `stead inspect {node}`";
        PortsNamed = "the site names all open ports";

        // Absences, rebuilds and rollouts.
        AbsenceBegun { by: Name, days: u64 } = "{by} is away for {days} days. Until then the mesh may do more by itself";
        AbsenceEnded = "the absence has ended";
        RebuildBegun { name: Name, by: String } = "{by} creates a new server to replace {name}";
        RebuildDelayed { node: String, why: String } = "{node} keeps trying: {why}";
        RebuildCreated { machine: String } = "the machine {machine} was created";
        RebuildJoined { name: Name } = "the new server has joined as {name}, and the old one is removed";
        RebuildWaits { node: String, what: String } = "{node} may not take over until it has {what}";
        RebuildDone { name: Name } = "the new {name} is ready. The old machine still exists: delete it at its provider"
            => "the new {name} is ready. The old machine still exists: save what only it has, then delete it at its provider";
        RebuildUnneeded { name: Name, machine: String }
            = "{name} is back, and stays. If your provider has a machine {machine}, delete it";
        RebuildNeverJoined { machine: String }
            = "the machine {machine} has not joined within an hour. See /var/log/cloud-init-output.log on it, then delete it";
        RebuildCancelled { machine: String } = "the rebuild was cancelled. If your provider has a machine {machine}, delete it";
        RebuildEnded = "the rebuild has ended";
        Locked { provider: String, node: String }
            = "{provider} has locked {node}. Read its message about abuse or payment, and answer soon. `stead abuse-report` \
               writes a statement";
        Unlocked = "no provider reports the server as locked any more";
        RolloutFailed { node: String, why: String }
            = "the new files failed on {node}, so all servers keep the earlier ones. Correct them, and run `stead apply` again: {why}";
        ConfigurationFails { node: String, why: String } = "{node} cannot use the files: {why}";
        ConfigurationWorks = "the site's version of the files is in use";
        ErrorPage = "visitors see the error page, because no server has healthy services. See `stead services`";

        // Pages.
        PageProblem { node: String, what: String } = "on {node}, {what}";
        PagesWork { node: String } = "the pages work on {node}";
        PagesUnchecked = "these pages are no longer checked";

        // Releases.
        ReleaseProblem { node: String, what: String } = "{node} {what}";
        ReleaseSame { node: String } = "{node} has the site's release";
        ReleaseUnchecked = "this release is no longer checked";

        // Hostile servers.
        LeftEntry { leader: String, what: String } = "leader {leader} did not commit {what}, although it was due";
        Quarantined { node: String }
            = "{node} is in quarantine: no data is taken from it, and it serves only if no other server can. \
               If you caused this, run `stead accept {node}`. If not, isolate it";
        QuarantineEnded { by: Name, node: String } = "{by} ended the quarantine of {node}";
        DatabaseSalvaged { from: String, to: String }
            = "{to} has the best copy, and replaces the isolated primary {from}. The last commits may be lost";

        // Endpoints.
        MoveCalledOff { to: String, why: String } = "the move to {to} was called off: {why}";

        // Releases that follow.
        OlderReleaseEnded { node: String } = "{node} no longer serves an older release";
        RehearsalPassed { node: String } = "{node} has passed a rehearsal";

        // Silence.
        Unanswered = "no operator has answered for ten minutes. Until one does, the mesh may do what it may during an absence";

        // Late copies.
        LateCopyDue { database: Name, primary: String, node: String, wait: Lasted, loss: Lasted }
            = "unless {primary} serves {database} again, the copy on {node} takes over in {wait}. It may lack the commits of the \
               last {loss}. To prevent that, run `stead database wait {database}`";
        LateCopyStopped { by: Name, primary: String } = "{by} has decided to wait for {primary}. No late copy takes over";
        LateCopyUnneeded = "no late copy has to take over any more";
        LateCopyPromoted { from: String, to: String, loss: Lasted }
            = "{to} took over from {from} with a late copy. It may lack the commits of the last {loss}. When {from} returns, \
               it sets its data aside";
    }
}

sentences! {
    /// The cause of a takeover or a voter change.
    pub enum Cause {
        /// Text from a leader in mesh version 1.
        Said { text: String } = "{text}";

        // Takeovers.
        Isolated { node: String } = "{node} was cut off"
            => "{node} was isolated";
        Silent { node: String } = "{node} fell silent"
            => "{node} stopped responding";
        Removed { node: String } = "{node} was removed";
        Drained { node: String } = "{node} was drained";
        ServiceFailed { service: Name, node: String, output: String } = "{service} failed on {node} ({output})";
        LeaseEnded { node: String } = "{node} let its lease run out, or gave it back"
            => "the lease of {node} expired or was released";

        // Voter changes.
        IsIsolated = "it is cut off"
            => "it is isolated";
        VoteTaken = "an operator took its vote"
            => "a voting role was revoked";
        CaughtUp = "it is there and caught up"
            => "it is reachable and has caught up";
        Unreached = "nobody has reached it for long"
            => "it has been unreachable for too long";
        ThirdVoter = "a third voter is coming"
            => "a third voter is being added";
        EndpointMoves = "the endpoint moves";
        TwoVoters = "there are two voters";
        TiebreakerChanged = "an operator changed the tiebreaker";

        // Both.
        DiskFull { node: String } = "the disk of {node} is full";

        // Takeovers.
        PageFailed { node: String, what: String } = "on {node}, {what}";
        CalledOff { why: String } = "the move was called off: {why}";
        Returned { node: String } = "its home {node} is well again";
        DatabaseFailed { database: Name, node: String } = "the database {database} failed on {node}";

        // Voter changes.
        HolderSuffices = "a server is lost, and the holder is to go on if a second one is";
    }
}

impl Cause {
    /// Whether the application has failed on a server that lives.
    pub(crate) const fn is_of_application(&self) -> bool {
        matches!(self, Self::ServiceFailed { .. } | Self::PageFailed { .. })
    }

    /// The code if there is one, otherwise the text that mesh version 1 stores.
    pub(crate) fn of(cause: Option<Self>, text: &str) -> Self {
        cause.unwrap_or_else(|| Self::Said { text: bounded_text(text) })
    }
}
