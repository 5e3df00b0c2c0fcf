//! Simulates tokens that race with their own deletion, and with other owners, through random agents.
//!
//! - A token for one service never changes an instance of another service.
//! - No write of a token follows its deletion in the log.

use std::sync::Arc;

use fastrand::Rng;
use lictor_state::catalog::View;
use serde_json::{Value, json};

use crate::sim::api::{Shared, sleep_randomly};
use crate::sim::dns_monitor::EXTERNAL_NODE;
use crate::sim::process::HttpResponse;
use crate::sim::site::{APP_TOKEN, OPERATOR_TOKEN};

/// The acknowledged writes that the final catalog is checked against.
#[derive(Default)]
pub(super) struct OwnerHistory {
    /// The IDs that were registered for `OWNED_SERVICE`.
    instances: Vec<String>,
    /// The key that each deleted token wrote, and an index at which the token no longer existed.
    deletions: Vec<(String, u64)>,
}

impl OwnerHistory {
    pub(super) fn find_violations(&self, catalog: &View) -> Vec<String> {
        let owner = |id: &str| Some(catalog.node(EXTERNAL_NODE)?.services.get(id)?.name.as_str());
        let taken = self.instances.iter().filter(|id| owner(id) != Some(OWNED_SERVICE));
        let taken = taken.map(|id| format!("a token has changed `{id}`, which it does not own"));
        let late = self.deletions.iter().filter(|(key, deleted)| {
            catalog.kv_pair(key).is_some_and(|pair| *deleted < pair.modify_revision.0)
        });
        taken.chain(late.map(|(key, _)| format!("a deleted token has written `{key}`"))).collect()
    }
}

/// Creates a token, lets it race with an owner and then with its deletion, and repeats that until
/// the faults end.
pub(super) async fn run_intruder(shared: Arc<Shared>, mut rng: Rng) {
    for round in 1.. {
        sleep_randomly(&mut rng, PAUSE_MS_MAX).await;
        if shared.quiet.is_cancelled() {
            return;
        }
        let [accessor, secret] =
            ["acc", "5ec"].map(|it| format!("{it}00000-0000-4000-8000-{round:012}"));
        let token = json!({
            "AccessorID": accessor, "SecretID": secret, "Policies": [{"Name": "intruder"}],
        });
        if send(&shared, rng.fork(), OPERATOR_TOKEN, "PUT /v1/acl/token", token).await.is_some() {
            race_for_instance(&shared, &mut rng, &secret, format!("contested-{round}")).await;
            race_with_deletion(
                &shared,
                &mut rng,
                (&accessor, &secret),
                format!("intruder/{round}"),
            )
            .await;
        }
    }
}

/// The application may replace the intruder's instance, but not the other way round.
async fn race_for_instance(shared: &Shared, rng: &mut Rng, intruder: &str, id: String) {
    let register = |rng, token, name| {
        let service = json!({"ID": id, "Service": name});
        let body = json!({"Node": EXTERNAL_NODE, "SkipNodeUpdate": true, "Service": service});
        send(shared, rng, token, "PUT /v1/catalog/register", body)
    };
    let removal = json!({"Node": EXTERNAL_NODE, "ServiceID": id});
    let (owned, ..) = tokio::join!(
        biased;
        register(rng.fork(), APP_TOKEN, OWNED_SERVICE),
        register(rng.fork(), intruder, "intruder"),
        send(shared, rng.fork(), intruder, "PUT /v1/catalog/deregister", removal),
    );
    if owned.is_some() {
        shared.owners.lock().instances.push(id);
    }
}

async fn race_with_deletion(
    shared: &Shared,
    rng: &mut Rng,
    (accessor, secret): (&str, &str),
    key: String,
) -> Option<()> {
    let put = format!("PUT /v1/kv/{key}");
    let delete = format!("DELETE /v1/acl/token/{accessor}");
    let (deleted, _) = tokio::join!(
        biased;
        send(shared, rng.fork(), OPERATOR_TOKEN, &delete, Value::Null),
        send(shared, rng.fork(), secret, &put, json!("during")),
    );
    deleted?;
    send(shared, rng.fork(), secret, &put, json!("after")).await;
    // The index of the ACL tables is that of the deletion, unless a machine has enrolled since.
    let tokens =
        send(shared, rng.fork(), OPERATOR_TOKEN, "GET /v1/acl/tokens", Value::Null).await?;
    shared.owners.lock().deletions.push((key, tokens.index));
    Some(())
}

/// Sends a request to a random agent after a short delay. Returns the response if it succeeds.
async fn send(
    shared: &Shared,
    mut rng: Rng,
    token: &str,
    request: &str,
    body: Value,
) -> Option<HttpResponse> {
    sleep_randomly(&mut rng, RACE_MS_MAX).await;
    shared.send(&mut rng, token, request, body).await
}

const OWNED_SERVICE: &str = "owned";

/// Maximum delay of a request in a race. It is about as long as a commit takes.
const RACE_MS_MAX: u64 = 6;

const PAUSE_MS_MAX: u64 = 900;
