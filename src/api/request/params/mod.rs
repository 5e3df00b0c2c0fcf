//! Decodes a query string into names and values, like Go's `url.Values`.

use std::borrow::Cow;
use std::time::Duration;

use lictor_base::model::name::ServiceName;
use lictor_base::model::time::PastTime;
use percent_encoding::percent_decode_str;

use crate::error::ApiError;

/// A request's query parameters, in their original order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueryParams {
    /// A parameter without `=` has an empty value.
    pairs: Vec<(String, String)>,
}

impl QueryParams {
    /// Parses a query string. Its length is bounded by the size limit of the request head.
    ///
    /// # Errors
    /// Returns an error if a percent escape is malformed or the decoded bytes are not UTF-8.
    pub(crate) fn parse(query: &str) -> Result<Self, ApiError> {
        let raw_pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs = raw_pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // WHATWG URL §5.1: `+` encodes a space, but only in a query string.
            let decode = |text: &str| decode_percent(&text.replace('+', " "), "query string");
            let name = decode(name)?;
            let value = if FREE_TEXT_PARAMS.contains(&name.as_str()) {
                let bytes = decode_percent_bytes(&value.replace('+', " "), "query string")?;
                String::from_utf8_lossy(&bytes).into_owned()
            } else {
                decode(value)?
            };
            Ok((name, value))
        });
        Ok(Self { pairs: pairs.collect::<Result<_, ApiError>>()? })
    }

    /// Returns whether the parameter is present, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.pairs.iter().any(|(key, _)| key == name)
    }

    /// Returns whether a parameter is present, with any value that does not mean false.
    pub(crate) fn is_enabled(&self, name: &str) -> bool {
        let is_false = |value: &str| {
            ["0", "f", "false", "no", "off"].iter().any(|it| it.eq_ignore_ascii_case(value))
        };
        self.first_value(name).is_some_and(|value| !is_false(value))
    }

    pub(crate) fn first_value(&self, name: &str) -> Option<&str> {
        self.all_values(name).next()
    }

    /// Returns the parameter's first value, unless that value is empty.
    pub(crate) fn non_empty_value(&self, name: &str) -> Option<&str> {
        self.first_value(name).filter(|value| !value.is_empty())
    }

    pub(crate) fn all_values(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// Removes and returns the parameters with these names.
    pub(crate) fn split_off(&mut self, names: &[&str]) -> Self {
        Self {
            pairs: self.pairs.extract_if(.., |(name, _)| names.contains(&name.as_str())).collect(),
        }
    }

    pub(crate) fn join(&self, other: &Self) -> Self {
        Self { pairs: [&*self.pairs, &*other.pairs].concat() }
    }

    /// Formats the parameters as a query string sorted by name, as Consul does when it reports
    /// conflicting flags.
    pub(crate) fn to_query_string(&self) -> String {
        let mut pairs: Vec<&(String, String)> = self.pairs.iter().collect();
        pairs.sort_by(|a, b| a.0.cmp(&b.0));
        let format_pair = |(name, value): &(String, String)| {
            format!("{}={}", query_escape(name), query_escape(value))
        };
        pairs.into_iter().map(format_pair).collect::<Vec<_>>().join("&")
    }

    /// Parses `?since`, which is 24 hours ago by default.
    pub(crate) fn parse_since(&self) -> Result<PastTime, ApiError> {
        Ok(self.parse_time("since")?.unwrap_or(PastTime::Ago(Duration::from_hours(24))))
    }

    pub(crate) fn parse_time(&self, name: &str) -> Result<Option<PastTime>, ApiError> {
        let time = self.non_empty_value(name).map(str::parse).transpose();
        time.map_err(|error| ApiError::Invalid(format!("Invalid {name}: {error}")))
    }
}

/// Percent-decodes a string. `context` names the part of the URL in error messages.
///
/// # Errors
/// See [`QueryParams::parse`].
pub(crate) fn decode_percent(text: &str, context: &str) -> Result<String, ApiError> {
    String::from_utf8(decode_percent_bytes(text, context)?).map_err(|_| {
        ApiError::Invalid(format!("Invalid {context}: the decoded bytes are not valid UTF-8"))
    })
}

/// Percent-decodes to raw bytes. `context` names the part of the URL in error messages.
///
/// # Errors
/// Returns an error if a `%` is not followed by two hexadecimal digits.
pub(crate) fn decode_percent_bytes(text: &str, context: &str) -> Result<Vec<u8>, ApiError> {
    let mut rest = text;
    while let Some((_, tail)) = rest.split_once('%') {
        let is_escape = |bytes: &[u8]| bytes.iter().all(u8::is_ascii_hexdigit);
        if !tail.as_bytes().get(..2).is_some_and(is_escape) {
            let text =
                "a `%` is not followed by two hexadecimal digits; write `%25` for a percent sign";
            return Err(ApiError::Invalid(format!("Invalid {context}: {text}")));
        }
        rest = tail;
    }
    Ok(Cow::from(percent_decode_str(text)).into_owned())
}

/// Percent-decodes a string, leaving malformed escapes as they are and replacing invalid UTF-8.
pub(crate) fn decode_percent_lossy(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// Parses a number like Go's `strconv.ParseUint`.
///
/// # Errors
/// Returns [`ApiError::Refused`] with Go's error message.
pub(crate) fn parse_number(text: &str) -> Result<u64, ApiError> {
    // Rust's parser accepts a leading plus sign, but Go's does not.
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse() {
        Ok(number) if is_number => Ok(number),
        Ok(_) | Err(_) => Err(ApiError::invalid_number_error(text)),
    }
}

pub(crate) fn parse_service_name(text: &str) -> Result<ServiceName, ApiError> {
    ServiceName::new(text).map_err(|error| ApiError::Invalid(format!("Invalid service: {error}")))
}

/// Encodes a string like Go's `url.QueryEscape`.
fn query_escape(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, ESCAPED).to_string().replace("%20", "+")
}

/// Free-text parameters, in which invalid UTF-8 is replaced rather than rejected, as in Go.
/// Otherwise a bad `note` would fail a TTL check update, and the check would expire.
const FREE_TEXT_PARAMS: [&str; 2] = ["note", "reason"];

/// The characters to escape in a query string: all but the unreserved ones (RFC 3986 §2.3).
const ESCAPED: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

#[cfg(test)]
mod tests;
