//! Query string → Params: names and values as Go's `url.Values` has them, decoded once.

use std::borrow::Cow;

use percent_encoding::percent_decode_str;

use crate::error::ApiError;

/// The parameters of a request, in the order in which they were given.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct QueryParams {
    /// Names and values; a name without `=` has an empty value.
    pairs: Vec<(String, String)>,
}

impl QueryParams {
    /// Parses what stands behind the `?`. Its length is bounded by that of the request's head.
    ///
    /// # Errors
    /// [`ApiError::Invalid`], where a `%` is not followed by two hexadecimal digits, or the decoded bytes
    /// are no UTF-8.
    pub(crate) fn parse(query: &str) -> Result<Self, ApiError> {
        let raw_pairs = query.split('&').filter(|pair| !pair.is_empty());
        let pairs = raw_pairs.map(|pair| {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            // WHATWG URL §5.1: a plus is a space, in a query string only.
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

    /// Whether a name was given, with or without a value.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.pairs.iter().any(|(key, _)| key == name)
    }

    /// The first value of a name.
    pub(crate) fn first(&self, name: &str) -> Option<&str> {
        self.all(name).next()
    }

    /// The first value of a name that is not empty.
    pub(crate) fn non_empty(&self, name: &str) -> Option<&str> {
        self.first(name).filter(|value| !value.is_empty())
    }

    /// All values of a name.
    pub(crate) fn all(&self, name: &str) -> impl Iterator<Item = &str> {
        self.pairs.iter().filter(move |(key, _)| key == name).map(|(_, value)| value.as_str())
    }

    /// The parameters as a query string, ordered by name: how Consul names those that conflict.
    pub(crate) fn to_query_string(&self) -> String {
        let mut pairs: Vec<&(String, String)> = self.pairs.iter().collect();
        pairs.sort_by(|a, b| a.0.cmp(&b.0));
        let format_pair = |(name, value): &(String, String)| {
            format!("{}={}", query_escape(name), query_escape(value))
        };
        pairs.into_iter().map(format_pair).collect::<Vec<_>>().join("&")
    }
}

/// Decodes percent-encoding. `part` says in an error where the text stood.
///
/// # Errors
/// [`ApiError::Invalid`], as [`QueryParams::parse`].
pub(crate) fn decode_percent(text: &str, context: &str) -> Result<String, ApiError> {
    String::from_utf8(decode_percent_bytes(text, context)?).map_err(|_| {
        ApiError::Invalid(format!("Invalid {context}: the decoded bytes are no UTF-8"))
    })
}

/// Decodes percent-encoding to any bytes. `part` says in an error where the text stood.
///
/// # Errors
/// [`ApiError::Invalid`], where a `%` is not followed by two hexadecimal digits.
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

/// Decodes percent-encoding as far as there is any.
pub(crate) fn decode_lossy(text: &str) -> Cow<'_, str> {
    percent_decode_str(text).decode_utf8_lossy()
}

/// A number as Go's `strconv.ParseUint` reads it.
///
/// # Errors
/// [`ApiError::Refused`], in Go's words.
pub(crate) fn parse_number(text: &str) -> Result<u64, ApiError> {
    // Rust's parser takes a plus sign, Go's does not.
    let is_number = !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    match text.parse() {
        Ok(number) if is_number => Ok(number),
        Ok(_) | Err(_) => Err(ApiError::invalid_number(text)),
    }
}

/// Encodes as Go's `url.QueryEscape`.
fn query_escape(text: &str) -> String {
    percent_encoding::utf8_percent_encode(text, ESCAPED).to_string().replace("%20", "+")
}

/// Parameters that people and programs speak in, whatever their encoding: bytes that are no UTF-8 become replacement
/// characters, as in Go. A check whose note was refused would run out of time.
const FREE_TEXT_PARAMS: [&str; 2] = ["note", "reason"];

/// What is escaped in a query string (RFC 3986 §2.3: all but the unreserved characters).
const ESCAPED: &percent_encoding::AsciiSet =
    &percent_encoding::NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.').remove(b'~');

#[cfg(test)]
mod tests;
