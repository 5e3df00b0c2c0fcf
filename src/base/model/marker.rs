//! Names the English strings on which decisions depend, because they are stored or sent without a
//! type.
//!
//! They are formats: other versions write and recognize them, so none may be reworded. Prefer a
//! field or an enum, unless older versions must display the string.

// Stored in the catalog.

/// Prefix of the `serfHealth` output that identifies a node that was restored from a snapshot and
/// whose agent has not joined yet.
pub const AWAITING_AGENT_PREFIX: &str = "its node was restored from a snapshot, and its agent has";

/// The name of a maintenance check that the cluster has created.
pub const CLUSTER_MAINTENANCE_NAME: &str = "Cluster Maintenance Mode";

/// The name of a maintenance check that an agent removes once it has new results.
pub const ENDING_MAINTENANCE_NAME: &str = "Ending Maintenance Mode";

/// Starts the ID of the check with which an agent withdraws a failed instance whose own check it
/// may not write. ACLs compare case-folded IDs, so `node:write` suffices as for maintenance. Health
/// is judged by the exact ID, so every version and Consul's clients see an ordinary failure.
pub const WITHDRAWAL_PREFIX: &str = "_SERVICE_MAINTENANCE:";

/// The end of the default text that Consul puts in a maintenance check's notes if the operator
/// gives no reason.
pub const NO_MAINTENANCE_REASON: &str = "but no reason was provided. This is a default message.";

/// Starts the notes of a check with which an agent withholds an instance.
pub const AWAITED_CHECK_PREFIX: &str = "waiting for the result of check ";

/// Follows the ID in those notes if the awaited check has failed a run. Only stored checks have it.
pub const FAILED_RERUN_INFIX: &str = ", which has failed so far";

/// The notes of a replaced primary. Version 0.10.0 stored them as the reason of a maintenance.
pub const HOLD_REASON: &str = "it failed and a standby took over (failback = false)";

/// The notes of an instance that is held because of its priority.
pub const OUTRANKED_REASON: &str = "a standby has taken over from its priority (failback = false)";

/// Starts the notes of a standby that may not take over yet.
pub const AWAITED_PRIMARY_PREFIX: &str = "the primary may return until ";

/// Ends those notes.
pub const FAILOVER_NOTES_SUFFIX: &str = "(failback = false)";

pub const KUBERNETES_CHECK_NAME: &str = "Kubernetes";

/// Precedes the resource version in the notes of a Kubernetes instance's check.
pub const KUBERNETES_VERSION_PREFIX: &str = "Written at resource version ";

/// Precedes the primary datacenter's index in the description of a policy or role.
pub const ACL_REPLICA_INFIX: &str = " [replicated from the primary datacenter at index ";

/// Separates a container's name from its state in the output of its check.
pub const CONTAINER_STATE_INFIX: &str = " is ";

/// Precede the ID and the start time in the notes of a container's check, which identify its run.
pub const CONTAINER_NOTES_PARTS: [&str; 2] = ["Container ", ", started at "];

/// Starts the output of an external check whose target the servers may not connect to.
pub const NOT_CHECKED_PREFIX: &str = "not checked: ";

/// The output of the check of a pod that is starting or failing.
pub const UNREADY_POD_OUTPUT: &str = "Kubernetes: not ready";

/// The output of the check of a terminating pod, which counts as in maintenance.
pub const TERMINATING_POD_OUTPUT: &str = "Kubernetes: terminating";

// Sent between agents, whose protocols carry a refusal as a string.

pub const TOO_MANY_CONNECTIONS: &str =
    "this address has too many open connections (limits.rpc_max_conns_per_client)";
pub const UNKNOWN_RPC_METHOD: &str = "knows no method";
pub const GOSSIP_KEY_SETTING: &str = "`encrypt`";
pub const OTHER_DATACENTER: &str = "belongs to datacenter";
/// One of these is in every refusal of a connection's TLS settings, by a server or by rustls.
pub const TLS_REFUSALS: [&str; 3] = ["encrypted", "certificate", "TLS"];

