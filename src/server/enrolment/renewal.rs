//! Keeps this agent's certificate and its trust in the cluster CA current.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::durable;
use lictor_base::model::cluster::enrolment::{AgentCredentials, IssuedCertificate};
use lictor_base::model::config::tls::Issuance;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::{Principal, TokenSecret};
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::model::time::Now;
use lictor_base::problems::ProblemSource;
use lictor_base::supervise::{LogThrottle, TaskSupervisor};
use lictor_base::tls::{AgentTls, authority};
use lictor_cluster::rpc::ServerTrust;
use lictor_config::Config;
use lictor_state::acl::stored::SecretHash;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::Enrolment;
use lictor_state::catalog::pki::Pki;
use lictor_state::catalog::reply::Topic;
use tokio::time::{Instant, sleep};
use tokio_util::sync::CancellationToken;

use crate::catalog_access::{CatalogAccess, CatalogBackend};
use crate::cluster::ClusterContext;
use crate::cluster::pool::PoolHandle;
use crate::cluster::unavailability::MachineRejection;
use crate::enrolment::first_start::load_or_create_key;
use crate::enrolment::stagger::StaggeredRequests;
use crate::enrolment::{
    CertificateIssuer, CertificateRequest, RequestProof, accept_certificate, build_agent_token,
    live_servers, other_servers, request_certificate, save_credentials,
};
use crate::{ServerError, clock};

/// Installs the stored certificate, so that the agent starts without a server. Returns `None` if
/// the agent's certificate does not come from the cluster CA.
pub(crate) fn load_certificate(
    config: &Config,
    tls: &AgentTls,
) -> Result<Option<AgentCredentials>, ServerError> {
    let is_issued =
        matches!(config.tls.issuance, Issuance::Enrolled | Issuance::AutoEncryptClient { .. });
    if !is_issued {
        return Ok(None);
    }
    let Some(data_dir) = config.data_dir.as_deref() else { return Ok(None) };
    let credentials = load_or_create_key(data_dir)?;
    if let Some(certificate) = &credentials.certificate {
        tls.install_certificate(&credentials.key, certificate)?;
    }
    Ok(Some(credentials))
}

/// The task that renews the certificate and, on a server, follows the CA in the catalog.
pub(crate) struct CertificateRenewer {
    /// `None` on a server with `auto_encrypt`, which has the operator's certificate.
    credentials: Option<AgentCredentials>,
    /// When the certificate in `credentials` expires.
    expiry: Option<Now>,
    /// `None` on a client agent.
    issuer: Option<Arc<CertificateIssuer>>,
    issuance: Issuance,
    node: NodeName,
    node_id: String,
    data_dir: Option<PathBuf>,
    catalog: CatalogAccess,
    members: PoolHandle,
    tls: AgentTls,
    /// The tables whose revoked keys `tls` has.
    followed: Pki,
    failure_warning: LogThrottle,
}

impl CertificateRenewer {
    /// Returns `None` if this agent does not use the cluster CA.
    pub(crate) fn new(
        context: ClusterContext<'_>,
        members: &PoolHandle,
        tls: &AgentTls,
        credentials: Option<AgentCredentials>,
    ) -> Option<Self> {
        let ClusterContext { config, identity, catalog, .. } = context;
        let certificate = credentials.as_ref().and_then(|it| it.certificate.as_ref());
        let expiry = certificate.and_then(authority::certificate_expiry);
        (config.tls.issuance != Issuance::Files).then(|| Self {
            credentials,
            expiry,
            issuer: CertificateIssuer::new(context, members),
            issuance: config.tls.issuance.clone(),
            node: identity.node.clone(),
            node_id: identity.id.clone(),
            data_dir: config.data_dir.clone(),
            catalog: catalog.clone(),
            members: members.clone(),
            tls: tls.clone(),
            followed: Pki::default(),
            failure_warning: LogThrottle::default(),
        })
    }

    pub(crate) async fn run_until_stopped(mut self, stop: CancellationToken) {
        let mut supervisor = TaskSupervisor::new("certificate renewal", &stop);
        let supervised = async { while supervisor.run_and_back_off_on_panic(self.run()).await {} };
        stop.run_until_cancelled(supervised).await;
    }

