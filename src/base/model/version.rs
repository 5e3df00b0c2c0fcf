//! Which version this is, for people and for clients of Consul's.

/// The Consul whose API this is. Clients compare it with what they need: Nomad places no job with a service below 1.7.0,
/// and consul-esm does not start.
pub const CONSUL_VERSION: &str = "1.8.7";

/// The program itself, where Consul names the commit that it was built from.
pub const BUILD_REVISION: &str = concat!("lictor-", env!("CARGO_PKG_VERSION"));
