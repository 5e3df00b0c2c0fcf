//! `/v1/agent/*`: what this machine says is true, and what it is told to do.

pub(crate) mod services;

pub(crate) mod checks;

pub(crate) mod health;

pub(crate) mod monitor;

mod history;

mod tasks;

use axum::response::Response;
use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_base::model::node::Meta;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use lictor_state::catalog::View;

use crate::answer::{empty, json, list};
use crate::fault::Fault;
use crate::json::agent::{MemberJson, SelfConfigJson, SelfJson, VersionJson, XdsJson};
use crate::json::coordinate::CoordinateJson;
use crate::request::call::{Call, parse_bool};
use crate::request::filter::Shape;
use crate::request::guard::Permission as _;
use crate::router::{Routes, get, put};
use crate::{Api, OutlineOf};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/agent/self", get(own))
        .route("/v1/agent/members", get(members))
        .route("/v1/agent/maintenance", put(maintenance))
        .route("/v1/agent/reload", put(reload))
        .route("/v1/agent/outline", get(outline))
        .route("/v1/agent/leave", put(leave))
        .route("/v1/agent/host", get(host))
        .route("/v1/agent/tasks", get(tasks::tasks))
        .route("/v1/agent/history", get(history::history))
        .route("/v1/agent/version", get(version))
        .route("/v1/agent/monitor", get(monitor::monitor))
        .route("/v1/agent/join/", put(join))
        .route("/v1/agent/force-leave/", put(force_leave))
        .route("/v1/agent/start-over", put(start_over))
        .route("/v1/agent/services", get(services::list))
        .route("/v1/agent/service/register", put(services::register))
        .route("/v1/agent/service/deregister/", put(services::deregister))
        .route("/v1/agent/service/maintenance/", put(services::maintenance))
        .route("/v1/agent/service/", get(services::one))
        .route("/v1/agent/checks", get(checks::list))
        .route("/v1/agent/check/register", put(checks::register))
        .route("/v1/agent/check/deregister/", put(checks::deregister))
        .route("/v1/agent/check/pass/", put(checks::pass))
        .route("/v1/agent/check/warn/", put(checks::warn))
        .route("/v1/agent/check/fail/", put(checks::fail))
        .route("/v1/agent/check/update/", put(checks::update))
        .route("/v1/agent/health/service/name/", get(health::by_name))
        .route("/v1/agent/health/service/id/", get(health::by_id))
}

/// Who this agent is.
async fn own(api: Api, call: Call) -> Result<Response, Fault> {
    let options = &api.options;
    call.acl.can_read_agent(&options.node).or_lack("agent:read", options.node.as_str())?;
    let program = &api.services.program;
    let view = api.services.reader.load_full();
    let no_meta = Meta::new();
    let members = program.members();
    let member = members.iter().find(|member| member.name == options.node);
    let shown = SelfJson {
        config: SelfConfigJson {
            datacenter: options.datacenter.folded(),
            node_name: options.node.as_str(),
            node_id: &options.node_id,
            revision: BUILD_REVISION,
            server: options.is_server,
            version: CONSUL_VERSION,
        },
        debug_config: program.debug_config(),
        coord: options
            .tells_coordinate
            .then(|| CoordinateJson::new(&own_coordinate(&view, &options.node))),
        member: member.map(MemberJson::new),
        stats: program.stats(),
        xds: XdsJson::default(),
        meta: view.node(options.node.folded()).map_or(&no_meta, |entry| &entry.node.meta),
    };
    json(call.pretty, &shown)
}

/// Where this machine is in the network: at the origin, until it is known better.
fn own_coordinate(view: &View, node: &NodeName) -> Coordinate {
    let known = view.node_coordinates(node.folded());
    let own = known.and_then(|known| known.segments.get(""));
    own.copied().unwrap_or_else(Coordinate::origin)
}

/// Which machine this is.
async fn host(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_operator().or_lack("operator:read", "")?;
    json(call.pretty, &api.services.program.host())
}

/// Which version this is.
async fn version(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_read_agent(&api.options.node).or_lack("agent:read", api.options.node.as_str())?;
    json(call.pretty, &VersionJson::own())
}

