//! Derives each component's options from the configuration and the agent's identity.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::http::{HeaderName, HeaderValue};
use lictor_agent::{AgentOptions, CheckConcurrency, ContainerFeed, FileDefinitions, ScriptPolicy};
use lictor_api::request::rate::RequestLimiter;
use lictor_api::{ApiOptions, HttpRules};
use lictor_base::model::address::Address;
use lictor_base::model::cluster::member::{Member, MemberStatus, MemberTags};
use lictor_base::model::name::NodeName;
use lictor_base::model::node::{SEGMENT_META_KEY, VERSION_META_KEY};
use lictor_base::model::report::agent_problem::ProblemReport;
use lictor_base::model::version::{BUILD_REVISION, CONSUL_VERSION};
use lictor_base::tls::ServerCertNames;
use lictor_cluster::raft::{DataDir, RaftOptions};
use lictor_config::Config;
use lictor_state::acl::TokenResolver;
use lictor_state::acl::stored::SecretHash;
use lictor_state::catalog::command::NodeAttributes;

use crate::catalog_access::CatalogAccess;
use crate::clock;
use crate::cluster::RpcEndpoint;
use crate::cluster::sockets::ClusterSockets;
use crate::http::host_names::list_trusted_hosts;
use crate::tokens::{AclSettings, AgentTokenStore};

/// The name, ID and addresses of this agent.
#[derive(Clone)]
pub(crate) struct AgentIdentity {
    pub(crate) node: NodeName,
    /// The node's UUID.
    pub(crate) id: String,
    /// Whether the UUID was generated during this startup.
    pub(crate) is_id_new: bool,
    pub(crate) advertised: IpAddr,
    /// If set, the agent starts outside the pools and the catalog, because it has lost this address.
    pub(crate) lost_address: Option<IpAddr>,
    /// The addresses that the DNS server listens on.
    pub(crate) dns: Vec<SocketAddr>,
}

/// The identity that the API reports for this agent.
pub(crate) struct ServerIdentity {
    pub(crate) node: NodeName,
    /// The node's UUID.
    pub(crate) id: String,
    /// Whether the server is configured to bootstrap a cluster. `false` in dev mode, which
    /// bootstraps implicitly.
    pub(crate) is_bootstrap: bool,
}

pub(crate) fn server_identity(config: &Config, identity: &AgentIdentity) -> ServerIdentity {
    let is_bootstrap = is_bootstrap_mode(config);
    ServerIdentity { node: identity.node.clone(), id: identity.id.clone(), is_bootstrap }
}

pub(crate) fn build_raft_options(
    config: &Config,
    identity: &AgentIdentity,
    data_dir: Option<DataDir>,
    rpc: &RpcEndpoint,
    tokens: Arc<dyn TokenResolver>,
) -> RaftOptions {
    RaftOptions {
        data_dir,
        node: identity.node.clone(),
        transport: Arc::clone(&rpc.transport),
        address: rpc.local_addr,
        bootstrap: config.bootstrap || config.bootstrap_expect == 1,
        leader_timeout: config.settings.leader_hold,
        multiplier_min: config.raft_multiplier,
        clock: clock::now,
        tokens,
        key_history: config.key_history.clone(),
    }
}

pub(crate) fn build_agent_options(
    config: &Config,
    identity: &AgentIdentity,
    checks_running: CheckConcurrency,
    CatalogAccess { dialer, problems, name_claim, has_old_server, .. }: &CatalogAccess,
    seed: u64,
) -> AgentOptions {
    let scripts =
        match (config.settings.enable_script_checks, config.settings.enable_local_script_checks) {
            (true, _) => ScriptPolicy::Everywhere,
            (false, true) => ScriptPolicy::LocalFiles,
            (false, false) => ScriptPolicy::Never,
        };
    AgentOptions {
        node: identity.node.clone(),
        node_info: node_attributes(config, identity),
        awaits_address: identity.lost_address.is_some(),
        name_claim: name_claim.subscribe(),
        has_old_server: has_old_server.subscribe(),
        datacenter: config.datacenter.clone(),
        data_dir: config.data_dir.clone(),
        script_policy: scripts,
        docker_host: std::env::var("DOCKER_HOST").unwrap_or_default(),
        containers: ContainerFeed::default(),
        problems: problems.clone(),
        tls: dialer.tls.clone(),
        network: dialer.network.clone(),
        check_output_bytes_max: config.check_output_max_size,
        check_update_interval: config.settings.check_update_interval,
        flap_hold: config.settings.check_flap_hold,
        check_concurrency: checks_running,
        runs_remote_jobs: !config.settings.disable_remote_exec,
        seed,
    }
}

