//! Defines the named ports of a service instance.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::limits::{NAME_BYTES_MAX, SERVICE_PORTS_MAX};

/// The named ports of an instance, in registration order. Unless the list is empty, its names are
/// unique and exactly one port is the default.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct NamedPorts(Option<Arc<[NamedPort]>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NamedPort {
    pub name: String,
    pub port: u16,
    /// Whether clients that name no port get this one.
    #[serde(default)]
    pub is_default: bool,
}

impl NamedPorts {
    /// Validates a list of ports. `service_port` is the port that the registration sets beside the
    /// list. It must be 0 or the default port, so that a client can write back a service it read.
    ///
    /// # Errors
    /// Returns the first rule that the list violates.
    pub fn new(ports: Vec<NamedPort>, service_port: u16) -> Result<Self, NamedPortsError> {
        if ports.is_empty() {
            return Ok(Self::default());
        }
        if SERVICE_PORTS_MAX < ports.len() {
            return Err(NamedPortsError::TooMany(ports.len()));
        }
        let mut defaults = ports.iter().filter(|port| port.is_default);
        let default = defaults.next().ok_or(NamedPortsError::NoDefault)?;
        if let Some(second) = defaults.next() {
            return Err(NamedPortsError::TwoDefaults(default.name.clone(), second.name.clone()));
        }
        for (index, NamedPort { name, port, .. }) in ports.iter().enumerate() {
            if name.is_empty() || NAME_BYTES_MAX < name.len() {
                return Err(NamedPortsError::InvalidName);
            }
            if *port == 0 {
                return Err(NamedPortsError::InvalidPort(name.clone()));
            }
            if ports.iter().take(index).any(|earlier| earlier.name.eq_ignore_ascii_case(name)) {
                return Err(NamedPortsError::DuplicateName(name.clone()));
            }
        }
        if service_port != 0 && service_port != default.port {
            return Err(NamedPortsError::ConflictingPort(service_port));
        }
        Ok(Self(Some(ports.into())))
    }

    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_none()
    }

    pub fn iter(&self) -> impl Iterator<Item = &NamedPort> {
        self.0.as_deref().unwrap_or_default().iter()
    }

    /// Returns the port with this name, ignoring ASCII case.
    #[must_use]
    pub fn find(&self, name: &str) -> Option<u16> {
        self.iter().find(|port| port.name.eq_ignore_ascii_case(name)).map(|port| port.port)
    }

    /// Returns the default port, or `None` if the list is empty.
    #[must_use]
    pub fn default_port(&self) -> Option<u16> {
        self.iter().find(|port| port.is_default).map(|port| port.port)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NamedPortsError {
    /// The number of ports exceeds [`SERVICE_PORTS_MAX`].
    TooMany(usize),
    NoDefault,
    /// The names of the first two default ports.
    TwoDefaults(String, String),
    /// A name is empty or exceeds [`NAME_BYTES_MAX`].
    InvalidName,
    /// The name of a port whose number is out of range.
    InvalidPort(String),
    DuplicateName(String),
    /// The service also sets this port, which is not the default port.
    ConflictingPort(u16),
}

impl fmt::Display for NamedPortsError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::TooMany(count) => {
                write!(out, "there are {count} ports, the limit is {SERVICE_PORTS_MAX}")
            }
            Self::NoDefault => out.write_str("one port must be the default"),
            Self::TwoDefaults(first, second) => {
                write!(out, "`{first}` and `{second}` are both the default port")
            }
            Self::InvalidName => {
                write!(out, "each port needs a name of 1 to {NAME_BYTES_MAX} bytes")
            }
            Self::InvalidPort(name) => write!(out, "port `{name}` must be between 1 and 65535"),
            Self::DuplicateName(name) => write!(out, "two ports have the name `{name}`"),
            Self::ConflictingPort(port) => {
                write!(out, "the service also sets port {port}, which is not the default port")
            }
        }
    }
}

impl std::error::Error for NamedPortsError {}
