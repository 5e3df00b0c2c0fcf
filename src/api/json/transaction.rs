//! Parses the body of `/v1/txn` into operations and serializes their results.

use bytes::Bytes;
use lictor_base::model::http::is_default_tenant;
use lictor_base::model::limits::TRANSACTION_OPERATIONS_MAX;
use lictor_base::model::name::{CheckId, KvKey, KvPrefix, NodeName, ServiceId};
use lictor_base::model::number::Revision;
use lictor_base::util::base64::decode_base64;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::command::{
    KvDelete, KvDeleteTree, KvLock, KvSet, Registration, SessionDestroy,
};
use lictor_state::catalog::operation::{TxnConflict, TxnOperation, TxnOutcome, TxnSubject};
use serde::Serialize;
use serde_json::Value;

use crate::ApiOptions;
use crate::endpoint::session::{parse_lock_session_id, parse_session_id};
use crate::error::ApiError;
use crate::json::check::CheckJson;
use crate::json::kv::KvPairJson;
use crate::json::node::NodeJson;
use crate::json::object::{JsonObject, expect_array, parse_json};
use crate::json::registration::{self, CHECK_KEYS, SERVICE_KEYS};
use crate::json::service::ServiceJson;
use crate::request::tenancy::enterprise_error;

#[derive(Debug)]
pub(crate) struct ParsedTxnOp {
    /// The operation's index in the client's list.
    pub position: usize,
    /// The parsed operation, or the message of a validation error, which fails the transaction
    /// before any operation is executed.
    pub operation: Result<TxnOperation, String>,
}

/// Parses a list of transaction operations. Empty operations are skipped, as in Consul.
/// # Errors
/// Returns [`ApiError::Invalid`] for a malformed list, and [`ApiError::TooLarge`] for an oversized
/// value or more than [`TRANSACTION_OPERATIONS_MAX`] operations.
pub(crate) fn parse_txn_ops(
    body: &[u8],
    options: &ApiOptions,
    view: &View,
) -> Result<Vec<ParsedTxnOp>, ApiError> {
    let parse_error = |error| match error {
        ApiError::Decode(text) => ApiError::Invalid(format!("Failed to parse body: {text}")),
        other => other,
    };
    let value = parse_json(body).map_err(parse_error)?;
    let list = expect_array(&value, "api.TxnOps").map_err(parse_error)?;
    let count = list.len();
    if TRANSACTION_OPERATIONS_MAX < count {
        let text = format!(
            "Transaction contains too many operations ({count} > {TRANSACTION_OPERATIONS_MAX})"
        );
        return Err(ApiError::TooLarge(text));
    }
    let mut ops = Vec::with_capacity(count);
    for (position, value) in list.iter().enumerate() {
        match parse_txn_op(value, options, view) {
            Ok(None) => {}
            Ok(Some(operation)) => ops.push(ParsedTxnOp { position, operation: Ok(operation) }),
            // Decoding and size errors fail the whole request. Other errors are reported per
            // operation, with its index.
            Err(error @ (ApiError::Decode(_) | ApiError::TooLarge(_))) => {
                return Err(parse_error(error));
            }
            Err(error) => {
                let what = error.to_string();
                let is_precheck =
                    PRECHECK_ERROR_PREFIXES.iter().any(|prefix| what.starts_with(prefix));
                let operation =
                    if is_precheck { Err(what) } else { Ok(TxnOperation::Impossible { what }) };
                ops.push(ParsedTxnOp { position, operation });
            }
        }
    }
    Ok(ops)
}

fn parse_txn_op(
    value: &Value,
    options: &ApiOptions,
    view: &View,
) -> Result<Option<TxnOperation>, ApiError> {
    let root = JsonObject::from_value(value, "api.TxnOp")?.reject_unknown_fields(OP_KEYS)?;
    if let Some(object) = root.get_object("KV", "api.KVTxnOp")? {
        return parse_kv_op(&object.reject_unknown_fields(KV_KEYS)?, options).map(Some);
    }
    if let Some(object) = root.get_object("Node", "api.NodeTxnOp")? {
        return parse_node_op(&object.reject_unknown_fields(&["Verb", "Node"])?, view).map(Some);
    }
    if let Some(object) = root.get_object("Service", "api.ServiceTxnOp")? {
        return parse_service_op(&object.reject_unknown_fields(&["Verb", "Node", "Service"])?)
            .map(Some);
    }
    if let Some(object) = root.get_object("Check", "api.CheckTxnOp")? {
        return parse_check_op(&object.reject_unknown_fields(&["Verb", "Check"])?).map(Some);
    }
    if let Some(object) = root.get_object("Session", "api.SessionTxnOp")? {
        return parse_session_op(&object.reject_unknown_fields(&["Verb", "Session"])?).map(Some);
    }
    Ok(None)
}

