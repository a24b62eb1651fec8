//! The kinds of findings, each with its remedy and its page in the manual.

use crate::Status::{self, Critical, Warning};

#[derive(Debug, PartialEq, Eq)]
pub struct Kind {
    pub code: &'static str,
    pub severity: Status,
    pub summary: &'static str,
    pub remedy: &'static str,
    pub manual: &'static str,
    /// Whether the code that first sees this state logs it already.
    pub is_logged_elsewhere: bool,
}

#[must_use]
pub fn find(code: &str) -> Option<&'static Kind> {
    ALL.iter().copied().find(|kind| kind.code == code)
}

/// The findings that a client agent reports to the others by gossip. They concern only itself, so an outage of the
/// servers causes no wave of messages.
pub const GOSSIPED: &[&Kind] = &[
    &CLOCK_SKEW,
    &CERTIFICATE_EXPIRED,
    &CERTIFICATE_NOT_YET_VALID,
    &CERTIFICATE_EXPIRING,
    &MESH_CERTIFICATE_INVALID,
    &MESH_CERTIFICATE_EXPIRING,
    &TOKEN_REJECTED,
    &TOKEN_LACKS_PERMISSION,
    &TOKEN_EXPIRING,
    &RELOAD_FAILED,
    &LOG_BLOCKED,
    &REGISTRATIONS_NOT_STORED,
    &CHECKS_LATE,
    &ANSWERS_NOT_SAVED,
];

/// Those of `server::TroubleKind` have its names as their codes.
pub const ALL: &[&Kind] = &[
    &NO_SERVERS,
    &QUORUM_LOST,
    &NO_LEADER,
    &SEVERAL_LEADERS,
    &HISTORIES_DIFFER,
    &ENTRIES_DISCARDED,
    &TOO_FEW_SERVERS,
    &SERVER_DOWN,
    &SERVER_UNREACHABLE,
    &SERVER_REPLACED,
    &GOSSIP_BLOCKED,
    &SERVER_NOT_MEMBER,
    &SERVER_BEHIND,
    &STATE_DIVERGED,
    &DISK_SLOW,
    &DISK_HUNG,
    &DISK_FAILING,
    &DISK_LOW,
    &DISK_FULL,
    &FILE_DAMAGED,
    &AWAITING_REPAIR,
    &REPAIRING,
    &PEER_UNREACHABLE,
    &SNAPSHOT_NOT_SENT,
    &QUOTA_NEAR,
    &QUOTA_REACHED,
    &CLOCK_SKEW,
    &CERTIFICATE_EXPIRED,
    &CERTIFICATE_NOT_YET_VALID,
    &CERTIFICATE_EXPIRING,
    &MESH_CERTIFICATE_INVALID,
    &MESH_CERTIFICATE_EXPIRING,
    &TOKEN_REJECTED,
    &TOKEN_LACKS_PERMISSION,
    &TOKEN_EXPIRING,
    &RELOAD_FAILED,
    &LOG_BLOCKED,
    &REGISTRATIONS_NOT_STORED,
    &CHECKS_LATE,
    &PACKET_LOSS,
    &DUPLICATE_NODE,
    &OFFLINE_DISCOVERY,
    &ANSWERS_NOT_SAVED,
    &AWAITING_HISTORY,
    &CLIENTS_FAILED,
    &CLIENTS_REPORT,
    &AGENTS_NOT_SYNCED,
    &RENEWAL_FAILED,
    &EXPELLED,
    &SERVER_LEFT_OUT,
    &RENEWAL_OVERDUE,
    &INVITATION_ENDING,
    &GROUP_CANNOT_GROW,
    &JOINS_REFUSED,
    &CLIENTS_OFF,
    &VERSIONS_DIFFER,
    &FEATURE_LEVEL_HELD,
    &BACKUP_FAILED,
    &BACKUP_OVERDUE,
    &BACKUPS_NOT_PRUNED,
    &BACKUPS_NOT_CONFIGURED,
    &REPLICATION_BEHIND,
    &MIRROR_BEHIND,
    &DATACENTER_UNREACHABLE,
    &PEERING_FAILING,
    &PEERING_TERMINATED,
    &GATEWAYS_DOWN,
    &EXTERNAL_CHECKS_NOT_RUN,
    &EXTERNAL_CHECKS_YIELDED,
];

