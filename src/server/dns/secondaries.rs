//! Keeps secondaries current: the leader sends NOTIFY for each new serial (RFC 1996), and each server asks for a new serial
//! when it answers by other settings or rights. The same task imports the zone files of dynamic zones.

use std::collections::BTreeSet;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt as _, stream};
use hickory_proto::op::ResponseCode;
use lictor_base::model::address::wildcard_bind_address;
use lictor_base::model::dns_config::DnsSettings;
use lictor_base::model::limits::NOTIFY_INTERVAL;
use lictor_base::model::lock::lock;
use lictor_base::model::principal::Principal;
use lictor_dns::responder::primary::{build_notify, zone_serial};
use lictor_dns::responder::upstream::NoUpstream;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Command;
use lictor_state::catalog::apply::DnsSettingsChanged;
use lictor_state::cluster::Proposer;
use tokio::net::UdpSocket;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tokio_util::sync::CancellationToken;

use crate::server::clock;
use crate::server::dns::notify_schedule::{NotifySchedule, NotifyTarget};
use crate::server::dns::responder::DnsResponder;

/// A NOTIFY that is due.
struct PendingNotify {
    zone: String,
    secondary: SocketAddr,
    serial: u32,
    message: Vec<u8>,
}

impl DnsResponder {
    /// Works until `stop`. A NOTIFY leaves from one of the `sources`, since secondaries listen only to their primaries.
    pub(in crate::server) async fn run_notify_loop(
        self: Arc<Self>,
        sources: Vec<IpAddr>,
        stop: CancellationToken,
    ) {
        let Some(proposer) = &self.primary.proposer else { return };
        let (mut schedule, mut settings) = (NotifySchedule::default(), None);
        let (mut digests, mut imports) = ([0; 2], BTreeSet::new());
        // The task may be restarting after a panic.
        lock(&self.zones.changes).is_rebuilt = true;
        let work = async {
            loop {
                while self.config.load().primary.is_empty() {
                    self.primary.reconfigured.notified().await;
                }
                // Only a rebuild visits all zones.
                let changes = std::mem::take(&mut *lock(&self.zones.changes));
                if changes.is_rebuilt {
                    schedule.configure(&self.config.load());
                    digests = self.settings_digests();
                    imports = self.zones.seed_files.load().keys().cloned().collect();
                }
                imports.extend(
                    changes.updated.iter().filter(|zone| self.needs_reimport(zone)).cloned(),
                );
                schedule.pending.extend(changes.updated);
                self.import_zone_files(&mut imports).await;
                self.commit_settings_digest(&**proposer, digests, &mut settings).await;
                let due = if proposer.cluster_status().is_leader {
                    self.build_due_notifications(&mut schedule)
                } else {
                    Vec::new()
                };
                // The other servers have the change by then, and a secondary may ask any of them.
                sleep(POLL_INTERVAL).await;
                if !due.is_empty() {
                    let next = Instant::now() + NOTIFY_INTERVAL.saturating_sub(POLL_INTERVAL);
                    self.send_notifications(due, &sources, &mut schedule).await;
                    sleep_until(next).await;
                }
            }
        };
        stop.run_until_cancelled(work).await;
    }

    /// Digests of the settings that affect the live domain: for a restricted DNS token, and for one that allows all.
    fn settings_digests(&self) -> [u64; 2] {
        let config = self.config.load();
        let DnsSettings { node_ttl, service_ttl, only_passing, soa, .. } = &config.settings;
        // A zone below the domain takes names from it.
        let zones: BTreeSet<_> =
            self.zones.published.load().iter().map(|it| it.apex().clone()).collect();
        [false, true].map(|allows_all| {
            let settings = (node_ttl, service_ttl, only_passing, soa, &zones, allows_all);
            crc32fast::hash(format!("{settings:?}").as_bytes()).into()
        })
    }

    /// `before` has the digest and the rights for which the serial last grew, as far as this process knows.
    async fn commit_settings_digest(
        &self,
        proposer: &dyn Proposer,
        [restricted, unrestricted]: [u64; 2],
        previous: &mut Option<(u64, Authorizer)>,
    ) {
        let (acl, _) = self.token.current_authorizer(clock::now());
        let digest = if acl.allows_all() { unrestricted } else { restricted };
        let is_same = match previous {
            Some((old, permissions)) => *old == digest && permissions.is_same(&acl),
            // Rights come from files and tokens, and have no digest.
            None => self.reader.load().tables().dns_settings == Some(digest) && acl.allows_all(),
        };
        let command = Command::DnsSettingsChanged(DnsSettingsChanged { digest });
        if is_same || proposer.propose(&Principal::Agent, command).await.is_ok() {
            *previous = Some((digest, acl));
        }
    }

    fn build_due_notifications(&self, schedule: &mut NotifySchedule) -> Vec<PendingNotify> {
        let snapshot = self.snapshot();
        let context = self.query_context(&snapshot, &NoUpstream);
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

    /// A secondary that does not take it gets it again in each round, so that it is current soon after it works again.
    async fn send_notifications(
        &self,
        due: Vec<PendingNotify>,
        sources: &[IpAddr],
        schedule: &mut NotifySchedule,
    ) {
        let sending =
            due.into_iter().map(async |pending| (send_notify(&pending, sources).await, pending));
        let mut results =
            stream::iter(sending.collect::<Vec<_>>()).buffer_unordered(CONCURRENT_NOTIFIES_MAX);
        while let Some((result, PendingNotify { zone, secondary, serial, .. })) =
            results.next().await
        {
            match result {
                Ok(()) => schedule.confirm(zone, secondary, serial),
                Err(error) => self.primary.warn_rate_limited(
                    secondary.ip(),
                    "A secondary does not take NOTIFY",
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
    let socket =
        UdpSocket::bind(source.map_or(wildcard_bind_address(*secondary), |ip| (ip, 0).into()))
            .await?;
    socket.connect(secondary).await?;
    socket.send(message).await?;
    let mut header = [0; 4];
    timeout(ANSWER_TIMEOUT, socket.recv(&mut header))
        .await
        .map_err(|_| io::Error::other("no answer"))??;
    let [id @ .., _, flags] = header;
    match ResponseCode::from_low(flags) {
        // §3.12: one that does not know NOTIFY need not hear it again.
        ResponseCode::NoError | ResponseCode::NotImp if message.starts_with(&id) => Ok(()),
        rcode => {
            Err(io::Error::other(format!("it answers {rcode:?} to {}", socket.local_addr()?.ip())))
        }
    }
}

const POLL_INTERVAL: Duration = Duration::from_millis(250);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(1);

const CONCURRENT_NOTIFIES_MAX: usize = 32;
