//! Defines the settings for registering the services of containers.

/// The `containers` block, if it is enabled.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ContainerConfig {
    /// The engine's address in `DOCKER_HOST` format. If empty, the agent looks for an engine.
    pub host: String,
    pub address: ContainerAddress,
    /// The network whose address [`ContainerAddress::Internal`] selects. If empty, the container's
    /// first network by name.
    pub network: String,
    /// Tags that every service of a container gets.
    pub tags: Vec<String>,
    /// Prefixes of the labels that become `key=value` tags.
    pub label_tags: Vec<String>,
    /// The ACL token to register with; empty to use the token for services in files.
    pub token: String,
}

/// The address and port with which a container's service is registered.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ContainerAddress {
    /// The port that is published on the host.
    #[default]
    Published,
    /// The container's own address and port.
    Internal,
}