/// Stands for a trouble of a later version. The finding gets that trouble's code.
pub(crate) const LATER_TROUBLE: Kind = Kind {
    code: "",
    severity: Warning,
    summary: "A server reports a trouble that this version does not know",
    remedy: "Run doctor against that server.",
    manual: "docs/operate/doctor.md#findings",
    is_logged_elsewhere: true,
};

pub(crate) const NO_SERVERS: Kind = Kind {
    code: "no_servers",
    severity: Critical,
    summary: "No server answers",
    remedy: "Start the servers. If they run, check retry_join, the gossip key, the certificates, and ports 8300 and \
             8301.",
    manual: "docs/operate/troubleshooting.md#requests-fail",
    is_logged_elsewhere: false,
};

pub(crate) const QUORUM_LOST: Kind = Kind {
    code: "quorum_lost",
    severity: Critical,
    summary: "Too few servers answer to elect a leader",
    remedy: "Start the missing servers, or repair the network. Only if they are gone for good, recover with \
             peers.json.",
    manual: "docs/operate/recovery.md#a-majority-is-lost",
    is_logged_elsewhere: false,
};

pub(crate) const NO_LEADER: Kind = Kind {
    code: "no_leader",
    severity: Critical,
    summary: "There is no leader",
    remedy: "Repair the other findings first, and run doctor against each server that is unchecked. A new cluster \
             needs bootstrap_expect servers. All servers must reach each other on port 8300.",
    manual: "docs/cluster/clusters.md#start-a-cluster",
    is_logged_elsewhere: false,
};

pub(crate) const SEVERAL_LEADERS: Kind = Kind {
    code: "several_leaders",
    severity: Critical,
    summary: "Several servers act as the leader",
    remedy: "If this lasts, there are two clusters. Save a snapshot of each, and delete no data directory. If \
             histories_differ is reported, run its command. Otherwise stop the servers of the one that you give up.",
    manual: "docs/operate/recovery.md#servers-have-different-histories",
    is_logged_elsewhere: false,
};

pub(crate) const HISTORIES_DIFFER: Kind = Kind {
    code: "histories_differ",
    severity: Critical,
    summary: "Servers have different histories, and stay apart",
    remedy: "Decide which history stays. Do what the cause says on each server of the other one. Delete no data \
             directory.",
    manual: "docs/operate/recovery.md#servers-have-different-histories",
    is_logged_elsewhere: true,
};

const ENTRIES_DISCARDED: Kind = Kind {
    code: "entries_discarded",
    severity: Critical,
    summary: "A server has writes that the cluster may lack",
    remedy: "Make an archive with snapshot extract, compare it with snapshot diff, and restore what you need. Then \
             move a set-aside directory out of raft, or delete it.",
    manual: "docs/cluster/histories.md#discarded-entries",
    is_logged_elsewhere: true,
};

pub(crate) const TOO_FEW_SERVERS: Kind = Kind {
    code: "too_few_servers",
    severity: Warning,
    summary: "The cluster has fewer voters than it should",
    remedy: "Start or replace the missing servers. If the cluster was made smaller on purpose, lower \
             bootstrap_expect, or retire the servers that are gone.",
    manual: "docs/cluster/clusters.md#add-replace-and-remove-servers",
    is_logged_elsewhere: false,
};

pub(crate) const SERVER_DOWN: Kind = Kind {
    code: "server_down",
    severity: Warning,
    summary: "A server is down",
    remedy: "Start it, or repair its network. If it is gone for good, remove it with force-leave and add a new one. If \
             gossip does not know it, use `operator raft remove-peer`. In a managed cluster, use `cluster expel`.",
    manual: "docs/cluster/clusters.md#add-replace-and-remove-servers",
    is_logged_elsewhere: false,
};

