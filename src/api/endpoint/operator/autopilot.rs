//! `/v1/operator/autopilot/*`: what the leader does with servers by itself, and how they are.

use std::time::Duration;

use axum::body::Body;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use lictor_base::model::autopilot::AutopilotConfig;
use lictor_base::model::member::Member;
use lictor_base::model::number::Revision;
use lictor_base::model::time::{GoDuration, Now};
use lictor_state::catalog::Command;
use lictor_state::catalog::apply::AutopilotSet;
use lictor_state::cluster::{ClusterStatus, PeerReport, RaftPeer};

use crate::Api;
use crate::answer::{json, json_with};
use crate::endpoint::operator::servers;
use crate::fault::Fault;
use crate::json::object::{Object, parse};
use crate::json::operator::{AutopilotJson, HealthJson, ServerHealthJson, StateJson};
use crate::read::blocking::freshen;
use crate::request::body::read_json;
use crate::request::call::Call;
use crate::request::guard::Permission as _;
use crate::request::params::parse_number;

pub(crate) async fn settings(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_operator().or_lack("operator:read", "")?;
    let options = call.read_options(&api.options)?;
    freshen(&api, options.freshness).await?;
    let view = api.services.reader.load_full();
    json(call.pretty, &AutopilotJson::new(view.autopilot().map(|entry| &**entry)))
}

/// Changes the settings. What is not stated becomes nothing, as in Consul.
pub(crate) async fn set(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    call.acl.can_write_operator().or_lack("operator:write", "")?;
    call.check_datacenter(&api.options)?;
    let body = read_json(body).await?;
    let settings = decode(&body).map_err(|fault| match fault {
        Fault::Decode(text) => {
            Fault::Invalid(format!("Bad request: Error parsing autopilot config: {text}"))
        }
        other => other,
    })?;
    let cas = call.params.first("cas").map(|text| {
        let wrong =
            |fault: Fault| Fault::Invalid(format!("Bad request: Error parsing cas value: {fault}"));
        parse_number(text).map(Revision).map_err(wrong)
    });
    let command = Command::AutopilotSet(AutopilotSet { settings, cas: cas.transpose()? });
    json(call.pretty, &api.propose(&call, command).await?)
}

fn decode(body: &[u8]) -> Result<AutopilotConfig, Fault> {
    let value = parse(body)?;
    let object = Object::root(&value, "AutopilotConfiguration")?.only(&[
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
        object.unsigned(index)?;
    }
    Ok(AutopilotConfig {
        cleanup_dead_servers: object.truth("CleanupDeadServers")?,
        last_contact_threshold: object.duration("LastContactThreshold")?,
        max_trailing_logs: object.unsigned("MaxTrailingLogs")?,
        min_quorum: object.unsigned("MinQuorum")?,
        server_stabilization_time: object.duration("ServerStabilizationTime")?,
        redundancy_zone_tag: object.text("RedundancyZoneTag")?.to_owned(),
        disable_upgrade_migration: object.truth("DisableUpgradeMigration")?,
        upgrade_version_tag: object.text("UpgradeVersionTag")?.to_owned(),
    })
}

/// How the servers are: 429 where one is not well, for those who only look at the status.
pub(crate) async fn health(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_operator().or_lack("operator:read", "")?;
    call.check_datacenter(&api.options)?;
    let health = examine(&api);
    let status = if health.healthy { StatusCode::OK } else { StatusCode::TOO_MANY_REQUESTS };
    json_with(call.pretty, status, HeaderMap::new(), &health)
}

/// The same as newer clients ask for it.
pub(crate) async fn state(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_operator().or_lack("operator:read", "")?;
    call.check_datacenter(&api.options)?;
    json(call.pretty, &StateJson::new(examine(&api)))
}

/// What is known of the servers.
fn examine(api: &Api) -> HealthJson {
    let view = api.services.reader.load();
    let known = ServerFacts {
        api,
        cluster: api.services.propose.cluster_status(),
        members: api.services.program.members(),
        now: api.services.program.now(),
    };
    let settings = view.autopilot_settings();
    let health = known.cluster.health(&api.options.node, &known.members, &settings);
    let ids = servers(api, &known.cluster, &view).into_iter().map(|server| server.id);
    let peers = ids.zip(&known.cluster.peers).zip(&health.peers);
    let servers =
        peers.map(|((id, peer), is_healthy)| known.health(id, peer, *is_healthy)).collect();
    HealthJson::new(servers, &health)
}

/// What there is to judge servers by.
struct ServerFacts<'a> {
    api: &'a Api,
    cluster: ClusterStatus,
    /// Whom the gossip sees.
    members: Vec<Member>,
    now: Now,
}

impl ServerFacts<'_> {
    /// How one server is. One that did not answer lately has zeros.
    fn health(&self, id: String, peer: &RaftPeer, is_healthy: bool) -> ServerHealthJson {
        let cluster = &self.cluster;
        let member = self.members.iter().find(|member| member.name == peer.node);
        let report = if peer.node == self.api.options.node {
            Some(cluster.local_report(peer.id))
        } else {
            cluster.reports.iter().find(|report| report.id == peer.id).cloned()
        };
        let build = member.and_then(|member| member.tags.get("build"));
        let of = |read: fn(&PeerReport) -> Duration| report.as_ref().map_or(Duration::ZERO, read);
        let unchanged_for = of(|report| report.unchanged_for);
        let unchanged_ms = u64::try_from(unchanged_for.as_millis()).unwrap_or(u64::MAX);
        ServerHealthJson {
            id,
            name: peer.node.as_str().to_owned(),
            address: peer.address.to_string(),
            serf_status: member.map_or("none", |member| member.status.as_str()),
            version: build.map(|build| build.trim_end_matches(':').to_owned()).unwrap_or_default(),
            leader: cluster.leader == Some(peer.id),
            last_contact: GoDuration(of(|report| report.last_contact)).to_string(),
            last_term: report.as_ref().map_or(0, |report| report.last_log_term),
            last_index: report.as_ref().map_or(0, |report| report.last_log),
            healthy: is_healthy,
            voter: peer.is_voter,
            stable_since: Now(self.now.0.saturating_sub(unchanged_ms)).to_string(),
            disk_full: report.is_some_and(|report| report.is_disk_full),
        }
    }
}
