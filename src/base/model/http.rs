//! Defines the parts of HTTP responses that both the API and the CLI must know.

/// The body of the 404 response for a path without a route. Older agents send an empty body.
pub const UNKNOWN_PATH_MESSAGE: &str = "Unknown path: `lictor help http-api` lists the endpoints";

/// The response header that explains why an agent has no server or no leader. The explanation is
/// not in the body, because clients compare the body with Consul's.
pub const HINT_HEADER: &str = "x-lictor-hint";
