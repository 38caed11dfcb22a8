//! All limits on what a peer, an operator or a disk can make this node store, send or wait for.

use crate::time::Span;

/// Nodes in one roster.
pub const NODES_MAX: usize = 32;
/// How far a new node id may exceed the highest so far, so that the ids cannot be exhausted.
pub const NODE_ID_JUMP_MAX: u64 = 1_000;
/// The highest serial number of an operator command: far above any timestamp, far below overflow.
pub const SERIAL_MAX: u64 = 1 << 62;
/// Keys of removed nodes that the roster keeps in order to refuse them.
pub const FORMER_KEYS_MAX: usize = 256;
/// How long an unfinished drill blocks the next one.
pub const DRILL_MS_MAX: u64 = 600_000;
/// Recoveries that the state keeps, to inform the nodes that they removed.
pub const RECOVERIES_MAX: usize = 4;
/// Past states that a node remembers, to check that another node has the same history.
pub const TRAIL_MAX: usize = 64;
/// How long the recovery node may take to start a recovery.
pub const RECOVERY_BEGINS_MS_MAX: u64 = 900_000;
/// For how many log entries a node's statement that it can read a mesh version is valid. It is renewed every
/// [`READY_EVERY`].
pub const READY_ENTRIES_MAX: u64 = 1_000;
/// How often that statement is sent while the mesh has an older version.
pub const READY_EVERY: Span = Span::from_ms(5_000);
pub const VOTERS_MAX: usize = 9;
/// Grants of one election: while one set of voters replaces another, both vote.
pub const GRANTS_MAX: usize = 2 * VOTERS_MAX;
pub const GRANT_BYTES_MAX: usize = 80;
/// No real mesh reaches this term. The limit keeps arithmetic on terms far from overflow.
pub const TERM_MAX: u64 = u64::MAX / 4;
/// Operators of one mesh.
pub const OPERATORS_MAX: usize = 32;
/// The longest validity of a ticket: 30 days.
pub const TICKET_VALID_MS_MAX: u64 = 30 * 86_400_000;
/// How long a ticket keeps read access after its server has joined.
pub const TICKET_GRACE_MS: u64 = 600_000;
/// Services of one site.
pub const SERVICES_MAX: usize = 32;
/// Endpoints of one site.
pub const ENDPOINTS_MAX: usize = 16;
/// Databases of a site. Each is in every report of its servers.
pub const DATABASES_MAX: usize = 4;
/// The primary and its copies. A commit waits for all of them.
pub const DATABASE_SERVERS_MAX: usize = 5;
/// A shorter silence is normal between two reports.
pub const DATABASE_PATIENCE_MS_MIN: u32 = 1_000;
/// Directories of a site. Each is in every report of its servers.
pub const DIRECTORIES_MAX: usize = 8;
/// Of directories, and of backups, before mesh version 11.
pub const SECTIONS_MAX_AT_FIRST: usize = 4;
/// The servers that share one. Each asks all others for changes.
pub const FILES_SERVERS_MAX: usize = 5;
/// Files in one. Each is in the agent's memory.
pub const FILES_MAX: usize = 200_000;
/// A SQLite database is read and written whole for each change.
pub const SQLITE_BYTES_MAX: u64 = 1 << 30;
/// From 1 second to 1 hour.
pub const FILES_EVERY_MS: core::ops::RangeInclusive<u32> = 1_000..=3_600_000;
/// Backups of a site. Each is in every report of its servers.
pub const BACKUPS_MAX: usize = 8;
/// The servers and other locations of one backup.
pub const BACKUP_PLACES_MAX: usize = 8;
/// From 5 minutes to 7 days.
pub const BACKUP_EVERY_MS: core::ops::RangeInclusive<u32> = 300_000..=604_800_000;
/// No snapshot is removed in its first 14 days, whatever the site says.
pub const BACKUP_KEEP_MS_MIN: u32 = 1_209_600_000;
/// What a step of a backup may take besides the time for its data.
pub const BACKUP_GRACE_MS: u64 = 600_000;
/// TLS certificates of one site.
pub const CERTIFICATES_MAX: usize = 8;
/// Names in one certificate: the limit of Let's Encrypt's strictest profile.
pub const CERTIFICATE_NAMES_MAX: usize = 25;
/// Bytes of a certificate in a report. The longest names fit.
pub const CERTIFICATE_BYTES_MAX: usize = 10 * 1024;
/// Unexpired certificates of one name that are kept for each peer. An honest peer has two.
pub const CERTIFICATES_PER_PEER_MAX: usize = 16;
/// A node repeats each of its certificates once in this many reports. At least [`CERTIFICATES_MAX`].
pub const CERTIFICATE_CLAIM_EVERY: u64 = 8;
/// Addresses of one node.
pub const ADDRESSES_MAX: usize = 8;
/// Versions of the site that are kept for `site history` and `site rollback`.
pub const SITE_HISTORY_MAX: usize = 16;
/// Site validation errors in the outcome of one operator command.
pub const SETTING_ERRORS_MAX: usize = 64;
/// The same from mesh version 2 on: as many as fit an incident line.
pub const SETTING_ERRORS_NAMED_MAX: usize = 5;
/// Incidents in the replicated state. The oldest closed one is dropped first.
pub const INCIDENTS_MAX: usize = 256;
/// Notification recipients of one site.
pub const NOTIFY_MAX: usize = 8;
/// Addresses of one recipient.
pub const MAILBOXES_MAX: usize = 8;
/// Bytes of an address, a name or a password of a recipient.
pub const NOTIFY_TEXT_BYTES_MAX: usize = 500;
/// The delay before a notification. An incident that is over by then causes only one.
pub const NOTIFY_AFTER: Span = Span::from_ms(3_000);
/// How long notifications about the same problem are suppressed.
pub const NOTIFY_QUIET: Span = Span::from_ms(600_000);
/// The first retry delay of a notification.
pub const NOTIFY_RETRY_MIN: Span = Span::from_ms(10_000);
/// The longest retry delay of a notification.
pub const NOTIFY_RETRY_MAX: Span = Span::from_ms(3_600_000);
/// Lines in one incident.
pub const INCIDENT_LINES_MAX: usize = 32;

