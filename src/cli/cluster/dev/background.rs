//! Implements `lictor dev -detach`, which runs `lictor dev` in a background process.

use std::io::Read;
use std::os::unix::process::CommandExt;
use std::process::{Command, Stdio};
use std::thread;
use std::time::Duration;

use lictor_base::platform::process::executable_path;

use crate::cluster::dev::cluster_dir::ClusterDir;
use crate::cluster::dev::control::{self, ControlRequest};
use crate::cluster::dev::{Flags, foreground, format, servers};
use crate::error::CliError;
use crate::output::Output;

/// Starts the background process, and returns when the cluster is ready.
pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    foreground::validate_flags(flags)?;
    let cluster_dir = ClusterDir::new(flags.place.dir.as_deref());
    foreground::ensure_not_running(&cluster_dir)?;
    let mut command = Command::new(executable_path());
    command.arg("dev");
    let Flags { servers, clients, datacenters, .. } = *flags;
    for (flag, number) in [("servers", servers), ("clients", clients), ("datacenters", datacenters)]
    {
        command.args(number.map(|number| format!("-{flag}={number}")));
    }
    command.args(flags.secure.then_some("-secure"));
    if flags.place.dir.is_some() {
        command.arg("-dir").arg(&cluster_dir.path);
    }
    command.arg("--").args(&flags.for_agents).process_group(0);
    let command = command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    let error = |source| CliError::System { context: "start the cluster", source };
    let mut child = command.spawn().map_err(error)?;
    loop {
        if child.try_wait().map_err(error)?.is_some() {
            let mut message = String::new();
            if let Some(mut stderr) = child.stderr.take() {
                stderr.read_to_string(&mut message).map_err(error)?;
            }
            return Err(CliError::Message(message.trim_end().to_owned()));
        }
        // Ignore a failed status request: the background process may not be listening on the
        // control socket yet.
        if let Ok(report) = control::send_request(&cluster_dir, &ControlRequest::Status)
            && servers::is_cluster_ready(&report)
        {
            let lines =
                format::format_example_commands(&report, &cluster_dir, flags.place.dir.as_deref());
            return output
                .print_text(&format!("{}\n\n{lines}", format::format_agent_table(&report)));
        }
        thread::sleep(POLL_INTERVAL);
    }
}

/// Interval between readiness checks.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
