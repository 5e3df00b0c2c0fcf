//! Handles `/v1/event/*`, which fires user events and lists those that this agent has received.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderValue;
use axum::response::Response;
use lictor_base::model::cluster::event::{EventError, EventFilter, UserEvent};
use uuid::Uuid;

use crate::Api;
use crate::error::ApiError;
use crate::json::event::EventJson;
use crate::read::blocking::wait_for_change;
use crate::request::body::read_json_body_bytes;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::response::{INDEX, acl_filter_headers, json, json_with_headers};
use crate::router::{Routes, get, put};
use crate::telemetry::count_user_event;

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/event/list", get(list_events))
        .route("/v1/event/fire/", put(fire_event))
}

async fn fire_event(api: Api, call: ApiCall, body: Body) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let name = call.required_path_suffix("Missing name")?;
    call.acl.can_write_event(&name).or_deny("event:write", name.as_str())?;
    let param = |key| call.params.first_value(key).unwrap_or_default();
    let filter = EventFilter::new(param("node"), param("service"), param("tag"));
    let payload = read_json_body_bytes(body).await?;
    let id = Uuid::new_v4().as_u128();
    let event = filter
        .and_then(|filter| UserEvent::new(id, &name, payload.to_vec(), filter))
        .map_err(|error| event_error_to_api_error(&error))?;
    let answer = json(call.pretty, &EventJson::new(&event));
    api.services.backend.fire_event(event).await.map_err(ApiError::Refused)?;
    count_user_event(&name);
    answer
}

/// Lists the recent events that this agent has received, optionally filtered by `?name`.
async fn list_events(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    let name = call.params.non_empty_value("name");
    let agent = &api.services.agent;
    let find = || -> Vec<Arc<UserEvent>> {
        let mut events = agent.events();
        events.retain(|event| {
            name.is_none_or(|name| event.name == name)
                && call.record_if_hidden_by_acl(call.acl.can_read_event(&event.name))
        });
        events
    };
    let index =
        |events: &[Arc<UserEvent>]| events.last().map_or(1, |event| event.blocking_query_index());
    // Subscribe before the first read, so that no event is missed in between.
    let mut count = agent.watch_event_count();
    let mut events = find();
    if let Some(block) = options.blocking.filter(|block| block.acl_changed_at.is_none()) {
        let changed = async {
            // Event indexes are not monotonic, so wait until the latest event's index differs from
            // the client's, not until it is greater.
            while index(&events) == block.index.0 && count.changed().await.is_ok() {
                events = find();
            }
            Ok(())
        };
        wait_for_change(&api, block.wait, changed).await?;
    }
    let mut headers = acl_filter_headers(&call);
    headers.insert(INDEX, HeaderValue::from(index(&events)));
    let items: Vec<_> = events.iter().map(|event| EventJson::new(event)).collect();
    json_with_headers(call.pretty, headers, &items)
}

fn event_error_to_api_error(error: &EventError) -> ApiError {
    match error {
        EventError::NoName => ApiError::Invalid(error.to_string()),
        EventError::TagWithoutService
        | EventError::InvalidPattern { .. }
        | EventError::TooLarge => ApiError::Refused(error.to_string()),
    }
}
