//! Serializes `Config` to JSON with Consul's field names.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};
use std::path::PathBuf;
use std::time::Duration;

use lictor_base::model::config::containers::{ContainerAddress, ContainerConfig};
use lictor_base::model::config::dns::TruncationPolicy;
use lictor_base::model::config::request_rates::RequestRate;
use lictor_base::model::config::tls::{Issuance, TlsConfig};
use lictor_base::model::name::NodeName;
use lictor_base::model::time::GoDuration;
use lictor_state::acl::DefaultPolicy;
use serde_json::{Map, Value, json};

use crate::config::Config;
use crate::network::http::HttpAddress;

impl Config {
    /// Returns the effective configuration as the `DebugConfig` of `/v1/agent/self`. Service and
    /// check definitions are only counted, because they may contain tokens.
    #[must_use]
    pub fn debug_json(&self) -> Value {
        let parts = [
            self.settings.to_json(),
            self.cluster_json(),
            self.gossip_settings_json(),
            self.tls_json(),
            self.dns_json(),
            self.general_settings_json(),
        ];
        let mut all = Map::new();
        for part in parts {
            if let Value::Object(part) = part {
                all.extend(part);
            }
        }
        if let Some(ContainerConfig { host, address, network, tags, label_tags, token: _ }) =
            &self.containers
        {
            let is_internal = *address == ContainerAddress::Internal;
            let containers = json!({
                "Host": host,
                "Address": if is_internal { "internal" } else { "published" },
                "Network": network,
                "Tags": tags,
                "LabelTags": label_tags,
            });
            all.insert("Containers".to_owned(), containers);
        }
        if let Some(locality) = &self.locality {
            let locality = json!({ "Region": locality.region, "Zone": locality.zone });
            all.insert("Locality".to_owned(), locality);
        }
        let warnings = self.unprotected_listener_warnings();
        if !warnings.is_empty() {
            all.insert("Warnings".to_owned(), json!(warnings));
        }
        all.sort_keys();
        Value::Object(all)
    }

    /// Returns the node's identity, addresses and cluster settings.
    fn cluster_json(&self) -> Value {
        let heartbeat_timeout = Duration::from_millis(500) * self.raft_multiplier;
        json!({
            "AdvertiseAddrLAN": self.advertise_addr,
            "AdvertiseAddrWAN": self.advertise_addr_wan,
            "ConnectEnabled": false,
            "AutopilotCleanupDeadServers": self.autopilot.cleanup_dead_servers,
            "AutopilotDisableUpgradeMigration": self.autopilot.disable_upgrade_migration,
            "AutopilotLastContactThreshold": format_duration(self.autopilot.last_contact_threshold),
            "AutopilotMaxTrailingLogs": self.autopilot.max_trailing_logs,
            "AutopilotMinQuorum": self.autopilot.min_quorum,
            "AutopilotRedundancyZoneTag": self.autopilot.redundancy_zone_tag,
            "AutopilotServerStabilizationTime": format_duration(self.autopilot.server_stabilization_time),
            "AutopilotUpgradeVersionTag": self.autopilot.upgrade_version_tag,
            "BindAddr": self.bind_addr,
            "Bootstrap": self.bootstrap,
            "BootstrapExpect": self.bootstrap_expect,
            "ClientAddrs": self.client_addrs,
            "ConsulRaftElectionTimeout": format_duration(heartbeat_timeout),
            "ConsulRaftHeartbeatTimeout": format_duration(heartbeat_timeout),
            "DataDir": format_path(self.data_dir.as_ref()),
            "Datacenter": self.datacenter.as_str(),
            "DevMode": self.dev,
            "GRPCPort": port_or_minus_one(self.ports.grpc),
            "HTTPAddrs": self.http_listen_urls(),
            "HTTPPort": port_or_minus_one(self.ports.http),
            "HTTPSPort": port_or_minus_one(self.ports.https),
            "NodeID": self.node_id,
            "NodeMeta": self.node_meta,
            "NodeName": self.node_name.as_ref().map(NodeName::as_str),
            "NonVotingServer": self.read_replica,
            "SerfPortLAN": port_or_minus_one(self.ports.serf_lan),
            "SerfPortWAN": port_or_minus_one(self.ports.serf_wan),
            "ServerMode": self.server,
            "ServerPort": port_or_minus_one(self.ports.server),
            "TaggedAddresses": self.tagged_addresses,
        })
    }

