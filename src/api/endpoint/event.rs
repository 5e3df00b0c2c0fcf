//! `/v1/event/*`: user events, fired here, and those that this agent got.

use std::sync::Arc;

use axum::body::Body;
use axum::http::{HeaderValue, StatusCode};
use axum::response::Response;
use lictor_base::model::event::{EventError, EventFilter, UserEvent};
use uuid::Uuid;

use crate::Api;
use crate::answer::{INDEX, filter_headers, json, json_with};
use crate::fault::Fault;
use crate::json::event::EventJson;
use crate::meter::count_event;
use crate::read::blocking::wait_for;
use crate::request::body::read_json;
use crate::request::call::Call;
use crate::request::guard::Permission as _;
use crate::router::{Routes, get, put};

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/event/list", get(list)).route("/v1/event/fire/", put(fire))
}

async fn fire(api: Api, call: Call, body: Body) -> Result<Response, Fault> {
    call.check_datacenter(&api.options)?;
    let name = call.named("Missing name")?;
    call.acl.can_write_event(&name).or_lack("event:write", name.as_str())?;
    let stated = |key| call.params.first(key).unwrap_or_default();
    let audience = EventFilter::new(stated("node"), stated("service"), stated("tag"));
    let payload = read_json(body).await?;
    let id = Uuid::new_v4().as_u128();
    let event = audience
        .and_then(|audience| UserEvent::new(id, &name, payload.to_vec(), audience))
        .map_err(|fault| refuse(&fault))?;
    let answer = json(call.pretty, &EventJson::new(&event));
    api.services.program.fire_event(event).await.map_err(Fault::Refused)?;
    count_event(&name);
    answer
}

/// The events that this agent got, the last of all or of a name.
async fn list(api: Api, call: Call) -> Result<Response, Fault> {
    let options = call.read_options(&api.options)?;
    let name = call.params.stated("name");
    let agent = &api.services.agent;
    let find = || -> Vec<Arc<UserEvent>> {
        let mut events = agent.events();
        events.retain(|event| {
            name.is_none_or(|name| event.name == name)
                && call.shows(call.acl.can_read_event(&event.name))
        });
        events
    };
    let index = |events: &[Arc<UserEvent>]| events.last().map_or(1, |event| event.index());
    // Subscribed before the first look, so that no event falls between the two.
    let mut count = agent.watch_event_count();
    let mut events = find();
    if let Some(block) = options.block {
        let other = async {
            // The index does not grow: any other one is news.
            while index(&events) == block.index.0 && count.changed().await.is_ok() {
                events = find();
            }
            Ok(())
        };
        wait_for(&api, block.wait, other).await?;
    }
    let mut headers = filter_headers(&call);
    headers.insert(INDEX, HeaderValue::from(index(&events)));
    let shown: Vec<_> = events.iter().map(|event| EventJson::new(event)).collect();
    json_with(call.pretty, StatusCode::OK, headers, &shown)
}

fn refuse(fault: &EventError) -> Fault {
    match fault {
        EventError::NoName => Fault::Invalid(fault.to_string()),
        EventError::TagWithoutService
        | EventError::InvalidPattern { .. }
        | EventError::TooLarge => Fault::Refused(fault.to_string()),
    }
}