// Sent in HTTP errors, which Consul's clients also search.

pub const NO_LEADER: &str = "No cluster leader";
pub const NO_SERVERS: &str = "No known Consul servers";
pub const NO_DATACENTER_PATH: &str = "No path to datacenter";
pub const UNKNOWN_TOKEN: &str = "ACL not found";
pub const PERMISSION_DENIED: &str = "Permission denied";
pub const BOOTSTRAP_DONE: &str = "ACL bootstrap no longer allowed";
/// The body of the 404 response for a path without a route. Consul sends an empty body.
pub const UNKNOWN_PATH_MESSAGE: &str = "Unknown path: `lictor help http-api` lists the endpoints";

/// Ends the error for a node that a plan names, but the catalog lacks.
pub const UNKNOWN_PLAN_NODE_SUFFIX: &str = "is not in the catalog";

#[cfg(test)]
mod tests {
    use super::*;

    /// The expected values are literals, so that `cargo golden` cannot update them.
    #[test]
    fn markers_have_the_bytes_of_earlier_releases() {
        assert_eq!(
            AWAITING_AGENT_PREFIX,
            "its node was restored from a snapshot, and its agent has"
        );
        assert_eq!(CLUSTER_MAINTENANCE_NAME, "Cluster Maintenance Mode");
        assert_eq!(ENDING_MAINTENANCE_NAME, "Ending Maintenance Mode");
        assert_eq!(NO_MAINTENANCE_REASON, "but no reason was provided. This is a default message.");
        assert_eq!(WITHDRAWAL_PREFIX, "_SERVICE_MAINTENANCE:");
        assert_eq!(AWAITED_CHECK_PREFIX, "waiting for the result of check ");
        assert_eq!(FAILED_RERUN_INFIX, ", which has failed so far");
        assert_eq!(FAILOVER_NOTES_SUFFIX, "(failback = false)");
        assert_eq!(HOLD_REASON, "it failed and a standby took over (failback = false)");
        assert_eq!(
            OUTRANKED_REASON,
            "a standby has taken over from its priority (failback = false)"
        );
        assert_eq!(AWAITED_PRIMARY_PREFIX, "the primary may return until ");
        assert_eq!(KUBERNETES_CHECK_NAME, "Kubernetes");
        assert_eq!(KUBERNETES_VERSION_PREFIX, "Written at resource version ");
        assert_eq!(ACL_REPLICA_INFIX, " [replicated from the primary datacenter at index ");
        assert_eq!(NOT_CHECKED_PREFIX, "not checked: ");
        assert_eq!(TERMINATING_POD_OUTPUT, "Kubernetes: terminating");
        assert_eq!(UNREADY_POD_OUTPUT, "Kubernetes: not ready");
        assert_eq!(CONTAINER_STATE_INFIX, " is ");
        assert_eq!(CONTAINER_NOTES_PARTS, ["Container ", ", started at "]);
        assert_eq!(
            TOO_MANY_CONNECTIONS,
            "this address has too many open connections (limits.rpc_max_conns_per_client)"
        );
        assert_eq!(UNKNOWN_RPC_METHOD, "knows no method");
        assert_eq!(GOSSIP_KEY_SETTING, "`encrypt`");
        assert_eq!(OTHER_DATACENTER, "belongs to datacenter");
        assert_eq!(TLS_REFUSALS, ["encrypted", "certificate", "TLS"]);
        assert_eq!(NO_LEADER, "No cluster leader");
        assert_eq!(NO_SERVERS, "No known Consul servers");
        assert_eq!(NO_DATACENTER_PATH, "No path to datacenter");
        assert_eq!(UNKNOWN_TOKEN, "ACL not found");
        assert_eq!(PERMISSION_DENIED, "Permission denied");
        assert_eq!(BOOTSTRAP_DONE, "ACL bootstrap no longer allowed");
        assert_eq!(
            UNKNOWN_PATH_MESSAGE,
            "Unknown path: `lictor help http-api` lists the endpoints"
        );
    }
}