pub(crate) const SERVER_UNREACHABLE: Kind = Kind {
    code: "server_unreachable",
    severity: Warning,
    summary: "A server's RPC port does not answer",
    remedy: "Open the port in both directions, and check the certificates. If the process is paused or overloaded, \
             resume or restart it.",
    manual: "docs/operate/doctor.md#ports",
    is_logged_elsewhere: false,
};

pub(crate) const SERVER_REPLACED: Kind = Kind {
    code: "server_replaced",
    severity: Warning,
    summary: "This agent has not joined a server that was rebuilt or moved",
    remedy: "Wait for the agent's next full sync of gossip, or run `curule join` on it with that server's address. \
             Rebuilt servers may lack this agent's services until then.",
    manual: "docs/operate/doctor.md#ports",
    is_logged_elsewhere: false,
};

pub(crate) const GOSSIP_BLOCKED: Kind = Kind {
    code: "gossip_blocked",
    severity: Warning,
    summary: "A server answers calls, but not gossip",
    remedy: "Open port 8301 for TCP and UDP in both directions, and check the gossip key. If the log says `refusing to \
             merge two clusters`, stop the server that does not belong, and run `curule join` on this agent.",
    manual: "docs/operate/doctor.md#ports",
    is_logged_elsewhere: false,
};

pub(crate) const SERVER_NOT_MEMBER: Kind = Kind {
    code: "server_not_member",
    severity: Warning,
    summary: "A server is not in the Raft configuration",
    remedy: "If the cause names no reason, see the leader's log. A server of another cluster may be the one with the \
             good data: look for histories_differ, and delete no data directory.",
    manual: "docs/cluster/clusters.md#add-replace-and-remove-servers",
    is_logged_elsewhere: false,
};

pub(crate) const SERVER_BEHIND: Kind = Kind {
    code: "server_behind",
    severity: Warning,
    summary: "A server is not up to date",
    remedy: "Wait if it has just started. Otherwise check its disk, and that it and the leader reach each other on \
             port 8300. If it has lost its data under a leader before 0.9, run operator raft transfer-leader.",
    manual: "docs/operate/doctor.md#ports",
    is_logged_elsewhere: false,
};

pub(crate) const STATE_DIVERGED: Kind = Kind {
    code: "state_diverged",
    severity: Critical,
    summary: "A server has other data than the rest",
    remedy: "Keep a copy of its data directory for a bug report. Then replace the server.",
    manual: "docs/operate/upgrades.md#do-the-servers-have-the-same-data",
    is_logged_elsewhere: true,
};

const DISK_SLOW: Kind = Kind {
    code: "disk_slow",
    severity: Warning,
    summary: "The disk is slow",
    remedy: "Move other load off this disk, or give the server a faster one.",
    manual: "docs/operate/disks.md#slow-and-hung-disks",
    is_logged_elsewhere: true,
};

const DISK_HUNG: Kind = Kind {
    code: "disk_hung",
    severity: Critical,
    summary: "The disk does not answer",
    remedy: "Check the device and the kernel's log. If the disk does not come back, replace the server.",
    manual: "docs/operate/disks.md#slow-and-hung-disks",
    is_logged_elsewhere: true,
};

const DISK_FAILING: Kind = Kind {
    code: "disk_failing",
    severity: Critical,
    summary: "The disk returns errors",
    remedy: "Repair or replace the disk. The server continues by itself once writes succeed.",
    manual: "docs/operate/disks.md#failing-disks",
    is_logged_elsewhere: true,
};

const DISK_LOW: Kind = Kind {
    code: "disk_low",
    severity: Warning,
    summary: "The disk is almost full",
    remedy: "Free space on the disk, or enlarge it.",
    manual: "docs/operate/disks.md#full-disks",
    is_logged_elsewhere: true,
};

