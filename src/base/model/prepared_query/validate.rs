//! Validates the parts of a prepared query that do not depend on the catalog.

use std::fmt;

use crate::model::limits::{
    NAME_BYTES_MAX, QUERY_LIST_MAX, QUERY_REGEXP_BYTES_MAX, QUERY_TEXT_BYTES_MAX,
};
use crate::model::meta::{self, MetaError};
use crate::model::prepared_query::{PreparedQuery, ServiceQuery};
use crate::model::time::{DurationError, parse_duration};

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PreparedQueryError {
    /// The query has no name or session and is not a template, so it cannot be looked up by name
    /// and would never be deleted.
    Unbound,
    /// The query's token is the placeholder `<hidden>`. This happens if a client reads a query
    /// whose token is redacted and writes it back unchanged.
    RedactedToken,
    NoService,
    NegativeNearestN(i64),
    /// `targets` is combined with `nearest_n` or `datacenters`.
    ConflictingFailover,
    /// The node metadata filter is invalid.
    NodeMeta(MetaError),
    InvalidTtl(String, DurationError),
    /// The TTL is negative. Holds its absolute value in nanoseconds.
    NegativeTtl(u128),
    /// A string field exceeds its length limit.
    TooLong {
        field: String,
        bytes_max: usize,
    },
    /// A list has more than [`QUERY_LIST_MAX`] entries.
    TooMany(&'static str),
}

impl fmt::Display for PreparedQueryError {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Unbound => out.write_str("Must be bound to a session"),
            Self::RedactedToken => write!(
                out,
                "Bad Token '{REDACTED_TOKEN}', it looks like a query definition with a redacted token was submitted"
            ),
            Self::NoService => out.write_str("Must provide a Service name to query"),
            Self::NegativeNearestN(count) => write!(out, "Bad NearestN '{count}', must be >= 0"),
            Self::ConflictingFailover => {
                out.write_str("Targets cannot be populated with NearestN or Datacenters")
            }
            Self::NodeMeta(error) => error.fmt(out),
            Self::InvalidTtl(text, error) => {
                write!(out, "Bad DNS TTL '{text}': {}", error.to_go_message(text))
            }
            Self::NegativeTtl(nanos) => write!(out, "DNS TTL '-{nanos}', must be >=0"),
            Self::TooLong { field, bytes_max } => {
                write!(out, "{field} is too long: {bytes_max} bytes are allowed")
            }
            Self::TooMany(field) => {
                write!(out, "{field} has too many entries: {QUERY_LIST_MAX} are allowed")
            }
        }
    }
}

impl std::error::Error for PreparedQueryError {}

impl PreparedQuery {
    /// Validates the fields that do not depend on the catalog.
    ///
    /// # Errors
    /// Returns the first problem found.
    pub fn validate(&self) -> Result<(), PreparedQueryError> {
        if self.name.is_empty() && !self.is_template() && self.session.is_none() {
            return Err(PreparedQueryError::Unbound);
        }
        if self.token == REDACTED_TOKEN {
            return Err(PreparedQueryError::RedactedToken);
        }
        validate_length("Name", &self.name, NAME_BYTES_MAX)?;
        validate_length("Token", &self.token, QUERY_TEXT_BYTES_MAX)?;
        validate_length("Template.Regexp", &self.template.regexp, QUERY_REGEXP_BYTES_MAX)?;
        validate_service(&self.service)?;
        validate_ttl(&self.dns_ttl)
    }
}

fn validate_service(service: &ServiceQuery) -> Result<(), PreparedQueryError> {
    if service.service.is_empty() {
        return Err(PreparedQueryError::NoService);
    }
    let failover = &service.failover;
    if failover.nearest_n < 0 {
        return Err(PreparedQueryError::NegativeNearestN(failover.nearest_n));
    }
    let is_plain = failover.nearest_n == 0 && failover.datacenters.is_empty();
    if !failover.targets.is_empty() && !is_plain {
        return Err(PreparedQueryError::ConflictingFailover);
    }
    meta::validate_node_meta_filter(service.node_meta.clone())
        .map_err(PreparedQueryError::NodeMeta)?;
    let counts = [
        ("Failover.Datacenters", failover.datacenters.len()),
        ("Failover.Targets", failover.targets.len()),
        ("IgnoreCheckIDs", service.ignore_check_ids.len()),
        ("Tags", service.tags.len()),
        ("ServiceMeta", service.service_meta.len()),
    ];
    if let Some((field, _)) = counts.into_iter().find(|(_, count)| QUERY_LIST_MAX < *count) {
        return Err(PreparedQueryError::TooMany(field));
    }
    let mut texts = service.clone();
    texts.visit_strings(&mut |field, text| {
        validate_length(&format!("Service{field}"), text, QUERY_TEXT_BYTES_MAX)
    })
}

fn validate_length(field: &str, text: &str, bytes_max: usize) -> Result<(), PreparedQueryError> {
    if text.len() <= bytes_max {
        return Ok(());
    }
    Err(PreparedQueryError::TooLong { field: field.to_owned(), bytes_max })
}

fn validate_ttl(text: &str) -> Result<(), PreparedQueryError> {
    if text.is_empty() {
        return Ok(());
    }
    match parse_duration(text) {
        Ok(_) => Ok(()),
        Err(DurationError::Negative) => match parse_duration(text.trim_start_matches('-')) {
            Ok(ttl) => Err(PreparedQueryError::NegativeTtl(ttl.as_nanos())),
            Err(error) => Err(PreparedQueryError::InvalidTtl(text.to_owned(), error)),
        },
        Err(error) => Err(PreparedQueryError::InvalidTtl(text.to_owned(), error)),
    }
}

/// The placeholder that responses show instead of a token.
pub const REDACTED_TOKEN: &str = "<hidden>";
