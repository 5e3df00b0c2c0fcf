//! Parses UUIDs in hyphenated form. Error messages match Consul's, because clients search for them.

use std::cmp::Ordering;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use serde::{Deserialize, Serialize, Serializer};

/// A hyphenated UUID that preserves its original case but compares case-insensitively.
#[derive(Clone, Deserialize)]
#[serde(try_from = "String")]
pub struct UuidText(Arc<str>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UuidError {
    /// The string is not 36 bytes long.
    Length,
    MisplacedHyphens,
    InvalidDigit(char),
}

impl fmt::Display for UuidError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Length => out.write_str("UUID must be 36 characters"),
            Self::MisplacedHyphens => {
                out.write_str("Invalid UUID: expected hyphens after 8, 12, 16 and 20 digits")
            }
            Self::InvalidDigit(character) => write!(
                out,
                "Invalid UUID: encoding/hex: invalid byte: U+{:04X} '{character}'",
                u32::from(*character)
            ),
        }
    }
}

impl std::error::Error for UuidError {}

impl UuidText {
    /// Parses a UUID in upper or lower case.
    ///
    /// # Errors
    /// Returns an error if `text` is not a hyphenated UUID.
    pub fn new(text: &str) -> Result<Self, UuidError> {
        if text.len() != LENGTH {
            return Err(UuidError::Length);
        }
        if uuid::Uuid::try_parse(text).is_ok() {
            return Ok(Self(Arc::from(text)));
        }
        let is_digit = |character: &char| character.is_ascii_hexdigit() || *character == '-';
        let invalid = text.chars().find(|character| !is_digit(character));
        Err(invalid.map_or(UuidError::MisplacedHyphens, UuidError::InvalidDigit))
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns whether `text` is the same UUID, ignoring case.
    #[must_use]
    pub fn eq_str(&self, text: &str) -> bool {
        self.0.eq_ignore_ascii_case(text)
    }

    /// An array is converted and compared with a few vector instructions.
    fn to_lowercase_bytes(&self) -> [u8; LENGTH] {
        let mut bytes = *self.0.as_bytes().first_chunk().unwrap_or(&[0; LENGTH]);
        bytes.make_ascii_lowercase();
        bytes
    }
}

impl PartialEq for UuidText {
    fn eq(&self, other: &Self) -> bool {
        self.eq_str(&other.0)
    }
}

impl Eq for UuidText {}

impl PartialOrd for UuidText {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl Ord for UuidText {
    fn cmp(&self, other: &Self) -> Ordering {
        self.to_lowercase_bytes().cmp(&other.to_lowercase_bytes())
    }
}

impl Hash for UuidText {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.to_lowercase_bytes());
    }
}

impl Serialize for UuidText {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.serialize_str(&self.0)
    }
}

impl TryFrom<String> for UuidText {
    type Error = UuidError;
    fn try_from(text: String) -> Result<Self, UuidError> {
        Self::new(&text)
    }
}

impl From<uuid::Uuid> for UuidText {
    fn from(uuid: uuid::Uuid) -> Self {
        Self(Arc::from(uuid.to_string()))
    }
}

impl From<UuidText> for String {
    fn from(uuid: UuidText) -> Self {
        uuid.as_str().to_owned()
    }
}

impl fmt::Display for UuidText {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.0)
    }
}

impl fmt::Debug for UuidText {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{:?}", &*self.0)
    }
}

const LENGTH: usize = 36;
