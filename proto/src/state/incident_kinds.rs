//! The table of incident kinds. `docs/incidents.md` lists it for operators, so `meaning` and `remedy` are Markdown for that page.
//!
//! **Invariant.** The order of the rows is the stored format, and `--json` prints their words. New rows go last.

use super::incident_table::{Ends, Lines, Subject, Traits, Urgency, incident_kinds};
use crate::id::{Name, NodeId, PublicKey};

incident_kinds! {
    Move(endpoint: Name) = "move" {
        title: "endpoint {endpoint} moved",
        urgency: Normal, lines: First, ends: WithProblem,
        meaning: "an endpoint moved to another server",
        remedy: "[find the cause](operating.md#find-out-why-the-site-moved), unless you moved it",
    }
    Vacant(endpoint: Name) = "vacant" {
        title: "endpoint {endpoint} is not served",
        urgency: Outage, lines: First, ends: WithProblem,
        meaning: "no server serves an endpoint: **the site is offline**",
        remedy: "`stead why www` shows what prevents each server from serving",
    }
    NodeLost(node: NodeId) = "node-lost" {
        title: "node {node} lost",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "most servers cannot reach this one",
        remedy: "check that it runs, then `systemctl status stead` on it, then UDP port 7832. If it is dead, [replace it](recovery.md#replace-a-dead-server)",
    }
    ServiceDown(node: NodeId, service: Name) = "service-down" {
        title: "service {service} fails on {node}",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "a service fails its health check on one server",
        remedy: "`stead services` shows the error. Repair the application there",
    }
    NodeUnwell(node: NodeId) = "node-unwell" {
        title: "node {node} is unhealthy",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "a server reports a fault of its own, such as a full or failing disk, a stalled agent, an uplink that is down, or another host that uses the site's address",
        remedy: "remove the cause that the incident names; `journalctl -u stead -p warning` there has details",
    }
    Voters = "voters" {
        title: "voters changed",
        urgency: Silent, lines: First, ends: AtOnce,
        meaning: "a server gained or lost its vote, or the mode of two voters changed",
        remedy: "if a server lost its vote because it is down, start or replace it",
    }
    OrderRefused(key: PublicKey) = "order-refused" {
        title: "operator command refused (key {key})",
        urgency: Normal, lines: First, ends: AtOnce,
        meaning: "the mesh refused an operator command",
        remedy: "read the reason. If that operator did not send it, [remove the operator](operating.md#operators)",
    }
    Roster = "roster" {
        title: "servers or operators changed",
        urgency: Normal, lines: First, ends: AtOnce,
        meaning: "a server or operator was invited, added, removed or changed",
        remedy: "nothing, if you expected it",
    }
    OutboundFlood(node: NodeId) = "outbound-flood" {
        title: "{node} sends a SYN flood",
        urgency: Urgent, lines: Each, ends: WithNode,
        meaning: "a server sends a SYN flood",
        remedy: "[find the program](#understand-a-flood-incident)",
    }
    InboundFlood(node: NodeId) = "inbound-flood" {
        title: "{node} receives a SYN flood",
        urgency: Urgent, lines: Each, ends: WithNode,
        meaning: "a server receives a SYN flood",
        remedy: "[usually nothing](#understand-a-flood-incident)",
    }
    SensorBlind(node: NodeId) = "sensor-blind" {
        title: "a flood sensor failed on {node}",
        urgency: Normal, lines: Each, ends: WithNode,
        meaning: "a flood sensor has no input, or was tampered with",
        remedy: "`stead doctor` shows which. Look for a program that flushes nftables or tc filters. During an upgrade, a short one that says \"program was replaced\" is expected",
    }
    Isolated(node: NodeId) = "isolated" {
        title: "{node} was isolated",
        urgency: Urgent, lines: First, ends: WithRemoval,
        meaning: "the other servers or an operator isolated a server",
        remedy: "`stead cases` shows why. Reinstall and [readmit it](servers.md#readmit-an-isolated-server), or run `stead remove web2`",
    }
    HostKey(node: NodeId) = "host-key" {
        title: "the SSH host key of {node} changed",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "a server shows an unknown SSH host key",
        remedy: "compare it with the key on the server's console. If you changed it: `stead accept web2`. If not: `stead isolate web2 --reason 'unknown host key'`",
    }
    Demoted(node: NodeId) = "demoted" {
        title: "{node} is demoted and may neither lead nor serve",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "a server [looks suspicious](security.md#a-suspicious-server-is-demoted): it neither leads nor serves while another one can",
        remedy: "`stead cases` shows the evidence. Repair the page, certificate or port, and the demotion expires. If you cannot explain it, isolate the server",
    }
    Neglect(node: NodeId) = "neglect" {
        title: "leader {node} did not commit required changes",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "a leader did not commit required entries, so the others rejected it",
        remedy: "if it happens again, check that server's disk and load",
    }
    Trial = "trial" {
        title: "a test notification",
        urgency: Normal, lines: First, ends: WithProblem,
        meaning: "an operator ran `stead notify --test`",
        remedy: "nothing",
    }
    LockedOut(node: NodeId) = "locked-out" {
        title: "{node} cannot be reached by SSH",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "a server's agent is healthy, but the others cannot reach its SSH port",
        remedy: "try to log in. Check sshd, `ssh_port` in `[watch]`, and whether [fail2ban or the like](security.md#fail2ban-sshguard-and-crowdsec) has banned the others",
    }
    Recovery = "recovery" {
        title: "the mesh was recovered",
        urgency: Normal, lines: First, ends: AtOnce,
        meaning: "an admin ran `stead recover`",
        remedy: "keep the lost servers off, and [add new ones](servers.md#add-a-server)",
    }
    Drill(endpoint: Name) = "drill" {
        title: "drill of endpoint {endpoint}",
        urgency: Silent, lines: First, ends: WithProblem,
        meaning: "an operator ran `stead drill`",
        remedy: "if it stays open, `stead status` shows the command that moves the site back",
    }
    Diverged(node: NodeId) = "diverged" {
        title: "the state of {node} differs from the majority's",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "a server's data differs from that of the majority",
        remedy: "nothing: from mesh version 2 on, it copies theirs. If it lasts, restart its agent",
    }
    Copied(node: NodeId) = "copied" {
        title: "another server has the key of {node}",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "a second machine uses a server's key, and is refused",
        remedy: "switch off the [copy](servers.md#change-a-servers-address-or-machine). If you made none, the key is stolen: isolate the server",
    }
    RoutingFailed(endpoint: Name) = "routing-failed" {
        title: "the routing of endpoint {endpoint} needs attention",
        urgency: Outage, lines: First, ends: WithProblem,
        meaning: "a DNS service or provider does not send visitors to the holder, or would fail for another server",
        remedy: "read the error in the incident. Check the [token and its rights](endpoints.md) on that server, and whether another program changes the records",
    }
    Certificate(node: NodeId, certificate: Name) = "certificate" {
        title: "certificate {certificate} needs attention on {node}",
        urgency: Normal, lines: First, ends: WithProblem,
        meaning: "a server cannot get or load a [certificate](certificates.md), has not renewed one that expires within 21 days, or cannot revoke that of an isolated server",
        remedy: "`stead doctor` shows the latest error. Check the rights of the DNS token, the `CAA` records of the names, and `reload`. stead keeps trying",
    }
    ForwardingFailed(node: NodeId) = "forwarding-failed" {
        title: "{node} cannot forward visitors",
        urgency: Normal, lines: First, ends: WithProblem,
        meaning: "a server's [forwarder](endpoints.md#forwarding-and-load-balancing) does not run, or cannot reach another. The site is served, but after a move some visitors wait for DNS",
        remedy: "`stead status` shows why. Usually UDP port 7833 is closed, or `nftables` is missing",
    }
    Database(name: Name) = "database" {
        title: "database {name} is not protected against the loss of a server",
        urgency: Normal, lines: Each, ends: WithProblem,
        meaning: "a [database](databases.md) has a new primary, no synchronous copy, or a problem on one server",
        remedy: "nothing, if it closes: a copy is synchronous again. Otherwise `stead status` shows why",
    }
    DatabaseDown(name: Name) = "database-down" {
        title: "database {name} is down",
        urgency: Outage, lines: First, ends: WithProblem,
        meaning: "a database's primary does not serve, and no copy has all commits",
        remedy: "bring that server back. Otherwise [a late copy](databases.md#a-late-copy) takes over, unless you have turned that off: then [promote one by hand](databases.md#promote-a-copy-by-hand)",
    }
    Backup(name: Name) = "backup" {
        title: "backup {name} needs attention",
        urgency: Normal, lines: Each, ends: WithProblem,
        meaning: "a [backup](backups.md#how-it-works) fails, is late, has shrunk, or cannot be restored",
        remedy: "mend what `stead status` names, then run `stead backup run`",
    }
    Files(name: Name) = "files" {
        title: "directory {name} needs attention",
        urgency: Normal, lines: Each, ends: WithProblem,
        meaning: "a [directory](files.md#what-happens-when) or a SQLite database is not copied, or has two versions",
        remedy: "mend what `stead status` names",
    }
    Firewall(node: NodeId) = "firewall" {
        title: "the firewall of {node} needs attention",
        urgency: Urgent, lines: Each, ends: WithNode,
        meaning: "a server cannot apply its [firewall](hardening.md#firewall), or had to restore it",
        remedy: "install `nftables`, or find the program that flushes the rules",
    }
    Integrity(node: NodeId) = "integrity" {
        title: "system files changed on {node}",
        urgency: BreakIn, lines: Each, ends: WithNode,
        meaning: "a [system file or account](hardening.md#system-files) of a server has changed",
        remedy: "`stead inspect web2`. If it was you: `stead accept web2`. If not: `stead isolate web2 --reason 'changed files'`, and reinstall it",
    }
    Access(node: NodeId) = "access-changed" {
        title: "SSH access to {node} changed",
        urgency: BreakIn, lines: Each, ends: WithNode,
        meaning: "a server has a new SSH key, or a [changed program that checks logins](hardening.md#system-files), or accepts a wrong key. Its own report of that puts it into [quarantine](security.md#quarantine)",
        remedy: "`stead inspect web2`. If it was you: `stead accept web2`. If not: `stead isolate web2 --reason 'unknown key'`, and reinstall it",
    }
    LoginFails(node: NodeId) = "login-fails" {
        title: "SSH logins to {node} fail",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "the other servers [cannot log in](hardening.md#logins) to a server",
        remedy: "try to log in. If you can, install their keys again. If not: `stead inspect web2`",
    }
    OpenPorts(node: NodeId) = "open-ports" {
        title: "{node} has unexpected open ports",
        urgency: Normal, lines: Each, ends: WithNode,
        meaning: "a server has an [open port](hardening.md#open-ports) that the site does not name",
        remedy: "close it, or add it to `ports` in `[watch]`",
    }
    Rebuild(node: NodeId) = "rebuild" {
        title: "rebuild of {node}",
        urgency: Normal, lines: Each, ends: WithProblem,
        meaning: "a server is being [replaced](away.md#rebuild)",
        remedy: "if it stays open, read its last line. Afterwards, save what only the old machine has, and delete it",
    }
    Locked(node: NodeId) = "locked" {
        title: "{node} is locked by its provider",
        urgency: Urgent, lines: First, ends: WithRemoval,
        meaning: "a provider has locked a server",
        remedy: "read its message, and [answer it](away.md#answer-your-provider)",
    }
    Configuration(name: Name) = "configuration" {
        title: "the configuration files {name} need attention",
        urgency: Normal, lines: Each, ends: WithProblem,
        meaning: "new [configuration files](files.md#configuration-files) failed, or a server cannot install them",
        remedy: "correct them and apply again, or run `stead site rollback`",
    }
    ErrorPage(endpoint: Name) = "error-page" {
        title: "visitors of {endpoint} see the error page",
        urgency: Outage, lines: First, ends: WithProblem,
        meaning: "no server has healthy services, so visitors see the error page",
        remedy: "`stead services` shows the errors. Repair one server",
    }
    Pages(endpoint: Name) = "pages" {
        title: "visitors of {endpoint} get errors or wrong pages",
        urgency: Outage, lines: First, ends: WithProblem,
        meaning: "a [page](pages.md) fails on the holder or is not the site's, and no other server does better",
        remedy: "`stead status` shows the page and its problem on each server. Repair one of them",
    }
    Standby(node: NodeId, endpoint: Name) = "standby" {
        title: "{node} would not serve the pages of {endpoint}",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "a [page](pages.md) fails on a standby, or differs from the holder's. That server takes over last",
        remedy: "give it the holder's code and configuration. If the difference is intended, see `ignore` in [`[pages]`](site-toml.md#pagesendpoint)",
    }
    Release(node: NodeId) = "release" {
        title: "the release of {node} needs attention",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "a server has another [release](releases.md) than the holder, or cannot list its own",
        remedy: "`stead sync` shows the differences, and copies if you agree. If you did not change the holder's files, inspect it first",
    }
    Quarantined(node: NodeId) = "quarantined" {
        title: "{node} is in quarantine",
        urgency: BreakIn, lines: Each, ends: WithNode,
        meaning: "a server's own report showed a flood or a change of its system files, so it is [trusted with nothing](security.md#quarantine)",
        remedy: "`stead inspect web2`. If it was you: `stead accept web2`. If not: `stead isolate web2 --reason 'break-in'`, then `stead undo web2 --since 1d`",
    }
    OlderRelease(node: NodeId) = "older-release" {
        title: "{node} serves an older release",
        urgency: Urgent, lines: First, ends: WithNode,
        meaning: "a server has taken over before the [newest release](releases.md#which-server-is-newer) reached it",
        remedy: "test a write. Bring the other server back. Unless the site then returns by itself, run `stead sync --from` with its name",
    }
    Rehearsal(node: NodeId) = "rehearsal" {
        title: "{node} has failed its rehearsal",
        urgency: Normal, lines: First, ends: WithNode,
        meaning: "the site does not work in the [rehearsal](releases.md#rehearsals) of a standby, so it would not after a takeover either",
        remedy: "`journalctl -u stead-rehearse` there has the application's errors. Repair the standby, and run `stead rehearse`",
    }
    Standstill(name: Name) = "standstill" {
        title: "the copy of {name} stands still",
        urgency: Urgent, lines: First, ends: WithProblem,
        meaning: "a standby has not had all changes of a [directory or database](mirrors.md#when-a-copy-stands-still) for over a minute, so a takeover would lose them",
        remedy: "mend what `stead status` names",
    }
    FilesLost(name: Name) = "files-lost" {
        title: "a takeover has lost changes of {name}",
        urgency: Urgent, lines: First, ends: WithProblem,
        meaning: "a server has taken over with a copy that [stood still](mirrors.md#when-a-copy-stands-still)",
        remedy: "bring the former holder back. It sets the missing changes aside, and `stead status` says where",
    }
    LateCopy(name: Name) = "late-copy" {
        title: "a late copy of database {name} is to take over",
        urgency: Outage, lines: First, ends: WithProblem,
        meaning: "a database's primary is lost, and [a copy that lacks its last commits](databases.md#a-late-copy) replaces it after a wait",
        remedy: "nothing, or bring the primary back. To keep the site down until then: `stead database wait main`",
    }
    CronSkipped = "cron-skipped" {
        title: "a run of cron fell into a move",
        urgency: Normal, lines: Each, ends: AtOnce,
        meaning: "a line of a crontab was [due while the site moved](jobs.md#cron), so it has probably run on no server",
        remedy: "run its command on the holder, if it cannot wait until it is due again",
    }
}
