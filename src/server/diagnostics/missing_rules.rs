//! Logs and counts the ACL rules that tokens would need under the default policy `deny`, and
//! aggregates them for the datacenter.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_state::acl::{
    Authorizer, ClusterResource, MissingRule, MissingRules, RuleSubject, TokenResolver,
};
use lictor_state::cluster::RpcError;

use crate::diagnostics::{ClusterDiagnostics, DiagnosticsRequest, authorize};

impl ClusterDiagnostics {
    /// Periodically logs and counts the ACL rules that tokens used on this agent would need if the
    /// default policy were `deny`.
    ///
    /// A client agent also sends these rules to a server, which does not see the DNS queries and
    /// agent endpoints that the client agent authorizes itself. It sends the full list every time,
    /// in case the server has restarted.
    pub(crate) async fn report_missing_rules_periodically(self: Arc<Self>) {
        let mut seen = BTreeMap::new();
        loop {
            tokio::time::sleep(REPORT_INTERVAL).await;
            let mut rules = self.local_missing.list();
            for MissingRule { accessor, rule, count } in &mut rules {
                let before =
                    seen.insert((accessor.clone(), rule.subject.clone()), (rule.access, *count));
                if before.is_none_or(|(access, _)| access != rule.access) {
                    tracing::warn!(%accessor, %rule, "A token lacks a rule that it would need under `deny`");
                }
                *count -= before.map_or(0, |(_, count)| count);
                metrics::counter!("lictor.acl.missing_rules").increment(*count);
            }
            if !rules.is_empty() && !self.reader.load().has_entire_catalog() {
                self.report_to_any_server(&DiagnosticsRequest::Report(rules)).await;
            }
        }
    }

    pub(super) fn record_rules_from_client_agent(&self, rules: Vec<MissingRule>) {
        // Drop reported rules for the `acl` resource. Not even the default policy `allow` grants
        // ACL management, so switching to `deny` never requires such a rule. Accepting one would
        // let an agent trick an operator into granting it.
        for missed in rules
            .into_iter()
            .filter(|it| it.rule.subject != RuleSubject::ClusterWide(ClusterResource::Acl))
        {
            self.reported_missing.record_missing_rule(missed);
        }
    }

    /// Returns the missing ACL rules known to this server, for an API request that another agent
    /// received. `client` needs ACL read access.
    pub(super) async fn serve_missing_rules(
        &self,
        tokens: &dyn TokenResolver,
        client: Principal,
    ) -> Result<Vec<MissingRule>, RpcError> {
        authorize(tokens, &client, Authorizer::can_read_acl).await?;
        Ok(self.known_missing_rules())
    }

    /// Returns the missing rules from all servers, and the names of the servers that failed to
    /// respond.
    pub(crate) async fn collect_cluster_missing_rules(
        &self,
        local_node: &NodeName,
        client: Principal,
    ) -> (Vec<MissingRule>, Vec<NodeName>) {
        let (lists, unreachable) = self
            .query_all_servers(local_node, &DiagnosticsRequest::MissingRules((&client).into()))
            .await;
        let all = MissingRules::default();
        lists
            .into_iter()
            .chain([self.known_missing_rules()])
            .flatten()
            .for_each(|missed| all.record_missing_rule(missed));
        (all.list(), unreachable)
    }

    fn known_missing_rules(&self) -> Vec<MissingRule> {
        [self.local_missing.list(), self.reported_missing.list()].concat()
    }
}

const REPORT_INTERVAL: Duration = Duration::from_secs(2);