    async fn run(&mut self) {
        let mut changed = self.catalog.reader.register_waiter(vec![Topic::Pki]);
        // The time of the latest renewal in this process and this cluster.
        let mut renewed_at: Option<Instant> = None;
        let mut cluster_id = None;
        loop {
            // A recovered cluster may have an earlier CA, which this agent will soon stop trusting.
            let previous_id = std::mem::replace(&mut cluster_id, self.catalog.backend.cluster_id());
            if previous_id.is_some() && previous_id != cluster_id {
                renewed_at = None;
            }
            if self.issuer.is_some() {
                self.store_new_cluster().await;
                self.follow_catalog();
            }
            self.update_membership();
            let is_cut_off = self.may_have_missed_rotation();
            // Only a successful renewal ends a rejection.
            let is_doubtful = is_cut_off || self.members.rejection().is_some();
            let is_suspect =
                renewed_at.is_none_or(|at| is_doubtful && CUT_OFF_DELAY <= at.elapsed());
            if self.credentials.is_some() && (is_suspect || self.is_renewal_due()) {
                match self.renew(is_cut_off).await {
                    Ok(()) => renewed_at = Some(Instant::now()),
                    Err(reason) if self.is_renewal_due() && self.failure_warning.should_log() => {
                        tracing::warn!(reason, "cannot obtain a certificate yet; retrying");
                    }
                    Err(reason) => tracing::debug!(reason, "cannot renew the certificate"),
                }
            }
            self.report_expiry();
            let is_founding = self.credentials.as_ref().is_some_and(|it| it.founding.is_some());
            tokio::select! {
                biased;
                () = changed.changed() => {}
                () = sleep(if is_founding { TICK / 20 } else { TICK }) => {}
            }
        }
    }

    /// Returns whether an outdated certificate could be the reason why this agent has no leader.
    /// A client agent that a server accepts needs other evidence, or thousands would renew during
    /// each outage.
    fn may_have_missed_rotation(&self) -> bool {
        let has_met_other_ca = self.tls.take_unknown_issuer_flag();
        let is_accepted = match &self.catalog.backend {
            CatalogBackend::Remote(remote) => !remote.cache.has_lost_all_servers(),
            CatalogBackend::Raft(_) => false,
        };
        !self.catalog.proposer.leader_contact().has_leader && (has_met_other_ca || !is_accepted)
    }

    /// Sets the certificate's gauges, and reports an overdue renewal.
    fn report_expiry(&self) {
        let (Some(AgentCredentials { certificate: Some(certificate), renew_at, .. }), Some(expiry)) =
            (&self.credentials, self.expiry)
        else {
            return;
        };
        let now = clock::now();
        let lifetime = certificate.lifetime;
        let remaining = expiry.since(now).as_secs_f64() - now.since(expiry).as_secs_f64();
        metrics::gauge!("lictor.certificate.expiry").set(remaining.floor());
        metrics::gauge!("lictor.certificate.lifetime").set(lifetime.as_secs_f64());
        // A renewal is due after half of the lifetime, and overdue after two thirds.
        let overdue = (renew_at.after(lifetime / 6) <= now).then(|| expiry.to_string());
        self.catalog.problems.set(
            ProblemSource::CertificateRenewal,
            overdue.as_deref().map(describe_overdue_renewal),
        );
    }

    /// Returns the generation of the CA that issued this agent's certificate.
    fn generation(&self) -> u64 {
        let certificate = self.credentials.as_ref().and_then(|it| it.certificate.as_ref());
        certificate.map_or(0, |certificate| certificate.generation)
    }

    fn is_renewal_due(&self) -> bool {
        let Some(AgentCredentials { certificate: Some(certificate), renew_at, .. }) =
            &self.credentials
        else {
            return true;
        };
        let view = self.catalog.reader.load();
        let now = clock::now();
        let is_rotated = view.pki().authority().is_some_and(|it| self.generation() < it.generation);
        let was_clock_set_back = now.after(certificate.lifetime / 2 + CLOCK_STEP_MAX) < *renew_at;
        *renew_at <= now || is_rotated || was_clock_set_back
    }

    /// Returns whether this server's replica has a CA that it may use. After a missed rotation, a
    /// peer's certificate is newer than the replica. A leader's CA is current even after a restore.
    fn has_current_authority(&self) -> bool {
        self.catalog.reader.load().pki().authority().is_some_and(|authority| {
            self.generation() <= authority.generation
                || self.catalog.proposer.cluster_status().is_leader
        })
    }