    /// Returns the join and gossip settings.
    fn gossip_settings_json(&self) -> Value {
        json!({
            "EncryptVerifyIncoming": self.encryption.as_ref().is_none_or(|encryption| encryption.verifies_incoming),
            "EncryptVerifyOutgoing": self.encryption.as_ref().is_none_or(|encryption| encryption.encrypts_outgoing),
            "ReconnectTimeoutLAN": format_duration(self.join.reconnect_timeout),
            "ReconnectTimeoutWAN": format_duration(self.join_wan.reconnect_timeout),
            "RejoinAfterLeave": self.join.rejoin_after_leave,
            "RetryJoinIntervalLAN": format_duration(self.join.retry_interval),
            "RetryJoinIntervalWAN": format_duration(self.join_wan.retry_interval),
            "RetryJoinLAN": self.join.retry_join_entries(),
            "RetryJoinMaxAttemptsLAN": self.join.retry_max,
            "RetryJoinMaxAttemptsWAN": self.join_wan.retry_max,
            "RetryJoinWAN": self.join_wan.retry_join_entries(),
            "SerfAllowedCIDRsLAN": self.join.allowed_cidrs,
            "SerfAllowedCIDRsWAN": self.join_wan.allowed_cidrs,
            "SerfBindAddrWAN": self.bind_addr_wan,
            "StartJoinAddrsLAN": to_strings(&self.join.start_join),
            "StartJoinAddrsWAN": to_strings(&self.join_wan.start_join),
        })
    }

    fn tls_json(&self) -> Value {
        let TlsConfig { rpc, https, verify_outgoing, verify_server_hostname, .. } = &self.tls;
        let ports = self.ports.https.into_iter();
        let at = |port| move |ip: &IpAddr| format!("tcp://{}", SocketAddr::new(*ip, port));
        let addresses = ports.flat_map(|port| self.https_addrs().iter().map(at(port)));
        let (dns_san, ip_san) = match &self.tls.issuance {
            Issuance::AutoEncryptClient { dns_san, ip_san } => (dns_san.clone(), ip_san.clone()),
            Issuance::Files | Issuance::AutoEncryptServer | Issuance::Enrolled => {
                (Vec::new(), Vec::new())
            }
        };
        json!({
            "AutoEncryptAllowTLS": self.tls.issuance == Issuance::AutoEncryptServer,
            "AutoEncryptDNSSAN": dns_san,
            "AutoEncryptIPSAN": ip_san,
            "AutoEncryptTLS": matches!(self.tls.issuance, Issuance::AutoEncryptClient { .. }),
            "CertificateTTL": format_duration(self.enrolment.certificate_ttl),
            "Enrolled": self.enrolment.is_enrolled,
            "CAFile": format_path(rpc.ca_file.as_ref()),
            "CAPath": format_path(rpc.ca_path.as_ref()),
            "CertFile": format_path(rpc.cert_file.as_ref()),
            "EnableAgentTLSForChecks": self.tls.checks_use_agent_tls,
            "HTTPSAddrs": addresses.collect::<Vec<_>>(),
            "TLSCipherSuites": rpc.cipher_suites,
            "TLSMinVersion": if rpc.needs_tls13 { "tls13" } else { "tls12" },
            "VerifyIncoming": rpc.verify_incoming && https.verify_incoming,
            "VerifyIncomingHTTPS": https.verify_incoming,
            "VerifyIncomingRPC": rpc.verify_incoming,
            "VerifyOutgoing": verify_outgoing,
            "VerifyServerHostname": verify_server_hostname,
        })
    }

