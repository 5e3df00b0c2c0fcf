//! Runs a dev cluster for the lifetime of this process, prints its state changes, and serves
//! control requests from other terminals.

use std::ffi::OsString;
use std::fs::File;
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::net::UnixListener;
use tokio::sync::mpsc;
use tokio::task::{JoinError, JoinSet};
use tokio::time::{Instant, MissedTickBehavior};

use crate::cluster::dev::cluster_dir::{ClusterDir, RequestedSize};
use crate::cluster::dev::control::{self, ControlRequest};
use crate::cluster::dev::process::ProcessAction;
use crate::cluster::dev::secure::ClusterSecurity;
use crate::cluster::dev::servers::{AgentRole, DevCluster, ServerReport};
use crate::cluster::dev::{Flags, addresses, format, servers};
use crate::error::CliError;
use crate::output::Output;
use crate::process::signals::SignalListener;

/// Runs the cluster until a signal or a stop request arrives.
pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    validate_flags(flags)?;
    let cluster_dir = ClusterDir::new(flags.place.dir.as_deref());
    ensure_not_running(&cluster_dir)?;
    let port_lock = ClusterDir::lock_port_allocation()?;
    let Flags { datacenters, servers, clients, .. } = *flags;
    let agents = cluster_dir.prepare_and_assign_addresses(&RequestedSize {
        datacenters,
        servers,
        clients,
    })?;
    let security = if flags.secure {
        Some(ClusterSecurity::load_or_create(&cluster_dir, &agents)?)
    } else {
        ClusterSecurity::load(&cluster_dir)
    };
    let context = "reserve the servers' addresses";
    let _reserved = addresses::reserve_loopback_addresses(&agents)
        .map_err(|source| CliError::System { context, source })?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtime = runtime.map_err(|source| CliError::System { context: "start", source })?;
    runtime.block_on(async {
        let mut tasks = JoinSet::new();
        let signals = SignalListener::install()?;
        let listener = bind_control_socket(&cluster_dir)?;
        let servers = DevCluster::start(
            &agents,
            &cluster_dir,
            security.as_ref(),
            &flags.for_agents,
            &mut tasks,
        )?;
        let servers = Arc::new(servers);
        let dir = flags.place.dir.as_deref();
        let mut reporter = ClusterReporter {
            cluster_dir: &cluster_dir,
            dir,
            output,
            last: None,
            leader_seen_at: Instant::now(),
            has_reported_no_leader: false,
            port_lock: Some(port_lock),
        };
        let end = run_control_loop(&servers, listener, signals, &mut tasks, &mut reporter).await;
        servers.stop_clients().await;
        drop(servers);
        let mut done = Ok(());
        // Dropping `servers` closed the channel to each agent's supervisor task, which makes the
        // task terminate its agent. Wait for all of these tasks.
        while let Some(ended) = tasks.join_next().await {
            done = done.and(flatten_join_result(ended));
        }
        let done = done.and(cluster_dir.clean_up());
        if let Ok(Some(mut end)) = end {
            // Ignore the error: the client may have disconnected.
            let _ = control::write_response(&mut end.connection, &Ok(end.report)).await;
            return done;
        }
        end.and(done)
    })
}

/// A `lictor dev stop` request for the whole cluster. Its response is delayed until the agents have
/// exited and the cluster directory has been cleaned up.
struct StopRequest {
    connection: tokio::net::UnixStream,
    report: Vec<ServerReport>,
}

/// Returns an error if a cluster is already running in the directory.
pub(super) fn ensure_not_running(cluster_dir: &ClusterDir) -> Result<(), CliError> {
    if UnixStream::connect(cluster_dir.control_socket_path()).is_err() {
        return Ok(());
    }
    let message = format!("a cluster is already running in {}", cluster_dir.path.display());
    let hint = "`lictor dev stop` stops it; `-dir DIR` starts a second cluster".to_owned();
    Err(CliError::WithHint { message, hint })
}

/// Rejects a positional argument that is not an agent flag, such as a misplaced subcommand.
pub(super) fn validate_flags(flags: &Flags) -> Result<(), CliError> {
    let is_flag = |word: &OsString| word.as_encoded_bytes().starts_with(b"-");
    match flags.for_agents.first().filter(|word| !is_flag(word)) {
        None => Ok(()),
        Some(word) => Err(CliError::with_hint(
            format!("unexpected argument: {}", word.display()),
            "`status`, `start` and `stop` come before all flags; flags for the agents come after `--`",
        )),
    }
}

fn bind_control_socket(cluster_dir: &ClusterDir) -> Result<UnixListener, CliError> {
    let socket = cluster_dir.control_socket_path();
    if fs_err::exists(&socket).map_err(CliError::File)? {
        fs_err::remove_file(&socket).map_err(CliError::File)?;
    }
    UnixListener::bind(&socket)
        .map_err(|source| CliError::System { context: "bind the control socket", source })
}

