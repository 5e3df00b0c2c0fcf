//! Parses the body of `/v1/session/create` and serializes sessions.

use std::time::Duration;

use lictor_base::model::check::SERF_HEALTH;
use lictor_base::model::limits::{SESSION_CHECKS_MAX, SESSION_NAME_BYTES_MAX, SESSION_TTL_MAX};
use lictor_base::model::name::{CheckId, NodeName};
use lictor_base::model::number::Revision;
use lictor_base::model::session::{Session, SessionBehavior, SessionId, SessionServiceCheck};
use lictor_base::model::time::{DurationError, GoDuration, parse_duration};
use serde::Serialize;
use serde_json::Value;

use crate::error::ApiError;
use crate::json::AsDisplay;
use crate::json::object::{JsonObject, parse_json};

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SessionJson<'a> {
    #[serde(rename = "ID")]
    id: AsDisplay<'a, SessionId>,
    name: &'a str,
    /// The session's node. The session is invalidated when this node is deregistered.
    node: &'a str,
    /// Nanoseconds for which the session's locks cannot be acquired after it ends.
    lock_delay: u64,
    /// What happens to the session's locked keys when it ends: `release` or `delete`.
    behavior: &'static str,
    /// How long the session stays valid without being renewed.
    #[serde(rename = "TTL")]
    ttl: &'a str,
    /// The node checks that the session depends on.
    node_checks: Vec<&'a str>,
    /// The service checks that the session depends on, or `null` if there are none.
    service_checks: Option<Vec<ServiceCheckJson<'a>>>,
    /// Node or service checks that the session depends on.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    checks: Vec<&'a str>,
    create_index: Revision,
    modify_index: Revision,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceCheckJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    namespace: &'a str,
}

/// The response of `/v1/session/create`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct SessionCreatedJson {
    #[serde(rename = "ID")]
    pub id: String,
}

impl<'a> SessionJson<'a> {
    pub(crate) fn new(session: &'a Session) -> Self {
        let to_json = |check: &'a SessionServiceCheck| ServiceCheckJson {
            id: check.id.as_str(),
            namespace: &check.namespace,
        };
        let services: Vec<_> = session.service_checks.iter().map(to_json).collect();
        Self {
            id: AsDisplay(&session.id),
            name: &session.name,
            node: session.node.as_str(),
            lock_delay: session.lock_delay_ns,
            behavior: session.behavior.as_str(),
            ttl: &session.ttl,
            node_checks: session.node_checks.iter().map(CheckId::as_str).collect(),
            service_checks: (!services.is_empty()).then_some(services),
            checks: session.checks.iter().map(CheckId::as_str).collect(),
            create_index: session.create_revision,
            modify_index: session.modify_revision,
        }
    }
}

/// Parses a session creation request. An empty body selects all defaults.
///
/// `node` is the default for the session's node, and `ttl_min` is the shortest TTL allowed.
///
/// # Errors
/// Returns [`ApiError::Decode`] for malformed JSON or wrong types, and [`ApiError::Refused`] for a
/// value that is not allowed.
pub(crate) fn parse_session(
    body: &[u8],
    id: SessionId,
    node: &NodeName,
    ttl_min: Duration,
) -> Result<Session, ApiError> {
    let value = if body.is_empty() { Value::Null } else { parse_json(body)? };
    let root = JsonObject::from_value(&value, "Session")?;
    let refused = |text: String| ApiError::Refused(text);
    let name = root.get_str("Name")?;
    if SESSION_NAME_BYTES_MAX < name.len() {
        return Err(refused(format!(
            "Invalid Name: it has {} bytes, {SESSION_NAME_BYTES_MAX} are allowed",
            name.len()
        )));
    }
    let node = match root.get_value("Node") {
        None => node.clone(),
        Some(_) => match root.get_str("Node")? {
            "" => return Err(refused("Must provide Node".to_owned())),
            text => NodeName::new(text)
                .map_err(|error| refused(format!("Missing node registration: {error}")))?,
        },
    };
    let behavior = root.get_str("Behavior")?;
    let mut checks = parse_check_ids(&root, "Checks")?;
    // By default, a session depends on the node's `serfHealth` check. A request overrides that by
    // setting `NodeChecks`, or by setting `Checks` to an empty list.
    let overrides_default_check =
        root.has_field("NodeChecks") || (root.has_field("Checks") && checks.is_empty());
    let node_checks = if overrides_default_check {
        parse_check_ids(&root, "NodeChecks")?
    } else {
        vec![parse_check_id(SERF_HEALTH)?]
    };
    if node_checks.is_empty() {
        checks.clear();
    }
    let service_checks = parse_service_checks(&root)?;
    let count = checks.len() + node_checks.len() + service_checks.len();
    if SESSION_CHECKS_MAX < count {
        return Err(refused(format!(
            "Too many checks: {count}, at most {SESSION_CHECKS_MAX} are allowed"
        )));
    }
    Ok(Session {
        id,
        name: name.to_owned(),
        node,
        node_checks,
        service_checks,
        checks,
        lock_delay_ns: parse_lock_delay_ns(&root)?,
        behavior: SessionBehavior::parse(behavior)
            .ok_or_else(|| refused(format!("Invalid Behavior setting '{behavior}'")))?,
        ttl: validate_ttl(root.get_str("TTL")?, ttl_min)?.to_owned(),
        create_revision: Revision(0),
        modify_revision: Revision(0),
    })
}

