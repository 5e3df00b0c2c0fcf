//! Handles the requests that lictor serves as a primary DNS server: TSIG-signed queries, dynamic
//! updates and zone transfers.
//!
//! The protocol logic is in the `dns` crate's `primary` module. This module adds the async work,
//! the limits and the logging.

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use hickory_proto::op::ResponseCode;
use lictor_base::model::limits::{PRIMARY_REQUESTS_MAX, UPDATES_PER_SECOND_MAX};
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::{
    AuditKind, AuditResult, AuditedChange, Credential, Requester,
};
use lictor_base::model::zone_update::ZoneUpdate;
use lictor_base::supervise::repeats::RepeatSuppressor;
use lictor_base::supervise::{RateWindow, spawn_blocking};
use lictor_dns::responder::IncomingQuery;
use lictor_dns::responder::primary::{self, PrimaryError, PrimaryTask, ReplyBuilder, ZoneTransfer};
use lictor_dns::responder::upstream::NoUpstream;
use parking_lot::Mutex;
use tokio::sync::Semaphore;

use crate::clock;
use crate::dns::pending::{OwnedQuery, PendingResolver, Prerequisite};
use crate::dns::responder::{DnsResponder, write_servfail};
use crate::dns::transfer_limiter::{TransferLimiter, TransferPermit};
use crate::dns::zone_writes::{commit_update, import_zone_file_if_needed};

pub(super) struct DnsPrimary {
    responder: Arc<DnsResponder>,
    pending: Arc<PendingResolver>,
    requests: Arc<Semaphore>,
    transfers: TransferLimiter,
    update_rates: UpdateRateLimiter,
    /// Suppresses repeated warnings by client address and cause, because any client could flood the
    /// log with refused requests.
    logged: Mutex<RepeatSuppressor<(IpAddr, String)>>,
    /// The next nonce for an encrypted dynamic update with message ID 0, as DoH and DoQ clients
    /// send. Without a unique ID, two separate updates can have the same TSIG signature, and the
    /// nonce keeps the second from being discarded as a duplicate. Starts at a random value, so
    /// that nonces differ between agents and across restarts.
    next_nonce: AtomicU64,
}

/// The replies to one request: none, a single message, or the messages of a zone transfer.
#[derive(Default)]
pub(crate) struct DnsReplies {
    first: Option<Vec<u8>>,
    /// The messages of a zone transfer, and the permit that is held while they are buffered.
    rest: Option<(std::vec::IntoIter<Vec<u8>>, TransferPermit)>,
}

impl DnsReplies {
    /// Returns an unsigned SERVFAIL reply.
    pub(super) fn servfail(request: &[u8]) -> Self {
        let mut reply = Vec::new();
        write_servfail(request, &mut reply);
        Some(reply).into()
    }
}

impl From<Option<Vec<u8>>> for DnsReplies {
    fn from(first: Option<Vec<u8>>) -> Self {
        Self { first, rest: None }
    }
}

impl Iterator for DnsReplies {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        self.first.take().or_else(|| self.rest.as_mut()?.0.next())
    }
}

impl DnsPrimary {
    pub(super) fn new(
        responder: &Arc<DnsResponder>,
        pending: &Arc<PendingResolver>,
        seed: u64,
    ) -> Self {
        Self {
            responder: Arc::clone(responder),
            pending: Arc::clone(pending),
            requests: Arc::new(Semaphore::new(PRIMARY_REQUESTS_MAX)),
            transfers: TransferLimiter::new(),
            update_rates: UpdateRateLimiter::default(),
            logged: Mutex::default(),
            next_nonce: AtomicU64::new(seed),
        }
    }

    /// Logs a warning about a client or secondary, suppressing frequent repeats.
    pub(super) fn warn_rate_limited(&self, client: IpAddr, message: &str, cause: &str) {
        let mut logged = self.logged.lock();
        let now = clock::now();
        if logged.next_deadline().is_some_and(|due| due <= now) {
            let count: u32 = logged
                .take_due_summaries(now)
                .iter()
                .map(|summary| summary.count)
                .fold(0, u32::saturating_add);
            if 0 < count {
                tracing::warn!(
                    count,
                    "Suppressed further errors about DNS keys, transfers and updates"
                );
            }
        }
        if logged.record_and_should_log(
            &(client, cause.replace(|it: char| it.is_ascii_digit(), "")),
            now,
        ) {
            tracing::warn!(%client, cause, "{message}");
        }
    }