/// Returns the services and checks from the configuration files, with the registration token that
/// applies once `config` is in effect.
pub(crate) fn configured_services_and_checks(
    config: &Config,
    tokens: &AgentTokenStore,
) -> FileDefinitions {
    let service_token = tokens.file_services_after_reload(&config.acl.tokens);
    FileDefinitions {
        services: config.services.clone(),
        checks: config.checks.clone(),
        service_token: service_token.map_or_default(|it| it.as_str().to_owned()),
        container_token: config.containers.as_ref().map_or_default(|it| it.token.clone()),
        node_meta: config.node_meta.clone(),
        discard_check_output: config.settings.discard_check_output,
    }
}

/// Returns the node attributes that this agent registers, without the reloadable `node_meta`.
pub(crate) fn node_attributes(config: &Config, identity: &AgentIdentity) -> NodeAttributes {
    let mut tagged_addresses = BTreeMap::new();
    let networks =
        [("lan", identity.advertised), ("wan", advertised_wan_address(config, identity))];
    for (network, address) in networks {
        let family = if address.is_ipv4() { "ipv4" } else { "ipv6" };
        tagged_addresses.insert(network.to_owned(), address.to_string());
        tagged_addresses.insert(format!("{network}_{family}"), address.to_string());
    }
    tagged_addresses.extend(config.tagged_addresses.clone());
    // Consul agents always set these node meta keys, and API clients expect them.
    let meta = [(SEGMENT_META_KEY, ""), (VERSION_META_KEY, CONSUL_VERSION)];
    let meta = meta.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    NodeAttributes {
        id: identity.id.clone(),
        address: Address::Ip(identity.advertised),
        tagged_addresses,
        meta,
        locality: config.locality.clone(),
    }
}

/// Returns whether the configuration explicitly lets this server bootstrap a cluster alone. Returns
/// `false` in dev mode, even though a dev server also bootstraps alone.
pub(crate) fn is_bootstrap_mode(config: &Config) -> bool {
    !config.dev && (config.bootstrap || config.bootstrap_expect == 1)
}

/// Returns the address that is advertised to other datacenters.
pub(crate) fn advertised_wan_address(config: &Config, identity: &AgentIdentity) -> IpAddr {
    config.advertise_addr_wan.unwrap_or(identity.advertised)
}

/// Builds the entry that describes this agent in the LAN gossip pool, with the tags that Consul's
/// tools read. Only a server has a `raft_id`.
pub(crate) fn build_lan_member(
    config: &Config,
    identity: &AgentIdentity,
    sockets: &ClusterSockets,
    acls: AclSettings,
    raft_id: Option<u64>,
) -> Member {
    let tags = [
        ("role", if config.server { "consul" } else { "node" }.to_owned()),
        ("dc", config.datacenter.to_string()),
        ("id", identity.id.clone()),
        ("build", format!("{CONSUL_VERSION}:{BUILD_REVISION}")),
        (MemberTags::FILE_MARKS, "1".to_owned()),
        (MemberTags::PROBLEMS, ProblemReport::EMPTY_TAG.to_owned()),
        ("segment", String::new()),
        ("vsn", "2".to_owned()),
        ("vsn_min", "2".to_owned()),
        ("vsn_max", "3".to_owned()),
    ];
    let server_acls = if config.server { acls.server_tags() } else { Vec::new() };
    let acl_tags = acls.tags().into_iter().chain(server_acls);
    let tags = tags.into_iter().chain(acl_tags.filter_map(|(key, value)| Some((key, value?))));
    let tags =
        tags.chain(identity.lost_address.map(|ip| (MemberTags::ADDRESS_LOST, ip.to_string())));
    let tags = tags.chain(raft_id.into_iter().flat_map(|id| {
        let text = |port: Option<u16>| port.unwrap_or(0).to_string();
        let expects = 1 < config.bootstrap_expect;
        let server_tags = [
            Some(("port", text(sockets.rpc_port().or(config.ports.server)))),
            Some(("wan_join_port", text(sockets.wan_port()))),
            Some(("raft_vsn", "3".to_owned())),
            Some((MemberTags::RAFT_ID, id.to_string())),
            is_bootstrap_mode(config).then(|| ("bootstrap", "1".to_owned())),
            expects.then(|| ("expect", config.bootstrap_expect.to_string())),
            config.read_replica.then(|| ("nonvoter", "1".to_owned())),
        ];
        server_tags.into_iter().flatten()
    }));
    Member {
        name: identity.node.clone(),
        address: identity.advertised,
        port: sockets.lan_port().or(config.ports.serf_lan).unwrap_or(0),
        tags: Arc::new(tags.collect()),
        status: MemberStatus::Alive,
    }
}

