//! How the nodes are marked that `lictor import -follow` copies from another cluster.

/// The key that the one copier holds the lock of. It writes the key every few seconds for as long as its source answers,
/// with the milliseconds since 1970 as its flags.
pub const IMPORT_LOCK_KEY: &str = "lictor/import";

/// The key in the metadata of a copied node.
pub const IMPORTED_META_KEY: &str = "lictor-copy";

/// The check of a copied node that says what its `serfHealth` says in the source. Under that id, the leader would take the
/// node for one that has lost its agent.
pub const IMPORTED_CHECK_ID: &str = "lictor-copy";

/// The output of that check while the copy is up to date.
pub const IMPORTED_CHECK_OUTPUT: &str = "its node is a copy by `lictor import -follow`";