fn parse_kv_op(object: &JsonObject<'_>, options: &ApiOptions) -> Result<TxnOperation, ApiError> {
    for (field, feature) in [("Namespace", "Namespaces"), ("Partition", "Partitions")] {
        if !is_default_tenant(object.get_str(field)?) {
            return Err(enterprise_error("field", field, feature));
        }
    }
    let verb = object.get_str("Verb")?;
    let path = object.get_str("Key")?;
    let revision = Revision(object.get_u64("Index")?);
    if verb == "delete-tree" {
        return Ok(TxnOperation::KvDeleteTree(KvDeleteTree { prefix: KvPrefix::new(path) }));
    }
    if path.is_empty() {
        return Err(validation_error("Must provide key"));
    }
    let key = registration::map_err_to_invalid_input(KvKey::new(path), "key name")?;
    let set = |cas| {
        let key = key.clone();
        let value = decode_kv_value(object, options)?;
        Ok(TxnOperation::KvSet(KvSet { key, value, flags: object.get_u64("Flags")?, cas }))
    };
    let lock = |session| {
        let key = key.clone();
        let value = decode_kv_value(object, options)?;
        Ok(KvLock { key, value, flags: object.get_u64("Flags")?, session })
    };
    match verb {
        "set" => set(None),
        "cas" => set(Some(revision)),
        "lock" => {
            lock(parse_lock_session_id(object.get_str("Session")?)?).map(TxnOperation::KvAcquire)
        }
        "unlock" => match parse_lock_session_id(object.get_str("Session")?) {
            Ok(session) => lock(session).map(TxnOperation::KvRelease),
            Err(error) if object.get_str("Session")?.is_empty() => Err(error),
            // A malformed session ID cannot be the lock's holder, so report that the lock is not
            // held.
            Err(_) => Err(validation_error(&TxnConflict::LockNotHeld(key).to_string())),
        },
        "get" => Ok(TxnOperation::KvGet { key }),
        "get-or-empty" => Ok(TxnOperation::KvGetOrEmpty { key }),
        "get-tree" => Ok(TxnOperation::KvGetTree { prefix: KvPrefix::new(path) }),
        "check-index" => Ok(TxnOperation::KvCheckIndex { key, revision }),
        "check-session" => {
            let session = Some(object.get_str("Session")?).filter(|text| !text.is_empty());
            Ok(TxnOperation::KvCheckSession {
                key,
                session: session.map(parse_session_id).transpose()?,
            })
        }
        "check-not-exists" => Ok(TxnOperation::KvCheckNotExists { key }),
        "delete" => Ok(TxnOperation::KvDelete(KvDelete { key, cas: None })),
        "delete-cas" => Ok(TxnOperation::KvDelete(KvDelete { key, cas: Some(revision) })),
        other => Err(unknown_verb_error("KV", other)),
    }
}

fn decode_kv_value(object: &JsonObject<'_>, options: &ApiOptions) -> Result<Bytes, ApiError> {
    let text = object.get_str("Value")?;
    let illegal = |error: base64::DecodeError| {
        let position = match error {
            base64::DecodeError::InvalidByte(position, _)
            | base64::DecodeError::InvalidLastSymbol { offset: position, .. } => position,
            base64::DecodeError::InvalidLength(_) | base64::DecodeError::InvalidPadding => {
                text.len()
            }
        };
        ApiError::Decode(format!("illegal base64 data at input byte {position}"))
    };
    let bytes = decode_base64(text).map_err(illegal)?;
    let count = bytes.len();
    let bytes_max = options.kv_value_bytes_max;
    if bytes_max < count {
        let key = object.get_str("Key")?;
        let text = format!("Value for key {key:?} is too large ({count} > {bytes_max} bytes)");
        return Err(ApiError::TooLarge(text));
    }
    Ok(Bytes::from(bytes))
}

