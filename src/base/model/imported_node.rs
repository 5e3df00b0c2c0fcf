//! Defines the metadata key and check that identify nodes imported from another cluster by
//! `lictor import -follow`, and the importer's lock key.

/// The KV key whose lock ensures that only one importer is active. While the source cluster
/// responds, the importer rewrites the key every few seconds as a heartbeat, with the Unix time in
/// milliseconds in its flags.
pub const IMPORT_LOCK_KEY: &str = "lictor/import";

/// The metadata key that marks an imported node.
pub const IMPORTED_META_KEY: &str = "lictor-copy";

/// ID of the check that mirrors an imported node's `serfHealth` status. If the check kept the ID
/// `serfHealth`, the leader would treat the node as having lost its agent.
pub const IMPORTED_CHECK_ID: &str = "lictor-copy";

/// Output of the `IMPORTED_CHECK_ID` check while the imported node is in sync with the source
/// cluster.
pub const IMPORTED_CHECK_OUTPUT: &str = "its node is a copy by `lictor import -follow`";
