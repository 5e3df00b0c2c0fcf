//! Defines the version strings reported to users and to Consul clients.

/// The Consul version whose API lictor implements. Clients check it: below 1.7.0, Nomad does not
/// place jobs with services and consul-esm does not start.
pub const CONSUL_VERSION: &str = "1.8.7";

/// lictor's name and version, reported in the field where Consul puts its Git commit.
pub const BUILD_REVISION: &str = concat!("lictor-", env!("CARGO_PKG_VERSION"));

/// Returns whether the agent with this `build` tag has these features. Use it only for messages:
/// command levels decide what a cluster accepts.
#[must_use]
pub fn has_cluster_maintenance_and_consumers(build: &str) -> bool {
    build.split_once("lictor-").is_some_and(|(_, version)| {
        version.split('.').map_while(|part| part.parse::<u32>().ok()).ge([0, 10])
    })
}
