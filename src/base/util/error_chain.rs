//! Walks and formats the causes of an error.

use std::error::Error;

/// Returns the sources of `error`, the outermost first.
pub fn causes(error: &dyn Error) -> impl Iterator<Item = &(dyn Error + 'static)> {
    std::iter::successors(error.source(), |cause| (*cause).source())
}

/// Returns the innermost message, such as "Connection refused". The outer errors of an HTTP client
/// only repeat the URL, which may contain a secret.
#[must_use]
pub fn root_cause_message(error: &dyn Error) -> String {
    causes(error).last().map_or_else(|| error.to_string(), ToString::to_string)
}

/// Formats an error and its causes, skipping any cause that the message already contains.
#[must_use]
pub fn format_error_chain(error: &dyn Error) -> String {
    causes(error).map(ToString::to_string).fold(error.to_string(), |text, cause| {
        if text.contains(&cause) { text } else { format!("{text}: {cause}") }
    })
}
