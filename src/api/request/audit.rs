//! Adds the requests that propose no command to a server's audit log: those that are denied
//! beforehand, and those for the keyring, snapshots and membership.
//!
//! Of the URL, a denial records only a key, because any other part may be a secret.

use std::sync::Arc;

use axum::http::request::Parts;
use axum::http::{Method, StatusCode, Uri};
use axum::response::Response;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::{
    AuditKind, AuditResult, AuditedChange, Credential, Requester,
};
use lictor_state::audit::Auditor;

use crate::request::params::{QueryParams, decode_percent_lossy};
use crate::request::principal::principal_from_head;
use crate::{Api, HttpCaller};

/// A request that is recorded when this is dropped, so that a disconnect cannot prevent that.
pub(crate) struct AuditedRequest {
    auditor: Arc<Auditor>,
    route: &'static str,
    uri: Uri,
    kind: AuditKind,
    action: &'static str,
    /// Whether only a denial is recorded, because the handler proposes a command.
    is_proposed: bool,
    requester: Requester,
    principal: Principal,
    result: Option<AuditResult>,
}

/// A response extension: the denial is that of a proposed command, which has its own record.
#[derive(Clone, Copy)]
pub(crate) struct DeniedProposal;

impl AuditedRequest {
    pub(crate) fn begin(
        api: &Api,
        route: &'static str,
        head: &Parts,
        caller: &HttpCaller,
    ) -> Option<Box<Self>> {
        let auditor = api.services.auditor.as_ref()?;
        if head.method == Method::GET && route != SNAPSHOT_ROUTE {
            return None;
        }
        let (kind, action, is_proposed) = match find_direct_action(route, &head.method) {
            Some((kind, action)) => (kind, action, false),
            None if api.services.tokens.is_acl_enabled() => {
                let (_, kind, action) =
                    PROPOSING_ROUTES.iter().find(|it| route.starts_with(it.0))?;
                let is_delete = *kind == AuditKind::Key && head.method == Method::DELETE;
                (*kind, if is_delete { DELETE_KEY } else { action }, true)
            }
            None => return None,
        };
        let agent = caller.agent.as_ref().and_then(|it| it.node.as_ref());
        Some(Box::new(Self {
            auditor: Arc::clone(auditor),
            route,
            uri: head.uri.clone(),
            kind,
            action,
            is_proposed,
            requester: Requester {
                agent: Some(agent.unwrap_or(&api.options.node).clone()),
                address: Some(caller.client.to_canonical()),
                credential: Credential::CallerToken,
            },
            principal: principal_from_head(head),
            result: (!is_proposed).then_some(AuditResult::Unknown),
        }))
    }

    pub(crate) fn finish(mut self: Box<Self>, response: &Response) {
        self.result = match response.status() {
            StatusCode::FORBIDDEN => {
                let has_record = response.extensions().get::<DeniedProposal>().is_some();
                (!(self.is_proposed && has_record)).then_some(AuditResult::Denied)
            }
            status if self.is_proposed || status.is_client_error() => None,
            _ if response.extensions().get::<crate::relay::NoLeader>().is_some() => None,
            status if status.is_success() => Some(AuditResult::Ok),
            _ => Some(AuditResult::Failed),
        };
    }

