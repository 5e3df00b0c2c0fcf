//! Defines what an agent needs from its machine, and implements it with the operating system.
//!
//! The simulator has the other implementation. All code above this trait is the same for both.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use lictor_base::network::Network;
use lictor_base::supervise::TaskGroup;
use lictor_base::tls::AgentTls;
use lictor_cluster::raft::{self, RaftNode, RaftNodeError, RaftOptions};
use lictor_config::Config;
use lictor_state::publish::ViewPublisher;
use parking_lot::Mutex;

use crate::ServerError;
use crate::address::interfaces::{HostInterfaces, SystemInterfaces};
use crate::api_backend::RunningAgentHandle;
use crate::catalog_access::CatalogBackend;
use crate::cluster::sockets::ClusterSockets;
use crate::diagnostics::listeners::report_loopback_listeners;
use crate::enrolment::MANAGEMENT_TOKEN_FILE;
use crate::process::banner::{self, Banner};
use crate::process::memory;
use crate::process::open_files::OpenFileBudget;
use crate::sockets::{DualStackBinder, InheritedSockets, ServerSockets};
use crate::telemetry::log::{self, LogHandle};
use crate::telemetry::metrics::MetricsRecorder;

/// The sockets, the disk and the process of an agent. Startup calls the methods in this order.
pub(crate) trait Host: Sync {
    fn network(&self) -> Network;

    fn interfaces(&self) -> Arc<dyn HostInterfaces>;

    /// Binds only the RPC and gossip ports. The caller closes them before `bind_sockets`.
    fn bind_cluster_sockets(&self, config: &Config) -> Result<ClusterSockets, ServerError>;

    fn bind_sockets(&self, config: &Config, tls: &AgentTls) -> Result<ServerSockets, ServerError>;

    /// Prints the banner, and sets up what exists once per process.
    fn set_up_process(
        &self,
        config: &Config,
        banner: &Banner<'_>,
    ) -> Result<ProcessResources, ServerError>;

    /// Opens a server's data directory and starts Raft.
    fn start_raft(
        &self,
        options: RaftOptions,
        publisher: ViewPublisher,
    ) -> BoxFuture<'_, Result<RaftNode, RaftNodeError>>;

    /// Is called once all components run. The host may add `tasks` that run until `stop` is
    /// cancelled.
    fn attach(
        &self,
        handle: &Arc<RunningAgentHandle>,
        backend: &CatalogBackend,
        tasks: &mut TaskGroup<'_>,
    );

    fn report_ready(&self, config: &Config, banner: &Banner<'_>);
}

/// The resources that exist once per process.
pub(crate) struct ProcessResources {
    pub(crate) log: LogHandle,
    pub(crate) metrics: MetricsRecorder,
    pub(crate) files: OpenFileBudget,
}

/// The machine and the process that this program runs in.
#[derive(Default)]
pub(crate) struct SystemHost {
    inherited: Mutex<InheritedSockets>,
}

impl SystemHost {
    /// Takes over the sockets that the service manager has passed to this process.
    pub(crate) fn from_env() -> Self {
        Self { inherited: Mutex::new(InheritedSockets::from_env()) }
    }
}

impl Host for SystemHost {
    fn network(&self) -> Network {
        Network::System
    }

    fn interfaces(&self) -> Arc<dyn HostInterfaces> {
        Arc::new(SystemInterfaces)
    }

    fn bind_cluster_sockets(&self, config: &Config) -> Result<ClusterSockets, ServerError> {
        ClusterSockets::bind(config, &mut DualStackBinder::new(config.settings.dual_stack))
    }

    fn bind_sockets(&self, config: &Config, tls: &AgentTls) -> Result<ServerSockets, ServerError> {
        ServerSockets::bind(config, tls, std::mem::take(&mut *self.inherited.lock()))
    }

    fn set_up_process(
        &self,
        config: &Config,
        banner: &Banner<'_>,
    ) -> Result<ProcessResources, ServerError> {
        banner::print_banner(banner);
        Ok(ProcessResources {
            log: log::start(&config.log).map_err(ServerError::File)?,
            metrics: MetricsRecorder::install(config.metric_names.clone()),
            files: OpenFileBudget::raise_and_divide_open_file_limit(),
        })
    }

    fn start_raft(
        &self,
        options: RaftOptions,
        publisher: ViewPublisher,
    ) -> BoxFuture<'_, Result<RaftNode, RaftNodeError>> {
        raft::start(options, publisher)
    }

    fn attach(
        &self,
        handle: &Arc<RunningAgentHandle>,
        _: &CatalogBackend,
        tasks: &mut TaskGroup<'_>,
    ) {
        let metrics = handle.metrics.clone();
        tasks.spawn("dump of metrics", || metrics.dump_on_signal());
        let handle = Arc::clone(handle);
        tasks.spawn("listeners", || report_loopback_listeners(handle));
        tasks.spawn("memory", memory::release_memory_periodically);
    }

    fn report_ready(&self, config: &Config, banner: &Banner<'_>) {
        banner::print_ready_line(banner.http, banner.dns, &config.ui);
        // An enrolled agent has this token only until it has created the cluster.
        if config.enrolment.is_enrolled
            && config.acl.tokens.initial_management.is_some()
            && let Some(dir) = &config.data_dir
        {
            banner::print_first_steps(&dir.join(MANAGEMENT_TOKEN_FILE), banner.http);
        }
    }
}