/// Parses a node operation. Its `Datacenter` field is ignored, as in Consul.
fn parse_node_op(object: &JsonObject<'_>, view: &View) -> Result<TxnOperation, ApiError> {
    let verb = object.get_str("Verb")?;
    let input =
        get_required_object(object, "Node", "api.Node")?.reject_unknown_fields(NODE_KEYS)?;
    let id = input.get_str("ID")?;
    if verb == "get" && !id.is_empty() {
        return Ok(TxnOperation::GetNodeById { id: id.to_ascii_lowercase() });
    }
    let node = registration::parse_node_name(&input)?;
    let register = || {
        let stored = view.node(node.folded()).map(|entry| &*entry.node);
        let node_info = Some(registration::parse_node_attributes(&input, "Meta", stored)?);
        let node = node.clone();
        Ok(Registration { node, node_info, service: None, checks: Vec::new() })
    };
    build_catalog_op(&input, verb, "Node", TxnSubject::Node(node.clone()), register)
}

fn parse_service_op(object: &JsonObject<'_>) -> Result<TxnOperation, ApiError> {
    let verb = object.get_str("Verb")?;
    let node = object.get_str("Node")?;
    if node.is_empty() {
        return Err(validation_error("Missing node registration"));
    }
    let node = registration::map_err_to_invalid_input(NodeName::new(node), "node name")?;
    let input = get_required_object(object, "Service", "api.AgentService")?
        .reject_unknown_fields(SERVICE_KEYS)?;
    // The ID defaults to the service name.
    let id = match input.get_str("ID")? {
        "" => input.get_str("Service")?,
        id => id,
    };
    if id.is_empty() {
        return Err(validation_error("Must provide service ID"));
    }
    let id = registration::map_err_to_invalid_input(ServiceId::new(id), "service ID")?;
    let register = || {
        let service = Some(registration::parse_service(&input, &node)?);
        let node = node.clone();
        Ok(Registration { node, node_info: None, service, checks: Vec::new() })
    };
    build_catalog_op(&input, verb, "Service", TxnSubject::Service(node.clone(), id), register)
}

fn parse_check_op(object: &JsonObject<'_>) -> Result<TxnOperation, ApiError> {
    let verb = object.get_str("Verb")?;
    let input = get_required_object(object, "Check", "api.HealthCheck")?
        .reject_unknown_fields(CHECK_KEYS)?;
    let node = input.get_str("Node")?;
    if node.is_empty() {
        return Err(validation_error("Missing node registration"));
    }
    let node = registration::map_err_to_invalid_input(NodeName::new(node), "node name")?;
    let id = match input.get_str("CheckID")? {
        "" => input.get_str("Name")?,
        id => id,
    };
    if id.is_empty() {
        return Err(validation_error("Must provide check ID"));
    }
    let id = registration::map_err_to_invalid_input(CheckId::new(id), "check ID")?;
    let register = || {
        let checks = vec![registration::parse_check(&input, &node)?];
        Ok(Registration { node: node.clone(), node_info: None, service: None, checks })
    };
    build_catalog_op(&input, verb, "Check", TxnSubject::Check(node.clone(), id), register)
}

/// Builds the transaction operation for `verb` (`get`, `set`, `cas`, etc.) on a node, service or
/// check. For `set` and `cas`, calls `register` to parse the data to be written.
fn build_catalog_op(
    input: &JsonObject<'_>,
    verb: &str,
    kind: &str,
    subject: TxnSubject,
    register: impl FnOnce() -> Result<Registration, ApiError>,
) -> Result<TxnOperation, ApiError> {
    let cas = match verb {
        "cas" | "delete-cas" => Some(Revision(input.get_u64("ModifyIndex")?)),
        _ => None,
    };
    match verb {
        "get" => Ok(TxnOperation::Get { subject }),
        "set" | "cas" => {
            let registration = Box::new(register()?);
            Ok(TxnOperation::Register { subject, registration, cas })
        }
        "delete" | "delete-cas" => Ok(TxnOperation::Deregister { subject, cas }),
        other => Err(unknown_verb_error(kind, other)),
    }
}

