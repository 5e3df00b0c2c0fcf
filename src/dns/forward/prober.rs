//! Probes the servers of a route to detect loops, failures and recoveries.
//!
//! Probes run at startup, after each reconfiguration, every few minutes, and when a server fails or
//! sends a query back. They then repeat every few seconds until all servers are healthy. A probe
//! takes the same steps as a client's query, but always begins in the full form.
//!
//! A server that does not answer a probe moves to the end of the order. One that times out only on
//! outside names keeps its place, and the next server is also queried after a short delay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::model::limits::FORWARD_TIME_MAX;
use lictor_base::util::backoff::Backoff;
use tokio::time::{Instant, sleep, timeout};

use crate::forward::attempt::{Attempt, AttemptOutcome};
use crate::forward::exchange::{ExchangeError, exchange_with_recursor};
use crate::forward::form::{FormMemory, QueryForm};
use crate::forward::forwarder::ForwarderInner;
use crate::forward::health::ProbeOutcome;
use crate::forward::routes::RouteServers;
use crate::forward::selector::ForwardingPath;
use crate::forward::upstreams::Upstreams;
use crate::forward::wire::{self, EncodedQuery, QueryEntropy, QueryTransport, ReplyVerdict};
use crate::responder::upstream::UpstreamQuery;

/// Probes the servers of a route periodically until cancelled.
pub(in crate::forward) async fn run_prober(shared: Arc<ForwarderInner>, servers: RouteServers) {
    let route = Arc::clone(&servers.load().route);
    // A server that stays down keeps triggering probes, and must not be probed constantly.
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        probe_route(Arc::clone(&shared), Arc::clone(&servers)).await;
        sleep(backoff.next_delay()).await;
        let is_any_unhealthy = servers.load().is_any_server_unhealthy(shared.clock.now());
        let interval =
            if is_any_unhealthy { PAUSE_UNHEALTHY } else { shared.options.probe_interval };
        // Wait until a failing or looping server triggers a probe, or until the interval elapses.
        tokio::select! {
            biased;
            () = route.probe_trigger.notified() => {}
            () = sleep(interval) => backoff.reset(),
            () = shared.wait_for_system_change(&servers) => backoff.reset(),
        }
        shared.refresh_addresses(&servers).await;
    }
}

/// Probes all servers of a route once, concurrently.
pub(in crate::forward) async fn probe_route(shared: Arc<ForwarderInner>, servers: RouteServers) {
    let route = Arc::clone(&servers.load().route);
    // The recursors take no turns, so that dead zones cannot delay their recovery.
    let _turn = match route.apex {
        Some(_) => shared.zone_probe_turns.acquire().await.ok(),
        None => {
            shared.sockets.close_idle();
            None
        }
    };
    let upstreams = servers.load_full();
    // Boxed, because every route has a task that mostly waits between two calls of this function.
    let probe = |server: &SocketAddr| Box::pin(probe_server(&shared, &upstreams, *server));
    join_all(upstreams.addresses().iter().map(probe)).await;
    shared.update_findings(&route);
}

/// Probes one server, and records whether it responds, in which form, and whether it loops.
async fn probe_server(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    server: SocketAddr,
) {
    let probe = shared.probes.start(rand::random());
    let Ok(query) = &probe.to_query(upstreams.route.apex.as_ref()) else { return };
    let deadline = Instant::now() + FORWARD_TIME_MAX;
    let attempt = Attempt { shared, upstreams, server, query, deadline, is_for_client: false };
    let full_form = upstreams.config.full_form;
    let mut first = attempt.run(full_form).await;
    let retry = first.take_retry(query);
    let has_timed_out = retry.is_some();
    let AttemptOutcome { form, reply } = match retry {
        Some(retry) => attempt.retry(retry).await,
        None => first,
    };
    let outcome = match reply {
        Err(_) | Ok(ReplyVerdict::Wrong(_)) => ProbeOutcome::NoReply,
        Ok(ReplyVerdict::Answer(_)) => ProbeOutcome::Resolved,
        Ok(_) => ProbeOutcome::Error,
    };
    let now = shared.clock.now();
    upstreams.selector.lock().update_health(server, now, |health| health.record_probe(outcome));
    let needs_simpler_form = outcome == ProbeOutcome::Resolved && full_form < form;
    // A case-sensitive server passes on the spellings that it does not recognize, possibly to this
    // agent. It does not loop once it is queried in lowercase.
    if probe.has_returned() && !needs_simpler_form {
        return record_path(upstreams, server, ForwardingPath::Loop);
    }
    if outcome == ProbeOutcome::NoReply {
        upstreams.selector.lock().record_missed_probe(server);
        let has_failures = upstreams.selector.lock().has_failures(server);
        if has_failures && is_responding(shared, upstreams, server).await {
            upstreams.selector.lock().record_success(server);
        }
        return;
    }
    let needed_form = upstreams.selector.lock().update_forms(server, |it| it.needed_form(now));
    let is_form_known = needed_form.flatten().is_some();
    if needs_simpler_form {
        if probe.has_returned() {
            // The error that this agent gave the server was no reason to omit EDNS.
            let lowercase = attempt.run(QueryForm::Lowercase).await;
            attempt.record_returned_probe(lowercase.reply.map_or(form, |_| lowercase.form));
        } else {
            attempt.start_trial(form);
        }
        if !is_form_known {
            // More trials are needed, and clients should not have to supply them.
            upstreams.route.probe_trigger.notify_one();
        }
    } else if outcome == ProbeOutcome::Resolved {
        upstreams.selector.lock().update_forms(server, FormMemory::record_probe_in_full_form);
    }
    let is_late = has_timed_out && !is_form_known;
    if upstreams.selector.lock().record_probe_response(server, is_late) {
        upstreams.cache.record_recursor_recovery(now);
        tracing::info!(recursor = %server, "the recursor is responding again");
    }
    record_path(upstreams, server, ForwardingPath::Onward);
}

