//! Defines name types that are validated and case-folded once, on construction.
//!
//! As in Consul, names preserve their registered case but compare case-insensitively. `Eq`, `Ord`,
//! `Hash` and `Borrow<str>` use only the folded form, so map lookups need a folded string. [`Tag`]
//! is the exception: it is not an identifier, so tags that differ in case are not equal.

mod key;

use std::borrow::Borrow;
use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};
use smol_str::SmolStr;

use crate::model::limits::{
    CHECK_ID_BYTES_MAX, NAME_BYTES_MAX, SERVICE_ID_BYTES_MAX, TAG_BYTES_MAX,
};
pub use crate::model::name::key::{KvKey, KvPrefix, normalize_key_path};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum NameError {
    Empty,
    TooLong {
        bytes: usize,
        bytes_max: usize,
    },
    /// The name contains a control character, which clients could not type or print.
    ControlCharacter,
}

impl fmt::Display for NameError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Empty => out.write_str("a name must not be empty"),
            Self::TooLong { bytes, bytes_max } => {
                write!(out, "a name of {bytes} bytes is too long, the limit is {bytes_max}")
            }
            Self::ControlCharacter => out.write_str("a name must not contain control characters"),
        }
    }
}

impl std::error::Error for NameError {}

/// The representation shared by all name types: the original string for display and the folded one
/// for comparison.
#[derive(Clone)]
enum FoldedName {
    Lowercase(SmolStr),
    /// The pointer fits beside the tag of a `SmolStr`, so a name is no larger than that.
    MixedCase(Arc<MixedCaseName>),
}

struct MixedCaseName {
    original: SmolStr,
    folded: SmolStr,
}

impl FoldedName {
    fn new(text: &str) -> Self {
        if text.chars().any(char::is_uppercase) {
            let folded = text.to_lowercase().into();
            Self::MixedCase(Arc::new(MixedCaseName { original: text.into(), folded }))
        } else {
            Self::Lowercase(text.into())
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum AllowedChars {
    /// Any character except control characters.
    Printable,
    /// Allows any character. Used for IDs that lictor only stores and compares.
    Any,
    /// Any character, and the empty string is allowed.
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
        #[derive(Clone, Deserialize)]
        #[serde(try_from = "String")]
        pub struct $name(FoldedName);

        impl $name {
            /// Parses a name.
            ///
            /// # Errors
            /// Returns an error if `text` is empty, too long or contains control characters, and
            /// this name type does not allow that.
            pub fn new(text: &str) -> Result<Self, NameError> {
                validate_name(text, $bytes_max, $characters)?;
                Ok(Self(FoldedName::new(text)))
            }

            /// Returns the name in its original case.
            #[must_use]
            #[inline]
            pub fn as_str(&self) -> &str {
                match &self.0 {
                    FoldedName::Lowercase(text) => text,
                    FoldedName::MixedCase(name) => &name.original,
                }
            }

            /// Returns the lowercase form used for comparisons.
            #[must_use]
            #[inline]
            pub fn folded(&self) -> &str {
                match &self.0 {
                    FoldedName::Lowercase(text) => text,
                    FoldedName::MixedCase(name) => &name.folded,
                }
            }
        }

        impl Serialize for $name {
            fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
                serializer.serialize_str(self.as_str())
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
            /// Returns whether two names are equal including their case. `==` ignores case.
            #[must_use]
            pub fn is_equal_including_case(&self, other: &Self) -> bool {
                self.as_str() == other.as_str()
            }
        }

        impl Borrow<str> for $name {
            #[inline]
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
            #[inline]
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
    /// The name of a node in the catalog.
    NodeName(NAME_BYTES_MAX, AllowedChars::Printable);
    /// The name of a service, such as `web` in `web.service.consul`.
    ServiceName(NAME_BYTES_MAX, AllowedChars::Printable);
    /// The ID of a service instance, unique within its node. Defaults to the service name.
    ServiceId(SERVICE_ID_BYTES_MAX, AllowedChars::Any);
    /// The ID of a check, unique within its node.
    CheckId(CHECK_ID_BYTES_MAX, AllowedChars::Any);
    /// A tag of a service instance, such as `v1` in `v1.web.service.consul`.
    ///
    /// Queries match tags case-insensitively, but equality is case-sensitive because filters and
    /// clients see the original case. Many tags are proxy directives rather than DNS labels. An
    /// empty tag is allowed, because scripts that split an empty list register one and expect to
    /// read it back.
    Tag(TAG_BYTES_MAX, AllowedChars::AnyOrEmpty);
    /// The name of a datacenter, such as `dc1` in `web.service.dc1.consul`.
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
    /// Returns the wildcard `*`, which means all datacenters. No real datacenter may have this
    /// name.
    #[must_use]
    pub fn all() -> Self {
        Self(FoldedName::new("*"))
    }
}

impl ServiceName {
    /// Returns a warning if ordinary DNS clients cannot look up this service.
    #[must_use]
    pub fn dns_warning(&self) -> Option<String> {
        let name = self.as_str();
        if let Some((tag, service)) = name.rsplit_once('.') {
            return Some(format!(
                "DNS queries for service `{name}` must escape each dot as `\\.`: `{name}.service` \
                 looks up `{service}` with the tag `{tag}`"
            ));
        }
        if !is_dns_label(name) {
            return Some(format!(
                "service `{name}` cannot be resolved through DNS: its name is longer than 63 bytes"
            ));
        }
        host_name_warning("service", name)
    }
}

impl NodeName {
    /// Returns a warning if ordinary DNS clients cannot look up this node.
    #[must_use]
    pub fn dns_warning(&self) -> Option<String> {
        let name = self.as_str();
        if !name.split('.').all(is_dns_label) {
            return Some(format!(
                "node `{name}` cannot be resolved through DNS: each label must be 1 to 63 bytes long"
            ));
        }
        host_name_warning("node", name)
    }

    /// Returns whether each label of the name has only letters, digits, underscores and inner hyphens,
    /// as the strictest resolvers require.
    #[must_use]
    pub fn is_host_name(&self) -> bool {
        self.as_str().as_bytes().split(|byte| *byte == b'.').all(|label| {
            label.iter().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(byte))
                && !label.starts_with(b"-")
                && !label.ends_with(b"-")
        })
    }

    /// Returns whether the name is a single DNS label of letters, digits and hyphens (RFC 1123 §2.1).
    #[must_use]
    pub fn is_host_label(&self) -> bool {
        is_host_label(self.as_str())
    }
}

/// Returns a warning if `name` has a character that resolvers reject or convert (RFC 1123 §2.1).
/// They accept underscores. The code point identifies an invisible or look-alike character.
fn host_name_warning(kind: &str, name: &str) -> Option<String> {
    let found = name.chars().find(|it| !it.is_ascii_alphanumeric() && !"-_.".contains(*it))?;
    Some(format!(
        "{kind} `{name}` is not a valid host name, so most DNS clients cannot resolve it: it \
         contains `{found}` (U+{:04X}); use ASCII letters, digits and hyphens",
        u32::from(found)
    ))
}

/// Returns whether `text` fits in one label (RFC 1035 §2.3.4).
fn is_dns_label(text: &str) -> bool {
    (1..=63).contains(&text.len())
}

fn is_host_label(text: &str) -> bool {
    is_dns_label(text) && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
}

#[cfg(test)]
mod tests;
