//! Keeps secondary DNS servers up to date.
//!
//! The Raft leader sends a NOTIFY for each new SOA serial (RFC 1996). Each lictor server proposes a
//! new serial through Raft when its DNS settings or its DNS token's permissions change. The same
//! task also imports the zone files of dynamic zones.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hickory_proto::op::ResponseCode;
use lictor_base::model::address::wildcard_bind_address;
use lictor_base::model::config::dns::DnsSettings;
use lictor_base::model::limits::NOTIFY_INTERVAL;
use lictor_base::model::principal::Principal;
use lictor_dns::responder::primary::{build_notify, zone_serial};
use lictor_dns::responder::upstream::NoUpstream;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Command;
use lictor_state::catalog::apply::DnsSettingsChanged;
use lictor_state::cluster::Proposer;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, sleep_until, timeout};

use crate::dns::handler::DnsHandler;
use crate::dns::notify_schedule::{NotifySchedule, NotifyTarget};
use crate::dns::primary::DnsPrimary;
use crate::dns::responder::DnsResponder;
use crate::dns::zone_writes::{import_zone_files, needs_zone_file_reimport};

/// A NOTIFY message that is ready to be sent.
struct PendingNotify {
    zone: String,
    secondary: SocketAddr,
    serial: u32,
    message: Vec<u8>,
}

/// The task that notifies the secondary DNS servers.
#[derive(Clone)]
pub(crate) struct SecondaryNotifier {
    responder: Arc<DnsResponder>,
    primary: Arc<DnsPrimary>,
    /// The possible source addresses. A secondary only accepts a NOTIFY from the address of its
    /// configured primary.
    sources: Vec<IpAddr>,
}

impl SecondaryNotifier {
    pub(crate) fn new(handler: &DnsHandler, sources: Vec<IpAddr>) -> Self {
        let responder = Arc::clone(&handler.responder);
        let primary = Arc::clone(&handler.primary);
        Self { responder, primary, sources }
    }

    pub(crate) async fn run(self) {
        let Some(proposer) = &self.responder.proposer else { return };
        let mut schedule = NotifySchedule::default();
        let mut settings = None;
        let mut digests = [0; 2];
        let mut imports = BTreeSet::new();
        // Treat all zones as changed at first, because the task may be restarting after a panic.
        self.responder.zones.changes.lock().is_rebuilt = true;
        loop {
            while self.responder.config.load().primary.is_empty() {
                self.responder.reconfigured.notified().await;
            }
            // Visit all zones only if the configuration or the set of zones may have changed.
            // Otherwise visit only the updated zones.
            let changes = std::mem::take(&mut *self.responder.zones.changes.lock());
            if changes.is_rebuilt {
                schedule.load_secondaries_from_config(&self.responder.config.load());
                digests = self.hash_dns_settings();
                imports = self.responder.zones.seed_files.load().keys().cloned().collect();
            }
            imports.extend(
                changes
                    .updated
                    .iter()
                    .filter(|zone| needs_zone_file_reimport(&self.responder, zone))
                    .cloned(),
            );
            schedule.pending.extend(changes.updated);
            import_zone_files(&self.responder, &mut imports).await;
            self.bump_serial_on_settings_change(&**proposer, digests, &mut settings).await;
            let due = if proposer.watch_leadership().borrow().is_some_and(|it| it.is_own) {
                self.build_due_notifications(&mut schedule)
            } else {
                Vec::new()
            };
            // Delay the NOTIFY until the change has been replicated to the other lictor
            // servers, because a secondary DNS server may transfer the zone from any of them.
            sleep(POLL_INTERVAL).await;
            if !due.is_empty() {
                let next = Instant::now() + NOTIFY_INTERVAL.saturating_sub(POLL_INTERVAL);
                self.send_notifications(due, &mut schedule).await;
                sleep_until(next).await;
            }
        }
    }

    /// Returns two hashes of the DNS settings that affect the records served from the catalog. The
    /// first is used if the DNS token is restricted, and the second if it allows everything, so
    /// that switching between the two also changes the hash.
    fn hash_dns_settings(&self) -> [u64; 2] {
        let config = self.responder.config.load();
        let DnsSettings { node_ttl, service_ttl, only_passing, soa, selection, .. } =
            &config.settings;
        // Hash the zone names too: a zone such as `example.consul` hides the catalog's names below
        // it, so adding or removing one changes the records.
        let zones: BTreeSet<_> =
            self.responder.zones.published.load().iter().map(|it| it.apex().clone()).collect();
        let fail_open = selection.fail_open.iter().map(|rule| format!("{rule:?}"));
        let fail_open = fail_open.collect::<Vec<_>>().concat();
        [false, true].map(|allows_all| {
            let settings = (node_ttl, service_ttl, only_passing, soa, &zones, allows_all);
            crc32fast::hash(format!("{settings:?}{fail_open}").as_bytes()).into()
        })
    }

