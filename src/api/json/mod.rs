//! Defines Consul's JSON formats. No other module contains their field names.
//!
//! Output types borrow from the view and are serialized directly. Input is parsed into a tree and
//! read field by field, to match Go's decoder, which ignores the case of keys and names the
//! offending field in errors. Fields are in Consul's order, so that responses can be compared as
//! text.

pub(crate) mod node;

pub(crate) mod service;

pub(crate) mod check;

pub(crate) mod kv;

pub(crate) mod session;

pub(crate) mod coordinate;

pub(crate) mod event;

pub(crate) mod acl;

pub(crate) mod prepared_query;

pub(crate) mod agent;

pub(crate) mod ui;

pub(crate) mod object;

pub(crate) mod registration;

pub(crate) mod operator;

pub(crate) mod enrolment;

pub(crate) mod ca_roots;

pub(crate) mod transaction;

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::{Serialize, Serializer};

/// Serializes a value through its `Display` implementation, without allocating a `String`.
pub(crate) struct AsDisplay<'a, T>(pub &'a T);

impl<T: Display> Serialize for AsDisplay<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self.0)
    }
}

/// Serializes a float like Go: whole numbers have no fractional part. NaN and infinities become 0,
/// because JSON cannot represent them.
pub(crate) struct GoNumber(pub f64);

impl Serialize for GoNumber {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_integer = self.0.fract() == 0.0 && self.0.abs() < EXACT_INTEGER_MAX;
        if is_integer {
            #[expect(clippy::cast_possible_truncation, reason = "an integer below 2^53")]
            serializer.serialize_i64(self.0 as i64)
        } else {
            serializer.serialize_f64(if self.0.is_finite() { self.0 } else { 0.0 })
        }
    }
}

/// Serializes as `{}`.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct EmptyObject {}

/// Returns `None` for an empty map, which Consul serializes as `null`.
pub(crate) fn non_empty_map<V>(map: &BTreeMap<String, V>) -> Option<&BTreeMap<String, V>> {
    (!map.is_empty()).then_some(map)
}

/// Returns `None` for an empty list, which Consul serializes as `null`.
pub(crate) fn non_empty_list(list: &[String]) -> Option<&[String]> {
    (!list.is_empty()).then_some(list)
}

/// 2^53, above which an `f64` cannot represent every integer.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