    /// Applies the catalog's trusted CAs and revoked keys to this server's connections.
    fn follow_catalog(&mut self) {
        let view = self.catalog.reader.load();
        for (key, is_revoked) in view.pki().revocations_since(&self.followed) {
            self.tls.set_key_revoked(key, is_revoked);
        }
        self.followed = view.pki().clone();
        if let Some(ca) = view.pki().authority()
            && self.has_current_authority()
            && let Err(error) = self.tls.set_cluster_roots(authority::trusted_roots(ca))
        {
            tracing::error!(%error, "cannot use the cluster CA");
        }
    }

    /// On the leader, stores the CA and the machine that `-init` has created.
    async fn store_new_cluster(&mut self) {
        if !self.catalog.proposer.watch_leadership().borrow().is_some_and(|it| it.is_own) {
            return;
        }
        let view = self.catalog.reader.load_full();
        let founding = self.credentials.as_ref().and_then(|it| it.founding.as_ref());
        let command = match (view.pki().authority(), founding) {
            (None, Some(founding)) => {
                Some(Command::AuthoritySet(founding.authority.clone().into()))
            }
            (Some(_), Some(_)) if view.pki().machine(&self.node).is_none() => self.own_enrolment(),
            (Some(_), Some(founding)) => {
                let secret = SecretHash::from_secret(founding.management_token.as_str());
                if view.acl_token_by_secret(secret).is_some() {
                    self.update_credentials(|credentials| credentials.founding = None);
                }
                None
            }
            (_, None) => None,
        };
        if let Some(command) = command
            && let Err(error) = self.catalog.proposer.propose(&Principal::Agent, command).await
            && self.failure_warning.should_log()
        {
            tracing::warn!(%error, "cannot store the cluster CA yet; retrying");
        }
    }

    fn own_enrolment(&self) -> Option<Command> {
        let credentials = self.credentials.as_ref()?;
        let membership = credentials.membership.as_ref()?;
        let secret = membership.agent_token.clone();
        Some(Command::Enrol(Box::new(Enrolment {
            secret_hash: None,
            node: self.node.clone(),
            node_id: self.node_id.clone(),
            key: authority::key_digest(&credentials.key).ok()?,
            is_server: true,
            agent_token: build_agent_token(&self.node, &membership.datacenter, secret),
        })))
    }

    /// Stores the servers' addresses, with which an enrolled agent rejoins after a restart, and the
    /// gossip keys, so that a copy of the identity file suffices for recovery.
    fn update_membership(&mut self) {
        let stored = self.credentials.as_ref().and_then(|it| it.membership.as_ref());
        let Some(stored) = stored else { return };
        let mut current = stored.clone();
        let servers = live_servers(&self.members.members());
        let proposer = &self.catalog.proposer;
        // A partial view does not replace the addresses: neither during an outage, nor before a
        // restarted server has joined the gossip pool.
        let is_joined =
            self.members.has_other_servers() || proposer.cluster_status().peers.len() <= 1;
        if !servers.is_empty() && is_joined && proposer.leader_contact().has_leader {
            current.servers = servers;
        }
        let keys = self.members.keys();
        if !keys.is_empty() {
            current.gossip_keys = keys;
        }
        if current != *stored {
            self.update_credentials(|credentials| credentials.membership = Some(current));
        }
    }

    /// A server signs for itself, so that a cluster whose certificates have all expired returns.
    /// If it is cut off, it also asks its peers, whose CA may be newer.
    async fn renew(&mut self, is_cut_off: bool) -> Result<(), String> {
        let mut result = Err("no server is known yet".to_owned());
        if let Some(issuer) = self.issuer.clone()
            && self.has_current_authority()
        {
            let grant =
                issuer.decide(self.build_request()?, None).await.map_err(|it| it.to_string());
            result = grant.and_then(|grant| self.install(grant.certificate));
            if result.is_ok() && !is_cut_off {
                self.members.set_rejection(None);
                return result;
            }
        }
        let request = self.build_request()?;
        // Another cluster's generations are unrelated, and `auto_encrypt` follows its servers.
        let generation_min =
            if self.issuance == Issuance::Enrolled { self.generation() } else { 0 };
        let tls = self.tls.clone();
        let dialer = self.catalog.dialer.clone();
        let list_servers = || other_servers(&self.members, self.credentials.as_ref());
        let ask =
            |server| request_certificate(server, &dialer, ServerTrust::Configured(&tls), &request);
        let mut requests = StaggeredRequests::new();
        let mut unknown_count = 0;
        while let Some((server, response)) = requests.next(list_servers, ask).await {
            match response {
                Ok(grant)
                    if grant.is_from_leader || generation_min <= grant.certificate.generation =>
                {
                    // Recovery from an older backup undoes a removal.
                    self.members.set_rejection(None);
                    return self.install(grant.certificate);
                }
                Ok(_) => result = result.or(Err(format!("{server} has an outdated CA"))),
                Err(error) => {
                    match error.rejection() {
                        Some(MachineRejection::Removed) => self.report(MachineRejection::Removed),
                        Some(MachineRejection::Unknown) => unknown_count += 1,
                        None => {}
                    }
                    result = result.or(Err(error.to_string()));
                }
            }
        }
        // A single server may just lag behind the enrolment.
        if result.is_err() && requests.server_count() / 2 < unknown_count {
            self.report(MachineRejection::Unknown);
        }
        result
    }