    fn dns_json(&self) -> Value {
        json!({
            "DNSAddrs": self.dns_listen_urls(),
            "DNSAltDomain": self.alt_domain.as_deref().map_or_default(|d| format!("{d}.")),
            "DNSAnswers": self.dns.answers.iter().collect::<BTreeMap<_, _>>(),
            "DNSAllowClients": self.dns_access.allowed,
            "DNSDenyClients": self.dns_access.denied,
            "DNSBrowsingMeta": self.dns.browsing_meta,
            "DNSEnableBrowsing": self.dns.enable_browsing,
            "DNSEnableIdentity": self.dns.enable_identity,
            "DNSMaxUDPSize": self.dns.max_udp_size,
            "DNSForwardZones": self.forwarded_zones_json(),
            "DNSMaxStale": format!("{}s", self.dns.stale_age_max.as_secs()),
            "DNSARecordLimit": self.dns.a_record_limit,
            "DNSDisableCompression": self.dns.disable_compression,
            "DNSDomain": format!("{}.", self.domain),
            "DNSEnableTruncate": self.dns.truncation == TruncationPolicy::Always,
            "DNSNodeMetaTXT": self.dns.additional_node_meta_txt,
            "DNSNodeTTL": format!("{}s", self.dns.node_ttl.0),
            "DNSOnlyPassing": self.dns.only_passing,
            "DNSOverHTTPS": self.tls.https_has_dns,
            "DNSPort": port_or_minus_one(self.ports.dns),
            "DNSQUICPort": port_or_minus_one(self.ports.dns_quic),
            "DNSTLSPort": port_or_minus_one(self.ports.dns_tls),
            "DNSRecursorStrategy": self.forward.strategy.as_str(),
            "DNSRecursorTimeout": format_duration(self.forward.timeout),
            "DNSRecursors": to_strings(&self.forward.recursors),
            "DNSSOA": {
                "Expire": self.dns.soa.expire, "Minttl": self.dns.soa.min_ttl,
                "Refresh": self.dns.soa.refresh, "Retry": self.dns.soa.retry,
            },
            "DNSServiceTTL": self.service_ttl_json(),
            "DNSUDPAnswerLimit": self.dns.udp_answer_limit,
        })
    }

    fn forwarded_zones_json(&self) -> Value {
        let zones = self.forward.zones.iter();
        zones.map(|(apex, servers)| (apex.clone(), to_strings(servers))).collect()
    }

    fn general_settings_json(&self) -> Value {
        json!({
            "ACLDefaultPolicy": policy_name(self.acl.default_policy),
            "ACLEnableKeyListPolicy": self.acl.enable_key_list_policy,
            "ACLEnableTokenPersistence": self.acl.persists_tokens,
            "ACLTokenTTL": format_duration(self.acl.token_ttl),
            "ACLsEnabled": self.acl.enabled,
            "CheckOutputMaxSize": self.check_output_max_size,
            "ChecksCount": self.checks.len(),
            "DefaultQueryTime": format_duration(self.default_query_time),
            "EnableUI": self.ui.is_enabled,
            "UIContentPath": self.ui.content_path,
            "UIServiceDashboard": self.ui.dashboard_url,
            "UIDir": self.ui.dir.clone().unwrap_or_default().to_string_lossy(),
            "AllowWriteHTTPFrom": self.http.allow_write_from,
            "HTTPBlockEndpoints": self.http.blocked_endpoints,
            "HTTPMaxHeaderBytes": self.http.header_bytes_max,
            "HTTPResponseHeaders": self.http.response_headers,
            "DisableHTTPUnprintableCharFilter": self.http.allows_unprintable,
            "HTTPUseCache": self.http.use_cache,
            "HTTPKVFallbackPrefixes": self.http.kv_fallback_prefixes,
            "KeyHistory": self.key_history.as_ref().map(|it| json!({
                "Retention": GoDuration(it.retention).to_string(),
                "MaxSizeMB": it.bytes_max >> 20,
                "MaxVersions": it.versions_max,
                "ExcludedPrefixes": it.excluded_prefixes,
            })),
            "HTTPMaxConnsPerClient": self.limits.http_max_conns_per_client,
            "RPCMaxConnsPerClient": self.limits.rpc_max_conns_per_client,
            "RequestLimitsMode": self.limits.rates.mode as u8,
            "RequestLimitsReadRate": self.limits.rates.read.map_or(-1.0, RequestRate::per_second),
            "RequestLimitsWriteRate": self.limits.rates.write.map_or(-1.0, RequestRate::per_second),
            "KVMaxValueSize": self.limits.kv_max_value_size,
            "TxnMaxReqLen": self.limits.txn_max_req_len,
            "LeaveOnTerm": self.leave_on_terminate,
            "Logging": {
                "EnableSyslog": self.log.enable_syslog,
                "SyslogFacility": self.log.facility.name,
                "LogFilePath": self.log.file.as_ref().map_or("", |file| &file.configured),
                "LogJSON": self.log.json,
                "LogLevel": self.log.level.as_str().to_uppercase(),
                "LogRotateBytes": self.log.rotation.bytes_max.unwrap_or(0),
                "LogRotateDuration": format_duration(self.log.rotation.age_max.unwrap_or_default()),
                "LogRotateMaxFiles": self.log.rotation.files_max.unwrap_or(0),
            },
            "MaxQueryTime": format_duration(self.max_query_time),
            "ServicesCount": self.services.len(),
            "SessionTTLMin": format_duration(self.session_ttl_min),
            "SkipLeaveOnInt": self.skip_leave_on_interrupt,
            "Telemetry": self.telemetry_json(),
            "UnixSocketGroup": format_octal_or_decimal(self.unix_sockets.group, 10),
            "UnixSocketMode": format_octal_or_decimal(self.unix_sockets.mode, 8),
            "UnixSocketUser": format_octal_or_decimal(self.unix_sockets.user, 10),
        })
    }

