//! Handles `/v1/operator/autopilot/*`, which configures the leader's automatic server management
//! and reports server health.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use lictor_base::model::cluster::autopilot::AutopilotConfig;
use lictor_base::model::cluster::member::Member;
use lictor_base::model::number::Revision;
use lictor_base::model::time::{GoDuration, Now};
use lictor_state::catalog::Command;
use lictor_state::catalog::apply::AutopilotSet;
use lictor_state::cluster::{ClusterStatus, RaftPeer};

use crate::Api;
use crate::endpoint::operator::raft_servers_to_json;
use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};
use crate::json::operator::{
    AutopilotConfigJson, AutopilotHealthJson, AutopilotStateJson, ServerHealthJson,
};
use crate::read::blocking::wait_for_read_consistency;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::request::params::parse_number;
use crate::response::{json, json_response_with_headers};

pub(crate) async fn get_autopilot_config(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    let options = call.parse_read_options(&api.options)?;
    wait_for_read_consistency(&api, options.freshness).await?;
    let view = api.services.reader.load_full();
    json(call.pretty, &AutopilotConfigJson::new(view.autopilot().map(|entry| &**entry)))
}

/// Replaces the autopilot configuration. As in Consul, omitted fields are reset to their zero
/// value.
pub(crate) async fn set_autopilot_config(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let body = read_json_body_bytes(body).await?;
    let settings = parse_autopilot_config(&body).map_err(|error| match error {
        ApiError::Decode(text) => {
            ApiError::Invalid(format!("Bad request: Error parsing autopilot config: {text}"))
        }
        other => other,
    })?;
    let cas = call.params.first_value("cas").map(|text| {
        let invalid = |error: ApiError| {
            ApiError::Invalid(format!("Bad request: Error parsing cas value: {error}"))
        };
        parse_number(text).map(Revision).map_err(invalid)
    });
    let command = Command::AutopilotSet(AutopilotSet { settings, cas: cas.transpose()? });
    json(call.pretty, &api.propose(&call, command).await?)
}

fn parse_autopilot_config(body: &[u8]) -> Result<AutopilotConfig, ApiError> {
    let value = parse_json(body)?;
    let object =
        JsonObject::from_value(&value, "AutopilotConfiguration")?.reject_unknown_fields(&[
            "CleanupDeadServers",
            "LastContactThreshold",
            "MaxTrailingLogs",
            "MinQuorum",
            "ServerStabilizationTime",
            "RedundancyZoneTag",
            "DisableUpgradeMigration",
            "UpgradeVersionTag",
            "CreateIndex",
            "ModifyIndex",
        ])?;
    for index in ["CreateIndex", "ModifyIndex"] {
        object.get_u64(index)?;
    }
    Ok(AutopilotConfig {
        cleanup_dead_servers: object.get_bool("CleanupDeadServers")?,
        last_contact_threshold: object.get_duration("LastContactThreshold")?,
        max_trailing_logs: object.get_u64("MaxTrailingLogs")?,
        min_quorum: object.get_u64("MinQuorum")?,
        server_stabilization_time: object.get_duration("ServerStabilizationTime")?,
        redundancy_zone_tag: object.get_str("RedundancyZoneTag")?.to_owned(),
        disable_upgrade_migration: object.get_bool("DisableUpgradeMigration")?,
        upgrade_version_tag: object.get_str("UpgradeVersionTag")?.to_owned(),
    })
}

/// Reports server health. Responds with 429 if any server is unhealthy, for clients that only check
/// the status code.
pub(crate) async fn get_autopilot_health(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    call.require_local_datacenter(&api.options)?;
    let health = evaluate_cluster_health(&api);
    let status = if health.healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
    json_response_with_headers(call.pretty, status, HeaderMap::new(), &health)
}

/// Handles `/v1/operator/autopilot/state`, which reports server health in the format of newer
/// Consul versions.
pub(crate) async fn get_autopilot_state(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.acl.can_read_operator().or_deny("operator:read", "")?;
    call.require_local_datacenter(&api.options)?;
    json(call.pretty, &AutopilotStateJson::new(evaluate_cluster_health(&api)))
}

fn evaluate_cluster_health(api: &Api) -> AutopilotHealthJson {
    let view = api.services.reader.load();
    let context = ServerHealthContext {
        api,
        cluster: api.services.proposer.cluster_status(),
        members: &api.services.backend.members(),
        now: api.services.backend.now(),
    };
    let settings = view.autopilot_settings();
    let servers = context.cluster.confirmed_servers(&view, context.members);
    let health = context.cluster.compute_server_health(&api.options.node, &servers, &settings);
    let ids =
        raft_servers_to_json(api, &context.cluster, &view).into_iter().map(|server| server.id);
    let peers = ids.zip(&context.cluster.peers).zip(&health.peers);
    let servers = peers
        .map(|((id, peer), is_healthy)| context.build_server_health_entry(id, peer, *is_healthy))
        .collect();
    AutopilotHealthJson::new(servers, &health)
}

/// The inputs for evaluating server health.
struct ServerHealthContext<'a> {
    api: &'a Api,
    cluster: ClusterStatus,
    /// Members of the LAN gossip pool.
    members: &'a [Member],
    now: Now,
}

impl ServerHealthContext<'_> {
    /// Builds one server's entry in the autopilot health response. Unless the server has reported
    /// recently, its term and index are zero, and its last contact is negative, as in Consul.
    fn build_server_health_entry(
        &self,
        id: String,
        peer: &RaftPeer,
        is_healthy: bool,
    ) -> ServerHealthJson {
        let cluster = &self.cluster;
        let member = self.members.iter().find(|member| member.name == peer.node);
        let report = if peer.node == self.api.options.node {
            Some(cluster.build_own_status_report(peer.id))
        } else {
            cluster.reports.iter().find(|report| report.id == peer.id).cloned()
        };
        let build = member.and_then(|member| member.tags.build());
        let unchanged_for = report.as_ref().map_or(Duration::ZERO, |report| report.unchanged_for);
        let unchanged_ms = u64::try_from(unchanged_for.as_millis()).unwrap_or(u64::MAX);
        ServerHealthJson {
            id,
            name: peer.node.as_str().to_owned(),
            address: peer.address.to_string(),
            serf_status: member.map_or("none", |member| member.status.as_str()),
            version: build.map_or_default(|build| build.trim_end_matches(':').to_owned()),
            leader: cluster.leader == Some(peer.id),
            last_contact: report
                .as_ref()
                .map_or_else(|| "-1ns".to_owned(), |it| GoDuration(it.last_contact).to_string()),
            last_term: report.as_ref().map_or(0, |report| report.last_log_term),
            last_index: report.as_ref().map_or(0, |report| report.last_log),
            healthy: is_healthy,
            voter: peer.is_voter,
            stable_since: Now(self.now.0.saturating_sub(unchanged_ms)).to_string(),
            disk_full: report.is_some_and(|report| report.is_disk_full),
        }
    }
}
