//! In a secondary datacenter, decides which ACL requests the primary datacenter must handle, and
//! forwards them there.

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, Bytes, to_bytes};
use axum::http::Method;
use axum::response::Response;
use lictor_base::model::limits::CLIENT_BODY_BYTES_MAX;
use lictor_base::model::number::Revision;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::replication::revision_from_replication_suffix;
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
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;

pub(super) fn is_secondary_datacenter(api: &Api) -> bool {
    api.options.primary_datacenter.is_some()
}

/// Returns whether requests about a token must be forwarded to the primary datacenter. `find` looks
/// the token up in the local catalog.
///
/// That is the case in a secondary datacenter if the token is not stored locally, or if it is a
/// global token that is stored locally only because a snapshot was restored.
pub(super) async fn is_token_owned_by_primary_dc(
    api: &Api,
    find: impl Fn(&View) -> Option<Arc<AclToken>>,
) -> bool {
    is_missing_in_secondary_datacenter(api, |view| {
        find(view).is_some_and(|token| !view.is_restored_global_token(&token))
    })
    .await
}

/// Returns whether this is a secondary datacenter and an ACL object is absent from its catalog,
/// even after this server has caught up with the Raft leader. `is_stored` tests whether a view
/// contains the object.
pub(super) async fn is_missing_in_secondary_datacenter(
    api: &Api,
    is_stored: impl Fn(&View) -> bool,
) -> bool {
    if !is_secondary_datacenter(api) || is_stored(&api.services.reader.load()) {
        return false;
    }
    // If catching up fails, e.g. because there is no leader, decide from the possibly stale local
    // view.
    let _ = api.services.proposer.read_barrier(ReadConsistency::Lease).await;
    !is_stored(&api.services.reader.load())
}

/// Forwards a token deletion to the primary datacenter. If a snapshot restore left a local `copy`
/// of the token, deletes that first, so that the token is revoked here even if the primary is
/// unreachable.
pub(super) async fn delete_token_copy_and_forward(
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

/// In a secondary datacenter, waits for ACL changes to be replicated from the primary until
/// `is_ready` returns true or `REPLICATION_TIMEOUT` elapses. Returns immediately in the primary
/// datacenter.
pub(super) async fn wait_for_acl_replication(api: &Api, is_ready: impl Fn(&View) -> bool) {
    if !is_secondary_datacenter(api) {
        return;
    }
    let ready = api.services.reader.wait_until(Topic::Acl, is_ready);
    let _ = timeout(REPLICATION_TIMEOUT, ready).await;
}

/// The ACL objects that a secondary datacenter replicates from the primary.
#[derive(Clone, Copy)]
pub(super) enum ReplicatedAclKind {
    Policy,
    Role,
}

/// The fields of the primary datacenter's response that identify the written object and its
/// revision.
#[derive(Deserialize)]
struct PrimaryWriteResponse {
    #[serde(rename = "ID")]
    id: UuidText,
    #[serde(rename = "ModifyIndex")]
    revision: Revision,
}

impl ReplicatedAclKind {
    /// Returns whether writes to this policy or role must be forwarded to the primary datacenter:
    /// this is a secondary datacenter, and the object is unknown here or was replicated from the
    /// primary.
    pub(super) fn is_owned_by_primary(self, api: &Api, id: &UuidText) -> bool {
        let description = self.find_policy_or_role_description(&api.services.reader.load(), id);
        is_secondary_datacenter(api)
            && description.is_none_or(|it| revision_from_replication_suffix(&it).is_some())
    }

    /// Forwards the creation or update of a policy or role to the primary datacenter, then waits
    /// for replication so that the client can read it and attach it to tokens here.
    pub(super) async fn forward_write_to_primary(
        self,
        api: &Api,
        call: &ApiCall,
        body: Body,
    ) -> Result<Response, ApiError> {
        let response =
            forward_to_primary(api, call, Method::PUT, read_json_body_bytes(body).await?).await?;
        let (head, body) = response.into_parts();
        let body =
            to_bytes(body, CLIENT_BODY_BYTES_MAX).await.map_err(|_| RelayError::ConnectionLost)?;
        if let Ok(PrimaryWriteResponse { id, revision }) = serde_json::from_slice(&body) {
            let replicated = |view: &View| {
                revision_from_replication_suffix(&self.find_policy_or_role_description(view, &id)?)
            };
            wait_for_acl_replication(api, |view| Some(revision) <= replicated(view)).await;
        }
        Ok(Response::from_parts(head, body.into()))
    }

    /// Forwards the deletion of a policy or role to the primary datacenter, then waits until this
    /// datacenter's replica of it is deleted too.
    pub(super) async fn forward_delete_to_primary(
        self,
        api: &Api,
        call: &ApiCall,
        id: UuidText,
    ) -> Result<Response, ApiError> {
        let response = forward_to_primary(api, call, Method::DELETE, Bytes::new()).await?;
        if !response.status().is_success() {
            return Ok(response);
        }
        let is_gone = |view: &View| self.find_policy_or_role_description(view, &id).is_none();
        wait_for_acl_replication(api, is_gone).await;
        // The local replica is still there, so delete it directly. Replication may never do so: it
        // deletes nothing while the primary datacenter appears to have lost its data.
        if !is_gone(&api.services.reader.load()) {
            let command = match self {
                Self::Policy => Command::AclPolicyDelete(AclDelete { id }),
                Self::Role => Command::AclRoleDelete(AclDelete { id }),
            };
            api.propose_unconditional(call, command).await?;
        }
        Ok(response)
    }

    fn find_policy_or_role_description(self, view: &View, id: &UuidText) -> Option<String> {
        match self {
            Self::Policy => view.acl_policy(id).map(|policy| policy.description.clone()),
            Self::Role => view.acl_role(id).map(|role| role.description.clone()),
        }
    }
}

/// How long a request waits for a change to be replicated from the primary datacenter.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(5);
