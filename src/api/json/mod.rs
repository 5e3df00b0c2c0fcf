//! Consul's JSON: the only place that knows its field names.
//!
//! What is written borrows from the View and is serialised straight from it; what is read is a tree, whose
//! fields are taken one by one, since Go's decoder folds the case of keys and names what is wrong.
//! Field order is Consul's, so that answers can be compared as text.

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

pub(crate) mod overview;

pub(crate) mod object;

pub(crate) mod registration;

pub(crate) mod operator;

pub(crate) mod transaction;

use std::collections::BTreeMap;
use std::fmt::Display;

use serde::{Serialize, Serializer};

/// A value that is written as what it displays, without a String in between.
pub(crate) struct AsDisplay<'a, T>(pub &'a T);

impl<T: Display> Serialize for AsDisplay<'_, T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self.0)
    }
}

/// A number as Go writes it: whole ones without a fraction; what is not finite is 0, since JSON has no
/// word for it.
pub(crate) struct GoNumber(pub f64);

impl Serialize for GoNumber {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let is_integer = self.0.fract() == 0.0 && self.0.abs() < EXACT_INTEGER_MAX;
        if is_integer {
            #[expect(clippy::cast_possible_truncation, reason = "whole and below 2^53")]
            serializer.serialize_i64(self.0 as i64)
        } else {
            serializer.serialize_f64(if self.0.is_finite() { self.0 } else { 0.0 })
        }
    }
}

/// What Consul writes as `{}`.
#[derive(Clone, Copy, Debug, Default, Serialize)]
pub(crate) struct EmptyObject {}

/// A map that Consul writes as `null` when nothing was stated.
pub(crate) fn non_empty_map<V>(map: &BTreeMap<String, V>) -> Option<&BTreeMap<String, V>> {
    (!map.is_empty()).then_some(map)
}

/// A list that Consul writes as `null` when nothing was stated.
pub(crate) fn non_empty_list(list: &[String]) -> Option<&[String]> {
    (!list.is_empty()).then_some(list)
}

/// Whole numbers from here on are not exact any more.
const EXACT_INTEGER_MAX: f64 = 9_007_199_254_740_992.0;
