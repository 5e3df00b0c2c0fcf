//! Text → names: parsed once, folded once, never a bare `String` afterwards.
//!
//! Consul keeps the spelling that was registered and compares without regard to case; so do these types.
//! `Eq`, `Ord` and `Hash` see only the folded form, and so does `Borrow<str>`: look a name up by folded
//! text. A [`Tag`] is the exception: it names nothing, and whoever spells it anew has changed it.

mod key;

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::model::limits::{
    CHECK_ID_BYTES_MAX, NAME_BYTES_MAX, SERVICE_ID_BYTES_MAX, TAG_BYTES_MAX,
};
pub use crate::model::name::key::{KvKey, KvPrefix, clean_path};

/// Why a text is no name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameError {
    Empty,
    /// More than the bytes that are allowed.
    TooLong {
        /// What was given, in bytes.
        bytes: usize,
        /// What is allowed, in bytes.
        bytes_max: usize,
    },
    /// A control character, which no client could type or print.
    ControlCharacter,
}

impl fmt::Display for NameError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => out.write_str("a name must not be empty"),
            Self::TooLong { bytes, bytes_max } => {
                write!(out, "a name of {bytes} bytes is too long, {bytes_max} are allowed")
            }
            Self::ControlCharacter => out.write_str("a name must not hold control characters"),
        }
    }
}

impl std::error::Error for NameError {}

/// The shared body of all names: the spelling to show and the form to compare.
#[derive(Clone)]
struct FoldedName {
    /// As it was registered.
    original: Arc<str>,
    /// Lower case; the same allocation as `shown` where nothing had to be folded.
    folded: Arc<str>,
}

impl FoldedName {
    fn new(text: &str) -> Self {
        let shown: Arc<str> = Arc::from(text);
        let folded = if text.chars().any(char::is_uppercase) {
            Arc::from(text.to_lowercase())
        } else {
            Arc::clone(&shown)
        };
        Self { original: shown, folded }
    }
}

/// Which characters a name may hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AllowedChars {
    /// All that can be typed and printed.
    Printable,
    /// Any: what only clients of the API read is theirs.
    Any,
    /// Any, and none at all.
    AnyOrEmpty,
}

fn validate_name(text: &str, bytes_max: usize, allowed: AllowedChars) -> Result<(), NameError> {
    if text.is_empty() && allowed != AllowedChars::AnyOrEmpty {
        return Err(NameError::Empty);
    }
    if bytes_max < text.len() {
        return Err(NameError::TooLong { bytes: text.len(), bytes_max });
    }
    if allowed == AllowedChars::Printable && text.chars().any(char::is_control) {
        return Err(NameError::ControlCharacter);
    }
    Ok(())
}

macro_rules! names {
    ($($(#[$doc:meta])* $name:ident($bytes_max:expr, $characters:expr);)*) => {$(
        $(#[$doc])*
        #[derive(Clone, Serialize, Deserialize)]
        #[serde(try_from = "String", into = "String")]
        pub struct $name(FoldedName);

        impl $name {
            /// Parses a name.
            ///
            /// # Errors
            /// [`NameError`], where the text is empty, longer than this kind of name may be, or holds control
            /// characters that it may not hold.
            pub fn new(text: &str) -> Result<Self, NameError> {
                validate_name(text, $bytes_max, $characters)?;
                Ok(Self(FoldedName::new(text)))
            }

            /// The spelling that was registered.
            #[must_use]
            pub fn as_str(&self) -> &str {
                &self.0.original
            }

            /// The form that names are compared by.
            #[must_use]
            pub fn folded(&self) -> &str {
                &self.0.folded
            }
        }

        impl TryFrom<String> for $name {
            type Error = NameError;
            fn try_from(text: String) -> Result<Self, NameError> {
                Self::new(&text)
            }
        }

        impl From<$name> for String {
            fn from(name: $name) -> Self {
                name.as_str().to_owned()
            }
        }

        impl fmt::Display for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                out.write_str(self.as_str())
            }
        }

        impl fmt::Debug for $name {
            fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
                write!(out, "{:?}", self.as_str())
            }
        }
    )*};
}

macro_rules! compared_folded {
    ($($name:ident)*) => {$(
        impl $name {
            /// Whether the spelling is the same too.
            #[must_use]
            pub fn is_spelled_like(&self, other: &Self) -> bool {
                self.as_str() == other.as_str()
            }
        }

        impl Borrow<str> for $name {
            fn borrow(&self) -> &str {
                self.folded()
            }
        }

        impl PartialEq for $name {
            fn eq(&self, other: &Self) -> bool {
                self.folded() == other.folded()
            }
        }

        impl Eq for $name {}

        impl PartialOrd for $name {
            fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
                Some(self.cmp(other))
            }
        }

        impl Ord for $name {
            fn cmp(&self, other: &Self) -> Ordering {
                self.folded().cmp(other.folded())
            }
        }

        impl Hash for $name {
            fn hash<H: Hasher>(&self, state: &mut H) {
                self.folded().hash(state);
            }
        }
    )*};
}

names! {
    /// A machine's name in the catalog.
    NodeName(NAME_BYTES_MAX, AllowedChars::Printable);
    /// What is asked for: `web` in `web.service.consul`.
    ServiceName(NAME_BYTES_MAX, AllowedChars::Printable);
    /// One instance of a service, unique on its node; the service's name unless stated.
    ServiceId(SERVICE_ID_BYTES_MAX, AllowedChars::Any);
    /// One check, unique on its node.
    CheckId(CHECK_ID_BYTES_MAX, AllowedChars::Any);
    /// A label of a service instance: `v1` in `v1.web.service.consul`. Asked for in any case of letters, but filters
    /// and clients see the spelling: equal is what is spelled alike. Many are no labels but what proxies are to do.
    /// Scripts that split an empty list state an empty one, and compare what they read with that.
    Tag(TAG_BYTES_MAX, AllowedChars::AnyOrEmpty);
    /// A datacenter: `dc1` in `web.service.dc1.consul`.
    Datacenter(NAME_BYTES_MAX, AllowedChars::Printable);
}

compared_folded! { NodeName ServiceName ServiceId CheckId Datacenter }

impl PartialEq for Tag {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Tag {}

impl Datacenter {
    /// What stands in the place of a datacenter where all of them are meant. No datacenter may be called so.
    #[must_use]
    pub fn all() -> Self {
        Self(FoldedName::new("*"))
    }
}

impl ServiceName {
    /// Whether the name is one label of DNS (RFC 1035 §2.3.4), whatever its letters.
    #[must_use]
    pub fn is_dns_label(&self) -> bool {
        is_dns_label(self.as_str()) && !self.as_str().contains('.')
    }
}

impl NodeName {
    /// Whether DNS can ask for the name, whose dots stand between labels.
    #[must_use]
    pub fn is_dns_name(&self) -> bool {
        self.as_str().split('.').all(is_dns_label)
    }

    /// Whether DNS can carry the name as one label of letters, digits and hyphens (RFC 1123 §2.1).
    #[must_use]
    pub fn is_host_label(&self) -> bool {
        is_host_label(self.as_str())
    }
}

fn is_dns_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
}

fn is_host_label(text: &str) -> bool {
    is_dns_label(text) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

#[cfg(test)]
mod tests;
