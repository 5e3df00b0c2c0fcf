//! Runs the probe of an external check, whose definition any catalog writer may have chosen.

use std::sync::{Arc, OnceLock};

use futures_util::future::BoxFuture;
use lictor_base::model::check::ExternalCheckDefinition;
use lictor_base::model::external::ProbeNetworks;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::CHECK_OUTPUT_BYTES_MAX;
use lictor_base::model::marker::NOT_CHECKED_PREFIX;
use lictor_base::model::name::CheckId;
use lictor_base::network::Network;
use lictor_base::tls::AgentTls;
use serde::{Deserialize, Serialize};

use crate::probe::NetworkProber;
use crate::probe::connect::ProbeConnector;
use crate::probe::resolver::{ProbeResolver, TargetGuard};

/// A prober that connects only to allowed networks, runs no programs and has no certificate.
pub struct ExternalProber(ProbeConnector);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExternalResult {
    /// `None` if the target is outside the allowed networks, which is no evidence of a failure.
    pub status: Option<HealthStatus>,
    pub output: String,
}

impl ExternalProber {
    #[must_use]
    pub fn new(network: Network) -> Self {
        Self(ProbeConnector {
            resolver: ProbeResolver::default(),
            agent_tls: AgentTls::default(),
            network,
        })
    }

    /// Makes the next check read the system's root certificates again.
    pub fn reload_roots(&self) {
        self.0.agent_tls.reload_from(&AgentTls::default());
    }

    /// Returns `None` unless the definition has an HTTP, TCP or gRPC target, or if a host name lookup
    /// could not start. The future is boxed, so that the probes are compiled only in this crate.
    pub fn run<'a>(
        &'a self,
        id: &'a CheckId,
        definition: &'a ExternalCheckDefinition,
        networks: ProbeNetworks,
    ) -> BoxFuture<'a, Option<ExternalResult>> {
        Box::pin(async move {
            let guard = Arc::new(TargetGuard { networks, refused: OnceLock::new() });
            let mut connector = self.0.clone();
            connector.resolver.guard = Some(Arc::clone(&guard));
            let prober = NetworkProber::with_connector("", "", connector);
            let result =
                prober.shared.run(id, &definition.to_probe()?, CHECK_OUTPUT_BYTES_MAX).await?;
            Some(match guard.refused.get() {
                None => ExternalResult { status: Some(result.status), output: result.output },
                Some(target) => ExternalResult {
                    status: None,
                    output: format!(
                        "{NOT_CHECKED_PREFIX}{target} is outside `external_checks.allowed_networks`"
                    ),
                },
            })
        })
    }
}
