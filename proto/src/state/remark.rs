//! What the lines of incidents say, as codes with fields: see [`crate::sentences`].
//!
//! What people and their programs wrote stays a text: the reason of an operator, the output of a command.

use crate::detect::Detector;
use crate::id::{Name, NodeId};
use crate::isolation::Ground;
use crate::outside::HostKey;
use crate::reason::Refusal;
use crate::report::Unwell;
use crate::sentences::{Listed, sentences};
use crate::text::bounded_text;
use alloc::string::String;
use core::net::IpAddr;

sentences! {
    /// One line of an incident. A node is named as it was called at that time.
    pub enum Remark {
        /// In place of what would take more than [`crate::limits::REMARK_BYTES_MAX`].
        TooLong = "this line was too long to be kept";

        // Endpoints.
        Moved { from: String, to: String, cause: Cause } = "from {from} to {to}: {cause}";
        Serves { node: String } = "{node} serves it";
        Ordered { by: Name, to: String } = "{by} ordered it to {to}";
        Vacant = "no node serves it";
        EndpointRemoved = "the endpoint was removed";
        DrillBegun { by: Name, endpoint: Name, from: String, to: String }
            = "{by} has it moved from {from} to {to}, to see that it can be. If nobody moves it back: `stead move \
               {endpoint} --to {from}`";
        DrillBack { to: String } = "back to {to}";
        DrillResult { text: String } = "{text}";
        DrillInterrupted = "it was interrupted, and nobody came back to it";

        // Voters.
        VotesNow { node: String, cause: Cause } = "{node} votes now: {cause}";
        VotesNoMore { node: String, cause: Cause } = "{node} does not vote any more: {cause}";
        MayGoOnAlone { node: String, cause: Cause } = "{node} may go on alone: {cause}";
        NobodyAlone { cause: Cause } = "nobody may go on alone any more: {cause}";
        Recovered { by: Name, heir: String, lost: String }
            = "most voters were lost: by the word of {by} the mesh goes on with what {heir} has, and without {lost}";

        // The roster.
        Admitted { by: Name, name: Name, node: NodeId, role: String } = "{by} admitted {name} as {node}, a {role}";
        AdmittedOnProbation { by: Name, name: Name, node: NodeId, then: String }
            = "{by} admitted {name} as {node}, on probation, then a {then}";
        Invited { by: Name, name: Name, role: String } = "{by} invited {name} as a {role}";
        RoleChanged { by: Name, node: Name, role: String, before: String }
            = "{by} made {node} a {role} ({before} before)";
        Removed { by: Name, name: Name, node: NodeId } = "{by} removed {name} ({node})";
        ProbationEnded { by: Name, node: Name } = "{by} ended the probation of {node}";
        ProbationOver { node: String } = "the probation of {node} is over";
        HostKeyAccepted { by: Name, key: HostKey, node: String } = "{by} accepted {key} as the host key of {node}";
        OperatorMade { by: Name, name: Name, role: String } = "{by} made {name} an operator: {role}";
        OperatorChanged { by: Name, name: Name, role: String, before: String }
            = "{by} made {name} {role} ({before} before)";
        OperatorDismissed { by: Name, name: Name } = "{by} dismissed the operator {name}";
        OrderRefused { why: Refusal } = "{why}";
        NoticesTried { by: Name } = "{by} wants to see that notices arrive";

        // Isolations and fences.
        IsolatedByPeers { node: String } = "{node} was cut off by its peers";
        IsolatedByOperator { by: Name, node: String, reason: String } = "{by} cut {node} off: {reason}";
        Testifies { by: String, grounds: Listed<Ground> } = "{by} testifies: {grounds}";
        FenceBegun { by: String, node: String, attempt: u32 }
            = "{by} runs the fence command against {node} (attempt {attempt})";
        Fenced { by: String, node: String } = "the fence command of {by} ended well: {node} is fenced";
        FenceFailed { by: String, output: String } = "the fence command of {by} failed: {output}";
        Demoted { node: String }
            = "{node} may not lead for now, nor serve while others can: enough of its peers ask for it";
        DemotionOver { node: String } = "{node} may lead and serve again";

        // Leaders that leave something undone.
        LeftIsolation { leader: String, seconds: u64, node: String }
            = "{leader} led, and left undone for {seconds} s: the isolation of {node}; the others elected another \
               leader";
        LeftOrder { leader: String, seconds: u64, operator: Name }
            = "{leader} led, and left undone for {seconds} s: an order of {operator}; the others elected another \
               leader";
        LeftStrangersOrder { leader: String, seconds: u64 }
            = "{leader} led, and left undone for {seconds} s: an order; the others elected another leader";
        LeftPlan { leader: String, seconds: u64 }
            = "{leader} led, and left undone for {seconds} s: a plan that lasts; the others elected another leader";
        MayLeadAgain { node: String } = "{node} may lead again";

        // Nodes and services.
        ReachedBySome { node: String } = "{node} is reached by some of the others, not by most";
        Silent { node: String } = "{node} is silent: no other node reaches it";
        Back { node: String } = "{node} is back";
        Unhealthy { reasons: Listed<Unwell> } = "{reasons}";
        HealthyAgain = "well again";
        ServiceFails { output: String } = "{output}";
        ServiceWorks { service: Name } = "{service} works again";
        ServiceRemoved = "the service was removed";
        NodeRemoved = "the node was removed";
        NodeIsolated { node: String } = "{node} was cut off: what it says does not count any more";

        // SSH servers.
        HostKeyDiffers { node: String, key: HostKey, known: HostKey }
            = "the SSH host key of {node} is {key}, and was {known}: if you changed it, `stead accept {node}`; if \
               not, somebody else has that server, or answers for it on its network: see for yourself, and `stead \
               isolate {node}` if he has";
        HostKeyAsKnown { node: String } = "{node} has the host key that the mesh knows";
        SshClosed { node: String, port: u16 }
            = "port {port} of {node} lets nobody in any more, and its agent is well: if you did not close it, \
               somebody locks you out, and the way in is your provider's console; if you did, let the other servers \
               in, or set `ssh_port = 0` under [watch]";
        SshOpen { node: String } = "the SSH server of {node} answers again";
        SshUnwatched = "nobody looks any more: the site says `ssh_port = 0`";

        // Floods and sensors.
        FloodHeld { node: String }
            = "{node} opens more connections than its limit: its kernel holds it down to the limit";
        FloodUnheld { node: String }
            = "{node} opens more connections than its limit: no limit in its kernel can hold it: see `stead doctor`";
        FloodFound { by: Detector } = "{by}";
        FloodTarget { address: IpAddr } = "it goes to {address}";
        FloodSender { program: String } = "a program with a raw or packet socket open meanwhile: {program}";
        FloodProven { seconds: u64, sent: u64, peak: u32, escaped: u64 }
            = "over after {seconds} s (proven): {sent} SYNs, at most {peak} a second; {escaped} left the host";
        FloodSuspected { seconds: u64, sent: u64, peak: u32, escaped: u64 }
            = "over after {seconds} s (suspected, not proven): {sent} SYNs, at most {peak} a second; {escaped} left \
               the host";
        Flooded { node: String } = "{node} is flooded with SYNs from outside; it defends itself, and is not at fault";
        FloodedByMember { node: Name } = "much of it comes from the address of {node}, unless somebody forges that";
        Shielded { node: String } = "a SYN proxy stands in front of the endpoints of {node}";
        FloodedUntil { seconds: u64, received: u64, peak: u32, queue_full: u64 }
            = "over after {seconds} s: {received} SYNs, at most {peak} a second; {queue_full} of them met a full queue";
        FloodOver = "over";
        SensorsBlind { node: String, blind: String }
            = "{node}: a sensor was lost; blind for now: {blind}; see `stead doctor`";
        SensorTampered { node: String, what: String } = "{node}: {what}; see `stead doctor`";
        SensorsTampered { node: String, what: String, blind: String }
            = "{node}: {what}; blind for now: {blind}; see `stead doctor`";
        SensorsSee = "its sensors see again";

        // States.
        Diverged { node: String } = "{node} came to another state than most of the others, and takes theirs";
        Rebuilt { node: String } = "{node} has the same state as the others again";

        // Addresses and keys.
        AddressChanged { node: Name, address: IpAddr } = "{node} has moved: its address is {address} now";
        Copied { node: String, address: IpAddr }
            = "the server at {address} has the key and the data of {node}, and takes no part. If it is a copy, switch it off, or \
               delete its data and join it under a name of its own";
        CopyGone { node: String } = "nobody but {node} uses its key any more";

        // What visitors meet.
        ShownWrong { endpoint: Name, port: u16, shown: String } = "visitors of {endpoint} at port {port}: {shown}";

        // Endpoints whose visitors a DNS service or a provider routes.
        RoutingFailed { host: String, node: String, why: String }
            = "{node} serves the endpoint, but new visitors of {host} do not reach it: {why}";
        RoutingUnready { host: String, node: String, why: String }
            = "{node} could not take over {host} now: {why}";
        RoutingWorks { host: String } = "new visitors of {host} reach its server, and the other servers could take over";
        RoutingEnded = "no DNS service or provider routes visitors to the endpoint any more";

        // Two voters.
        TiebreakerDecides { host: String } = "if the two voters lose contact, the DNS record of {host} decides which one serves";
    }
}

sentences! {
    /// What led to a change of a holder or of the voters.
    pub enum Cause {
        /// As a leader of version 1 wrote it.
        Said { text: String } = "{text}";

        // Why an endpoint has another holder.
        Isolated { node: String } = "{node} was cut off";
        Silent { node: String } = "{node} fell silent";
        Removed { node: String } = "{node} was removed";
        Drained { node: String } = "{node} was drained";
        ServiceFailed { service: Name, node: String, output: String } = "{service} failed on {node} ({output})";
        LeaseEnded { node: String } = "{node} let its lease run out, or gave it back";

        // Why somebody votes, or does not.
        IsIsolated = "it is cut off";
        VoteTaken = "an operator took its vote";
        CaughtUp = "it is there and caught up";
        Unreached = "nobody has reached it for long";
        ThirdVoter = "a third voter is coming";
        EndpointMoves = "the endpoint moves";
        TwoVoters = "there are two voters";
        TiebreakerChanged = "an operator changed the tiebreaker";
    }
}

impl Cause {
    /// What a leader says: the code, or the text of one of version 1.
    pub(crate) fn of(cause: Option<Self>, text: &str) -> Self {
        cause.unwrap_or_else(|| Self::Said { text: bounded_text(text) })
    }
}