fn parse_session_op(object: &JsonObject<'_>) -> Result<TxnOperation, ApiError> {
    let verb = object.get_str("Verb")?;
    let input = get_required_object(object, "Session", "api.Session")?;
    match verb {
        "delete" => {
            let id = parse_lock_session_id(input.get_str("ID")?)?;
            Ok(TxnOperation::SessionDestroy(SessionDestroy { id, is_expired: false }))
        }
        other => Err(unknown_verb_error("Session", other)),
    }
}

fn get_required_object<'a>(
    object: &JsonObject<'a>,
    key: &'static str,
    name: &'static str,
) -> Result<JsonObject<'a>, ApiError> {
    object.get_object(key, name)?.ok_or_else(|| validation_error(&format!("Must provide {key}")))
}

fn unknown_verb_error(kind: &str, verb: &str) -> ApiError {
    validation_error(&format!("unknown {kind} verb {verb:?}"))
}

fn validation_error(text: &str) -> ApiError {
    ApiError::refused(text)
}

/// An object that a transaction read or wrote.
#[derive(Serialize)]
pub(crate) enum TxnResultJson<'a> {
    #[serde(rename = "KV")]
    Key(KvPairJson<'a>),
    Node(Box<NodeJson<'a>>),
    Service(Box<ServiceJson<'a>>),
    Check(Box<CheckJson<'a>>),
}

impl<'a> TxnResultJson<'a> {
    pub(crate) fn new(outcome: &'a TxnOutcome, datacenter: &'a str, acl: &Authorizer) -> Self {
        match outcome {
            TxnOutcome::Key(pair) => Self::Key(KvPairJson::new(pair)),
            TxnOutcome::Node(node) => Self::Node(Box::new(NodeJson::new(node, datacenter))),
            TxnOutcome::Service(_, service) => Self::Service(Box::new(ServiceJson::new(service))),
            TxnOutcome::Check(check) => Self::Check(Box::new(CheckJson::new(check, acl))),
        }
    }
}

/// The reason why one operation of a transaction failed.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TxnErrorJson {
    /// The operation's zero-based index in the client's list.
    pub op_index: usize,
    pub what: String,
}

/// The response of `/v1/txn`. Exactly one of `results` and `errors` is set.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TxnResponseJson<'a> {
    /// The objects read or written, in the order of the operations.
    pub results: Option<Vec<TxnResultJson<'a>>>,
    /// The reasons why the transaction was aborted.
    pub errors: Option<Vec<TxnErrorJson>>,
    /// Index and leader contact metadata; only set for read-only transactions.
    #[serde(flatten, skip_serializing_if = "Option::is_none")]
    pub meta: Option<TxnQueryMetaJson>,
}

/// The index and leader contact of a read. Consul repeats these `X-Consul-*` header values in the
/// JSON response to a read-only transaction.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TxnQueryMetaJson {
    /// Always 0, because transactions do not support blocking queries.
    pub index: u64,
    /// Milliseconds since the last contact with the leader.
    pub last_contact: u128,
    pub known_leader: bool,
    pub consistency_level: &'static str,
}

/// Prefixes of the validation errors that Consul detects before it executes a transaction. If any
/// operation has such an error, the response omits the errors that executing the operations would
/// cause.
const PRECHECK_ERROR_PREFIXES: &[&str] = &[
    "Must provide key",
    "Must provide node",
    "Bad node ID",
    "Must provide service name with ID",
    "Invalid service address",
];

/// The fields accepted in an operation. If several are set, the first in this list is used.
const OP_KEYS: &[&str] = &["KV", "Node", "Service", "Check", "Session"];

/// The fields accepted in a KV operation.
const KV_KEYS: &[&str] =
    &["Verb", "Key", "Value", "Flags", "Index", "Session", "Namespace", "Partition"];

/// The JSON fields accepted for a node. Read-only fields are included because clients often read a
/// node, edit it and send all of it back.
const NODE_KEYS: &[&str] = &[
    "ID",
    "Node",
    "Address",
    "Datacenter",
    "TaggedAddresses",
    "Meta",
    "CreateIndex",
    "ModifyIndex",
    "Partition",
    "PeerName",
    "Locality",
];