fn record_path(upstreams: &Upstreams, recursor: SocketAddr, path: ForwardingPath) {
    let mut selector = upstreams.selector.lock();
    if !selector.record_forwarding_loop_status(recursor, path) {
        return;
    }
    let zone = upstreams.route.apex.as_ref().map(tracing::field::display);
    match path {
        ForwardingPath::Onward => {
            tracing::info!(%recursor, zone, "the recursor no longer forwards to this agent");
        }
        // That is logged as a problem.
        ForwardingPath::Loop if selector.are_all_recursors_looping() => {}
        ForwardingPath::Loop => tracing::warn!(
            %recursor,
            zone,
            "the recursor forwards to this agent and is no longer queried; remove one of the two from the other's configuration"
        ),
    }
}

/// Demotes a server that has failed a query, unless it responds to a probe. One slow name must not
/// send the private names to a fallback that does not know them.
pub(in crate::forward) fn confirm_failure(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    server: SocketAddr,
) {
    upstreams.route.probe_trigger.notify_one();
    if upstreams.selector.lock().replace_suspicion(server, true) {
        return;
    }
    let forwarder = Arc::clone(shared);
    let upstreams = Arc::clone(upstreams);
    shared.spawn(async move {
        let is_responding = is_responding(&forwarder, &upstreams, server).await;
        let mut selector = upstreams.selector.lock();
        if selector.replace_suspicion(server, false) && !is_responding {
            selector.record_failure(server, forwarder.clock.now());
        }
    });
}

/// Sends the liveness probe. Every server understands its form, and needs no upstream server to
/// reply for `localhost` (RFC 6761 §6.3) or for the apex of its zone.
async fn is_responding(shared: &ForwarderInner, upstreams: &Upstreams, server: SocketAddr) -> bool {
    let query = match &upstreams.route.apex {
        Some(apex) => Ok(UpstreamQuery::new(apex.clone(), RecordType::SOA)),
        None => Name::from_ascii("localhost.").map(|name| UpstreamQuery::new(name, RecordType::A)),
    };
    let sent_query = query
        .and_then(|query| wire::encode_query(&query, QueryForm::Plain, QueryEntropy::random()));
    let Ok(sent_query) = sent_query.map(EncodedQuery::without_recursion) else { return false };
    let time_limit = upstreams.config.timeout;
    let transport = QueryTransport::Udp;
    let reply = exchange_with_recursor(&shared.sockets, server, &sent_query, transport, time_limit);
    let verdict = match reply.await {
        Err(ExchangeError::TimedOut(Some(mut late)))
            if upstreams.selector.lock().is_slow(server) =>
        {
            timeout(time_limit, late.receive()).await.ok().and_then(Result::ok)
        }
        reply => reply.ok(),
    };
    verdict.is_some_and(|verdict| !matches!(verdict, ReplyVerdict::Wrong(_)))
}

/// Minimum delay between rounds of probes.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Maximum for the delay between rounds of probes, which doubles while failures or suspected loops
/// keep requesting new rounds.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Interval between probes while a server is unhealthy, unless `probe_trigger` requests one earlier.
const PAUSE_UNHEALTHY: Duration = Duration::from_secs(2);
