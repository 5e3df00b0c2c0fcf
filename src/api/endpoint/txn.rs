//! Handles `/v1/txn`, which applies operations on keys, nodes, services, checks and sessions
//! atomically.

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use lictor_base::model::report::audit::AuditKind;
use lictor_state::acl::{Denial, NamedResource};
use lictor_state::catalog::authorize::WriteAuthorizer;
use lictor_state::catalog::command::Transaction;
use lictor_state::catalog::operation::{TxnConflict, TxnFailure, TxnOperation, TxnOutcome};
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, Reply, View};
use lictor_state::cluster::ProposeError;
use lictor_state::cluster::ReadConsistency;

use crate::Api;
use crate::endpoint::deletions::TreeDeletion;
use crate::error::ApiError;
use crate::json::transaction::{
    ParsedTxnOp, TxnErrorJson, TxnQueryMetaJson, TxnResponseJson, TxnResultJson, parse_txn_ops,
};
use crate::read::blocking::read_view;
use crate::read::scan::Scan;
use crate::request::audit::AuditedAction;
use crate::request::body::read_transaction_body;
use crate::request::call::{ApiCall, ReadFreshness, ReadOptions};
use crate::request::rate::{RateClass, RequestKind, check_request_rate};
use crate::response::{QueryMeta, acl_filter_headers, json_response_with_headers};
use crate::router::{Routes, put};
use crate::telemetry::record_elapsed_ms;

pub(crate) fn routes() -> Routes {
    let action = AuditedAction::proposed(AuditKind::Key, "run a transaction");
    Routes::default().route("/v1/txn", put(execute_txn).audit(action).rate(RateClass::ByHandler))
}

async fn execute_txn(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    let body = read_transaction_body(body, api.options.txn_bytes_max).await?;
    let mut failures = Vec::new();
    let mut op_indexes = Vec::new();
    let mut operations = Vec::new();
    let parsed = parse_txn_ops(&body, &api.options, &api.services.reader.load())?;
    for ParsedTxnOp { position: op_index, operation } in parsed {
        match operation {
            Ok(operation) => {
                op_indexes.push(op_index);
                operations.push(operation);
            }
            Err(what) => failures.push(TxnErrorJson { op_index, what }),
        }
    }
    let must_fail = operations.iter().any(|step| matches!(step, TxnOperation::Impossible { .. }));
    // Such a caller can delete only sessions that have ended, and must not make the log grow.
    let is_futile = |operation: &TxnOperation| {
        matches!(operation, TxnOperation::SessionDestroy(_))
            && !call.acl.can_write_any(NamedResource::Session)
    };
    let is_local = must_fail || operations.iter().all(|it| it.is_read_only() || is_futile(it));
    let kind = if is_local { RequestKind::Read } else { RequestKind::Write };
    check_request_rate(&api, kind, call.route.path, call.peer)?;
    if is_local && operations.iter().any(is_futile) {
        // Catch up with the leader, so that a new session does not count as ended.
        let options =
            ReadOptions { freshness: ReadFreshness::Mode(ReadConsistency::Lease), blocking: None };
        read_view(&api, options, Vec::new(), View::revision).await?;
    }
    if is_local || !failures.is_empty() {
        // The transaction does not reach the leader, which would authorize it.
        let writer = WriteAuthorizer::resolve(&*api.services.tokens, &call.principal)?;
        let denied = writer.find_denied_operations(&api.services.reader.load(), &operations);
        failures.extend(denials_to_json(&op_indexes, &denied));
    }
    if !failures.is_empty() {
        failures.sort_by_key(|failure| failure.op_index);
        return build_txn_response(&api, &call, Err(failures), None);
    }
    if must_fail {
        // The transaction will abort, and is evaluated only to collect its errors. Skip
        // `KvDeleteTree` operations, which cannot fail but may scan the whole store.
        let indexed = op_indexes.into_iter().zip(operations);
        (op_indexes, operations) =
            indexed.filter(|(_, step)| !matches!(step, TxnOperation::KvDeleteTree(_))).unzip();
    }
    if is_local {
        return dry_run_txn(&api, &call, options, &op_indexes, &operations).await;
    }
    commit_txn(&api, &call, &op_indexes, operations).await
}

async fn commit_txn(
    api: &Api,
    call: &ApiCall,
    op_indexes: &[usize],
    operations: Vec<TxnOperation>,
) -> Result<Response, ApiError> {
    let prefixes = operations.iter().filter_map(|operation| match operation {
        TxnOperation::KvDeleteTree(tree) => Some((tree.prefix.as_bytes(), &tree.prefix)),
        _ => None,
    });
    // Skip nested prefixes, so that no key is counted twice.
    let mut prefixes: Vec<_> = prefixes.collect();
    prefixes.sort_unstable_by_key(|(bytes, _)| *bytes);
    prefixes.dedup_by(|(inner, _), (outer, _)| inner.starts_with(outer));
    let deletions: Vec<_> =
        prefixes.iter().filter_map(|(_, it)| TreeDeletion::prepare(api, call, it)).collect();
    let command = Command::Transact(Transaction { operations });
    let reply = match api.submit(call, command).await {
        Err(ProposeError::Unauthorized(Denial::Operations(denied))) => {
            return build_txn_response(api, call, Err(denials_to_json(op_indexes, &denied)), None);
        }
        result => result?,
    };
    match reply {
        Reply::Transacted(found) => {
            for deletion in deletions {
                deletion.log(api, call);
            }
            build_txn_response(api, call, Ok(&found), None)
        }
        Reply::Aborted(failed) => {
            build_txn_response(api, call, Err(failures_to_json(call, op_indexes, &failed)), None)
        }
        Reply::Rejected(reject) => Err(ApiError::Rejected(reject)),
        Reply::Done(_) | Reply::CasMismatch | Reply::LockFailed(_) | Reply::Updated(_) => {
            Err(ApiError::Internal(format!("unexpected reply to a transaction: {reply:?}")))
        }
    }
}

