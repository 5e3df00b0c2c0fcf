//! Signed queries, updates and requests for transfers → replies. `dns::primary` decides; this waits, bounds and logs.

use std::collections::HashMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use futures_util::future::BoxFuture;
use hickory_proto::op::ResponseCode;
use lictor_base::model::limits::{PRIMARY_REQUESTS_MAX, UPDATES_PER_SECOND_MAX};
use lictor_base::model::lock::lock;
use lictor_base::model::principal::Principal;
use lictor_base::model::repeats::RepeatSuppressor;
use lictor_base::model::zone_update::{UpdateOutcome, ZoneUpdate};
use lictor_base::supervise::spawn_blocking;
use lictor_dns::responder::primary::{self, PrimaryError, PrimaryTask, ReplyBuilder, ZoneTransfer};
use lictor_dns::responder::upstream::NoUpstream;
use lictor_dns::responder::{DnsTransport, IncomingQuery};
use lictor_state::catalog::Command;
use lictor_state::catalog::reply::Reply;
use lictor_state::cluster::{ProposeError, Proposer};
use tokio::sync::{Notify, Semaphore};

use crate::server::clock;
use crate::server::dns::front::{Front, servfail};
use crate::server::dns::transfer_places::{TransferPlace, TransferPlaces};

pub(super) struct Primary {
    /// Nothing at an agent that is no server.
    pub(super) propose: Option<Arc<dyn Proposer>>,
    /// Wakes the task for secondaries, which sleeps while there are none.
    pub(super) reconfigured: Notify,
    requests: Arc<Semaphore>,
    transfers: TransferPlaces,
    /// The present second, and the updates of each key in it.
    rates: Mutex<(u64, HashMap<String, u32>)>,
    /// Anybody can send what is refused, so the log says it only a few times.
    logged: Mutex<RepeatSuppressor<(IpAddr, String)>>,
    /// See [`primary::needs_nonce`]. It starts at a random value, so that agents and their restarts use different ones.
    next_nonce: AtomicU64,
}

/// The messages that one request gets: none, one, or those of a transfer.
#[derive(Default)]
pub(in crate::server) struct Replies {
    first: Option<Vec<u8>>,
    /// With their place among the transfers that are held.
    rest: Option<(std::vec::IntoIter<Vec<u8>>, TransferPlace)>,
}

impl Replies {
    /// SERVFAIL, without a signature.
    pub(super) fn failure(request: &[u8]) -> Self {
        let mut reply = Vec::new();
        servfail(request, &mut reply);
        Some(reply).into()
    }
}

impl From<Option<Vec<u8>>> for Replies {
    fn from(first: Option<Vec<u8>>) -> Self {
        Self { first, rest: None }
    }
}

impl Iterator for Replies {
    type Item = Vec<u8>;

    fn next(&mut self) -> Option<Vec<u8>> {
        self.first.take().or_else(|| self.rest.as_mut()?.0.next())
    }
}

impl Primary {
    pub(super) fn new(propose: Option<Arc<dyn Proposer>>, seed: u64) -> Self {
        Self {
            propose,
            reconfigured: Notify::new(),
            requests: Arc::new(Semaphore::new(PRIMARY_REQUESTS_MAX)),
            transfers: TransferPlaces::new(),
            rates: Mutex::default(),
            logged: Mutex::default(),
            next_nonce: AtomicU64::new(seed),
        }
    }

    /// Logs what is wrong with a client or secondary, unless that was said often enough.
    pub(super) fn warn(&self, client: IpAddr, message: &str, cause: &str) {
        let (mut logged, now) = (lock(&self.logged), clock::now());
        if logged.next_deadline().is_some_and(|due| due <= now) {
            let count: u32 =
                logged.poll(now).iter().map(|summary| summary.count).fold(0, u32::saturating_add);
            if 0 < count {
                tracing::warn!(
                    count,
                    "More faults of DNS keys, transfers and updates were not logged"
                );
            }
        }
        if logged.record(&(client, cause.replace(|it: char| it.is_ascii_digit(), "")), now) {
            tracing::warn!(%client, cause, "{message}");
        }
    }