    /// Starts answering a TSIG-signed query, a dynamic update or a zone transfer request. Returns
    /// `None` if too many are in progress.
    pub(super) fn start_request(
        self: &Arc<Self>,
        incoming: &IncomingQuery<'_>,
    ) -> Option<BoxFuture<'static, DnsReplies>> {
        let next_nonce = || self.next_nonce.fetch_add(1, Ordering::Relaxed);
        self.start_request_with_nonce(
            incoming,
            primary::update_needs_deduplication_nonce(incoming).then(next_nonce),
        )
    }

    /// Like `start_request`, but takes the `nonce` that the agent which first
    /// received the message chose. The nonce keeps a DoH or DoQ update from being discarded as a
    /// duplicate of a separate update with the same TSIG signature.
    pub(super) fn start_request_with_nonce(
        self: &Arc<Self>,
        incoming: &IncomingQuery<'_>,
        nonce: Option<u64>,
    ) -> Option<BoxFuture<'static, DnsReplies>> {
        let permit = Arc::clone(&self.requests).try_acquire_owned().ok()?;
        let primary = Arc::clone(self);
        let message = OwnedQuery::from_incoming(incoming);
        Some(Box::pin(async move {
            let _permit = permit;
            primary.answer(message, nonce).await.unwrap_or_default()
        }))
    }

    async fn answer(
        self: Arc<Self>,
        message: OwnedQuery,
        nonce: Option<u64>,
    ) -> Option<DnsReplies> {
        let incoming = message.as_incoming();
        let client = message.source.ip();
        if let Some(servers) = self.responder.fetcher.servers() {
            let refused = primary::refuse_if_client_denied(
                &self.responder.query_context(&self.responder.snapshot(), &NoUpstream),
                &incoming,
            );
            if let Some((builder, rejection)) = refused {
                return Some(self.build_rcode_reply(builder, Err(rejection), client));
            }
            return Some(
                match servers.forward_dynamic_update(incoming.bytes, client, nonce).await {
                    Some(reply) => Some(reply.into()).into(),
                    None => DnsReplies::servfail(incoming.bytes),
                },
            );
        }
        let (mut builder, task) = primary::authorize_request(
            &self.responder.query_context(&self.responder.snapshot(), &NoUpstream),
            &incoming,
        )?;
        let result = match task {
            Ok(PrimaryTask::Query(query)) => {
                let query = IncomingQuery { bytes: &query, ..incoming };
                let answer = self.pending.resolve(&query, Prerequisite::TokenAndCatalog).await;
                return Some(answer.map(|answer| builder.sign_answer(answer, clock::now())).into());
            }
            Ok(PrimaryTask::Transfer) => match self.transfers.acquire(client).await {
                Some(permit) => {
                    return spawn_blocking(move || {
                        self.handle_zone_transfer(&message, builder, permit)
                    })
                    .await
                    .ok();
                }
                None => Err(PrimaryError::new(
                    ResponseCode::ServFail,
                    "too many transfers are in progress",
                )),
            },
            Ok(PrimaryTask::Update(key, mut update)) => {
                // The catalog discards an update whose TSIG MAC it has already recorded. Separate
                // DoH or DoQ updates can have the same MAC, so XOR it with the nonce to make it
                // unique. Skip that if the unmodified MAC is already recorded: the message then
                // replays an update that was sent without a nonce, and must be discarded.
                if self.responder.reader.load().previous_update_outcome(update.receipt).is_none() {
                    update.receipt.mac ^= nonce.unwrap_or(0);
                }
                self.handle_dynamic_update(&key, &update, client).await
            }
            Err(rejection) => {
                self.audit_denied_update(&incoming, &rejection);
                Err(rejection)
            }
        };
        Some(self.build_rcode_reply(builder, result, client))
    }

    fn audit_denied_update(&self, incoming: &IncomingQuery<'_>, rejection: &PrimaryError) {
        if matches!(rejection.rcode, ResponseCode::Refused | ResponseCode::NotAuth)
            && let Some(auditor) = &self.responder.auditor
            && let Some(zone) = primary::find_updated_zone(incoming)
        {
            let requester = describe_requester(incoming.source.ip(), "DNS client".to_owned());
            let change = AuditedChange::new(AuditKind::Zone, "update zone", zone);
            auditor.record_request(requester, &Principal::Anonymous, change, AuditResult::Denied);
        }
    }

    fn handle_zone_transfer(
        &self,
        message: &OwnedQuery,
        mut builder: ReplyBuilder,
        permit: TransferPermit,
    ) -> DnsReplies {
        let client = message.source.ip();
        match primary::build_transfer(
            &self.responder.query_context(&self.responder.snapshot_without_overlay(), &NoUpstream),
            &message.as_incoming(),
            &mut builder,
        ) {
            Ok(ZoneTransfer { zone, messages, record_count: records, warning }) => {
                metrics::counter!("lictor.dns.primary.transfers").increment(1);
                tracing::debug!(zone, %client, records, "Transferring zone");
                if let Some(cause) = warning {
                    self.warn_rate_limited(client, "A zone has a large record set", &cause);
                }
                DnsReplies { first: None, rest: Some((messages.into_iter(), permit)) }
            }
            Err(rejection) => self.build_rcode_reply(builder, Err(rejection), client),
        }
    }

    async fn handle_dynamic_update(
        &self,
        key: &str,
        update: &ZoneUpdate,
        client: IpAddr,
    ) -> Result<ResponseCode, PrimaryError> {
        // Check first whether this update was already processed, so that an attacker who replays a
        // captured message cannot exhaust the TSIG key's rate limit.
        let recorded = self.responder.reader.load().previous_update_outcome(update.receipt);
        let outcome = match recorded {
            Some(outcome) => outcome,
            None => {
                self.update_rates.check(key)?;
                // If the zone is not in the catalog yet, import its zone file first. Otherwise the
                // update would create the zone without the file's records.
                import_zone_file_if_needed(&self.responder, &update.zone).await?;
                let requester = describe_requester(client, format!("TSIG key {key}"));
                let outcome = commit_update(&self.responder, update, Some(requester)).await?;
                metrics::counter!("lictor.dns.primary.updates").increment(1);
                let first = update.changes.first().map(|(name, _)| name);
                let changes = update.changes.len();
                tracing::info!(zone = update.zone, key, %client, first, changes, ?outcome, "Zone update");
                outcome
            }
        };
        // Rebuild the served zones before replying, so that the client's next query sees its
        // update.
        self.responder.zones.rebuild_on_blocking_thread().await;
        primary::outcome_to_rcode(update, outcome)
    }

    fn build_rcode_reply(
        &self,
        mut builder: ReplyBuilder,
        result: Result<ResponseCode, PrimaryError>,
        client: IpAddr,
    ) -> DnsReplies {
        let rcode = result.unwrap_or_else(|PrimaryError { rcode, cause }| {
            metrics::counter!("lictor.dns.primary.refusals").increment(1);
            self.warn_rate_limited(client, "A DNS request was not carried out", &cause);
            rcode
        });
        Some(builder.build_rcode_reply(rcode, clock::now())).into()
    }
}

