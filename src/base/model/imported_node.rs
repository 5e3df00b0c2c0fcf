//! Defines the markers on nodes that `lictor import -follow` copies from another cluster.

/// The KV key that the single active importer locks. While its source responds, the importer
/// rewrites the key every few seconds, with the Unix time in milliseconds as its flags.
pub const IMPORT_LOCK_KEY: &str = "lictor/import";

/// The metadata key that marks an imported node.
pub const IMPORTED_META_KEY: &str = "lictor-copy";

/// ID of the check that mirrors an imported node's `serfHealth`. Under the original ID, the leader
/// would treat the node as having lost its agent.
pub const IMPORTED_CHECK_ID: &str = "lictor-copy";

/// Output of the `IMPORTED_CHECK_ID` check while the copy is up to date.
pub const IMPORTED_CHECK_OUTPUT: &str = "its node is a copy by `lictor import -follow`";
