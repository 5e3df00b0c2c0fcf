//! `/v1/txn`: operations on keys, nodes, services, checks and sessions that are done together or not at all.

use axum::body::Body;
use axum::http::StatusCode;
use axum::response::Response;
use lictor_state::catalog::command::Transaction;
use lictor_state::catalog::operation::{TxnFailure, TxnOperation, TxnOutcome};
use lictor_state::catalog::{Command, Reply, View};

use crate::Api;
use crate::answer::{Index, filter_headers, json_with};
use crate::fault::Fault;
use crate::json::transaction::{FailureJson, FoundJson, LookJson, Step, TransactionJson, steps};
use crate::meter::time_since;
use crate::read::blocking::read;
use crate::request::body::read_transaction;
use crate::request::call::{Call, ReadOptions};
use crate::request::vet::vet_operations;
use crate::router::{Routes, put};

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/txn", put(transact))
}

/// Does the operations of a body.
async fn transact(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let body = read_transaction(body, api.options.txn_bytes_max).await?;
    let mut failures = Vec::new();
    let (mut places, mut operations) = (Vec::new(), Vec::new());
    for Step { place: op_index, operation } in steps(&body, &api.options)? {
        match operation {
            Ok(operation) => {
                places.push(op_index);
                operations.push(operation);
            }
            Err(what) => failures.push(FailureJson { op_index, what }),
        }
    }
    for (place, fault) in vet_operations(&call.acl, &api.services.reader.load(), &operations) {
        failures.extend(failure(&places, place, &fault));
    }
    if !failures.is_empty() {
        failures.sort_by_key(|failure| failure.op_index);
        return answer(&api, &call, Err(failures), None);
    }
    let is_lost = operations.iter().any(|step| matches!(step, TxnOperation::Impossible { .. }));
    if is_lost {
        // This one cannot fail, and what comes to nothing must not cost a look at the whole store.
        let tried = places.into_iter().zip(operations);
        (places, operations) =
            tried.filter(|(_, step)| !matches!(step, TxnOperation::KvDeleteTree(_))).unzip();
    }
    if is_lost || operations.iter().all(TxnOperation::is_read_only) {
        return look(&api, &call, options, &places, &operations).await;
    }
    let command = Command::Transact(Transaction { operations });
    let reply = api.services.propose.propose(&call.principal, command).await?;
    match reply {
        Reply::Transacted(found) => answer(&api, &call, Ok(&found), None),
        Reply::Aborted(failed) => answer(&api, &call, Err(told(&places, &failed)), None),
        Reply::Rejected(reject) => Err(Fault::Reject(reject)),
        Reply::Done(_) | Reply::CasMismatch | Reply::LockFailed(_) | Reply::Updated(_) => {
            Err(Fault::Bug(format!("a transaction was answered with {reply:?}")))
        }
    }
}

/// Operations that change nothing, or come to nothing since one of them is impossible, are tried on what is published, as
/// any read is; they never wait.
async fn look(
    api: &Api,
    call: &Call,
    options: ReadOptions,
    places: &[usize],
    operations: &[TxnOperation],
) -> Result<Response, Fault> {
    let begun = tokio::time::Instant::now();
    let options = ReadOptions { block: None, ..options };
    let (view, index) = read(api, options, Vec::new(), View::revision).await?;
    let result = view.dry_run_transaction(operations);
    time_since("consul.txn.read", begun);
    // One that was to change something has none.
    let index = operations.iter().all(TxnOperation::is_read_only).then_some(&index);
    match &result {
        Ok(found) => answer(api, call, Ok(found), index),
        Err(failed) => answer(api, call, Err(told(places, failed)), index),
    }
}

/// What became of it; of operations that only looked, under an index.
fn answer(
    api: &Api,
    call: &Call,
    result: Result<&[TxnOutcome], Vec<FailureJson>>,
    index: Option<&Index>,
) -> Result<Response, Fault> {
    let datacenter = api.options.datacenter.folded();
    let (status, results, errors) = match result {
        Ok(found) => {
            let shown = found.iter().filter(|found| shows(call, found));
            let shown = shown.map(|found| FoundJson::new(found, datacenter)).collect();
            (StatusCode::OK, Some(shown), None)
        }
        Err(failures) => (StatusCode::CONFLICT, None, Some(failures)),
    };
    let look = index.map(|index| LookJson {
        index: 0,
        last_contact: index.last_contact_ms,
        known_leader: index.has_leader,
        consistency_level: "",
    });
    let headers = index.map_or_else(|| filter_headers(call), |index| index.contact_headers(call));
    json_with(call.pretty, status, headers, &TransactionJson { results, errors, look })
}

/// Whether the caller may see it.
fn shows(call: &Call, found: &TxnOutcome) -> bool {
    match found {
        TxnOutcome::Key(pair) => call.shows_key(&pair.key),
        TxnOutcome::Node(node) => call.shows_node(&node.name),
        TxnOutcome::Service(node, service) => {
            call.shows_node(node) && call.shows_service(&service.name)
        }
        TxnOutcome::Check(check) => call.shows_check(check),
    }
}

/// Failures with their places in the list that the client sent.
fn told(places: &[usize], failures: &[TxnFailure]) -> Vec<FailureJson> {
    failures.iter().filter_map(|f| failure(places, f.index, &f.conflict)).collect()
}

fn failure(places: &[usize], place: usize, why: &impl ToString) -> Option<FailureJson> {
    let op_index = *places.get(place)?;
    Some(FailureJson { op_index, what: why.to_string() })
}