/// Whom the gossip sees.
async fn members(api: Api, call: Call) -> Result<Response, Fault> {
    if call.params.stated("segment").is_some_and(|segment| segment != "_all") {
        let text = "Network segments are not supported in this version of lictor";
        return Err(Fault::Refused(text.to_owned()));
    }
    let filter = call.filter(Shape::MEMBER)?;
    let program = &api.services.program;
    // A switch needs a value here, as in Consul.
    let is_wan = call.params.stated("wan").is_some();
    let members = if is_wan { program.servers() } else { program.members() };
    let shown = members.iter().filter(|member| call.shows_node(&member.name));
    list(&call, &filter.keep(shown.map(MemberJson::new))?)
}

/// Takes the whole node out of the answers, or puts it back.
async fn maintenance(api: Api, call: Call) -> Result<Response, Fault> {
    let reason = maintenance_reason(&call)?;
    call.acl.can_write_node(&api.options.node).or_lack("node:write", api.options.node.as_str())?;
    api.services.agent.set_node_maintenance(reason).await?;
    Ok(empty())
}

/// Reads the configuration again.
async fn reload(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_lack("agent:write", api.options.node.as_str())?;
    api.services.program.reload().await.map_err(Fault::Refused)?;
    Ok(empty())
}

/// What the files stated that the agent runs with, or with `?next` what they state now. It is no parameter of `reload`,
/// which an older agent would ignore, and reload.
async fn outline(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_lack("agent:write", api.options.node.as_str())?;
    let of = if call.switch("next")? { OutlineOf::Files } else { OutlineOf::Running };
    json(call.pretty, &api.services.program.outline(of).await.map_err(Fault::Refused)?)
}

async fn leave(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_lack("agent:write", api.options.node.as_str())?;
    api.services.program.leave().await.map_err(Fault::Refused)?;
    Ok(empty())
}

/// Joins the pool of another agent.
async fn join(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_lack("agent:write", api.options.node.as_str())?;
    let address = call.rest()?;
    let fault = |reason| Fault::Refused(format!("Failed to join {address}: {reason}"));
    let is_wan = call.params.has("wan");
    api.services.program.join(address.clone(), is_wan).await.map_err(fault)?;
    Ok(empty())
}

/// Declares a failed member gone. One that is alive comes back at once, so nothing is done about it.
async fn force_leave(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl.can_write_operator().or_lack("operator:write", "")?;
    let name = call.rest()?;
    let program = &api.services.program;
    let mut members = program.members().into_iter().chain(program.servers());
    let member = members.find(|member| member.name.as_str() == name);
    match member {
        None => return Err(Fault::Refused(format!("agent: No node found with name '{name}'"))),
        Some(member) => {
            let is_pruned = call.params.has("prune");
            api.services
                .program
                .force_leave(member.name, is_pruned)
                .await
                .map_err(Fault::Refused)?;
        }
    }
    Ok(empty())
}

/// Needs only `agent:write`, because without a cluster only the agent recovery token can be resolved.
async fn start_over(api: Api, call: Call) -> Result<Response, Fault> {
    call.acl
        .can_write_agent(&api.options.node)
        .or_lack("agent:write", api.options.node.as_str())?;
    api.services.program.start_over().await.map_err(Fault::Refused)?;
    Ok(empty())
}

/// What `enable` and `reason` say: `Some(reason)` enters maintenance, `None` leaves it.
fn maintenance_reason(call: &Call) -> Result<Option<String>, Fault> {
    let Some(enable) = call.params.first("enable") else {
        return Err(Fault::Invalid("Missing value for enable".to_owned()));
    };
    let invalid = || Fault::Invalid(format!("Invalid value for enable: {enable:?}"));
    let is_enabled = parse_bool(enable).ok_or_else(invalid)?;
    let reason = call.params.stated("reason").unwrap_or(NO_REASON);
    Ok(is_enabled.then(|| reason.to_owned()))
}

/// What a maintenance check notes when nobody said why.
const NO_REASON: &str = "Maintenance mode was enabled without a reason.";
