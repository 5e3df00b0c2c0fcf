//! Defines the metadata key and check that identify nodes imported from another cluster by
//! `lictor import -follow`, and the importer's lock key.

/// The KV key that `lictor import -follow` locks, so that only one importer is active. As a
/// heartbeat, the importer stores the Unix time in milliseconds in the key's `flags` every few
/// seconds, as long as the cluster that it imports from responds.
pub const IMPORT_LOCK_KEY: &str = "lictor/import";

/// The node metadata key that marks a node as imported from another cluster by
/// `lictor import -follow`.
pub const IMPORTED_META_KEY: &str = "lictor-copy";

/// ID of the check that holds the `serfHealth` status that an imported node has in its original
/// cluster. The ID must differ from `serfHealth`, or the leader would expect the node's agent in
/// this cluster's gossip pool and treat it as lost.
pub const IMPORTED_CHECK_ID: &str = "lictor-copy";

/// Output of the `IMPORTED_CHECK_ID` check while the imported node is in sync with the source
/// cluster.
pub const IMPORTED_CHECK_OUTPUT: &str = "its node is a copy by `lictor import -follow`";