fn parse_check_ids(root: &JsonObject<'_>, key: &str) -> Result<Vec<CheckId>, ApiError> {
    root.get_str_list(key)?.into_iter().map(parse_check_id).collect()
}

fn parse_check_id(text: &str) -> Result<CheckId, ApiError> {
    CheckId::new(text)
        .map_err(|error| ApiError::Refused(format!("Missing check '{text}' registration: {error}")))
}

fn parse_service_checks(root: &JsonObject<'_>) -> Result<Vec<SessionServiceCheck>, ApiError> {
    let objects = root.get_objects("ServiceChecks", "structs.ServiceCheck")?;
    let read = |object: JsonObject<'_>| {
        let namespace = object.get_str("Namespace")?.to_owned();
        Ok(SessionServiceCheck { id: parse_check_id(object.get_str("ID")?)?, namespace })
    };
    objects.into_iter().map(read).collect()
}

/// Parses `LockDelay`, which is a duration string or a number, and returns nanoseconds.
///
/// As in Consul, a number below 1000 means seconds and a larger one nanoseconds. A negative value
/// or a value of another type means no delay.
fn parse_lock_delay_ns(root: &JsonObject<'_>) -> Result<u64, ApiError> {
    let key = "LockDelay";
    let Some(value) = root.get_value(key) else { return Ok(LOCK_DELAY_DEFAULT_NS) };
    if let Value::String(text) = value {
        return match parse_duration(text) {
            Ok(lock_delay) => Ok(duration_to_nanos_saturating(lock_delay)),
            Err(DurationError::Negative) => Ok(0),
            Err(error) => Err(ApiError::Decode(error.to_go_message(text))),
        };
    }
    let number = value.as_u64().or_else(|| value.as_f64().and_then(truncate_to_u64)).unwrap_or(0);
    let is_seconds = number < LOCK_DELAY_SECONDS_THRESHOLD;
    Ok(if is_seconds { number * 1_000_000_000 } else { number })
}

/// Truncates a float to an integer. Returns `None` if it is out of range for a duration in
/// nanoseconds.
fn truncate_to_u64(number: f64) -> Option<u64> {
    #[expect(
        clippy::cast_possible_truncation,
        clippy::cast_sign_loss,
        reason = "the range is checked"
    )]
    (0.0..9e18).contains(&number).then_some(number as u64)
}

/// Validates a session TTL. An empty or zero TTL means that the session does not expire.
fn validate_ttl(text: &str, ttl_min: Duration) -> Result<&str, ApiError> {
    if text.is_empty() {
        return Ok(text);
    }
    let refuse = |nanos: &str| {
        let min = GoDuration(ttl_min);
        let max = GoDuration(SESSION_TTL_MAX);
        let text = format!("Invalid Session TTL '{nanos}', must be between [{min}={max}]");
        Err(ApiError::Refused(text))
    };
    match parse_duration(text) {
        Ok(ttl) if ttl.is_zero() || (ttl_min..=SESSION_TTL_MAX).contains(&ttl) => Ok(text),
        Ok(ttl) => refuse(&ttl.as_nanos().to_string()),
        Err(DurationError::Negative) => {
            let positive = parse_duration(text.trim().trim_start_matches('-')).unwrap_or_default();
            refuse(&format!("-{}", positive.as_nanos()))
        }
        Err(error) => {
            let reason = error.to_go_message(text);
            Err(ApiError::Refused(format!("Session TTL '{text}' invalid: {reason}")))
        }
    }
}

fn duration_to_nanos_saturating(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

const LOCK_DELAY_DEFAULT_NS: u64 = 15_000_000_000;

/// A numeric lock delay below this value is in seconds (Consul's `lockDelayMinThreshold`).
const LOCK_DELAY_SECONDS_THRESHOLD: u64 = 1_000;