/// Fence results in one report.
pub const FENCE_RESULTS_MAX: usize = 2;
/// Pieces of evidence in one accusation.
pub const GROUNDS_MAX: usize = 10;
/// Bytes of one accusation. With its signature it must fit a datagram.
pub const ACCUSATION_BYTES_MAX: usize = LEASE_FRAME_BYTES_MAX - 200;
/// Accusations that a node accepts per session and second: each costs a signature check.
pub const ACCUSATIONS_PER_SECOND_MAX: u32 = 40;

/// Bytes of a name (node, service, endpoint).
pub const NAME_BYTES_MAX: usize = 40;
/// Bytes of a free text (a reason, an incident's line).
pub const TEXT_BYTES_MAX: usize = 300;
/// Bytes of an encoded incident line: a free text, two names and a little more.
pub const INCIDENT_TEXT_BYTES_MAX: usize = 400;
/// Bytes of a command line in the site or the configuration.
pub const COMMAND_BYTES_MAX: usize = 1_000;

/// The shortest health check interval. A shorter one adds load for little gain.
pub const CHECK_EVERY_MS_MIN: u32 = 20;
/// The longest health check interval.
pub const CHECK_EVERY_MS_MAX: u32 = 60_000;
pub const CHECK_TIMEOUT_MS_MIN: u32 = 10;
pub const CHECK_TIMEOUT_MS_MAX: u32 = 60_000;
/// The largest `rise` or `fall` of a service.
pub const CHECK_STREAK_MAX: u8 = 20;
/// Bytes of the path of an http check.
pub const CHECK_PATH_BYTES_MAX: usize = 1_000;
/// Bytes of the host name of an http check (RFC 1035).
pub const CHECK_HOST_BYTES_MAX: usize = 253;
/// Arguments of a command, including the program.
pub const COMMAND_WORDS_MAX: usize = 64;
/// Bytes of the name of a systemd unit (`systemd.unit(5)`).
pub const UNIT_BYTES_MAX: usize = 255;
/// Bytes of the path of a Unix socket (`unix(7)`: 108 with the trailing zero).
pub const SOCKET_PATH_BYTES_MAX: usize = 107;
/// How long a holder may wait for a service restart before it hands the endpoint over.
pub const PATIENCE_MS_MAX: u32 = 60_000;