const DISK_FULL: Kind = Kind {
    code: "disk_full",
    severity: Critical,
    summary: "The disk is full",
    remedy: "Free space on the disk, or enlarge it. Delete no files in the raft directory.",
    manual: "docs/operate/disks.md#full-disks",
    is_logged_elsewhere: true,
};

const FILE_DAMAGED: Kind = Kind {
    code: "file_damaged",
    severity: Warning,
    summary: "A stored file is damaged",
    remedy: "The server replaces the file by itself. If this happens again, replace the disk.",
    manual: "docs/operate/disks.md#lost-or-damaged-data",
    is_logged_elsewhere: true,
};

pub(crate) const AWAITING_REPAIR: Kind = Kind {
    code: "awaiting_repair",
    severity: Critical,
    summary: "A server has lost data and waits for a leader",
    remedy: "Start the other servers. If a majority has lost its data, recover with peers.json on the server that \
             still has it. If all servers are copies, give them all that file. Under a leader before 0.9, run operator raft transfer-leader.",
    manual: "docs/operate/disks.md#lost-or-damaged-data",
    is_logged_elsewhere: true,
};

const REPAIRING: Kind = Kind {
    code: "repairing",
    severity: Warning,
    summary: "A server is copying the data from the leader",
    remedy: "Wait, and stop no other server until this one votes again.",
    manual: "docs/operate/disks.md#lost-or-damaged-data",
    is_logged_elsewhere: true,
};

pub(crate) const PEER_UNREACHABLE: Kind = Kind {
    code: "peer_unreachable",
    severity: Warning,
    summary: "Raft's messages do not reach another server",
    remedy: "Start that server, or open its RPC port for this one. Check the certificates of both.",
    manual: "docs/operate/doctor.md#ports",
    is_logged_elsewhere: true,
};

const SNAPSHOT_NOT_SENT: Kind = Kind {
    code: "snapshot_not_sent",
    severity: Warning,
    summary: "A snapshot could not be sent to another server",
    remedy: "Check the free disk space of that server, and the network between the two.",
    manual: "docs/operate/disks.md#full-disks",
    is_logged_elsewhere: true,
};

const QUOTA_NEAR: Kind = Kind {
    code: "quota_near",
    severity: Warning,
    summary: "The state is close to its quota",
    remedy: "Delete data and purge its history, or raise limits.state_quota_bytes on all servers.",
    manual: "docs/operate/disks.md#a-quota-for-the-state",
    is_logged_elsewhere: true,
};

const QUOTA_REACHED: Kind = Kind {
    code: "quota_reached",
    severity: Critical,
    summary: "The state has reached its quota",
    remedy: "Delete data and purge its history, or raise limits.state_quota_bytes on all servers.",
    manual: "docs/operate/disks.md#a-quota-for-the-state",
    is_logged_elsewhere: true,
};

pub(crate) const CLOCK_SKEW: Kind = Kind {
    code: "clock_skew",
    severity: Warning,
    summary: "A clock differs from those of the servers",
    remedy: "Synchronize the clocks of all machines, for example with NTP.",
    manual: "docs/operate/doctor.md#clocks",
    is_logged_elsewhere: false,
};

pub(crate) const CERTIFICATE_EXPIRED: Kind = Kind {
    code: "certificate_expired",
    severity: Critical,
    summary: "A certificate has expired",
    remedy: "Replace the file or the config entry. After replacing a file, reload the agent.",
    manual: "docs/security/encryption.md#replace-certificates",
    is_logged_elsewhere: true,
};

pub(crate) const CERTIFICATE_NOT_YET_VALID: Kind = Kind {
    code: "certificate_not_yet_valid",
    severity: Critical,
    summary: "A certificate is not valid yet",
    remedy: "Correct the clock. If the certificate was made with a wrong clock, replace it.",
    manual: "docs/operate/doctor.md#clocks",
    is_logged_elsewhere: true,
};

pub(crate) const CERTIFICATE_EXPIRING: Kind = Kind {
    code: "certificate_expiring",
    severity: Warning,
    summary: "A certificate expires soon",
    remedy: "Replace the file or the config entry. After replacing a file, reload the agent.",
    manual: "docs/security/encryption.md#replace-certificates",
    is_logged_elsewhere: true,
};

