//! Lets the server with the longest history of keys answer a query. All servers derive the same
//! changes, so nothing needs to be merged.

use std::net::SocketAddr;
use std::time::Duration;

use futures_util::future::join_all;
use lictor_base::model::principal::{Principal, RemotePrincipal};
use lictor_base::model::report::key_history::{
    KeyGapCause, KeyHistoryError, KeyHistoryGap, KeyHistoryQuery, KeyHistoryReport, KeyScope,
};
use lictor_base::model::time::Now;
use lictor_cluster::raft::RaftNode;
use lictor_state::acl::{Authorizer, TokenResolver};
use lictor_state::cluster::RpcError;

use crate::diagnostics::{ClusterDiagnostics, DiagnosticsRequest, authorize};

type GapsResult = Result<Vec<KeyHistoryGap>, KeyHistoryError>;

type ReportResult = Result<KeyHistoryReport, KeyHistoryError>;

impl ClusterDiagnostics {
    pub(crate) async fn query_key_history(
        &self,
        tokens: &dyn TokenResolver,
        query: KeyHistoryQuery,
        caller: &Principal,
    ) -> ReportResult {
        let own_gaps = self.list_own_key_history_gaps(query.scope()).await;
        if !own_gaps.as_ref().is_ok_and(|gaps| is_sufficient(gaps, &query)) {
            let own_end = own_gaps.as_deref().ok().map(find_end_of_gaps);
            // Resolve the default token here, because another server's may differ.
            let secret = tokens.token_secret_for_principal(caller);
            let principal = secret.map_or(RemotePrincipal::Anonymous, RemotePrincipal::Token);
            let request = DiagnosticsRequest::KeyHistory(query.clone(), principal);
            for server in self.find_longer_histories(query.scope(), own_end).await {
                if let Ok(Ok(report)) = self.query_server::<ReportResult>(server, &request).await {
                    return Ok(report);
                }
            }
        }
        own_gaps?;
        let result = self.serve_key_history(tokens, query, caller).await;
        result.map_err(|error| KeyHistoryError::Unavailable(error.to_string()))?
    }

    pub(super) async fn list_own_key_history_gaps(&self, scope: KeyScope) -> GapsResult {
        self.require_raft()?.list_key_history_gaps(scope).await
    }

    /// Every agent can call this, so each server checks the token itself.
    pub(super) async fn serve_key_history(
        &self,
        tokens: &dyn TokenResolver,
        query: KeyHistoryQuery,
        caller: &Principal,
    ) -> Result<ReportResult, RpcError> {
        let is_allowed = |acl: &Authorizer| match query.scope() {
            KeyScope::Key(key) => acl.can_read_key(key),
            KeyScope::Prefix(prefix) => acl.can_list_keys(prefix),
        };
        let acl = authorize(tokens, caller, is_allowed).await?;
        Ok(async { self.require_raft()?.query_key_history(query, acl).await }.await)
    }

    /// Returns the other servers whose gaps end before `own_end`. The longest history comes first.
    async fn find_longer_histories(
        &self,
        scope: KeyScope,
        own_end: Option<Now>,
    ) -> Vec<SocketAddr> {
        let request = DiagnosticsRequest::KeyHistoryGaps(scope);
        let servers = self.proposer.cluster_status().peers;
        let others = servers.iter().filter(|server| server.node != self.node);
        let ends = join_all(others.map(async |server| {
            let gaps = self.query_server::<GapsResult>(server.address, &request).await;
            Some((find_end_of_gaps(&gaps.ok()?.ok()?), server.address))
        }));
        let mut ends: Vec<_> = ends.await.into_iter().flatten().collect();
        ends.retain(|(end, _)| own_end.is_none_or(|own| *end < own));
        ends.sort_unstable();
        ends.into_iter().map(|(_, server)| server).collect()
    }

    fn require_raft(&self) -> Result<&RaftNode, KeyHistoryError> {
        self.raft.get().ok_or(KeyHistoryError::Disabled)
    }
}

/// Returns whether no other server with the same settings could give a more complete answer.
fn is_sufficient(gaps: &[KeyHistoryGap], query: &KeyHistoryQuery) -> bool {
    gaps.iter().filter(|gap| gap.until.is_some()).all(|gap| match query {
        KeyHistoryQuery::Undo { since, .. } => !gap.reaches(*since),
        KeyHistoryQuery::Versions { .. } | KeyHistoryQuery::Deleted { .. } => {
            matches!(
                gap.cause,
                KeyGapCause::Expired | KeyGapCause::Restored | KeyGapCause::Recovered
            )
        }
    })
}

/// A current exclusion does not count, so that a server which still has its values is not preferred.
fn find_end_of_gaps(gaps: &[KeyHistoryGap]) -> Now {
    gaps.iter().filter_map(|gap| gap.until).max().map_or_default(|end| end.0)
}

/// A query may have to wait for a compaction.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(30);