    fn count_update(&self, key: &str) -> Result<(), PrimaryError> {
        let ((second, counts), now) = (&mut *lock(&self.rates), clock::now().0 / 1_000);
        if std::mem::replace(second, now) != now {
            counts.clear();
        }
        let count = counts.entry(key.to_owned()).or_default();
        *count += 1;
        let cause =
            || format!("key `{key}` sends more than {UPDATES_PER_SECOND_MAX} updates a second");
        if *count <= UPDATES_PER_SECOND_MAX {
            Ok(())
        } else {
            Err(PrimaryError::new(ResponseCode::Refused, cause()))
        }
    }

    pub(super) async fn commit(&self, update: &ZoneUpdate) -> Result<UpdateOutcome, PrimaryError> {
        let failed = |cause: &str| PrimaryError::new(ResponseCode::ServFail, cause);
        let propose = self.propose.as_ref().ok_or_else(|| failed("this agent is no server"))?;
        let once =
            || propose.propose(&Principal::Agent, Command::ZoneUpdate(Box::new(update.clone())));
        let reply = match once().await {
            // The next leader has the receipt, if the lost one made the update.
            Err(ProposeError::Unknown) => once().await,
            reply => reply,
        };
        let refusal = |fault: ProposeError| {
            // A retry cannot help, so the client must not see a temporary error.
            let is_final = matches!(fault, ProposeError::TooLarge { .. });
            let rcode = if is_final { ResponseCode::Refused } else { ResponseCode::ServFail };
            PrimaryError::new(rcode, fault.to_string())
        };
        let Reply::Updated(outcome) = reply.map_err(refusal)? else {
            return Err(failed("the leader has an older version, which takes no updates"));
        };
        Ok(outcome)
    }
}