pub(crate) const MESH_CERTIFICATE_INVALID: Kind = Kind {
    code: "mesh_certificate_invalid",
    severity: Critical,
    summary: "A certificate of the mesh's CA is not valid now",
    remedy: "Check the clocks. Rotate a root, with ForceWithoutCrossSigning. Other certificates renew themselves: \
             the agent's log says why that fails.",
    manual: "docs/mesh/certificates.md#rotate-the-root",
    is_logged_elsewhere: false,
};

pub(crate) const MESH_CERTIFICATE_EXPIRING: Kind = Kind {
    code: "mesh_certificate_expiring",
    severity: Warning,
    summary: "A certificate of the mesh's CA expires soon",
    remedy: "Rotate a root. Other certificates renew themselves: the agent's log says why that fails.",
    manual: "docs/mesh/certificates.md#rotate-the-root",
    is_logged_elsewhere: false,
};

pub(crate) const TOKEN_REJECTED: Kind = Kind {
    code: "token_rejected",
    severity: Critical,
    summary: "A token of an agent is not valid",
    remedy: "Create a new token, and set it with acl set-agent-token or in acl.tokens.",
    manual: "docs/operate/doctor.md#tokens",
    is_logged_elsewhere: false,
};

pub(crate) const TOKEN_LACKS_PERMISSION: Kind = Kind {
    code: "token_lacks_permission",
    severity: Warning,
    summary: "A token of an agent lacks a permission",
    remedy: "Give the agent a token with the node identity of its node.",
    manual: "docs/operate/doctor.md#tokens",
    is_logged_elsewhere: false,
};

pub(crate) const TOKEN_EXPIRING: Kind = Kind {
    code: "token_expiring",
    severity: Warning,
    summary: "A token of an agent expires soon",
    remedy: "Create a new token, and set it with acl set-agent-token or in acl.tokens.",
    manual: "docs/operate/doctor.md#tokens",
    is_logged_elsewhere: false,
};

pub(crate) const RELOAD_FAILED: Kind = Kind {
    code: "reload_failed",
    severity: Warning,
    summary: "The last reload has failed, so the agent may not start again",
    remedy: "The agent's log has the reason. Correct the files, check them with validate, and reload.",
    manual: "docs/reference/configuration.md#check-a-configuration",
    is_logged_elsewhere: true,
};

pub(crate) const LOG_BLOCKED: Kind = Kind {
    code: "log_blocked",
    severity: Warning,
    summary: "The log cannot be written",
    remedy: "Check the program that reads the output, the disk of log_file or of the audit log, or syslog. monitor still shows the log.",
    manual: "docs/operate/operations.md#a-slow-or-blocked-log",
    is_logged_elsewhere: false,
};

pub(crate) const REGISTRATIONS_NOT_STORED: Kind = Kind {
    code: "registrations_not_stored",
    severity: Warning,
    summary: "Services and checks cannot be stored, or only slowly",
    remedy: "Free space on the disk of the data directory, or repair it. Registrations wait or fail until then.",
    manual: "docs/use/registrations.md#when-the-disk-is-slow-full-or-failing",
    is_logged_elsewhere: false,
};

pub(crate) const CHECKS_LATE: Kind = Kind {
    code: "checks_late",
    severity: Warning,
    summary: "Health checks run late",
    remedy: "Raise the agent's limit of open files, or give it more CPU time. Shorter timeouts help too.",
    manual: "docs/use/health-checks.md#targets-that-hang",
    is_logged_elsewhere: false,
};

pub(crate) const OFFLINE_DISCOVERY: Kind = Kind {
    code: "offline_discovery",
    severity: Warning,
    summary: "A client agent answers discovery from what it last saw",
    remedy: "Bring the servers back. Until then, new instances and names that it has not seen cannot be found.",
    manual: "docs/cluster/without-servers.md#what-works",
    is_logged_elsewhere: true,
};