    fn report(&self, rejection: MachineRejection) {
        if self.members.set_rejection(Some(rejection)) {
            tracing::error!("{rejection}");
        }
    }

    fn build_request(&self) -> Result<CertificateRequest, String> {
        let key = &self.credentials.as_ref().ok_or("this agent has no key")?.key;
        let proof = match &self.issuance {
            Issuance::AutoEncryptClient { dns_san, ip_san } => {
                let principal = self.catalog.tokens.principal_with_agent_token(&Principal::Agent);
                let token = principal.secret().map(TokenSecret::new);
                let dns_names = dns_san.clone();
                let addresses = ip_san.clone();
                RequestProof::AutoEncrypt { token, dns_names, addresses }
            }
            Issuance::Files | Issuance::AutoEncryptServer | Issuance::Enrolled => {
                RequestProof::Renew
            }
        };
        let signing_request = authority::signing_request(key).map_err(|it| it.to_string())?;
        Ok(CertificateRequest { node: self.node.clone(), signing_request, proof })
    }

    fn install(&mut self, certificate: IssuedCertificate) -> Result<(), String> {
        let key = &self.credentials.as_ref().ok_or("this agent has no key")?.key;
        self.tls.install_certificate(key, &certificate).map_err(|error| error.to_string())?;
        if self.issuer.is_some() {
            self.tls.set_cluster_roots(certificate.roots.clone()).map_err(|it| it.to_string())?;
        }
        self.expiry = authority::certificate_expiry(&certificate);
        metrics::counter!("lictor.certificate.renewals").increment(1);
        tracing::debug!(generation = certificate.generation, "renewed the certificate");
        if let Err(error) = self.save_current_root(&certificate) {
            tracing::error!(%error, "cannot store the cluster CA's certificate");
        }
        self.update_credentials(|credentials| accept_certificate(credentials, certificate));
        Ok(())
    }

    /// Writes [`AUTHORITY_FILE`] if the CA has changed.
    fn save_current_root(&self, certificate: &IssuedCertificate) -> io::Result<()> {
        let (Some(data_dir), Some(root)) = (&self.data_dir, certificate.roots.first()) else {
            return Ok(());
        };
        let path = data_dir.join(AUTHORITY_FILE);
        if fs_err::read_to_string(&path).is_ok_and(|stored| stored == root.certificate) {
            return Ok(());
        }
        durable::write_atomically(&path, root.certificate.as_bytes())
    }

    fn update_credentials(&mut self, change: impl FnOnce(&mut AgentCredentials)) {
        let (Some(credentials), Some(data_dir)) = (&mut self.credentials, &self.data_dir) else {
            return;
        };
        change(credentials);
        if let Err(error) = save_credentials(data_dir, credentials) {
            tracing::error!(%error, "cannot store this agent's certificate and servers");
        }
    }
}

/// Describes a certificate of the cluster CA that is past two thirds of its lifetime.
fn describe_overdue_renewal(expiry: &str) -> AgentProblem {
    let cause = format!("certificate renewal is overdue; expiry: {expiry}");
    let next_step = "check that the agent reaches the servers' RPC port, and see its log";
    AgentProblem::warning("certificate", &cause, next_step)
}

/// The file with the current CA's certificate. The package saves a backup whenever it changes.
const AUTHORITY_FILE: &str = "ca.pem";

/// The largest backward step of the clock that causes no renewal. It is less than the time by which
/// certificates are backdated.
const CLOCK_STEP_MAX: Duration = Duration::from_secs(60);

const TICK: Duration = Duration::from_secs(1);

/// The time between renewals while this agent may have missed a rotation.
const CUT_OFF_DELAY: Duration = Duration::from_secs(5);
