//! Gives a data directory its identity: `-init` creates a cluster, and `-join-token` joins one.

use std::io::{self, Write as _};
use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use lictor_base::model::cluster::enrolment::{
    AgentCredentials, Founding, Membership, ServerAddress,
};
use lictor_base::model::cluster::gossip_key::GossipKey;
use lictor_base::model::cluster::invitation::Invitation;
use lictor_base::model::name::NodeName;
use lictor_base::model::time::Now;
use lictor_base::network::Network;
use lictor_base::tls::{AgentTls, authority};
use lictor_cluster::raft::DataDir;
use lictor_cluster::rpc::{ServerTrust, TcpDialer};
use lictor_config::{Config, JoinTokenSource, SeedAddress};

use crate::address::InitialAddress;
use crate::cluster::discovery::SeedDiscovery;
use crate::enrolment::earlier_cluster::{check_for_earlier_cluster, forget_earlier_cluster};
use crate::enrolment::token_check::check_token_matches_identity;
use crate::enrolment::{
    CertificateError, CertificateGrant, CertificateRequest, RequestProof, accept_certificate,
    generate_secret, issue_own_certificate, request_certificate, save_credentials, write_keyrings,
    write_management_token,
};
use crate::host::Host;
use crate::start::{identity, settings};
use crate::{ServerError, clock};

/// Enrols this agent if the configuration requests it and the data directory has no identity.
/// Returns the new identity, which the caller must apply to the configuration.
pub(crate) async fn enrol_at_first_start(
    config: &Config,
    host: &dyn Host,
) -> Result<Option<AgentCredentials>, ServerError> {
    let settings = &config.enrolment;
    let is_requested = settings.init || settings.join_token.is_some();
    if !is_requested {
        return Ok(None);
    }
    let Some(path) = config.data_dir.as_deref() else { return Ok(None) };
    let network = host.network();
    let dialer = TcpDialer::new(AgentTls::default(), config.bind_addr, network);
    if settings.is_enrolled {
        // The operator may have deleted or blanked the token after its use.
        if let Some(Ok(invitation)) = settings.join_token.as_ref().map(JoinTokenSource::read) {
            check_token_matches_identity(&invitation, path, &dialer).await?;
        }
        return Ok(None);
    }
    let _lock = DataDir::open(path)?;
    if path.join("raft").exists() {
        return Err(ServerError::Enrolment(format!(
            "{} belongs to a cluster that was set up without join tokens; use a new data directory",
            path.display()
        )));
    }
    let node = identity::resolve_node_name(config.node_name.as_ref())?;
    let node_id = identity::load_or_create_node_id(config.node_id.as_deref(), Some(path))?.text;
    // Fail before a join token is used up.
    let invitation = settings.join_token.as_ref().map(JoinTokenSource::read);
    let invitation = invitation.transpose().map_err(ServerError::Enrolment)?;
    let servers = invitation.as_ref().map_or(&[][..], |invitation| &invitation.servers);
    let ip = InitialAddress::choose(config, servers, &*host.interfaces())?.ip;
    let mut credentials = load_or_create_key(path)?;
    let grant = match invitation {
        Some(invitation) => {
            let secret = invitation.secret.clone();
            let is_server = config.server;
            let request = CertificateRequest {
                node: select_node_name(config, node, &invitation)?,
                signing_request: authority::signing_request(&credentials.key)?,
                proof: RequestProof::Join { secret, node_id, is_server },
            };
            let joined = join_cluster(config, &dialer, &invitation, &request).await;
            joined.map_err(|error| ServerError::Enrolment(error.to_string()))?
        }
        None => {
            let rpc_port = config.ports.server;
            let gossip_port = config.ports.serf_lan;
            let (Some(rpc_port @ 1..), Some(gossip_port @ 1..)) = (rpc_port, gossip_port) else {
                let reason = "`init` needs fixed values for `ports.server` and `ports.serf_lan`";
                return Err(ServerError::Enrolment(reason.to_owned()));
            };
            let address = ServerAddress { ip, rpc_port, gossip_port };
            Box::pin(check_for_earlier_cluster(config, host, &node, path)).await?;
            create_cluster(config, node, address, &mut credentials)?
        }
    };
    let Some(membership) = grant.membership else {
        return Err(ServerError::Enrolment("the server sent no membership".to_owned()));
    };
    write_keyrings(path, &membership.gossip_keys, membership.is_server)
        .map_err(ServerError::File)?;
    if let Some(founding) = &credentials.founding {
        write_management_token(path, &founding.management_token).map_err(ServerError::File)?;
    }
    forget_earlier_cluster(path).map_err(ServerError::File)?;
    credentials.membership = Some(membership);
    accept_certificate(&mut credentials, grant.certificate);
    save_credentials(path, &credentials).map_err(ServerError::File)?;
    Ok(Some(credentials))
}

/// Returns the name of the machine that the token replaces, if any, instead of the host name.
fn select_node_name(
    config: &Config,
    own: NodeName,
    invitation: &Invitation,
) -> Result<NodeName, ServerError> {
    match (&invitation.node, &config.node_name) {
        (Some(replaced), Some(configured)) if replaced != configured => {
            Err(ServerError::Enrolment(format!(
                "the join token replaces the machine `{replaced}`, but `node_name` is `{configured}`"
            )))
        }
        (Some(replaced), None) => Ok(replaced.clone()),
        _ => Ok(own),
    }
}