pub(crate) const ANSWERS_NOT_SAVED: Kind = Kind {
    code: "answers_not_saved",
    severity: Warning,
    summary: "A client agent cannot save its answers for an outage",
    remedy: "Free space on the disk of the data directory, or repair it. Until then, a restart during an outage loses \
             the latest answers.",
    manual: "docs/cluster/without-servers.md#restarts",
    is_logged_elsewhere: true,
};

pub(crate) const AWAITING_HISTORY: Kind = Kind {
    code: "awaiting_history",
    severity: Critical,
    summary: "A client agent waits for its own servers, and does not use the others",
    remedy: "Start its own servers. If they are gone, run `join` on this agent with the address of a server that \
             stays. If `members` lists the others, it takes them after 5 minutes.",
    manual: "docs/cluster/histories.md#client-agents",
    is_logged_elsewhere: true,
};

pub(crate) const DUPLICATE_NODE: Kind = Kind {
    code: "duplicate_node",
    severity: Warning,
    summary: "Two running agents have the same name or node ID",
    remedy: "Stop the copy while all servers run. To use it as a new agent, give it another node_name and an empty \
             data directory. This finding stays for 3 minutes after one of the two has stopped: do not stop the other.",
    manual: "docs/cluster/clusters.md#add-replace-and-remove-servers",
    is_logged_elsewhere: true,
};

pub(crate) const PACKET_LOSS: Kind = Kind {
    code: "packet_loss",
    severity: Warning,
    summary: "Gossip packets are lost or late",
    remedy: "Check the network, and that port 8301 is open for UDP between all agents. Overloaded machines answer \
             late too.",
    manual: "docs/operate/doctor.md#ports",
    is_logged_elsewhere: false,
};

pub(crate) const CLIENTS_FAILED: Kind = Kind {
    code: "clients_failed",
    severity: Warning,
    summary: "Client agents have failed",
    remedy: "Start them, or open port 8301 for TCP and UDP. Remove those that are gone with force-leave.",
    manual: "docs/cluster/failure-detection.md#time-to-detect-a-crash",
    is_logged_elsewhere: true,
};

pub(crate) const CLIENTS_REPORT: Kind = Kind {
    code: "clients_report",
    severity: Warning,
    summary: "Client agents report a finding",
    remedy: "Run doctor against one of these agents for the cause and the remedy.",
    manual: "docs/operate/doctor.md#client-agents",
    is_logged_elsewhere: true,
};

pub(crate) const EXPELLED: Kind = Kind {
    code: "expelled",
    severity: Critical,
    summary: "This host was expelled from the cluster",
    remedy: "Stop its agent. To use the host again, empty its data directory and join with a new invitation.",
    manual: "docs/cluster/members.md#expel-a-host",
    is_logged_elsewhere: true,
};

pub(crate) const EXPELLED_WITH_WRITES: Kind = Kind {
    summary: "This server was expelled, and has writes that the cluster lacks",
    remedy: "Stop its agent, and save them with `snapshot extract DATA_DIR discarded.snap`. Keep the data directory \
             until you have restored what you need.",
    manual: "docs/cluster/histories.md#discarded-entries",
    ..EXPELLED
};

pub(crate) const SERVER_LEFT_OUT: Kind = Kind {
    code: "server_left_out",
    severity: Warning,
    summary: "A recovery has left a server out",
    remedy: "If it is gone, or was expelled before, expel it. To let it back in, run `cluster join` there, with an \
             invitation from `cluster invite -server -node=NAME -replace`. If the survivors are gone, recover with a \
             peers.json that lacks them.",
    manual: "docs/operate/recovery.md#a-majority-is-lost",
    is_logged_elsewhere: false,
};

pub(crate) const RENEWAL_FAILED: Kind = Kind {
    code: "renewal_failed",
    severity: Warning,
    summary: "A member cannot fetch or store its certificate and keys",
    remedy: "Open port 8300 of the servers for this host, and check its disk. If it was expelled or is not listed, it \
             needs an invitation.",
    manual: "docs/cluster/members.md#certificates-and-keys",
    is_logged_elsewhere: true,
};