/// Serves control requests and prints state changes, until a signal or a stop request arrives.
async fn run_control_loop(
    servers: &Arc<DevCluster>,
    listener: UnixListener,
    mut signals: SignalListener,
    tasks: &mut JoinSet<Result<(), CliError>>,
    reporter: &mut ClusterReporter<'_>,
) -> Result<Option<StopRequest>, CliError> {
    let (end, mut ended) = mpsc::channel(1);
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            // Check for shutdown first, because it makes all other events irrelevant.
            biased;
            _ = signals.wait_for_terminating_signal() => return Ok(None),
            end = ended.recv() => return Ok(end),
            Some(ended) = tasks.join_next() => flatten_join_result(ended)?,
            accepted = listener.accept() => {
                if let Ok((stream, _)) = accepted {
                    tasks.spawn(handle_control_connection(stream, Arc::clone(servers), end.clone()));
                }
            }
            _ = ticks.tick() => {
                let report = servers.query_agent_states().await;
                reporter.print_agent_state_changes(report, servers.was_controlled())?;
            }
        }
    }
}

/// Returns the result of a task, converting a panic to an error.
fn flatten_join_result(ended: Result<Result<(), CliError>, JoinError>) -> Result<(), CliError> {
    ended.unwrap_or_else(|error| Err(CliError::Message(error.to_string())))
}

/// Executes the request of one control connection. I/O errors are ignored, because the client may
/// have disconnected.
async fn handle_control_connection(
    mut stream: tokio::net::UnixStream,
    servers: Arc<DevCluster>,
    end: mpsc::Sender<StopRequest>,
) -> Result<(), CliError> {
    let Ok(request) = control::read_request(&mut stream).await else { return Ok(()) };
    let done = match &request {
        ControlRequest::Status => Ok(()),
        ControlRequest::Start(names) if names.is_empty() => {
            servers.start_or_stop_agents(&servers.agent_names(), ProcessAction::Start).await
        }
        ControlRequest::Start(names) => {
            servers.start_or_stop_agents(names, ProcessAction::Start).await
        }
        ControlRequest::Stop { servers: names, kill } => {
            let action = if *kill { ProcessAction::Kill } else { ProcessAction::Stop };
            if names.is_empty() {
                let _ = servers.start_or_stop_agents(&servers.agent_names(), action).await;
                // If another `lictor dev stop` has already requested the shutdown, sending fails
                // and this connection is closed without a response.
                let _ = end.try_send(StopRequest {
                    connection: stream,
                    report: servers.query_agent_states().await,
                });
                return Ok(());
            }
            servers.start_or_stop_agents(names, action).await
        }
    };
    let answer = match done {
        Ok(()) => Ok(servers.wait_for_stable_agent_states().await),
        Err(reason) => Err(reason),
    };
    let _ = control::write_response(&mut stream, &answer).await;
    Ok(())
}

/// Prints the state changes of the cluster.
struct ClusterReporter<'a> {
    cluster_dir: &'a ClusterDir,
    /// The `-dir` argument as the user typed it.
    dir: Option<&'a Path>,
    output: &'a mut Output,
    /// Each agent's last state other than the transient `Leaderless` and `Silent`, against which
    /// changes are detected. `None` until the cluster is first ready.
    last: Option<Vec<ServerReport>>,
    /// When a leader was last seen; initially the start time.
    leader_seen_at: Instant,
    /// Whether the current lack of a leader has already been printed.
    has_reported_no_leader: bool,
    /// The lock file that keeps other dev clusters from allocating ports. It is released once this
    /// cluster's agents have bound theirs.
    port_lock: Option<File>,
}

impl ClusterReporter<'_> {
    /// Prints how the agents' states have changed since the previous call.
    ///
    /// Fails if an agent exits before the cluster is first ready, unless `was_controlled` is set,
    /// which means that the user has run `lictor dev start` or `stop`.
    fn print_agent_state_changes(
        &mut self,
        report: Vec<ServerReport>,
        was_controlled: bool,
    ) -> Result<(), CliError> {
        let has_leader = servers::has_leader_in_every_datacenter(&report);
        let leaderless_for = self.leader_seen_at.elapsed();
        let have_ports = report.iter().all(|server| server.role != AgentRole::Silent);
        if have_ports || ELECTION_TIME_MAX < leaderless_for {
            self.port_lock = None;
        }
        if has_leader {
            self.leader_seen_at = Instant::now();
        }
        match &mut self.last {
            Some(last) => {
                for line in format::describe_role_changes(last, &report, leaderless_for) {
                    self.output.print_line(&line)?;
                }
                let is_leader_missing = !has_leader && ELECTION_TIME_MAX < leaderless_for;
                if is_leader_missing && !self.has_reported_no_leader {
                    self.output.print_line(&format::describe_no_leader(&report))?;
                }
                self.has_reported_no_leader = is_leader_missing;
                let settled = last
                    .iter_mut()
                    .zip(report)
                    .filter(|(_, now)| now.role.has_role_or_has_exited());
                settled.for_each(|(last, now)| *last = now);
            }
            None => {
                let has_ended = |server: &&ServerReport| matches!(server.role, AgentRole::Ended(_));
                if !was_controlled && let Some(server) = report.iter().find(has_ended) {
                    return Err(format::startup_error(server));
                }
                if !servers::is_cluster_ready(&report) && !was_controlled {
                    return Ok(());
                }
                let lines = format::format_example_commands(&report, self.cluster_dir, self.dir);
                self.output
                    .print_text(&format!("{}\n\n{lines}\n", format::format_agent_table(&report)))?;
                self.output.print_line("Ctrl-C stops the cluster.")?;
                self.last = Some(report);
            }
        }
        Ok(())
    }
}

/// Interval between polls of the agents' state.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// How long a leader election normally takes at most. A cluster that has no leader for longer is
/// reported to the user.
const ELECTION_TIME_MAX: Duration = Duration::from_secs(3);
