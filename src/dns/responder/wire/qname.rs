//! Parses the query name, and provides it in both its original case and lowercase.
//!
//! Parsing does not allocate: the original name is borrowed from the query, and the lowercase copy
//! fits into a 255-byte array.

use hickory_proto::rr::Name;
use hickory_proto::serialize::binary::BinDecodable as _;

/// The name of a question (RFC 1035 §3.1).
#[derive(Clone, Copy, Debug)]
pub(in crate::responder) struct QName<'q> {
    /// The name in wire format and in the client's letter case, including the root label.
    original: &'q [u8],
    /// A copy of `original` in ASCII lowercase, padded with zeros.
    folded: [u8; NAME_BYTES_MAX],
    /// Number of labels, excluding the root.
    labels: u8,
}

impl<'q> QName<'q> {
    /// Parses the name at the start of `bytes`, or returns `None` if it is invalid. Compression
    /// pointers are rejected, since the first name in a message has no earlier name to point to.
    pub(in crate::responder) fn parse(bytes: &'q [u8]) -> Option<Self> {
        let mut labels: u8 = 0;
        let mut end: usize = 0;
        loop {
            let length = usize::from(*bytes.get(end)?);
            if length == 0 {
                break;
            }
            // This also rejects compression pointers, whose two high bits are set.
            if LABEL_BYTES_MAX < length {
                return None;
            }
            end += 1 + length;
            if NAME_BYTES_MAX <= end {
                return None;
            }
            labels += 1;
        }
        let original = bytes.get(..=end)?;
        let mut folded = [0; NAME_BYTES_MAX];
        let copied = folded.get_mut(..original.len())?;
        copied.copy_from_slice(original);
        // Length bytes are below 64, so lowercasing does not change them.
        copied.make_ascii_lowercase();
        Some(Self { original, folded, labels })
    }

    /// Returns the name in wire format, in the client's letter case.
    pub(in crate::responder) fn original(&self) -> &'q [u8] {
        self.original
    }

    /// Returns the name in lowercase wire format, for comparisons (RFC 4343).
    pub(in crate::responder) fn folded(&self) -> &[u8] {
        self.folded.get(..self.original.len()).unwrap_or_default()
    }

    /// Returns the number of labels, excluding the root.
    pub(in crate::responder) fn label_count(&self) -> usize {
        usize::from(self.labels)
    }

    /// Iterates over the lowercase labels from left to right.
    pub(in crate::responder) fn labels(&self) -> LabelIter<'_> {
        LabelIter::new(self.folded())
    }

    /// Returns the byte offset at which the last `count` labels start.
    pub(in crate::responder) fn suffix_offset(&self, count: usize) -> usize {
        let skipped = self.label_count().saturating_sub(count);
        if skipped == 0 {
            return 0;
        }
        self.labels().take(skipped).map(|label| 1 + label.len()).sum()
    }

    /// Returns whether `folded`, a lowercase name in wire format, is a suffix of this name.
    pub(in crate::responder) fn ends_with(&self, folded: &[u8]) -> bool {
        let Some(at) = self.original.len().checked_sub(folded.len()) else { return false };
        // Equal trailing bytes only count if they start at a label boundary.
        self.folded().ends_with(folded) && self.is_label_start(at)
    }

    /// Returns whether a label starts at byte offset `at`.
    pub(in crate::responder) fn is_label_start(&self, at: usize) -> bool {
        let mut start = 0;
        for label in self.labels() {
            if at <= start {
                break;
            }
            start += 1 + label.len();
        }
        start == at
    }

    /// Converts to hickory's `Name`, preserving the client's letter case.
    pub(in crate::responder) fn to_name(self) -> Name {
        Name::from_bytes(self.original).unwrap_or_default()
    }
}

/// Iterates over the labels of a name in wire format, from left to right.
#[derive(Clone, Debug)]
pub(in crate::responder) struct LabelIter<'n> {
    rest: &'n [u8],
}

impl<'n> LabelIter<'n> {
    pub(in crate::responder) fn new(name: &'n [u8]) -> Self {
        Self { rest: name }
    }
}

impl<'n> Iterator for LabelIter<'n> {
    type Item = &'n [u8];

    fn next(&mut self) -> Option<&'n [u8]> {
        let (length, rest) = self.rest.split_first()?;
        if *length == 0 {
            return None;
        }
        let (label, rest) = rest.split_at_checked(usize::from(*length))?;
        self.rest = rest;
        Some(label)
    }
}

/// Maximum length of a label (RFC 1035 §2.3.4).
pub(in crate::responder) const LABEL_BYTES_MAX: usize = 63;

/// Maximum length of a name in wire format (RFC 1035 §2.3.4).
pub(in crate::responder) const NAME_BYTES_MAX: usize = 255;