/// Rules of `[firewall]`. The kernel tries them in turn for each new connection.
pub const FIREWALL_RULES_MAX: usize = 128;
/// How long new firewall rules apply without a confirmation.
pub const FIREWALL_TRIAL_MS_MAX: u32 = 120_000;
/// Addresses with failed logins in one report.
pub const FAILED_LOGINS_REPORTED_MAX: usize = 16;
/// Networks that are banned at once.
pub const BANS_MAX: usize = 1_024;
/// Ports of one server that its peers connect to at once. CrowdSec takes 15 closed ones for a port scan.
pub const PORTS_CHECKED_MAX: usize = 8;
/// Paths in each list of `[integrity]`.
pub const INTEGRITY_PATHS_MAX: usize = 64;
/// The baseline of one server, about 1,200 items. That of a fresh Debian has a twentieth of this.
pub const BASELINE_BYTES_MAX: usize = 100_000;
/// All baselines together, which must fit into a snapshot.
pub const BASELINES_BYTES_MAX: usize = 400_000;
/// Changed items that `stead inspect` shows, and that fit into one `stead accept`.
pub const CHANGES_LISTED_MAX: usize = 1_000;
/// The name of an item in a baseline. A longer path is shortened.
pub const ITEM_NAME_BYTES_MAX: usize = 140;
/// The version of a package in a baseline.
pub const ITEM_VERSION_BYTES_MAX: usize = 48;
/// Changed items in one report, and therefore in an incident at once.
pub const CHANGES_REPORTED_MAX: usize = 6;
/// Items that one report offers for the baseline.
pub const UPDATES_REPORTED_MAX: usize = 40;
/// Digests of deployed files that are remembered: the program and the unit of four upgrades.
pub const DEPLOYED_MAX: usize = 8;
/// For how long an operator may announce changes to system files.
pub const ANNOUNCED_MS_MAX: u64 = 7_200_000;
/// The shortest time between two restarts of a service.
pub const BACKOFF_MS_MIN: u32 = 100;
/// The longest time between two restarts of a service.
pub const BACKOFF_MS_MAX: u32 = 3_600_000;
/// The restart back-off is reset after a service was healthy for this long.
pub const STABLE_AFTER: Span = Span::from_ms(60_000);

/// Bytes of one replicated command.
pub const COMMAND_FRAME_BYTES_MAX: usize = 256 * 1024;
pub const REPORT_FRAME_BYTES_MAX: usize = 24 * 1024;
/// Bytes of one lease message; it has to fit a datagram.
pub const LEASE_FRAME_BYTES_MAX: usize = 1_000;
/// Bytes of one Raft message other than a snapshot.
pub const RAFT_FRAME_BYTES_MAX: usize = 2 * 1024 * 1024;
/// Bytes of one admin request or answer; a status holds the whole state.
pub const ADMIN_FRAME_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX + 256 * 1024;
/// Bytes of a node's history, with the maximum of nodes and endpoints in every bucket.
pub const HISTORY_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Bytes of a snapshot: the history of the site and the incidents at their limits fit.
pub const SNAPSHOT_BYTES_MAX: usize = 8 * 1024 * 1024;

/// Bytes of one frame on the Raft plane: a snapshot and the tag that marks it as consensus.
pub const RAFT_PLANE_BYTES_MAX: usize = SNAPSHOT_BYTES_MAX + 1;

/// How far the rates of two nodes' clocks may differ from true time, in parts per million (1 %).
pub const CLOCK_DRIFT_PPM: u64 = 10_000;
/// The longest lease of any site. A restarted voter stays silent for this long (rule P7).
pub const LEASE_MAX: Span = Span::from_ms(3_000);
/// How much longer than usual a lease lasts while its holder's agent restarts, within [`LEASE_MAX`] (rule P15).
pub const LEASE_PROLONGED_BY: Span = Span::from_ms(2_500);
/// The shortest lease of a fixed length.
pub const LEASE_MIN: Span = Span::from_ms(60);
/// The longest time that a gate may need to close after the lease expired (address lifetimes count in
/// seconds).
pub const GATE_SLACK_MAX: Span = Span::from_ms(2_500);
/// The gap between the end of a lease and the new holder's first announcement, for frames in flight.
pub const HANDOVER_GUARD: Span = Span::from_ms(20);
/// That gap after the shortest leases, which only a network with little delay gets.
pub const HANDOVER_GUARD_MIN: Span = Span::from_ms(5);
/// How far a term may jump without an election certificate.
pub const TERM_JUMP_MAX: u64 = 64;
/// How long a leader may take to commit required entries before a node rejects it.
pub const LEADER_STALLED_AFTER: Span = Span::from_ms(3_000);
/// How often a leader replans an endpoint for the same holder within [`REPLANNED_WITHIN`]. A leader that does
/// so more than twice as often is rejected.
pub const REPLANNED_MAX: usize = 5;
/// See [`REPLANNED_MAX`].
pub const REPLANNED_WITHIN: Span = Span::from_ms(10_000);
/// How long a leader is ignored after its first rejection. Doubles with each further rejection.
pub const LEADER_REJECTED_FOR: Span = Span::from_ms(15_000);
/// A rejected leader is accepted again if no other node is elected within this time. An election takes a few
/// seconds.
pub const LEADER_REACCEPTED_AFTER: Span = Span::from_ms(10_000);
/// The longest time that a rejected leader is ignored.
pub const LEADER_REJECTED_FOR_MAX: Span = Span::from_ms(600_000);
/// How long a node waits for an operator command to be committed. By then the operator has received an error.
pub const ORDER_WAITS_MAX: Span = Span::from_ms(20_000);
/// Operator commands that a node waits for at once. Further ones are not tracked.
pub const ORDERS_WAITING_MAX: usize = 8;
/// Commands that a leader proposes at once.
pub const PROPOSALS_MAX: usize = 8;
/// How long a successor must be unable to serve before it is replaced.
pub const REORDER_AFTER: Span = Span::from_ms(3_000);
/// How long a problem must last before an incident is opened.
pub const INCIDENT_AFTER: Span = Span::from_ms(2_000);
/// How often a node reports when nothing changes.
pub const REPORT_EVERY: Span = Span::from_ms(500);
/// The shortest time between two reports.
pub const REPORT_GAP_MIN: Span = Span::from_ms(20);
/// How long a node counts as alive after it was last heard.
pub const PATIENCE: Span = Span::from_ms(1_600);
/// How often a node repeats the requests of its rollback check.
pub const ROLLBACK_CHECK_EVERY: Span = Span::from_ms(200);
/// How long the rollback check waits for the remaining peers after most have answered.
pub const ROLLBACK_CHECK_GRACE: Span = Span::from_ms(1_000);
/// How long a voter without contact to a majority stays joined. Longer than any lease.
pub const LONE_AFTER: Span = Span::from_ms(4_000);
/// How long the peers must have had no connection to a node before another machine may use its key. Longer
/// than [`LONE_AFTER`] plus the time that both sides need to notice.
pub const CLONE_WAIT: Span = Span::from_ms(10_000);
/// How long it is remembered that two machines used one key.
pub const CLONE_SEEN_FOR: Span = Span::from_ms(60_000);
/// How often the leader loop runs when nothing changes.
pub const LEADER_LOOP_EVERY: Span = Span::from_ms(500);
/// How often a node whose state has diverged tries to fetch the state of its peers.
pub const RELOAD_STATE_EVERY: Span = Span::from_ms(10_000);
/// The shortest time between two runs of the leader loop.
pub const LEADER_LOOP_GAP_MIN: Span = Span::from_ms(10);
/// How long a leader waits after a proposal that failed.
pub const RETRY_AFTER: Span = Span::from_ms(300);
/// How late a timer may fire before the node reports itself as stalled.
pub const STALL_MIN: Span = Span::from_ms(200);
/// How many entries a node may lack and still count as caught up.
pub const CAUGHT_UP_ENTRIES: u64 = 1_000;

