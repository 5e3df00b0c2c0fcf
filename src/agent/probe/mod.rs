//! Probe → what it found: the only place of this room with sockets.
//!
//! Every probe ends by its timeout at the latest, holds a bounded amount of what it reads, and when its
//! future is dropped leaves nothing behind: no connection, no process. Two things nobody can end, and both
//! are bounded: a look-up of the system (`names`), and a program in a container (`docker`).

mod http;

mod http_request;

mod tcp;

mod udp;

mod http2;

mod grpc;

mod script;

mod docker;

mod systemd;

mod resolver;

mod url;

mod connect;

mod output;

pub(crate) mod handler;

use std::pin::Pin;
use std::sync::Arc;

use lictor_base::model::definition::{CheckDefinition, Probe, ProbeTls};
use lictor_base::model::health::HealthStatus;

use self::connect::ProbeConnector;
use self::docker::{DockerClient, DockerExec};
use self::http2::Http2Target;
pub(crate) use self::output::truncate_output;
use self::resolver::ProbeResolver;

/// The result of one run of a probe.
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

/// A run in progress.
pub(crate) type ProbeFuture = Pin<Box<dyn Future<Output = Option<ProbeResult>> + Send>>;

/// Whoever can run probes; tests bring one that needs no network.
pub(crate) trait Prober: Send + Sync + 'static {
    /// Runs a probe once; `None` for those that do not run by the clock. At most `output_bytes_max` bytes
    /// of what the target says are kept.
    fn run(&self, definition: Arc<CheckDefinition>, output_bytes_max: usize) -> ProbeFuture;
}

/// Runs probes on this machine and its network.
#[derive(Clone, Debug)]
pub(crate) struct NetworkProber {
    /// What all probes share.
    shared: Arc<ProbeClients>,
}

/// What all probes share.
#[derive(Debug)]
struct ProbeClients {
    connector: ProbeConnector,
    /// For those in containers.
    docker: DockerClient,
    /// The program that knows about OS services.
    systemctl: String,
}

impl NetworkProber {
    /// The network of this machine, and the Docker at `docker_host`; at its usual place where that is empty.
    pub(crate) fn new(docker_host: &str, agent_tls: lictor_base::tls::AgentTls) -> Self {
        Self::with_connector(
            docker_host,
            "systemctl",
            ProbeConnector { resolver: ProbeResolver::default(), agent_tls },
        )
    }

    fn with_connector(docker_host: &str, systemctl: &str, connector: ProbeConnector) -> Self {
        let shared = ProbeClients {
            docker: DockerClient::new(docker_host, connector.resolver.clone()),
            systemctl: systemctl.to_owned(),
            connector,
        };
        Self { shared: Arc::new(shared) }
    }
}

impl Prober for NetworkProber {
    fn run(&self, definition: Arc<CheckDefinition>, output_bytes_max: usize) -> ProbeFuture {
        let shared = Arc::clone(&self.shared);
        Box::pin(async move { shared.run(&definition, output_bytes_max).await })
    }
}

impl ProbeClients {
    async fn run(
        &self,
        definition: &CheckDefinition,
        output_bytes_max: usize,
    ) -> Option<ProbeResult> {
        let probe = &definition.probe;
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
                    follows_redirects: !disable_redirects,
                    timeout: time_limit,
                    output_bytes_max,
                };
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
                let (check, container) = (definition.id.clone(), container.clone());
                let exec = DockerExec { check, container, args: args.clone() };
                self.docker.run(exec, time_limit, output_bytes_max).await
            }
            Probe::OsService { name, .. } => systemd::run(&self.systemctl, name, time_limit).await,
            Probe::Ttl { .. } | Probe::Alias { .. } | Probe::Maintenance => return None,
        };
        Some(result)
    }
}

#[cfg(test)]
mod tests;