impl Front {
    /// Begins to answer a message of [`QueryDisposition::ForPrimary`](lictor_dns::responder::QueryDisposition::ForPrimary); nothing where too
    /// many are under way.
    pub(in crate::server) fn begin_as_primary(
        self: &Arc<Self>,
        incoming: &IncomingQuery<'_>,
    ) -> Option<BoxFuture<'static, Replies>> {
        let draw = || self.primary.next_nonce.fetch_add(1, Ordering::Relaxed);
        self.begin_with_nonce(incoming, primary::needs_nonce(incoming).then(draw))
    }

    /// The same with the nonce of the agent that received the message.
    pub(super) fn begin_with_nonce(
        self: &Arc<Self>,
        incoming: &IncomingQuery<'_>,
        nonce: Option<u64>,
    ) -> Option<BoxFuture<'static, Replies>> {
        let place = Arc::clone(&self.primary.requests).try_acquire_owned().ok()?;
        let (front, message) = (Arc::clone(self), HeldMessage::of(incoming));
        Some(Box::pin(async move {
            let _place = place;
            front.answer_as_primary(message, nonce).await.unwrap_or_default()
        }))
    }

    async fn answer_as_primary(
        self: Arc<Self>,
        message: HeldMessage,
        nonce: Option<u64>,
    ) -> Option<Replies> {
        let (incoming, client) = (message.incoming(), message.source.ip());
        if let Some(servers) = self.fetcher.servers() {
            let refused =
                primary::forwarding_refusal(&self.known(&self.moment(), &NoUpstream), &incoming);
            if let Some((replier, refusal)) = refused {
                return Some(self.conclude(replier, Err(refusal), client));
            }
            return Some(match servers.pass_on(incoming.bytes, client, nonce).await {
                Some(reply) => Some(reply.into()).into(),
                None => Replies::failure(incoming.bytes),
            });
        }
        let (mut replier, task) =
            primary::admit_request(&self.known(&self.moment(), &NoUpstream), &incoming)?;
        let done = match task {
            Ok(PrimaryTask::Query(query)) => {
                let answer =
                    self.complete(Vec::new(), query, message.transport, message.source).await;
                return Some(answer.map(|answer| replier.sign_answer(answer, clock::now())).into());
            }
            Ok(PrimaryTask::Transfer) => match self.primary.transfers.take(client).await {
                Some(place) => {
                    return spawn_blocking(move || self.transfer(&message, replier, place))
                        .await
                        .ok();
                }
                None => Err(PrimaryError::new(
                    ResponseCode::ServFail,
                    "too many transfers are under way",
                )),
            },
            Ok(PrimaryTask::Update(key, mut update)) => {
                // A receipt without a nonce belongs to a message that arrived in clear text, and may have been captured.
                if self.reader.load().update_outcome(update.receipt).is_none() {
                    update.receipt.mac ^= nonce.unwrap_or(0);
                }
                self.update(&key, &update, client).await
            }
            Err(refusal) => Err(refusal),
        };
        Some(self.conclude(replier, done, client))
    }

    fn transfer(
        &self,
        message: &HeldMessage,
        mut replier: ReplyBuilder,
        place: TransferPlace,
    ) -> Replies {
        let client = message.source.ip();
        match primary::build_transfer(
            &self.known(&self.moment(), &NoUpstream),
            &message.incoming(),
            &mut replier,
        ) {
            Ok(ZoneTransfer { zone, messages, record_count: records, warning }) => {
                metrics::counter!("lictor.dns.primary.transfers").increment(1);
                tracing::debug!(zone, %client, records, "Transferring zone");
                if let Some(cause) = warning {
                    self.primary.warn(client, "A zone has a large set", &cause);
                }
                Replies { first: None, rest: Some((messages.into_iter(), place)) }
            }
            Err(refusal) => self.conclude(replier, Err(refusal), client),
        }
    }

    async fn update(
        self: &Arc<Self>,
        key: &str,
        update: &ZoneUpdate,
        client: IpAddr,
    ) -> Result<ResponseCode, PrimaryError> {
        // Whoever repeats a message that they overheard must not use up the key's rate.
        let known = self.reader.load().update_outcome(update.receipt);
        let outcome = match known {
            Some(outcome) => outcome,
            None => {
                self.primary.count_update(key)?;
                // Otherwise the update would create the zone without the records of its file.
                self.import_zone_file(&update.zone).await?;
                let outcome = self.primary.commit(update).await?;
                metrics::counter!("lictor.dns.primary.updates").increment(1);
                let (first, changes) =
                    (update.changes.first().map(|(name, _)| name), update.changes.len());
                tracing::info!(zone = update.zone, key, %client, first, changes, ?outcome, "Zone update");
                outcome
            }
        };
        // The client's next question finds what it wrote.
        self.catch_up_zones().await;
        primary::outcome_to_rcode(update, outcome)
    }

    fn conclude(
        &self,
        mut replier: ReplyBuilder,
        done: Result<ResponseCode, PrimaryError>,
        client: IpAddr,
    ) -> Replies {
        let rcode = done.unwrap_or_else(|PrimaryError { rcode, cause }| {
            metrics::counter!("lictor.dns.primary.refusals").increment(1);
            self.primary.warn(client, "A DNS request was not carried out", &cause);
            rcode
        });
        Some(replier.rcode_reply(rcode, clock::now())).into()
    }
}

/// An [`IncomingQuery`] that owns its bytes.
struct HeldMessage {
    bytes: Vec<u8>,
    transport: DnsTransport,
    source: SocketAddr,
}

impl HeldMessage {
    fn of(&IncomingQuery { bytes, transport, source }: &IncomingQuery<'_>) -> Self {
        Self { bytes: bytes.to_vec(), transport, source }
    }

    fn incoming(&self) -> IncomingQuery<'_> {
        IncomingQuery { bytes: &self.bytes, transport: self.transport, source: self.source }
    }
}

#[cfg(test)]
mod tests {
    use lictor_base::supervise::process::SimProcess;
    use tokio::time::{Duration, Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn each_key_has_its_own_rate() {
        let primary = Primary::new(None, 0);
        let work = async {
            assert!((0..UPDATES_PER_SECOND_MAX).all(|_| primary.count_update("a").is_ok()));
            assert!(primary.count_update("a").is_err() && primary.count_update("b").is_ok());
            sleep(Duration::from_secs(1)).await;
            assert!(primary.count_update("a").is_ok());
        };
        SimProcess::new("n1", 0, Instant::now()).run(work).await;
    }
}
