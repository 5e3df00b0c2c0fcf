//! Truncates check output to a size limit.

use std::collections::VecDeque;

/// A buffer that retains the last `bytes_max` bytes of output and counts the total.
#[derive(Debug)]
pub(super) struct OutputTail {
    bytes: VecDeque<u8>,
    bytes_max: usize,
    /// The number of bytes pushed, including those discarded.
    total: usize,
}

impl OutputTail {
    pub(super) fn new(bytes_max: usize) -> Self {
        Self { bytes: VecDeque::new(), bytes_max, total: 0 }
    }

    pub(super) fn push(&mut self, bytes: &[u8]) {
        self.total = self.total.saturating_add(bytes.len());
        let skipped = bytes.len().saturating_sub(self.bytes_max);
        let bytes = bytes.get(skipped..).unwrap_or_default();
        let excess = (self.bytes.len() + bytes.len()).saturating_sub(self.bytes_max);
        self.bytes.drain(..excess);
        self.bytes.extend(bytes);
    }

    /// Returns the number of bytes pushed, including those discarded.
    pub(super) fn total(&self) -> usize {
        self.total
    }

    /// Returns the retained bytes as a string, replacing invalid UTF-8.
    pub(super) fn to_string_lossy(&self) -> String {
        let (one, other) = self.bytes.as_slices();
        String::from_utf8_lossy(&[one, other].concat()).into_owned()
    }

    /// Returns the retained output. If earlier bytes were discarded, prepends Consul's message that
    /// says how many bytes were captured.
    pub(super) fn text_with_truncation_message(&self) -> String {
        if self.total <= self.bytes_max {
            return self.to_string_lossy();
        }
        format!(
            "Captured {} of {} bytes\n...\n{}",
            self.bytes_max,
            self.total,
            self.to_string_lossy()
        )
    }
}

/// Truncates `text` to at most `bytes_max` bytes. If it was longer, appends Consul's message that
/// says that the output was truncated.
pub(crate) fn truncate_output(text: String, bytes_max: usize) -> String {
    if text.len() <= bytes_max {
        return text;
    }
    let end = (0..=bytes_max).rev().find(|end| text.is_char_boundary(*end)).unwrap_or_default();
    let head = text.get(..end).unwrap_or_default();
    format!("{head} ... (captured {end} of {} bytes)", text.len())
}