    /// Proposes a new SOA serial if the DNS settings or the DNS token's permissions have changed,
    /// so that secondary DNS servers transfer the zone again.
    ///
    /// `previous` holds the settings hash and the permissions that the current serial is known to
    /// reflect. It is `None` on the first call.
    async fn bump_serial_on_settings_change(
        &self,
        proposer: &dyn Proposer,
        [restricted, unrestricted]: [u64; 2],
        previous: &mut Option<(u64, Authorizer)>,
    ) {
        let Some(acl) = self.responder.token.authorizer() else { return };
        let digest = if acl.allows_all() { unrestricted } else { restricted };
        let is_same = match previous {
            Some((old, permissions)) => *old == digest && permissions.is_clone_of(&acl),
            // On the first check, compare with the settings hash stored in the catalog. The catalog
            // does not store the DNS token's previous permissions, so assume that they changed
            // unless the token allows everything.
            None => {
                self.responder.reader.load().table_revisions().dns_settings == Some(digest)
                    && acl.allows_all()
            }
        };
        let command = Command::DnsSettingsChanged(DnsSettingsChanged { digest });
        if is_same || proposer.propose(&Principal::Agent, command).await.is_ok() {
            *previous = Some((digest, acl));
        }
    }

    fn build_due_notifications(&self, schedule: &mut NotifySchedule) -> Vec<PendingNotify> {
        let snapshot = self.responder.snapshot();
        let context = self.responder.query_context(&snapshot, &NoUpstream);
        let pending =
            |(zone, serial, NotifyTarget { secondary, key }): (String, u32, NotifyTarget)| {
                let message = build_notify(&context, &zone, key.as_deref(), rand::random())?;
                Some(PendingNotify { zone, secondary, serial, message })
            };
        schedule
            .due_notifications(|zone| zone_serial(&context, zone))
            .into_iter()
            .filter_map(pending)
            .collect()
    }

    /// Sends the `due` NOTIFY messages and records which are acknowledged. The others are sent
    /// again on every pass of the NOTIFY loop, so that a secondary DNS server catches up soon after
    /// it recovers.
    async fn send_notifications(&self, due: Vec<PendingNotify>, schedule: &mut NotifySchedule) {
        let sending = due
            .into_iter()
            .map(async |pending| (send_notify(&pending, &self.sources).await, pending));
        let mut results =
            stream::iter(sending.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_NOTIFIES_MAX);
        while let Some((result, PendingNotify { zone, secondary, serial, .. })) =
            results.next().await
        {
            match result {
                Ok(()) => schedule.record_confirmed_serial(zone, secondary, serial),
                Err(error) => self.primary.warn_rate_limited(
                    secondary.ip(),
                    "A secondary did not acknowledge NOTIFY",
                    &format!("`{zone}`: {error}"),
                ),
            }
        }
    }
}

async fn send_notify(
    PendingNotify { secondary, message, .. }: &PendingNotify,
    sources: &[IpAddr],
) -> io::Result<()> {
    let class = |ip: &IpAddr| (ip.is_ipv4(), ip.is_loopback());
    let source = sources.iter().copied().find(|ip| class(ip) == class(&secondary.ip()));
    // The host may have lost the source address.
    let any = wildcard_bind_address(*secondary);
    let socket = UdpSocket::bind(&[source.map_or(any, |ip| (ip, 0).into()), any][..]).await?;
    socket.connect(secondary).await?;
    socket.send(message).await?;
    let mut header = [0; 4];
    timeout(ANSWER_TIMEOUT, socket.recv(&mut header))
        .await
        .map_err(|_| io::Error::other("no answer"))??;
    let [id @ .., _, flags] = header;
    match ResponseCode::from_low(flags) {
        // RFC 1996 §3.12: do not retry for a secondary that does not implement NOTIFY.
        ResponseCode::NoError | ResponseCode::NotImp if message.starts_with(&id) => Ok(()),
        rcode => {
            Err(io::Error::other(format!("it returned {rcode:?} to {}", socket.local_addr()?.ip())))
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

const CONCURRENT_NOTIFIES_MAX: usize = 32;