    fn describe(&self) -> AuditedChange {
        let params = QueryParams::parse(self.uri.query().unwrap_or_default()).unwrap_or_default();
        let suffix = self.uri.path().strip_prefix(self.route).unwrap_or_default();
        let target = match self.kind {
            AuditKind::Key => decode_percent_lossy(suffix),
            AuditKind::Server | AuditKind::Acl if self.result == Some(AuditResult::Ok) => {
                let server = params.non_empty_value("id").or(params.non_empty_value("address"));
                let server = server.filter(|_| self.route.contains("/raft/"));
                server.map_or_else(|| decode_percent_lossy(suffix), Into::into)
            }
            _ => "".into(),
        };
        let is_tree = self.action == DELETE_KEY && params.has("recurse");
        let action = if is_tree { AuditedChange::DELETE_TREE } else { self.action };
        AuditedChange::new(self.kind, action, &*target)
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

fn find_direct_action(route: &str, method: &Method) -> Option<(AuditKind, &'static str)> {
    Some(match (route, method.as_str()) {
        (SNAPSHOT_ROUTE, "GET") => (AuditKind::Snapshot, "save a snapshot"),
        ("/v1/operator/keyring", "POST") => (AuditKind::Keyring, "install a gossip key"),
        ("/v1/operator/keyring", "PUT") => (AuditKind::Keyring, "use a gossip key"),
        ("/v1/operator/keyring", "DELETE") => (AuditKind::Keyring, "remove a gossip key"),
        ("/v1/operator/raft/peer", _) => (AuditKind::Server, "remove server"),
        ("/v1/operator/raft/transfer-leader", _) => (AuditKind::Server, "transfer leadership"),
        ("/v1/agent/force-leave/", _) => (AuditKind::Server, "force-leave"),
        ("/v1/agent/join/", _) => (AuditKind::Server, "join"),
        ("/v1/agent/leave", _) => (AuditKind::Server, "leave the cluster"),
        ("/v1/agent/start-over", _) => (AuditKind::Server, "start over"),
        ("/v1/agent/token/", _) => (AuditKind::Acl, "set the server's token"),
        _ => return None,
    })
}

const SNAPSHOT_ROUTE: &str = "/v1/snapshot";

const DELETE_KEY: &str = "delete key";

/// The prefix of each other route whose denials are recorded, with their kind and action.
const PROPOSING_ROUTES: &[(&str, AuditKind, &str)] = &[
    ("/v1/kv/", AuditKind::Key, "set key"),
    ("/v1/txn", AuditKind::Key, "run a transaction"),
    ("/v1/catalog/register", AuditKind::Registration, "register"),
    ("/v1/catalog/deregister", AuditKind::Registration, "deregister"),
    ("/v1/catalog/external/", AuditKind::Registration, "change an external service"),
    ("/v1/agent/service/register", AuditKind::Registration, "register an instance"),
    ("/v1/agent/service/deregister/", AuditKind::Registration, "deregister an instance"),
    ("/v1/agent/check/register", AuditKind::Registration, "register a check"),
    ("/v1/agent/check/deregister/", AuditKind::Registration, "deregister a check"),
    ("/v1/catalog/maintenance", AuditKind::Maintenance, "change maintenance"),
    ("/v1/agent/maintenance", AuditKind::Maintenance, "change maintenance"),
    ("/v1/agent/service/maintenance/", AuditKind::Maintenance, "change maintenance"),
    ("/v1/catalog/failover/confirm", AuditKind::Maintenance, "confirm a primary"),
    ("/v1/query", AuditKind::Query, "change a query"),
    ("/v1/acl/bootstrap", AuditKind::Acl, "bootstrap ACLs"),
    ("/v1/acl/login", AuditKind::Acl, "log in"),
    ("/v1/acl/logout", AuditKind::Acl, "log out"),
    ("/v1/acl/token", AuditKind::Acl, "change a token"),
    ("/v1/acl/create", AuditKind::Acl, "change a token"),
    ("/v1/acl/update", AuditKind::Acl, "change a token"),
    ("/v1/acl/clone/", AuditKind::Acl, "change a token"),
    ("/v1/acl/destroy/", AuditKind::Acl, "change a token"),
    ("/v1/acl/policy", AuditKind::Acl, "change a policy"),
    ("/v1/acl/role", AuditKind::Acl, "change a role"),
    ("/v1/acl/auth-method", AuditKind::Acl, "change an auth method"),
    ("/v1/acl/binding-rule", AuditKind::Acl, "change a binding rule"),
    ("/v1/operator/join-token", AuditKind::Enrolment, "change a join token"),
    ("/v1/operator/machine/", AuditKind::Enrolment, "remove a machine"),
    ("/v1/operator/ca/rotate", AuditKind::Ca, "rotate the CA"),
    ("/v1/operator/autopilot/configuration", AuditKind::Server, "configure autopilot"),
    (SNAPSHOT_ROUTE, AuditKind::Snapshot, "restore a snapshot"),
];
