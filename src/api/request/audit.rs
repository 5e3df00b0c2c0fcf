//! Adds the requests that propose no command to a server's audit log: those that are denied
//! beforehand, and those for the keyring, snapshots and membership.
//!
//! Each route declares the [`AuditedAction`] of its methods. Of the URL, a denial records only a
//! key, because any other part may be a secret.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{StatusCode, Uri};
use axum::response::Response;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::{
    AuditKind, AuditResult, AuditedChange, Credential, Requester,
};
use lictor_base::util::redact::redact;
use lictor_state::audit::Auditor;

use crate::relay::NoLeader;
use crate::request::params::{QueryParams, decode_percent_lossy};
use crate::request::principal::principal_from_head;
use crate::{Api, HttpCaller};

/// How the audit log describes the requests for one method of a route.
#[derive(Clone, Copy)]
pub(crate) struct AuditedAction {
    kind: AuditKind,
    name: &'static str,
    /// Whether only a denial is recorded, because the handler proposes a command.
    is_proposed: bool,
    target: AuditedTarget,
}

/// The part of the URL that names the target of an action.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum AuditedTarget {
    None,
    /// The path ends with a key.
    Key,
    /// The path ends with a key to delete or, with `?recurse`, with a prefix.
    DeletedKeys,
    /// The end of the path, which is recorded only if the request succeeds.
    PathSuffix,
    /// The server in `?id` or `?address`, which is recorded only if the request succeeds.
    RaftPeer,
}

/// A request that is recorded when this is dropped, so that a disconnect cannot prevent that.
pub(crate) struct AuditedRequest {
    auditor: Arc<Auditor>,
    route: &'static str,
    uri: Uri,
    action: AuditedAction,
    requester: Requester,
    principal: Principal,
    result: Option<AuditResult>,
}

/// A response extension: the denial is that of a proposed command, which has its own record.
#[derive(Clone, Copy)]
pub(crate) struct DeniedProposal;

/// A response extension: the handler has not accepted a credential other than a token. The status
/// does not show that, because Consul responds to a rejected login with 500.
#[derive(Clone)]
pub(crate) struct UnacceptedCredential {
    /// The name of the caller in the record.
    pub(crate) description: String,
    pub(crate) result: AuditResult,
}

impl AuditedAction {
    /// Declares an action whose handler causes a command to be proposed. The command has its own
    /// record, so the request is recorded only if it is denied before that.
    pub(crate) const fn proposed(kind: AuditKind, name: &'static str) -> Self {
        Self { kind, name, is_proposed: true, target: AuditedTarget::None }
    }

    /// Declares an action that no command describes, so that the request itself is recorded.
    pub(crate) const fn direct(kind: AuditKind, name: &'static str) -> Self {
        Self { kind, name, is_proposed: false, target: AuditedTarget::None }
    }

    pub(crate) const fn with_target(self, target: AuditedTarget) -> Self {
        Self { target, ..self }
    }
}

impl AuditedRequest {
    pub(crate) fn begin(
        api: &Api,
        route: &'static str,
        action: AuditedAction,
        head: &Parts,
        caller: &HttpCaller,
    ) -> Option<Box<Self>> {
        let auditor = api.services.auditor.as_ref()?;
        if action.is_proposed && !api.services.tokens.is_acl_enabled() {
            return None;
        }
        let agent = caller.agent.as_ref().and_then(|it| it.node.as_ref());
        Some(Box::new(Self {
            auditor: Arc::clone(auditor),
            route,
            uri: head.uri.clone(),
            action,
            requester: Requester {
                agent: Some(agent.unwrap_or(&api.options.node).clone()),
                address: Some(caller.client.to_canonical()),
                credential: Credential::CallerToken,
            },
            principal: principal_from_head(head),
            result: (!action.is_proposed).then_some(AuditResult::Unknown),
        }))
    }

    pub(crate) fn finish(mut self: Box<Self>, response: &Response) {
        let extensions = response.extensions();
        if let Some(UnacceptedCredential { description, result }) = extensions.get() {
            self.requester.credential = Credential::Other(description.clone());
            self.result = Some(*result);
            return;
        }
        let is_proposed = self.action.is_proposed;
        self.result = match response.status() {
            _ if is_proposed && extensions.get::<DeniedProposal>().is_some() => None,
            StatusCode::FORBIDDEN => Some(AuditResult::Denied),
            status if is_proposed || status.is_client_error() => None,
            _ if extensions.get::<NoLeader>().is_some() => None,
            status if status.is_success() => Some(AuditResult::Ok),
            _ => Some(AuditResult::Failed),
        };
    }

    fn describe(&self) -> AuditedChange {
        let AuditedAction { kind, name, target, .. } = self.action;
        let params = QueryParams::parse(self.uri.query().unwrap_or_default()).unwrap_or_default();
        let suffix = self.uri.path().strip_prefix(self.route).unwrap_or_default();
        let suffix = decode_percent_lossy(suffix);
        let has_succeeded = self.result == Some(AuditResult::Ok);
        match target {
            AuditedTarget::DeletedKeys if params.is_enabled("recurse") => {
                AuditedChange::new(kind, AuditedChange::DELETE_TREE, &*suffix)
            }
            AuditedTarget::Key | AuditedTarget::DeletedKeys => {
                AuditedChange::new(kind, name, &*suffix)
            }
            // The `provider=` entry of a join may contain credentials.
            AuditedTarget::PathSuffix if has_succeeded => {
                AuditedChange::new(kind, name, &*redact(&suffix))
            }
            AuditedTarget::RaftPeer if has_succeeded => {
                let peer = params.non_empty_value("id").or(params.non_empty_value("address"));
                AuditedChange::new(kind, name, peer.unwrap_or_default())
            }
            AuditedTarget::None | AuditedTarget::PathSuffix | AuditedTarget::RaftPeer => {
                AuditedChange::new(kind, name, "")
            }
        }
    }
}

impl Drop for AuditedRequest {
    fn drop(&mut self) {
        if let Some(result) = self.result {
            let requester = self.requester.clone();
            self.auditor.record_request(requester, &self.principal, self.describe(), result);
        }
    }
}