pub const DAY_MS: u64 = 86_400_000;
pub const ABSENCE_MS_MAX: u64 = 90 * DAY_MS;
/// The rebuilds of one absence, and those that the state remembers.
pub const REBUILDS_MAX: usize = 8;
pub const REBUILD_AFTER_MS: core::ops::RangeInclusive<u32> = 60_000..=7 * 86_400_000;
/// How long a new machine may take from its creation until it joins.
pub const BOOT_MS_MAX: u64 = 3_600_000;
/// Hetzner takes 32 KiB of user data.
pub const SETUP_BYTES_MAX: usize = 16 * 1024;
pub const CONFIGURATIONS_MAX: usize = 4;
pub const CONFIGURATION_FILES_MAX: usize = 128;
/// Of all configuration files together. Each stored version of the site has them.
pub const CONFIGURATION_BYTES_MAX: usize = 64 * 1024;
/// The translations of one error page.
pub const LANGUAGES_MAX: usize = 16;
/// Backups and copies of files leave this much of a disk free.
pub const FREE_BYTES_MIN: u64 = 1 << 30;
pub const FREE_INODES_MIN: u64 = 10_000;

/// A server that is silent for longer during a rollout or a sync has not just restarted its agent.
pub const RESTART_MS_MAX: u32 = 30_000;
/// Entries in each list of `[release]`.
pub const RELEASE_NAMES_MAX: usize = 64;
/// The approved release and those before it. Each may take the room of all its images.
pub const RELEASES_KEPT_MAX: usize = 4;
/// More deployments in a day are an application that writes among its code. Each restarts the standby's units, and is rehearsed.
pub const FOLLOWS_PER_DAY_MAX: u16 = 48;
/// Files, directories and links in a release. A comparison has two listings in memory.
pub const RELEASE_FILES_MAX: usize = 200_000;
pub const RELEASE_PATH_BYTES_MAX: usize = 1_024;
/// Bytes of its files and images. Each server reads all of them when its agent starts.
pub const RELEASE_BYTES_MAX: u64 = 20 << 30;
/// Bytes of an encoded listing.
pub const LISTING_BYTES_MAX: usize = 64 << 20;
/// Differences in an answer to an operator.
pub const DIFFERENCES_LISTED_MAX: usize = 1_000;

// The paths of earlier releases.
#[doc(hidden)]
pub use RELOAD_STATE_EVERY as REBUILD_EVERY;
