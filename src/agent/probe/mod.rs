//! Runs health check probes. This is the only module of the crate that opens sockets.
//!
//! Every probe finishes within its timeout and buffers a bounded amount of data. Dropping its
//! future closes its connections and kills its processes. Two operations cannot be cancelled, so
//! their number is limited instead: system DNS lookups (`resolver`) and programs in containers
//! (`docker`).

mod http;

mod http_request;

mod http_stream;

mod tcp;

mod udp;

mod http2;

mod grpc;

mod script;

mod docker;

pub(crate) mod engine;

mod systemd;

mod resolver;

mod url;

mod connect;

mod output;

pub(crate) mod external;
pub(crate) mod handler;

use std::pin::Pin;
use std::sync::Arc;

use lictor_base::model::definition::{CheckDefinition, Probe, ProbeTls};
use lictor_base::model::health::HealthStatus;
use lictor_base::model::name::CheckId;
use lictor_base::network::Network;

use self::connect::ProbeConnector;
use self::docker::{DockerClient, DockerExec};
use self::http::RedirectPolicy;
use self::http2::Http2Target;
pub(crate) use self::output::truncate_output;
use self::resolver::ProbeResolver;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct ProbeResult {
    pub(crate) status: HealthStatus,
    pub(crate) output: String,
}

impl ProbeResult {
    pub(crate) fn critical(output: impl Into<String>) -> Self {
        Self { status: HealthStatus::Critical, output: output.into() }
    }
}

pub(crate) type ProbeFuture = Pin<Box<dyn Future<Output = Option<ProbeResult>> + Send>>;

/// Runs probes. Tests substitute an implementation that does not use the network.
pub(crate) trait Prober: Send + Sync + 'static {
    /// Runs a probe once, keeping at most `output_bytes_max` bytes of the target's output. Resolves
    /// to `None` if a host name lookup could not start, or if the check is not periodic.
    fn run(&self, definition: Arc<CheckDefinition>, output_bytes_max: usize) -> ProbeFuture;
}

/// The production `Prober`, which opens real connections and spawns real processes.
#[derive(Clone, Debug)]
pub(crate) struct NetworkProber {
    shared: Arc<ProbeClients>,
}

/// Clients and settings shared by all probes.
#[derive(Debug)]
struct ProbeClients {
    connector: ProbeConnector,
    /// For the HTTP checks of containers, whose labels must not make use of the agent's certificate.
    anonymous_connector: ProbeConnector,
    docker: DockerClient,
    /// Name or path of the `systemctl` program, used by OS service checks.
    systemctl: String,
}

impl NetworkProber {
    /// Creates a prober. If `docker_host` is empty, Docker checks use the default socket.
    pub(crate) fn new(
        docker_host: &str,
        agent_tls: lictor_base::tls::AgentTls,
        network: Network,
    ) -> Self {
        Self::with_connector(
            docker_host,
            "systemctl",
            ProbeConnector { resolver: ProbeResolver::default(), agent_tls, network },
        )
    }

    fn with_connector(docker_host: &str, systemctl: &str, connector: ProbeConnector) -> Self {
        let shared = ProbeClients {
            docker: DockerClient::new(docker_host, connector.resolver.clone()),
            systemctl: systemctl.to_owned(),
            anonymous_connector: ProbeConnector {
                resolver: connector.resolver.clone(),
                agent_tls: lictor_base::tls::AgentTls::default(),
                network: connector.network.clone(),
            },
            connector,
        };
        Self { shared: Arc::new(shared) }
    }
}

impl Prober for NetworkProber {
    fn run(&self, definition: Arc<CheckDefinition>, output_bytes_max: usize) -> ProbeFuture {
        let shared = Arc::clone(&self.shared);
        Box::pin(
            async move { shared.run(&definition.id, &definition.probe, output_bytes_max).await },
        )
    }
}

impl ProbeClients {
    async fn run(
        &self,
        id: &CheckId,
        probe: &Probe,
        output_bytes_max: usize,
    ) -> Option<ProbeResult> {
        resolver::run_unless_postponed(Box::pin(self.dispatch(id, probe, output_bytes_max))).await
    }

    async fn dispatch(
        &self,
        id: &CheckId,
        probe: &Probe,
        output_bytes_max: usize,
    ) -> Option<ProbeResult> {
        let time_limit = probe.timing()?.timeout;
        let connector = &self.connector;
        let result = match probe {
            Probe::Http {
                url,
                method,
                header,
                body,
                tls_skip_verify,
                tls_server_name,
                disable_redirects,
                stays_at_origin,
                timing: _,
            } => {
                let request = http::HttpProbe {
                    url,
                    method,
                    header,
                    body,
                    tls: ProbeTls {
                        skip_verify: *tls_skip_verify,
                        server_name: tls_server_name.clone(),
                    },
                    redirects: match (disable_redirects, stays_at_origin) {
                        (true, _) => RedirectPolicy::Never,
                        (false, true) => RedirectPolicy::SameOrigin,
                        (false, false) if connector.resolver.guard.is_some() => {
                            RedirectPolicy::AnywhereWithoutCredentials
                        }
                        (false, false) => RedirectPolicy::Anywhere,
                    },
                    timeout: time_limit,
                    output_bytes_max,
                };
                let connector =
                    if *stays_at_origin { &self.anonymous_connector } else { connector };
                http::run(&request, connector).await
            }
            Probe::Tcp { address, tls, .. } => {
                tcp::run(address, tls.as_ref(), time_limit, connector).await
            }
            Probe::Udp { address, .. } => udp::run(address, time_limit, &connector.resolver).await,
            Probe::Grpc { address, service, tls, .. } => {
                let target = Http2Target { address, tls: tls.as_ref(), connector };
                grpc::run(&target, service, time_limit, output_bytes_max).await
            }
            Probe::H2Ping { address, tls, .. } => {
                let target = Http2Target { address, tls: tls.as_ref(), connector };
                http2::ping(&target, time_limit).await
            }
            Probe::Script { args, .. } => script::run(args, time_limit, output_bytes_max).await,
            Probe::Docker { container, args, .. } => {
                let check = id.clone();
                let container = container.clone();
                let exec = DockerExec { check, container, args: args.clone() };
                self.docker.run(exec, time_limit, output_bytes_max).await
            }
            Probe::OsService { name, .. } => systemd::run(&self.systemctl, name, time_limit).await,
            Probe::Ttl { .. } | Probe::Alias { .. } | Probe::Maintenance | Probe::Container => {
                return None;
            }
        };
        Some(result)
    }
}

#[cfg(test)]
mod tests;
