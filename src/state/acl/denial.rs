//! Defines the reasons for which a write is not authorized.

use lictor_base::model::marker::PERMISSION_DENIED;
use serde::{Deserialize, Serialize};

use crate::acl::TokenError;

/// The reason why a caller may not make a write. The messages match Consul's.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum Denial {
    /// The token lacks a permission on a resource whose name the caller may not know.
    #[error("{PERMISSION_DENIED}")]
    Undisclosed,
    /// The token lacks a permission on a resource that the caller has named.
    #[error("{PERMISSION_DENIED}: token lacks permission '{permission}'{}", format_resource(.name))]
    MissingPermission {
        /// The permission in the form that `lictor acl why` accepts, such as `key:write`.
        permission: String,
        /// Empty for a resource without a name.
        name: String,
    },
    #[error(transparent)]
    Token(#[from] TokenError),
    /// The target does not exist, so it has no owner that the token could match. Consul reports
    /// this with status 500.
    #[error("{0}")]
    UnknownTarget(String),
    /// The denied operations of a transaction, with their positions.
    #[error("{PERMISSION_DENIED}")]
    Operations(Vec<(usize, Denial)>),
}

impl Denial {
    /// Checks a permission on a resource that the caller has named, or on one without a name.
    ///
    /// # Errors
    /// Returns [`Denial::MissingPermission`] unless `is_allowed`.
    pub fn require(is_allowed: bool, permission: &str, name: impl AsRef<[u8]>) -> Result<(), Self> {
        if is_allowed {
            return Ok(());
        }
        let name = String::from_utf8_lossy(name.as_ref()).into_owned();
        Err(Self::MissingPermission { permission: permission.to_owned(), name })
    }

    /// Checks a permission without revealing it or its resource.
    ///
    /// # Errors
    /// Returns [`Denial::Undisclosed`] unless `is_allowed`.
    pub fn unless(is_allowed: bool) -> Result<(), Self> {
        if is_allowed { Ok(()) } else { Err(Self::Undisclosed) }
    }
}

fn format_resource(name: &str) -> String {
    if name.is_empty() { String::new() } else { format!(" on {name:?}") }
}
