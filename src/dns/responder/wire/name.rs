//! Stores, compares and writes DNS names in wire format, without splitting them into labels.
//!
//! hickory's `Name` takes several allocations to build and over a hundred bytes to store. That is
//! costly for answers, where most names are a single label before a constant suffix.

use std::fmt;

use hickory_proto::rr::Name;
use smallvec::SmallVec;

use crate::responder::wire::qname::{LABEL_BYTES_MAX, LabelIter, NAME_BYTES_MAX};

/// A name in wire format (RFC 1035 §3.1). It preserves case, but compares case-insensitively (RFC
/// 4343).
#[derive(Clone)]
pub(in crate::responder) struct WireName {
    /// The length-prefixed labels, including the empty root label. Most names are short enough to
    /// be stored inline.
    bytes: SmallVec<u8, INLINE_BYTES>,
}

impl WireName {
    pub(in crate::responder) fn root() -> Self {
        Self { bytes: SmallVec::from([0]) }
    }

    /// Returns this name with `labels` prepended, or `None` if a label is empty or too long, or if
    /// the result is too long.
    pub(in crate::responder) fn prepend_labels<'l>(
        &self,
        labels: impl Iterator<Item = &'l [u8]>,
    ) -> Option<Self> {
        let mut bytes = SmallVec::new();
        for label in labels {
            if label.is_empty() || LABEL_BYTES_MAX < label.len() {
                return None;
            }
            bytes.push(u8::try_from(label.len()).ok()?);
            bytes.extend_from_slice_copy(label);
        }
        bytes.extend_from_slice_copy(&self.bytes);
        (bytes.len() <= NAME_BYTES_MAX).then_some(Self { bytes })
    }

    pub(in crate::responder) fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    /// Returns the name in lowercase wire format, for comparisons.
    pub(in crate::responder) fn folded(&self) -> SmallVec<u8, INLINE_BYTES> {
        let mut folded = self.bytes.clone();
        // Length bytes are below 64, so lowercasing does not change them.
        folded.make_ascii_lowercase();
        folded
    }

    pub(in crate::responder) fn labels(&self) -> LabelIter<'_> {
        LabelIter::new(&self.bytes)
    }

    pub(in crate::responder) fn suffix(&self, count: usize) -> Self {
        let skipped = self.labels().count().saturating_sub(count);
        let at: usize = self.labels().take(skipped).map(|label| 1 + label.len()).sum();
        Self { bytes: SmallVec::from(self.bytes.get(at..).unwrap_or(&[0])) }
    }

    pub(in crate::responder) fn is_root(&self) -> bool {
        self.bytes.len() == 1
    }

    /// Converts to hickory's `Name`.
    pub(in crate::responder) fn to_name(&self) -> Name {
        // This cannot fail: the lengths of the labels and of the name were checked on construction.
        let mut name = Name::from_labels(self.labels()).unwrap_or_default();
        name.set_fqdn(true);
        name
    }
}

impl From<&Name> for WireName {
    fn from(name: &Name) -> Self {
        let mut bytes = SmallVec::new();
        for label in name {
            bytes.push(u8::try_from(label.len()).unwrap_or_default());
            bytes.extend_from_slice_copy(label);
        }
        bytes.push(0);
        Self { bytes }
    }
}

impl PartialEq for WireName {
    fn eq(&self, other: &Self) -> bool {
        // Length bytes are below 64, so ignoring ASCII case does not affect them.
        self.bytes.eq_ignore_ascii_case(&other.bytes)
    }
}

impl Eq for WireName {}

/// Inline capacity of a `WireName`. Most node and `addr` names are shorter.
const INLINE_BYTES: usize = 40;

impl fmt::Debug for WireName {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{}", self.to_name())
    }
}