/// Builds the entry that describes this server in the WAN gossip pool. Returns `None` for a client
/// agent.
pub(crate) fn build_wan_member(
    config: &Config,
    identity: &AgentIdentity,
    sockets: &ClusterSockets,
    member: &Member,
) -> Option<Member> {
    let port = sockets.wan_port().unwrap_or(0);
    let mut server = member.to_wan_member()?;
    let address = advertised_wan_address(config, identity);
    if address != identity.advertised {
        Arc::make_mut(&mut server.tags).set(MemberTags::ADDRESS_LOST, None);
    }
    Some(Member { address, port, ..server })
}

/// Returns the names that server certificates must contain.
pub(crate) fn server_cert_names(config: &Config) -> ServerCertNames {
    ServerCertNames { datacenter: config.datacenter.clone(), domain: config.domain.clone() }
}

pub(crate) fn build_api_options(config: &Config, identity: &AgentIdentity) -> ApiOptions {
    let acl = &config.acl;
    let initial_management =
        if config.server { acl.tokens.initial_management.as_ref() } else { None };
    ApiOptions {
        node: identity.node.clone(),
        node_id: identity.id.clone(),
        locality: config.locality.clone(),
        datacenter: config.datacenter.clone(),
        is_server: config.server,
        pretty: config.dev,
        translate_wan_addrs: config.settings.translate_wan_addrs,
        kv_value_bytes_max: config.limits.kv_max_value_size,
        // Raise the transaction size limit to `kv_max_value_size` if it is lower, so that any
        // allowed KV value can be written in a transaction.
        txn_bytes_max: config.limits.txn_max_req_len.max(config.limits.kv_max_value_size),
        leader_hold: config.settings.leader_hold,
        wait_default: config.default_query_time,
        wait_max: config.max_query_time,
        session_ttl_min: config.session_ttl_min,
        primary_datacenter: config.remote_primary_datacenter().cloned(),
        certificate_ttl: config.enrolment.certificate_ttl,
        is_enrolled: config.enrolment.is_enrolled,
        discovery_stale_max: Some(config.settings.discovery_max_stale).filter(|age| !age.is_zero()),
        coordinates_enabled: !config.settings.disable_coordinates,
        domain: config.domain.clone(),
        ui: config.ui.clone(),
        logs_missing_rules: config.settings.log_missing_rules,
        acl_down_policy: acl.down_policy,
        initial_management: initial_management.map(|it| SecretHash::from_secret(it.as_str())),
        prometheus_enabled: config.prometheus_retention_time != Some(Duration::ZERO),
    }
}

pub(crate) fn build_http_rules(config: &Config) -> HttpRules {
    let headers = config.http.response_headers.iter().filter_map(|(name, value)| {
        // The configuration loader has already validated these headers.
        Some((name.parse::<HeaderName>().ok()?, HeaderValue::from_str(value).ok()?))
    });
    HttpRules {
        blocked_prefixes: config.http.blocked_endpoints.clone(),
        response_headers: headers.collect(),
        write_networks: config.http.allow_write_from.clone(),
        trusted_hosts: list_trusted_hosts(config),
        allows_unprintable: config.http.allows_unprintable,
        allows_cached: config.http.use_cache,
        kv_fallback_prefixes: config.http.kv_fallback_prefixes.clone(),
        dashboard_url: config.ui.dashboard_url.clone(),
        limiter: RequestLimiter::new(config.limits.rates).map(Arc::new),
    }
}
