//! Explains how a DNS query is answered, either on request or in the debug log.

use std::net::SocketAddr;

use futures_util::future::join_all;
use lictor_base::model::limits::DNS_CNAME_CHAIN_MAX;
use lictor_base::model::report::explanation::{DnsExplanation, ExplainRequest, QuestionReport};
use lictor_base::supervise::catch_panic;
use lictor_dns::responder::query::{EdnsOptions, QueryOptions};
use lictor_dns::responder::upstream::PendingLookup;
use lictor_dns::responder::{self, AnswerStats, IncomingQuery, QueryContext, QueryDisposition};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::View;
use lictor_state::catalog::apply::CachedCatalog;
use lictor_state::catalog::selection::DnsProfile;
use lictor_state::catalog::view::ExcerptSet;

use crate::dns::caller::DnsCaller;
use crate::dns::fetch::FetchResults;
use crate::dns::responder::{DnsResponder, UNKNOWN_PORT};
use crate::dns::servers::ServerResolver;

/// Explains how a query would be answered now, showing only data that `viewer` may read.
///
/// The agent first performs the lookups that the query needs. Returns `None` if a lictor server
/// answers the query for this client agent, and an error message for the user if the query is
/// invalid.
///
/// `profile` is set when this server explains a query on behalf of a client agent.
pub(crate) async fn explain_query(
    dns: &DnsResponder,
    request: &ExplainRequest,
    viewer: &Authorizer,
    profile: Option<DnsProfile>,
) -> Result<Option<DnsExplanation>, String> {
    let dnssec_ok = request.dnssec_ok;
    let edns = request.udp_size;
    let edns = edns.map(|udp_size| EdnsOptions { udp_size, dnssec_ok, ..EdnsOptions::default() });
    let options = QueryOptions { edns, ..QueryOptions::default() };
    let bytes = responder::build_query(&request.name, &request.qtype, &options, 0)
        .map_err(|error| error.to_string())?;
    let source = SocketAddr::new(request.client, UNKNOWN_PORT);
    let incoming = IncomingQuery { bytes: &bytes, transport: request.transport, source };
    let caller = DnsCaller::new(request.client, dns.config.load().translate_wan_addrs, profile);
    let results = perform_lookups(dns, &incoming, &caller).await;
    if results.has_server_answer() {
        return Ok(None);
    }
    let snapshot = dns.snapshot_for_caller(&caller);
    let upstream = dns.fetcher.results_as_upstream_source(&results, Some(&caller));
    let context = dns.query_context(&snapshot, &upstream);
    let explained =
        responder::explain::explain(&context, &incoming, &mut dns.new_worker().rng, viewer);
    explained.map(Some).ok_or_else(|| "the agent does not answer this kind of query".to_owned())
}

/// Performs the lookups that a query needs, including follow-up lookups. A server queries no other
/// datacenter, and none of its recursors for another agent.
async fn perform_lookups(
    dns: &DnsResponder,
    incoming: &IncomingQuery<'_>,
    caller: &DnsCaller,
) -> FetchResults {
    let mut results = FetchResults::default();
    let servers = dns.fetcher.servers();
    if let Some(servers) = servers {
        dns.token.fetch_unless_cached().await;
        refresh_cached_excerpts(dns, servers, incoming).await;
    } else if caller.is_forwarded_by_other_agent() {
        return results;
    }
    for _ in 0..=DNS_CNAME_CHAIN_MAX {
        let mut lookups = find_needed_lookups(dns, incoming, &results, None);
        lookups.retain(|lookup| servers.is_some() || matches!(lookup, PendingLookup::Recursor(_)));
        if lookups.is_empty() {
            break;
        }
        let forwarded = || dns.to_forwarded_caller(caller);
        dns.fetcher.perform_lookups(lookups, forwarded, true, &mut results).await;
    }
    results
}

/// Refreshes the cached services and nodes that a query needs, because they may lag behind a very
/// recent change.
async fn refresh_cached_excerpts(
    dns: &DnsResponder,
    servers: &ServerResolver,
    incoming: &IncomingQuery<'_>,
) {
    let empty_view = CachedCatalog::default().view(ExcerptSet::default());
    let lookups = find_needed_lookups(dns, incoming, FetchResults::NONE, Some(&empty_view));
    let keys = lookups.iter().filter_map(|lookup| match lookup {
        PendingLookup::Excerpt(key) => Some(key),
        PendingLookup::Recursor(_)
        | PendingLookup::Server(_)
        | PendingLookup::Datacenter(..)
        | PendingLookup::Failover(..) => None,
    });
    let refreshes: Vec<_> = keys.map(|key| servers.refresh_cache_entry(key)).collect();
    join_all(refreshes).await;
}

/// Returns the lookups that a query needs beyond `results` and `view`, by default the current one.
fn find_needed_lookups(
    dns: &DnsResponder,
    incoming: &IncomingQuery<'_>,
    results: &FetchResults,
    view: Option<&View>,
) -> Vec<PendingLookup> {
    let snapshot = dns.snapshot();
    let upstream = dns.fetcher.results_as_upstream_source(results, None);
    let context = dns.query_context(&snapshot, &upstream);
    let context = QueryContext { view: view.unwrap_or(context.view), ..context };
    let answer = || responder::respond(&context, incoming, &mut dns.new_worker(), &mut Vec::new());
    let Ok(QueryDisposition::Fetch(lookups)) = catch_panic(answer) else { return Vec::new() };
    lookups
}

/// Logs an answered query, with Consul's message.
#[cold]
pub(in crate::dns) fn log_query(incoming: &IncomingQuery<'_>, stats: &AnswerStats) {
    let (name, qtype) = responder::explain::describe_question(incoming).unzip();
    tracing::debug!(
        name, r#type = qtype, rcode = responder::text::rcode_mnemonic(stats.rcode.into()),
        client = %incoming.source, client_network = incoming.transport.as_str(),
        "request served from client"
    );
}

/// Logs the reason for a negative answer. To find it, the query is answered again with each stage
/// traced.
pub(in crate::dns) fn log_empty_answer_reason(
    context: &QueryContext<'_>,
    incoming: &IncomingQuery<'_>,
) {
    let mut rng = fastrand::Rng::with_seed(0);
    let explain = || responder::explain::explain(context, incoming, &mut rng, context.acl);
    // Catch panics as the normal query path does, so that one query cannot kill the thread.
    let Ok(Some(explanation)) = catch_panic(explain) else { return };
    let QuestionReport { name, kind: qtype, transport, client, .. } = &explanation.question;
    let outcome = explanation.names.last().map(|name| name.outcome.as_str());
    let answer = explanation.answer.as_ref();
    let error = answer.and_then(|answer| answer.errors.first()).map(|error| error.text.as_str());
    let name = name.as_str();
    let qtype = qtype.as_str();
    let reason = outcome.or(error);
    let rcode = answer.map(|answer| answer.rcode.as_str());
    tracing::debug!(
        name, r#type = qtype, rcode, reason, %client, client_network = transport.as_str(),
        "question found nothing"
    );
}
