//! Explains how a DNS query is answered, either on request or in the debug log after a negative
//! answer.

use std::net::SocketAddr;

use lictor_base::model::explanation::{DnsExplanation, ExplainRequest, QuestionReport};
use lictor_base::supervise::catch_panic;
use lictor_dns::responder::query::{EdnsOptions, QueryOptions};
use lictor_dns::responder::{self, IncomingQuery, QueryContext};
use lictor_state::acl::Authorizer;
use lictor_state::catalog::selection::DnsProfile;

use crate::dns::caller::DnsCaller;
use crate::dns::responder::{DnsResponder, UNKNOWN_PORT};

impl DnsResponder {
    /// Explains how a query would be answered now, showing only data that `viewer` may read.
    ///
    /// A client agent first fetches the services and nodes that the query needs. Returns `None` if
    /// the client agent would forward the query to a lictor server, and an error message for the
    /// user if the query is invalid.
    ///
    /// `profile` is set when this server explains a query on behalf of a client agent.
    pub(crate) async fn explain(
        &self,
        request: &ExplainRequest,
        viewer: &Authorizer,
        profile: Option<DnsProfile>,
    ) -> Result<Option<DnsExplanation>, String> {
        let dnssec_ok = request.dnssec_ok;
        let edns = request.udp_size;
        let edns =
            edns.map(|udp_size| EdnsOptions { udp_size, dnssec_ok, ..EdnsOptions::default() });
        let options = QueryOptions { edns, ..QueryOptions::default() };
        let bytes = responder::build_query(&request.name, &request.qtype, &options, 0)
            .map_err(|error| error.to_string())?;
        let source = SocketAddr::new(request.client, UNKNOWN_PORT);
        let incoming = IncomingQuery { bytes: &bytes, transport: request.transport, source };
        let caller =
            DnsCaller::new(request.client, self.config.load().translate_wan_addrs, profile);
        let results = self.fetcher.fetch_from_servers(self, &incoming, &caller).await;
        if results.has_server_answer() {
            return Ok(None);
        }
        let snapshot = self.state_with_forwarded_acl(Some(&caller));
        let upstream = self.fetcher.results_as_upstream_source(&results, Some(&caller));
        let context = self.query_context(&snapshot, &upstream);
        let explained =
            responder::explain::explain(&context, &incoming, &mut self.new_worker().rng, viewer);
        explained.map(Some).ok_or_else(|| "the agent does not answer this kind of query".to_owned())
    }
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
    let (name, qtype, reason) = (name.as_str(), qtype.as_str(), outcome.or(error));
    let rcode = answer.map(|answer| answer.rcode.as_str());
    tracing::debug!(
        name, r#type = qtype, rcode, reason, %client, client_network = transport.as_str(),
        "question found nothing"
    );
}