/// Returns the stored credentials, or stores a new key. A retry after a crash or a lost response
/// presents the same key, and therefore does not use the join token again.
pub(super) fn load_or_create_key(data_dir: &Path) -> Result<AgentCredentials, ServerError> {
    if let Some(stored) = lictor_config::read_credentials(data_dir).map_err(ServerError::File)? {
        return Ok(stored);
    }
    let credentials = AgentCredentials {
        key: authority::generate_key()?,
        certificate: None,
        renew_at: Now::default(),
        membership: None,
        founding: None,
    };
    save_credentials(data_dir, &credentials).map_err(ServerError::File)?;
    Ok(credentials)
}

/// Creates the secrets of a new cluster. The renewal task later stores them in the catalog.
fn create_cluster(
    config: &Config,
    node: NodeName,
    address: ServerAddress,
    credentials: &mut AgentCredentials,
) -> Result<CertificateGrant, ServerError> {
    let authority = authority::create_authority(clock::now())?;
    let names = settings::server_cert_names(config);
    let lifetime = config.enrolment.certificate_ttl;
    let certificate = issue_own_certificate(&authority, &credentials.key, &node, &names, lifetime)?;
    let gossip_key = GossipKey::from_bytes(&rand::random::<[u8; 32]>())
        .map_err(|error| ServerError::Enrolment(error.to_string()))?;
    credentials.founding = Some(Founding { authority, management_token: generate_secret() });
    let membership = Membership {
        node,
        is_server: true,
        datacenter: config.datacenter.clone(),
        domain: config.domain.clone(),
        gossip_keys: vec![gossip_key],
        agent_token: generate_secret(),
        servers: vec![address],
    };
    Ok(CertificateGrant { certificate, membership: Some(membership), is_from_leader: true })
}

/// Asks the token's servers until one decides, then the hosts of `retry_join`. Machines
/// often start before their servers. Every server must prove the token's CA to receive the secret.
async fn join_cluster(
    config: &Config,
    dialer: &TcpDialer,
    invitation: &Invitation,
    request: &CertificateRequest,
) -> Result<CertificateGrant, CertificateError> {
    let mut reported = Vec::new();
    let mut discovery = SeedDiscovery::new(&config.join);
    let trust = ServerTrust::CaHash(invitation.ca_hash);
    let ask = |server| request_certificate(server, dialer, trust, request);
    loop {
        let mut reasons = Vec::new();
        if let Some(decided) = ask_servers(&invitation.servers, ask, &mut reasons).await {
            return decided;
        }
        if reasons.is_empty() {
            return Err(CertificateError::OtherCluster);
        }
        let mut seeds = config.join.retry_join.clone();
        seeds.extend(discovery.discover(DISCOVERY_INTERVAL).await);
        reasons.extend(discovery.errors());
        let fallbacks =
            resolve_fallback_servers(&dialer.network, &seeds, &invitation.servers).await;
        if let Some(decided) = ask_servers(&fallbacks, ask, &mut reasons).await {
            return decided;
        }
        if reasons != reported {
            // The log starts only after the enrolment has completed the configuration.
            let _ =
                writeln!(io::stderr(), "==> cannot enrol yet; retrying: {}", reasons.join("; "));
            reported = reasons;
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

/// Returns the first decision of a server, or else adds the `reasons` why there is none.
///
/// The next server is asked as soon as one has failed or is slow, so that the timeouts of dead addresses
/// do not add up. A repeated request changes nothing.
async fn ask_servers<F: Future<Output = Result<CertificateGrant, CertificateError>>>(
    servers: &[SocketAddr],
    ask: impl Fn(SocketAddr) -> F,
    reasons: &mut Vec<String>,
) -> Option<Result<CertificateGrant, CertificateError>> {
    let mut waiting = servers.iter().copied();
    let mut running = FuturesUnordered::new();
    loop {
        running.extend(waiting.next().map(&ask));
        match tokio::time::timeout(NEXT_SERVER_DELAY, running.next()).await {
            Ok(None) => break,
            Ok(Some(Err(CertificateError::Unavailable(reason)))) => reasons.push(reason),
            // Another cluster may have taken over just one of the addresses.
            Ok(Some(Err(CertificateError::OtherCluster))) | Err(_) => {}
            Ok(decided) => return decided,
        }
    }
    // The caller prints the reasons only if they have changed.
    reasons.sort();
    None
}

/// Returns the RPC addresses of `seeds` that are not among the token's `servers`. A seed's port is
/// for gossip, so the RPC port comes from the token. A name that does not resolve is skipped.
async fn resolve_fallback_servers(
    network: &Network,
    seeds: &[SeedAddress],
    servers: &[SocketAddr],
) -> Vec<SocketAddr> {
    let Some(port) = servers.first().map(SocketAddr::port) else { return Vec::new() };
    let mut addresses = Vec::new();
    for seed in seeds {
        addresses.extend(network.resolve(&seed.host, port).await.into_iter().flatten());
    }
    addresses.retain(|address| !servers.contains(address));
    addresses.sort_unstable();
    addresses.dedup();
    addresses
}

const NEXT_SERVER_DELAY: Duration = Duration::from_secs(2);

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Minimum time between two queries of a `retry_join` provider.
const DISCOVERY_INTERVAL: Duration = Duration::from_secs(10);

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn fallback_servers_use_the_rpc_port_of_the_token() {
        let seeds = ["127.0.0.2:8301", "127.0.0.1", "127.0.0.2"];
        let seeds = seeds.map(|text| SeedAddress::parse(text).unwrap());
        let found = resolve_fallback_servers(
            &Network::System,
            &seeds,
            &["127.0.0.1:9300".parse().unwrap()],
        )
        .await;
        assert_eq!(found, ["127.0.0.2:9300".parse::<SocketAddr>().unwrap()]);
    }
}
