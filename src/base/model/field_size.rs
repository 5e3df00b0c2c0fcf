//! Validates the sizes of free-form fields, for configuration files and all APIs alike.
//!
//! Only new input is validated. Stored data and snapshots may hold larger values.

use std::fmt;

use crate::model::limits::{
    ADDRESS_BYTES_MAX, CHECK_FIELD_BYTES_MAX, CHECK_FIELD_STRINGS_MAX, NAME_BYTES_MAX,
    TAGGED_ADDRESSES_MAX,
};

/// A field that exceeds its limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FieldSizeError {
    field: String,
    size: usize,
    size_max: usize,
    unit: &'static str,
}

impl fmt::Display for FieldSizeError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { field, size, size_max, unit } = self;
        write!(out, "`{field}` has {size} {unit}, {size_max} are allowed")
    }
}

impl std::error::Error for FieldSizeError {}

/// Validates the length of a string.
///
/// # Errors
/// Returns an error if `text` is longer than `bytes_max`.
pub fn validate_string(field: &str, text: &str, bytes_max: usize) -> Result<(), FieldSizeError> {
    validate_size(field, text.len(), bytes_max, "bytes")
}

/// Validates a field of a check definition, given all the strings that it contains.
///
/// # Errors
/// Returns an error if there are too many strings, or their total size is too large.
pub fn validate_check_field(
    field: &str,
    strings: impl IntoIterator<Item = impl AsRef<str>>,
) -> Result<(), FieldSizeError> {
    let (count, bytes) = strings
        .into_iter()
        .fold((0, 0), |(count, bytes), text| (count + 1, bytes + text.as_ref().len()));
    validate_size(field, count, CHECK_FIELD_STRINGS_MAX, "strings")?;
    validate_size(field, bytes, CHECK_FIELD_BYTES_MAX, "bytes")
}

/// Validates the tagged addresses of a node or service, given as pairs of tag and address.
///
/// # Errors
/// Returns an error if there are too many, or a tag or address is too long.
pub fn validate_tagged_addresses<'a>(
    field: &str,
    mut addresses: impl ExactSizeIterator<Item = (&'a String, &'a String)>,
) -> Result<(), FieldSizeError> {
    validate_size(field, addresses.len(), TAGGED_ADDRESSES_MAX, "entries")?;
    addresses.try_for_each(|(tag, address)| {
        validate_size(field, tag.len(), NAME_BYTES_MAX, "bytes in one key")?;
        validate_size(field, address.len(), ADDRESS_BYTES_MAX, "bytes in one address")
    })
}

fn validate_size(
    field: &str,
    size: usize,
    size_max: usize,
    unit: &'static str,
) -> Result<(), FieldSizeError> {
    if size_max < size {
        return Err(FieldSizeError { field: field.to_owned(), size, size_max, unit });
    }
    Ok(())
}