fn describe_requester(client: IpAddr, credential: String) -> Requester {
    Requester { agent: None, address: Some(client), credential: Credential::Other(credential) }
}

/// Limits the updates of each TSIG key.
#[derive(Default)]
struct UpdateRateLimiter(RateWindow<String>);

impl UpdateRateLimiter {
    fn check(&self, key: &str) -> Result<(), PrimaryError> {
        let cause =
            || format!("key `{key}` sends more than {UPDATES_PER_SECOND_MAX} updates a second");
        if self.0.count(key.to_owned(), Duration::from_secs(1)) <= UPDATES_PER_SECOND_MAX {
            Ok(())
        } else {
            Err(PrimaryError::new(ResponseCode::Refused, cause()))
        }
    }
}

#[cfg(test)]
mod tests {
    use lictor_base::supervise::process::SimProcess;
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn update_rate_is_limited_per_key() {
        let limiter = UpdateRateLimiter::default();
        let work = async {
            assert!((0..UPDATES_PER_SECOND_MAX).all(|_| limiter.check("a").is_ok()));
            assert!(limiter.check("a").is_err() && limiter.check("b").is_ok());
            sleep(Duration::from_secs(1)).await;
            assert!(limiter.check("a").is_ok());
        };
        SimProcess::new("n1", 0, Instant::now()).run(work).await;
    }
}
