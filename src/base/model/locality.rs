//! Defines the region and availability zone of a node or a service instance.

use std::fmt;
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::limits::NAME_BYTES_MAX;

/// The region and availability zone in which a node or a service instance runs.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Locality {
    /// Never empty.
    pub region: String,
    /// Empty if only the region is known.
    #[serde(default)]
    pub zone: String,
}

impl Locality {
    /// Validates a locality. Returns `None` if both names are empty, which Go clients send for an
    /// unset locality.
    ///
    /// # Errors
    /// Returns an error if a name is too long, or if there is a zone but no region.
    pub fn new(region: &str, zone: &str) -> Result<Option<Arc<Self>>, LocalityError> {
        if NAME_BYTES_MAX < region.len().max(zone.len()) {
            return Err(LocalityError::TooLong);
        }
        match (region, zone) {
            ("", "") => Ok(None),
            ("", _) => Err(LocalityError::ZoneWithoutRegion),
            _ => Ok(Some(Arc::new(Self { region: region.to_owned(), zone: zone.to_owned() }))),
        }
    }
}

impl fmt::Display for Locality {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let separator = if self.zone.is_empty() { "" } else { "/" };
        write!(out, "{}{separator}{}", self.region, self.zone)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LocalityError {
    ZoneWithoutRegion,
    /// The region or the zone exceeds [`NAME_BYTES_MAX`].
    TooLong,
}

impl fmt::Display for LocalityError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::ZoneWithoutRegion => out.write_str("zone cannot be set without region"),
            Self::TooLong => write!(out, "region and zone are limited to {NAME_BYTES_MAX} bytes"),
        }
    }
}

impl std::error::Error for LocalityError {}
