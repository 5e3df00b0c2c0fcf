//! Records the HTTP reads of services, and handles `/v1/catalog/consumers`, which lists the clients
//! that have looked up a service. Consul has no such endpoint.

use std::collections::{BTreeMap, BTreeSet};

use axum::response::Response;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::consumers::{
    Consumer, ConsumerOrigin, ConsumerRecord, ConsumerReport, LookupName, LookupProtocol,
    ReportedConsumer,
};
use lictor_state::acl::NamedResource;
use lictor_state::catalog::View;

use crate::Api;
use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::guard::PermissionExt as _;
use crate::request::params::parse_service_name;
use crate::response::json_response_without_index;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default().route("/v1/catalog/consumers", get(list_consumers))
}

/// A consumer's read of a service. The consumer of a blocking query is watching until this is
/// dropped.
pub(crate) struct ServiceRead<'a> {
    api: &'a Api,
    name: LookupName,
    is_known: bool,
    consumer: Consumer,
    is_blocking: bool,
}

impl<'a> ServiceRead<'a> {
    /// Returns `None` if the request does not count.
    pub(crate) fn begin(
        api: &'a Api,
        call: &ApiCall,
        service: &str,
        is_blocking: bool,
    ) -> Option<Self> {
        if call.is_from_tool {
            return None;
        }
        let name = ServiceName::new(service).ok()?;
        let origin = match call.agent().and_then(|agent| agent.node.as_ref()) {
            _ if call.is_cross_dc() => ConsumerOrigin::Address(call.peer),
            Some(node) => ConsumerOrigin::Node(node.clone()),
            None => ConsumerOrigin::at_server(call.peer, &api.options.node),
        };
        let read = Self {
            api,
            is_known: api.services.reader.load().service(name.folded()).is_some(),
            name: LookupName::new(name, false),
            consumer: Consumer { origin, via: LookupProtocol::Http },
            is_blocking,
        };
        read.record(is_blocking.into());
        Some(read)
    }

    fn record(&self, watches: i32) {
        let services = &self.api.services;
        if let Some(log) = &services.consumers {
            log.record(
                (&self.name, self.is_known),
                &self.consumer,
                services.backend.now(),
                watches,
            );
        }
    }
}

impl Drop for ServiceRead<'_> {
    fn drop(&mut self) {
        if self.is_blocking {
            self.record(-1);
        }
    }
}

/// Lists the consumers of each `?service` or, without one, of the names that do not exist.
async fn list_consumers(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    call.require_local_datacenter(&api.options)?;
    let mut services = BTreeSet::new();
    for text in call.params.all_values("service") {
        let name = parse_service_name(text)?;
        call.acl.can_read_service(&name).or_deny("service:read", text)?;
        services.insert(name);
    }
    if api.services.consumers.is_none() {
        return Err(ApiError::invalid(
            "Consumers are not tracked: `disable_consumer_tracking` is set",
        ));
    }
    // Admit the request before it causes work on every server.
    api.read_pool.run_alone(call.read_caller(), || ()).await?;
    let (found, missing_servers) = api.services.backend.collect_consumers(services).await;
    let respond = || {
        let report = ConsumerReport {
            consumers: merge_visible_records(&api.services.reader.load(), &call, found.records),
            observed_seconds: found.observed.as_secs(),
            notes: describe_gaps(&call, &missing_servers, found.is_truncated),
        };
        json_response_without_index(&call, &report)
    };
    api.read_pool.resume(call.peer, respond).await
}

/// Keeps the latest record of each consumer, which may have used several servers.
pub(super) fn merge_visible_records(
    view: &View,
    call: &ApiCall,
    records: Vec<ConsumerRecord>,
) -> Vec<ReportedConsumer> {
    let mut latest = BTreeMap::new();
    for ConsumerRecord { name, consumer: Consumer { mut origin, via }, age } in records {
        if let ConsumerOrigin::Address(address) = origin
            && let [entry] = view.nodes_by_ip(address).take(2).collect::<Vec<_>>()[..]
        {
            origin = ConsumerOrigin::Node(entry.node.name.clone());
        }
        let can_read_name = if name.is_query {
            call.acl.can_read_query(name.name.folded())
        } else {
            call.acl.can_read_service(&name.name)
        };
        let is_visible = can_read_name
            && match &origin {
                ConsumerOrigin::Node(node) => call.acl.can_read_node(node),
                // It may be another address of a hidden node.
                ConsumerOrigin::Address(_) => call.acl.can_read_all(NamedResource::Node),
            };
        if call.record_if_hidden_by_acl(is_visible) {
            let stored = latest.entry((name, origin, via)).or_insert(age);
            *stored = age.min(*stored);
        }
    }
    let consumers = latest.into_iter().map(|((name, origin, via), age)| {
        let (node, address) = match origin {
            ConsumerOrigin::Node(node) => (
                Some(node.to_string()),
                view.node(node.folded()).map(|it| it.node.address.to_string()),
            ),
            ConsumerOrigin::Address(address) => (None, Some(address.to_string())),
        };
        let service =
            format!("{}{}", name.name.folded(), if name.is_query { ".query" } else { "" });
        ReportedConsumer {
            service,
            node,
            address,
            via,
            seconds_ago: age.unwrap_or_default().as_secs(),
            watching: age.is_none(),
        }
    });
    consumers.collect()
}

fn describe_gaps(call: &ApiCall, missing_servers: &[NodeName], is_truncated: bool) -> Vec<String> {
    let mut notes = vec!["Clients behind a shared resolver appear as that resolver.".to_owned()];
    for server in missing_servers {
        let name = if call.acl.can_read_node(server) { server.as_str() } else { "(hidden)" };
        notes.push(format!("Server {name} sent no records."));
    }
    for (applies, note) in [
        (is_truncated, "Some records were dropped at a limit."),
        (
            !call.acl.can_read_all(NamedResource::Node),
            "Only nodes that the token may read are shown.",
        ),
    ] {
        notes.extend(applies.then(|| note.to_owned()));
    }
    notes
}
