//! The names of events in an agent's log, for operators who search it.
//!
//! **Invariant.** A name never changes; its description may. An event that lasts is logged with `took_us`, its duration in
//! microseconds, and exported as a span of that length.

macro_rules! log_events {
    ($($constant:ident = $name:literal: $meaning:literal,)*) => {
        $(#[doc = $meaning] pub(crate) const $constant: &str = $name;)*
        /// All event names with their descriptions.
        pub const ALL: &[(&str, &str)] = &[$(($name, $meaning)),*];
    };
}

log_events! {
    AGENT_STARTED = "agent-started": "the agent has started",
    AGENT_JOINED = "agent-joined": "peers confirmed that this server's data is current: it votes and may serve",
    AGENT_WITHDRAWN = "agent-withdrawn": "this server cannot reach a majority: it neither votes nor serves until it can",
    AGENT_RESTORED = "agent-restored": "this server was restored from an old image, or lost data: it restarts, and copies what is missing",
    AGENT_STOPPED = "agent-stopped": "the agent was asked to stop",
    ENDPOINT_AGREED = "endpoint-agreed": "this server agreed that a server, perhaps itself, serves an endpoint",
    ENDPOINT_TAKEN = "endpoint-taken": "this server serves an endpoint from now on",
    ENDPOINT_RELEASED = "endpoint-released": "this server stopped serving an endpoint",
    ENDPOINT_TROUBLE = "endpoint-trouble": "this server should serve an endpoint, but cannot",
    DNS_UPDATED = "dns-updated": "the DNS service accepted records that point to this server",
    ADDRESS_ASSIGNED = "address-assigned": "the provider routes the floating IP of an endpoint to this server",
    ROUTING_ACTIVE = "routing-active": "new visitors reach this server: all name servers return it, or the provider routes the floating IP to it",
    ROUTING_FAILED = "routing-failed": "a DNS service or a provider does not route visitors to this server, or would not",
    FORWARDER_STARTED = "forwarder-started": "the process that forwards visitors has started",
    FORWARDER_FAILED = "forwarder-failed": "this server cannot forward visitors, or receive forwarded ones",
    TIEBREAKER_WON = "tiebreaker-won": "this server has the tiebreaker's vote, and may serve without the other voter",
    TIEBREAKER_FAILED = "tiebreaker-failed": "the tiebreaker's DNS service cannot be queried",
    PAGE_UP = "holding-page-up": "visitors get the error page, because no server can serve the site",
    PAGE_DOWN = "holding-page-down": "visitors no longer get the error page",
    PAGE_MISSING = "holding-page-missing": "the error page cannot be shown",
    CERTIFICATE_ISSUED = "certificate-issued": "this server has written a new TLS certificate and its key",
    CERTIFICATE_LOADED = "certificate-loaded": "the application was reloaded with a new certificate",
    CERTIFICATE_REVOKED = "certificate-revoked": "the CA has revoked a certificate of an isolated server",
    CERTIFICATE_FAILED = "certificate-failed": "a certificate could not be ordered, loaded or revoked: this is tried again",
    RELAY_STARTED = "relay-started": "the process that leads database sessions to the primary has started",
    DATABASE_STAGE = "database-stage": "this server's copy of a database has a new state, such as primary or following",
    DATABASE_CHANGED = "database-changed": "the agent has started, promoted, rewound, copied or configured a database",
    DATABASE_PROBLEM = "database-problem": "this server's copy of a database needs attention",
    FILES_PROBLEM = "files-problem": "this server's copy of a directory needs attention",
    BACKUP_MADE = "backup-made": "this server has stored a dump",
    BACKUP_PROVEN = "backup-proven": "this server has restored a dump into a scratch server",
    BACKUP_FAILED = "backup-failed": "a dump could not be made, copied or proven: this is tried again",
    SERVICE_HEALTHY = "service-healthy": "a service passes its checks",
    SERVICE_FAILING = "service-failing": "a service fails its checks",
    SERVICE_RESTARTED = "service-restarted": "the restart command of a service runs",
    PEER_REACHED = "peer-reached": "another server is connected",
    PEER_LOST = "peer-lost": "another server is no longer connected",
    COPY_SEEN = "copy-seen": "a second machine with the key of a connected server was refused",
    COPY_REFUSED = "copy-refused": "this machine was refused, because another one with its key is connected",
    ELECTION = "election": "a majority has lost contact with the leader: this server starts an election",
    LEADER_FOUND = "leader-found": "this server follows a new leader, or leads",
    STATE_RELOADED = "state-rebuilt": "this server's data differed from that of the others, and was replaced by theirs",
    ORDER_COMMITTED = "order-committed": "an operator's change that this server received is stored",
    NODE_ISOLATED = "node-cut-off": "this server has isolated another one",
    NODE_FENCED = "node-fenced": "this server fences an isolated one",
    FENCE_FAILED = "fence-failed": "an isolated server could not be fenced",
    ISOLATED = "cut-off": "the other servers have isolated this one",
    THROTTLED = "throttled": "this server opens too many connections: its kernel limits new ones",
    THROTTLE_LIFTED = "throttle-lifted": "new connections are no longer limited",
    SYN_PROXY_UP = "shield-up": "a SYN flood arrives: a SYN proxy protects the site's ports",
    SYN_PROXY_DOWN = "shield-down": "the SYN proxy is removed",
    RESTRICTIONS_CHANGED = "restrictions-changed": "this server has taken a setting of sshd or a revocation from another one",
    RESTRICTIONS_FAILED = "restrictions-failed": "this server cannot be kept as closed as the first one: this is tried again",
    FIREWALL_CHANGED = "firewall-changed": "this server's firewall has new rules, perhaps on trial",
    FIREWALL_RESTORED = "firewall-restored": "another program changed or deleted the firewall's rules: they are loaded again",
    FIREWALL_FAILED = "firewall-failed": "the firewall's rules cannot be loaded: this is tried again",
    FILE_CHANGED = "file-changed": "a system file, an SSH key or an account differs from this server's baseline",
    SENSOR_LOST = "sensor-lost": "a sensor has no input",
    SENSOR_BACK = "sensor-back": "a sensor has input again",
    UPLINK_DOWN = "uplink-down": "the network interface of the endpoints is down or missing",
    UPLINK_UP = "uplink-up": "the network interface of the endpoints is up again",
    DISK_FULL = "disk-full": "the disk is full: new writes are refused",
    DISK_OK = "disk-ok": "the disk has space again",
    NOTICE_SENT = "notice-sent": "a notification was delivered",
    NOTICE_FAILED = "notice-failed": "a notification could not be delivered",
    CONFIG_READ = "config-read": "agent.toml was read again",
    CONFIG_REFUSED = "config-refused": "agent.toml has errors and was not loaded",
    CONFIGURATION_LOADED = "configuration-loaded": "this server installed configuration files of the site, and reloaded the application",
    ROLLOUT_FAILED = "rollout-failed": "new configuration files failed on this server, which returns to the earlier ones",
    RELEASE_INSTALLED = "release-installed": "this server has installed the release that a sync brought, and it works",
    SYNC_FAILED = "sync-failed": "this server could not store, fetch or run a release, or cannot put the earlier one back",
    REHEARSAL_PASSED = "rehearsal-passed": "a throwaway copy of the site has shown the holder's pages on this standby",
    REHEARSAL_FAILED = "rehearsal-failed": "a throwaway copy of the site does not work on this standby",
    MACHINE_CREATED = "machine-created": "this server had a provider create the machine that replaces another server",
    REBUILD_DELAYED = "rebuild-delayed": "this server cannot create a machine, or cannot get its secrets; it tries again",
}

/// The fields whose values are equal on all nodes involved in one takeover, operator command or isolation.
/// Nodes derive a common trace from them without communicating. Empty for local events.
#[must_use]
pub fn shared_fields(name: &str) -> &'static [&'static str] {
    match name {
        ENDPOINT_AGREED | ENDPOINT_TAKEN | ENDPOINT_RELEASED => &["endpoint", "epoch"],
        LEADER_FOUND => &["term"],
        ORDER_COMMITTED => &["order"],
        NODE_ISOLATED | NODE_FENCED | FENCE_FAILED => &["node"],
        _ => &[],
    }
}
