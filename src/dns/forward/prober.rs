//! Probes recursors to detect loops, failures and recoveries.
//!
//! Probes run at startup, after each reconfiguration, every few minutes, and when a recursor fails
//! or sends a query back. They then repeat every few seconds until all recursors are healthy.
//!
//! A recursor that does not answer a probe moves to the end of the order. One that times out only on
//! outside names keeps its place, and the next recursor is also queried after a short delay.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use hickory_proto::rr::{Name, RecordType};
use lictor_base::util::backoff::Backoff;
use tokio::time::sleep;

use crate::forward::exchange::exchange_with_recursor;
use crate::forward::forwarder::ForwarderInner;
use crate::forward::health::ProbeOutcome;
use crate::forward::probe::{self, ProbeStatus};
use crate::forward::selector::{ForwardingPath, INITIAL_FORMAT};
use crate::forward::upstreams::{Upstreams, random_id_and_case_bits};
use crate::forward::wire::{self, CaseEcho, EncodedQuery, ReplyVerdict};
use crate::responder::upstream::UpstreamQuery;

/// Probes the recursors periodically until cancelled.
pub(in crate::forward) async fn run_prober(shared: Arc<ForwarderInner>) {
    // A recursor that stays down keeps triggering probes, and must not be probed constantly.
    let mut backoff = Backoff::new(PAUSE_MIN, PAUSE_MAX);
    loop {
        probe_all_recursors(Arc::clone(&shared)).await;
        sleep(backoff.next_delay()).await;
        let is_any_unhealthy = shared.upstreams.load().is_any_recursor_unhealthy();
        let interval =
            if is_any_unhealthy { PAUSE_UNHEALTHY } else { shared.options.probe_interval };
        // Wait until a failing or looping recursor triggers a probe, or until the interval elapses.
        tokio::select! {
            biased;
            () = shared.probe_trigger.notified() => {}
            () = sleep(interval) => backoff.reset(),
            () = shared.wait_for_system_change() => backoff.reset(),
        }
        shared.refresh_recursor_addresses().await;
    }
}

/// Probes all recursors once, concurrently.
pub(in crate::forward) async fn probe_all_recursors(shared: Arc<ForwarderInner>) {
    let upstreams = shared.upstreams.load_full();
    upstreams.sockets.close_idle();
    join_all(
        upstreams.addresses().iter().map(|recursor| probe_recursor(&shared, &upstreams, *recursor)),
    )
    .await;
    shared.update_problem();
}

/// Probes one recursor, and records whether it responds without looping.
/// `Forwarder::intercept_loop_probe` handles a probe that does loop back.
async fn probe_recursor(shared: &ForwarderInner, upstreams: &Upstreams, recursor: SocketAddr) {
    let nonce = rand::random();
    let sent_query = probe::build_probe_query(nonce).and_then(|query| {
        wire::encode_query(
            &query,
            upstreams.configured_format(INITIAL_FORMAT),
            random_id_and_case_bits(),
        )
    });
    let Ok(sent_query) = sent_query else { return };
    shared.probes.lock().record_sent(nonce, recursor, shared.clock.now());
    let result = exchange_with_recursor(
        &upstreams.sockets,
        recursor,
        &sent_query,
        INITIAL_FORMAT.transport,
        upstreams.config.timeout,
    )
    .await;
    let verdict = result.ok().filter(|verdict| !matches!(verdict, ReplyVerdict::Wrong(_)));
    let outcome = match verdict {
        None => ProbeOutcome::NoReply,
        Some(ReplyVerdict::Error(..) | ReplyVerdict::Nonsense) => ProbeOutcome::Error,
        Some(_) => ProbeOutcome::Resolved,
    };
    upstreams.selector.lock().update_health(recursor, |health| health.record_probe(outcome));
    let Some(verdict) = verdict else {
        upstreams.selector.lock().record_missed_probe(recursor);
        let has_failures = upstreams.selector.lock().has_failures(recursor);
        if has_failures && is_responding(upstreams, recursor).await {
            upstreams.selector.lock().record_success(recursor);
        }
        return;
    };
    if shared.probes.lock().status(nonce) == ProbeStatus::Returned {
        return;
    }
    let is_understood = matches!(verdict, ReplyVerdict::Answer(_, CaseEcho::Exact));
    if upstreams.selector.lock().record_probe_response(recursor, is_understood) {
        upstreams.cache.record_recursor_recovery(shared.clock.now());
        tracing::info!(%recursor, "the recursor is responding again");
    }
    if upstreams.selector.lock().record_forwarding_loop_status(recursor, ForwardingPath::Onward) {
        tracing::info!(%recursor, "the recursor no longer forwards to this agent");
    }
}

/// Demotes a recursor that has failed a query, unless it responds to a probe. One slow name must not
/// send the private names to a fallback that does not know them.
pub(in crate::forward) fn confirm_failure(
    shared: &Arc<ForwarderInner>,
    upstreams: &Arc<Upstreams>,
    recursor: SocketAddr,
) {
    shared.probe_trigger.notify_one();
    if upstreams.selector.lock().replace_suspicion(recursor, true) {
        return;
    }
    let forwarder = Arc::clone(shared);
    let upstreams = Arc::clone(upstreams);
    shared.spawn(async move {
        let is_responding = is_responding(&upstreams, recursor).await;
        let mut selector = upstreams.selector.lock();
        if selector.replace_suspicion(recursor, false) && !is_responding {
            selector.record_failure(recursor, forwarder.clock.now());
        }
    });
}

/// Sends the liveness probe. A recursor needs no upstream server to reply to it (RFC 6761 §6.3).
async fn is_responding(upstreams: &Upstreams, recursor: SocketAddr) -> bool {
    let sent_query = Name::from_ascii("localhost.").and_then(|name| {
        let query = UpstreamQuery {
            name,
            qtype: RecordType::A,
            dnssec_ok: false,
            checking_disabled: false,
        };
        wire::encode_query(
            &query,
            upstreams.configured_format(INITIAL_FORMAT),
            random_id_and_case_bits(),
        )
    });
    let Ok(sent_query) = sent_query.map(EncodedQuery::without_recursion) else { return false };
    let reply = exchange_with_recursor(
        &upstreams.sockets,
        recursor,
        &sent_query,
        INITIAL_FORMAT.transport,
        upstreams.config.timeout,
    );
    reply.await.is_ok_and(|verdict| !matches!(verdict, ReplyVerdict::Wrong(_)))
}

/// Minimum delay between rounds of probes.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Maximum for the delay between rounds of probes, which doubles while recursor failures or
/// suspected loops keep requesting new rounds.
const PAUSE_MAX: Duration = Duration::from_secs(10);

/// Interval between probes while a recursor is unhealthy, unless `probe_trigger` requests one
/// earlier.
const PAUSE_UNHEALTHY: Duration = Duration::from_secs(2);