pub(crate) const RENEWAL_OVERDUE: Kind = Kind {
    code: "renewal_overdue",
    severity: Warning,
    summary: "Running members have not renewed their certificates",
    remedy: "Open port 8300 of the servers for these hosts, and check their clocks. Their logs have the reason.",
    manual: "docs/cluster/members.md#certificates-and-keys",
    is_logged_elsewhere: false,
};

pub(crate) const INVITATION_ENDING: Kind = Kind {
    code: "invitation_ending",
    severity: Warning,
    summary: "The invitation of a group ends",
    remedy: "Make a new one with `curule cluster invite -group`, and put it into the image. If the group is to get no \
             more hosts, revoke the old one. `curule cluster expel -group` ends a group for good.",
    manual: "docs/cluster/members.md#autoscaling",
    is_logged_elsewhere: false,
};

pub(crate) const GROUP_CANNOT_GROW: Kind = Kind {
    code: "group_cannot_grow",
    severity: Warning,
    summary: "No host can join a group",
    remedy: "Make a new invitation with `curule cluster invite -group`, and put it into the image. With -uses=0 it is never \
             used up, and with a DNS name in -addr it outlives the servers. If the group is complete, revoke the old one.",
    manual: "docs/cluster/members.md#autoscaling",
    is_logged_elsewhere: false,
};

pub(crate) const JOINS_REFUSED: Kind = Kind {
    code: "joins_refused",
    severity: Warning,
    summary: "Hosts were refused when they tried to join",
    remedy: "Give them an invitation that fits, or stop them. The finding ends when they have joined, or ten minutes after \
             their last attempt.",
    manual: "docs/cluster/members.md#invitations",
    is_logged_elsewhere: false,
};

pub(crate) const CLIENTS_OFF: Kind = Kind {
    code: "clients_off",
    severity: Warning,
    summary: "None of the cluster's client agents runs",
    remedy: "Start them, or expel those that are gone. After a restore onto a new machine, call them with `curule join`.",
    manual: "docs/cluster/members.md#restore-onto-new-machines",
    is_logged_elsewhere: false,
};

pub(crate) const AGENTS_NOT_SYNCED: Kind = Kind {
    code: "agents_not_synced",
    severity: Warning,
    summary: "Agents cannot bring the catalog up to date",
    remedy: "Their logs have the reason: a token that may not write its service, a blocked port 8300, or an expired \
             certificate.",
    manual: "docs/use/health-checks.md#results-that-cannot-reach-the-catalog",
    is_logged_elsewhere: false,
};

pub(crate) const VERSIONS_DIFFER: Kind = Kind {
    code: "versions_differ",
    severity: Warning,
    summary: "The servers run different versions",
    remedy: "Finish the upgrade.",
    manual: "docs/operate/upgrades.md#version-numbers",
    is_logged_elsewhere: false,
};

pub(crate) const FEATURE_LEVEL_HELD: Kind = Kind {
    code: "feature_level_held",
    severity: Warning,
    summary: "The feature level is lower than the servers support",
    remedy: "Remove max_feature_level once you no longer need to go back.",
    manual: "docs/operate/upgrades.md#feature-levels",
    is_logged_elsewhere: false,
};

pub(crate) const BACKUP_FAILED: Kind = Kind {
    code: "backup_failed",
    severity: Warning,
    summary: "The last backup has failed",
    remedy: "Repair the destination or its credentials. The leader tries again within a minute.",
    manual: "docs/operate/backups.md#scheduled-backups",
    is_logged_elsewhere: true,
};

pub(crate) const BACKUP_OVERDUE: Kind = Kind {
    code: "backup_overdue",
    severity: Warning,
    summary: "There is no recent backup",
    remedy: "Check that the destination answers, and that a backup takes less time than the interval.",
    manual: "docs/operate/backups.md#scheduled-backups",
    is_logged_elsewhere: false,
};