/// Evaluates a transaction against the current view without applying it. Blocking query parameters
/// are ignored.
///
/// Used for read-only transactions, and to collect the errors of a transaction that contains an
/// operation that always fails (`TxnOperation::Impossible`).
async fn dry_run_txn(
    api: &Api,
    call: &ApiCall,
    options: ReadOptions,
    op_indexes: &[usize],
    operations: &[TxnOperation],
) -> Result<Response, ApiError> {
    let started = tokio::time::Instant::now();
    let options = ReadOptions { blocking: None, ..options };
    let (view, index) = read_view(api, options, Vec::new(), View::revision).await?;
    let respond = || {
        let result = view.dry_run_transaction(operations);
        record_elapsed_ms("consul.txn.read", started);
        // Include the index and leader contact metadata only if all operations are reads.
        let index = operations.iter().all(TxnOperation::is_read_only).then_some(&index);
        match &result {
            Ok(found) => build_txn_response(api, call, Ok(found), index),
            Err(failed) => build_txn_response(
                api,
                call,
                Err(failures_to_json(call, op_indexes, failed)),
                index,
            ),
        }
    };
    let prefixes = operations.iter().filter_map(|operation| {
        let TxnOperation::KvGetTree { prefix } = operation else { return None };
        Some(Topic::KeyPrefix(prefix.clone()))
    });
    let scan = Scan::new(api, call, &prefixes.collect::<Vec<_>>());
    scan.run_alone(respond).await
}

/// Builds the response to a transaction. `index` holds the read metadata (index and leader
/// contact), which only read-only transactions report.
fn build_txn_response(
    api: &Api,
    call: &ApiCall,
    result: Result<&[TxnOutcome], Vec<TxnErrorJson>>,
    index: Option<&QueryMeta>,
) -> Result<Response, ApiError> {
    let datacenter = api.options.datacenter.folded();
    let (status, results, errors) = match result {
        Ok(found) => {
            let visible = found.iter().filter(|found| is_result_visible(call, found));
            let visible =
                visible.map(|found| TxnResultJson::new(found, datacenter, &call.acl)).collect();
            (StatusCode::OK, Some(visible), None)
        }
        Err(failures) => (StatusCode::CONFLICT, None, Some(failures)),
    };
    let meta = index.map(|index| TxnQueryMetaJson {
        index: 0,
        last_contact: index.last_contact_ms,
        known_leader: index.has_leader,
        consistency_level: "",
    });
    let headers =
        index.map_or_else(|| acl_filter_headers(call), |index| index.leader_contact_headers(call));
    json_response_with_headers(
        call.pretty,
        status,
        headers,
        &TxnResponseJson { results, errors, meta },
    )
}

/// Returns whether the caller's token may read an operation's result.
fn is_result_visible(call: &ApiCall, found: &TxnOutcome) -> bool {
    match found {
        TxnOutcome::Key(pair) => call.can_see_key(&pair.key),
        TxnOutcome::Node(node) => call.can_see_node(&node.name),
        TxnOutcome::Service(node, service) => {
            call.can_see_node(node) && call.can_see_service(&service.name)
        }
        TxnOutcome::Check(check) => call.can_see_check(check),
    }
}

/// Converts failures to JSON, with each operation's index in the client's original list.
fn failures_to_json(
    call: &ApiCall,
    op_indexes: &[usize],
    failures: &[TxnFailure],
) -> Vec<TxnErrorJson> {
    let to_json = |mut failure: TxnFailure| {
        if let TxnConflict::Rejected(rejection) = &mut failure.conflict {
            rejection.redact_for(&call.acl);
        }
        failure_to_json(op_indexes, failure.index, &failure.conflict)
    };
    failures.iter().cloned().filter_map(to_json).collect()
}

fn denials_to_json(op_indexes: &[usize], denied: &[(usize, Denial)]) -> Vec<TxnErrorJson> {
    denied
        .iter()
        .filter_map(|(index, denial)| failure_to_json(op_indexes, *index, denial))
        .collect()
}

fn failure_to_json(
    op_indexes: &[usize],
    position: usize,
    reason: &impl ToString,
) -> Option<TxnErrorJson> {
    let op_index = *op_indexes.get(position)?;
    Some(TxnErrorJson { op_index, what: reason.to_string() })
}
