//! Brings the lookups at every agent to a server, and merges the consumers of all servers.
//!
//! A client agent reports its lookups, because its subscriptions outlive their last use by days.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::SERVICE_CONSUMERS_MAX;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::report::consumers::{
    Consumer, ConsumerOrigin, ConsumerRecord, ConsumerRecords, LookupName, LookupProtocol,
};
use lictor_base::model::time::Now;
use lictor_base::problems::ProblemList;
use lictor_base::supervise::block_in_place;
use lictor_state::catalog::View;
use tokio::time::{Instant, sleep};

use crate::clock;
use crate::diagnostics::{ClusterDiagnostics, DiagnosticsRequest};

impl ClusterDiagnostics {
    /// Records the queued lookups. A client agent also reports them.
    pub(crate) async fn track_consumers(self: Arc<Self>, node: NodeName, problems: ProblemList) {
        let Some(log) = &self.consumers else { return };
        let mut report_at = Instant::now();
        let mut is_reported = true;
        let wait = async |is_idle| {
            if is_idle {
                log.wait_for_lookup().await;
            }
            sleep(QUEUE_POLL_INTERVAL).await;
        };
        loop {
            wait(is_reported && self.denied_queries.is_empty()).await;
            self.store_queued_lookups(&node);
            self.denied_queries.report(&problems);
            if self.is_server || Instant::now() < report_at {
                is_reported = self.is_server;
                continue;
            }
            is_reported = true;
            for records in log.list(|_| true, clock::now()).chunks(SERVICE_CONSUMERS_MAX) {
                let report = DiagnosticsRequest::Lookups(records.to_vec());
                is_reported = is_reported && self.report_to_any_server(&report).await;
                report_at = Instant::now() + REPORT_INTERVAL;
            }
            if is_reported {
                log.clear();
            }
        }
    }

    fn store_queued_lookups(&self, node: &NodeName) {
        let queued: Vec<_> = self.consumers.iter().flat_map(|log| log.take_queued()).collect();
        let by_dns = queued.iter().filter(|(.., via)| *via == LookupProtocol::Dns);
        self.denied_queries.record(by_dns.map(|(name, ..)| name), &self.reader.load());
        self.store_lookups(queued.into_iter().map(|(name, client, via)| {
            let origin = if self.is_server {
                ConsumerOrigin::at_server(client, node)
            } else {
                ConsumerOrigin::Node(node.clone())
            };
            ConsumerRecord { name, consumer: Consumer { origin, via }, age: Some(Duration::ZERO) }
        }));
    }

    pub(super) fn store_lookups(&self, records: impl IntoIterator<Item = ConsumerRecord>) {
        let Some(log) = &self.consumers else { return };
        let view = self.reader.load();
        let now = clock::now();
        for ConsumerRecord { name, consumer, age } in records {
            let name = service_of_query(&view, &name).unwrap_or(name);
            let time = Now(now.0.saturating_sub(Now(0).after(age.unwrap_or_default()).0));
            log.record((&name, exists(&view, &name)), &consumer, time, 0);
        }
    }

    /// Returns this server's most recent records, or `None` if it tracks no consumers.
    pub(super) fn local_consumers(
        &self,
        services: &BTreeSet<ServiceName>,
    ) -> Option<ConsumerRecords> {
        let log = self.consumers.as_ref()?;
        let view = self.reader.load_full();
        let now = clock::now();
        let is_selected = |it: &LookupName| {
            if it.missing_tag.is_some() {
                false
            } else if services.is_empty() {
                !exists(&view, it)
            } else {
                !it.is_query && services.contains(&it.name)
            }
        };
        let mut records = block_in_place(|| log.list(is_selected, now));
        let is_truncated =
            SERVICE_CONSUMERS_MAX < records.len() || log.is_truncated(!services.is_empty());
        records.sort_by_key(|it| it.age);
        records.truncate(SERVICE_CONSUMERS_MAX);
        Some(ConsumerRecords { records, observed: now.since(self.started), is_truncated })
    }

    /// Returns the records of all servers, and the names of the servers that sent none.
    pub(crate) async fn collect_cluster_consumers(
        &self,
        node: &NodeName,
        services: BTreeSet<ServiceName>,
    ) -> (ConsumerRecords, Vec<NodeName>) {
        self.store_queued_lookups(node);
        let mut all = self.local_consumers(&services).unwrap_or_default();
        let (others, missing) =
            self.query_all_servers(node, &DiagnosticsRequest::Consumers(services)).await;
        for ConsumerRecords { records, observed, is_truncated } in others {
            all.records.extend(records);
            all.observed = all.observed.min(observed);
            all.is_truncated |= is_truncated;
        }
        (all, missing)
    }
}

fn service_of_query(view: &View, query: &LookupName) -> Option<LookupName> {
    let resolved =
        query.is_query.then(|| view.resolve_prepared_query(query.name.folded()))?.ok()??;
    Some(LookupName::new(ServiceName::new(&resolved.filter.service).ok()?, false))
}

fn exists(view: &View, name: &LookupName) -> bool {
    if name.is_query {
        service_of_query(view, name).is_some()
    } else {
        name.missing_tag.is_none() && view.service(name.name.folded()).is_some()
    }
}

const QUEUE_POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The minimum time between two reports of a client agent. Without lookups, it sends none.
const REPORT_INTERVAL: Duration = Duration::from_secs(5);