pub(crate) const BACKUPS_NOT_PRUNED: Kind = Kind {
    code: "backups_not_pruned",
    severity: Warning,
    summary: "Old backups cannot be deleted",
    remedy: "Allow listing and deleting. If the bucket expires its objects by itself, set retain = 0.",
    manual: "docs/operate/backups.md#which-backups-are-kept",
    is_logged_elsewhere: true,
};

pub(crate) const BACKUPS_NOT_CONFIGURED: Kind = Kind {
    code: "backups_not_configured",
    severity: Warning,
    summary: "There are no backups while this server leads",
    remedy: "Give it the `backups` block of the other servers, and restart it.",
    manual: "docs/operate/backups.md#scheduled-backups",
    is_logged_elsewhere: false,
};

pub(crate) const REPLICATION_BEHIND: Kind = Kind {
    code: "replication_behind",
    severity: Warning,
    summary: "Data of the primary datacenter is not replicated",
    remedy: "Check the connection to the primary datacenter, and acl.tokens.replication.",
    manual: "docs/cluster/datacenters.md#is-it-up-to-date",
    is_logged_elsewhere: true,
};

pub(crate) const MIRROR_BEHIND: Kind = Kind {
    code: "mirror_behind",
    severity: Warning,
    summary: "Keys of another datacenter are not copied",
    remedy: "Check the connection to that datacenter, and the token in kv_mirrors.",
    manual: "docs/cluster/datacenters.md#copy-keys",
    is_logged_elsewhere: true,
};

pub(crate) const DATACENTER_UNREACHABLE: Kind = Kind {
    code: "datacenter_unreachable",
    severity: Warning,
    summary: "Another datacenter does not answer",
    remedy: "Run doctor there. Check ports 8300 and 8302, or the mesh gateways. Remove a datacenter that is gone \
             with force-leave -wan.",
    manual: "docs/cluster/datacenters.md#when-something-fails",
    is_logged_elsewhere: false,
};

pub(crate) const PEERING_FAILING: Kind = Kind {
    code: "peering_failing",
    severity: Warning,
    summary: "A peering does not work",
    remedy: "Check that the dialing side reaches the other's gRPC TLS port. The logs of both leaders have the \
             error.",
    manual: "docs/cluster/peering.md#operate-it",
    is_logged_elsewhere: false,
};

pub(crate) const PEERING_TERMINATED: Kind = Kind {
    code: "peering_terminated",
    severity: Warning,
    summary: "A peer has deleted its peering",
    remedy: "Delete the peering here too, and establish it again if it is needed.",
    manual: "docs/cluster/peering.md#operate-it",
    is_logged_elsewhere: false,
};

pub(crate) const GATEWAYS_DOWN: Kind = Kind {
    code: "gateways_down",
    severity: Critical,
    summary: "No mesh gateway is usable",
    remedy: "Start a mesh gateway, or repair its failing checks. For federation, start it with -expose-servers.",
    manual: "docs/mesh/gateways.md#ingress-terminating-and-mesh-gateways",
    is_logged_elsewhere: false,
};

pub(crate) const EXTERNAL_CHECKS_NOT_RUN: Kind = Kind {
    code: "external_checks_not_run",
    severity: Warning,
    summary: "Checks of services without an agent are not run",
    remedy: "Start an agent with external_checks.enabled that has their networks, their name servers, and a token \
             that may write them. Use no script, Docker or alias checks, and stop consul-esm.",
    manual: "docs/use/external-services.md#turn-it-on",
    is_logged_elsewhere: false,
};

pub(crate) const EXTERNAL_CHECKS_YIELDED: Kind = Kind {
    code: "external_checks_yielded",
    severity: Warning,
    summary: "The cluster leaves the checks of services without an agent to consul-esm",
    remedy: "Stop consul-esm. If that service is another program, deregister it, or set external_checks.esm_service \
             on the servers.",
    manual: "docs/use/external-services.md#replace-consul-esm",
    is_logged_elsewhere: true,
};
