//! In a secondary datacenter, decides which ACL requests belong to the primary, and forwards them.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::replication::replicated_revision;
use lictor_state::acl::stored::AclToken;
use lictor_state::catalog::command::AclDelete;
use lictor_state::catalog::reply::Topic;
use lictor_state::catalog::{Command, View};
use lictor_state::cluster::ReadConsistency;
use serde::Deserialize;
use tokio::time::timeout;

use crate::Api;
use crate::error::ApiError;
use crate::relay::{RelayError, forward_to_primary};
use crate::request::body::read_json;
use crate::request::call::ApiCall;

pub(super) fn is_secondary_datacenter(api: &Api) -> bool {
    api.options.primary_datacenter.is_some()
}

/// Whether the primary owns the token that `find` looks for: this is a secondary, and has at most a restored copy.
pub(super) async fn owns_token(api: &Api, find: impl Fn(&View) -> Option<Arc<AclToken>>) -> bool {
    is_missing_in_secondary(api, |view| {
        find(view).is_some_and(|token| !view.is_restored_global_token(&token))
    })
    .await
}

/// Whether this is a secondary that lacks a row, even after it has caught up with its leader.
pub(super) async fn is_missing_in_secondary(api: &Api, is_stored: impl Fn(&View) -> bool) -> bool {
    if !is_secondary_datacenter(api) || is_stored(&api.services.reader.load()) {
        return false;
    }
    // Without a leader, the current view has to do.
    let _ = api.services.proposer.read_barrier(ReadConsistency::Lease).await;
    !is_stored(&api.services.reader.load())
}

/// Forwards the deletion of a token. A restored copy is deleted first, so that revoking it here works during an outage.
pub(super) async fn forward_token_delete(
    api: &Api,
    call: &ApiCall,
    method: Method,
    copy: Option<Arc<AclToken>>,
) -> Result<Response, ApiError> {
    if let Some(copy) = copy {
        api.propose_unconditional(
            call,
            Command::AclTokenDelete(AclDelete { id: copy.accessor.clone() }),
        )
        .await?;
    }
    forward_to_primary(api, call, method, Bytes::new()).await
}

/// Waits until `is_ready`, or until replication has had enough time. Returns at once in the primary datacenter.
pub(super) async fn await_replication(api: &Api, is_ready: impl Fn(&View) -> bool) {
    if !is_secondary_datacenter(api) {
        return;
    }
    let reader = &api.services.reader;
    let mut waiter = reader.register_waiter(vec![Topic::Acl]);
    let ready = async {
        while !is_ready(&reader.load()) {
            waiter.changed().await;
        }
    };
    let _ = timeout(REPLICATION_TIMEOUT, ready).await;
}

/// The kinds of rows that a secondary replicates.
#[derive(Clone, Copy)]
pub(super) enum ReplicatedAclKind {
    Policy,
    Role,
}

/// The part of the primary's response that identifies a write.
#[derive(Deserialize)]
struct PrimaryWriteResponse {
    #[serde(rename = "ID")]
    id: UuidText,
    #[serde(rename = "ModifyIndex")]
    revision: Revision,
}

impl ReplicatedAclKind {
    /// Whether the primary owns a row: this is a secondary, and did not create it itself.
    pub(super) fn is_owned_by_primary(self, api: &Api, id: &UuidText) -> bool {
        let description = self.stored_description(&api.services.reader.load(), id);
        is_secondary_datacenter(api)
            && description.is_none_or(|it| replicated_revision(&it).is_some())
    }

    /// Forwards a write, and waits for its replica so that the client can read and link it here.
    pub(super) async fn forward_put(
        self,
        api: &Api,
        call: &ApiCall,
        body: Body,
    ) -> Result<Response, ApiError> {
        let response = forward_to_primary(api, call, Method::PUT, read_json(body).await?).await?;
        let (head, body) = response.into_parts();
        let body =
            to_bytes(body, CLIENT_BODY_BYTES_MAX).await.map_err(|_| RelayError::ConnectionLost)?;
        if let Ok(PrimaryWriteResponse { id, revision }) = serde_json::from_slice(&body) {
            let replicated =
                |view: &View| replicated_revision(&self.stored_description(view, &id)?);
            await_replication(api, |view| Some(revision) <= replicated(view)).await;
        }
        Ok(Response::from_parts(head, body.into()))
    }

    /// Forwards a deletion, and waits until the replica is gone.
    pub(super) async fn forward_delete(
        self,
        api: &Api,
        call: &ApiCall,
        id: UuidText,
    ) -> Result<Response, ApiError> {
        let response = forward_to_primary(api, call, Method::DELETE, Bytes::new()).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let is_gone = |view: &View| self.stored_description(view, &id).is_none();
        await_replication(api, is_gone).await;
        // Replication keeps the replicas of a primary that has lost its data.
        if !is_gone(&api.services.reader.load()) {
            let command = match self {
                Self::Policy => Command::AclPolicyDelete(AclDelete { id }),
                Self::Role => Command::AclRoleDelete(AclDelete { id }),
            };
            api.propose_unconditional(call, command).await?;
        }
        Ok(response)
    }

    fn stored_description(self, view: &View, id: &UuidText) -> Option<String> {
        match self {
            Self::Policy => view.acl_policy(id).map(|policy| policy.description.clone()),
            Self::Role => view.acl_role(id).map(|role| role.description.clone()),
        }
    }
}

/// How long a request waits for a change at the primary to arrive here.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