    fn telemetry_json(&self) -> Value {
        let names = &self.metric_names;
        let prefixes = |is_allowed: bool| -> Vec<&str> {
            let filters = names.filters.iter().filter(|(_, allowed)| *allowed == is_allowed);
            filters.map(|(prefix, _)| prefix.as_str()).collect()
        };
        json!({
            "AllowedPrefixes": prefixes(true),
            "BlockedPrefixes": prefixes(false),
            "DisableHostname": names.disable_hostname,
            "DogstatsdAddr": self.statsd.dogstatsd_address,
            "DogstatsdTags": self.statsd.dogstatsd_tags,
            "StatsdAddr": self.statsd.address,
            "FilterDefault": names.filter_default,
            "MetricsPrefix": names.prefix,
            "PrometheusRetentionTime": self.prometheus_retention_time.map(format_duration),
        })
    }

    /// Returns the HTTP listener URLs. Clients use the first one that they can connect to.
    fn http_listen_urls(&self) -> Vec<String> {
        let to_url = |address| match address {
            HttpAddress::Ip(ip) => {
                self.ports.http.map(|port| format!("tcp://{}", SocketAddr::new(ip, port)))
            }
            HttpAddress::Socket(_) => Some(address.to_string()),
        };
        self.http_addrs().into_iter().filter_map(to_url).collect()
    }

    /// Returns the DNS listener URLs, which Nomad passes to its containers.
    fn dns_listen_urls(&self) -> Vec<String> {
        let ports = self.ports.dns.into_iter();
        let sockets = ports
            .flat_map(|port| self.dns_addrs().iter().map(move |ip| SocketAddr::new(*ip, port)));
        sockets
            .flat_map(|socket| ["tcp", "udp"].map(|protocol| format!("{protocol}://{socket}")))
            .collect()
    }

    /// Returns the TTLs by service name. Prefix patterns end in `*`.
    fn service_ttl_json(&self) -> BTreeMap<&str, String> {
        self.dns.service_ttl.iter().map(|(name, ttl)| (name, format!("{}s", ttl.0))).collect()
    }
}

fn port_or_minus_one(port: Option<u16>) -> i64 {
    port.map_or(-1, i64::from)
}

/// Formats a number in octal or decimal, as in a configuration file. `None` yields an empty string.
fn format_octal_or_decimal(number: Option<u32>, base: u32) -> String {
    match (number, base) {
        (None, _) => String::new(),
        (Some(number), 8) => format!("{number:04o}"),
        (Some(number), _) => number.to_string(),
    }
}

fn to_strings<T: ToString>(all: &[T]) -> Vec<String> {
    all.iter().map(ToString::to_string).collect()
}

fn format_duration(duration: Duration) -> String {
    GoDuration(duration).to_string()
}

fn format_path(path: Option<&PathBuf>) -> String {
    path.map_or_default(|path| path.display().to_string())
}

fn policy_name(policy: DefaultPolicy) -> &'static str {
    match policy {
        DefaultPolicy::Allow => "allow",
        DefaultPolicy::Deny => "deny",
    }
}
