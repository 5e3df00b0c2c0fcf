//! Implements `lictor exec`, which makes agents run a program on their nodes, and prints the
//! program's output.
//!
//! The user events, KV keys and JSON are those of `consul exec` (see `model::remote_job`), so the
//! command also works with Consul agents. When the command exits for any reason, its session ends,
//! and the agents terminate the programs.

use std::io::Read as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use lictor_base::model::cluster::event::EventFilter;
use lictor_base::model::cluster::remote_job::{
    REMOTE_JOB_EVENT, RemoteJob, RemoteJobEvent, RemoteJobKeys,
};
use lictor_base::model::session::{SessionBehavior, SessionId};
use lictor_base::model::time::parse_duration;

use crate::api::IdResponse;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::coordination::exec::monitor::JobMonitor;
use crate::coordination::kv::key_url_path;
use crate::coordination::session::CliSession;
use crate::error::CliError;
use crate::output::Output;
use crate::process::program::ShellFlags;
use crate::process::signals::SignalListener;

mod monitor;

/// Flags of `lictor exec`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Only on nodes whose name matches this regular expression
    #[arg(long, value_name = "REGEX", default_value = "", hide_default_value = true)]
    node: String,
    /// Only on nodes with a service whose name matches this regular expression
    #[arg(long, value_name = "REGEX", default_value = "", hide_default_value = true)]
    service: String,
    /// Only for services with a tag that matches this regular expression; requires `-service`
    #[arg(long, value_name = "REGEX", default_value = "", hide_default_value = true)]
    tag: String,
    /// KV prefix through which the command and the agents communicate
    #[arg(long, default_value = REMOTE_JOB_EVENT)]
    prefix: String,
    /// Selects whether the agents run the program through a shell.
    #[command(flatten)]
    start: ShellFlags,
    /// How long to wait for an update from any agent; twice as long while a program runs
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    wait: Duration,
    /// Delay before notifying the agents, so that the job replicates to their servers
    #[arg(long, value_name = "DURATION", default_value = "200ms", value_parser = parse_duration)]
    wait_repl: Duration,
    /// Prints each step
    #[arg(long)]
    verbose: bool,
    /// The program and its arguments, which are joined for the shell as by ssh; `-` runs the script on standard input
    #[arg(value_name = "PROGRAM")]
    words: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let job = build_remote_job(flags)?;
    // Validate the filters before the job is announced, since no agent could match an invalid one.
    EventFilter::new(&flags.node, &flags.service, &flags.tag)
        .map_err(|error| CliError::Message(error.to_string()))?;
    // Stale reads could miss updates from the agents.
    let client = ClientFlags { stale: false, ..flags.client.clone() };
    let client = AgentClient::for_blocking_queries(&client, output)?;
    // The event would not reach the agents of another datacenter.
    client.require_local_datacenter()?;
    client.block_on(async {
        // Install the signal handlers before creating the session, so that Ctrl-C cannot end this
        // process without destroying the session.
        let mut signals = SignalListener::install()?;
        let context = "Failed to create session";
        let session = tokio::select! {
            // If a signal interrupts the request, a session may already have been created. It needs
            // no cleanup, because its TTL expires.
            biased;
            _ = signals.wait_for_terminating_signal() => return Err(CliError::Silent(1)),
            session = CliSession::create(&client, context, "Remote Exec", SessionBehavior::Delete) => session?,
        };
        let id = SessionId::try_from(session.id.clone()).map_err(|error| CliError::InvalidResponse {
            context: context.to_owned(),
            reason: error.to_string(),
        })?;
        let call = RemoteJobEvent { prefix: flags.prefix.clone(), session: id };
        let keys = RemoteJobKeys::new(&call);
        let result = tokio::select! {
            // A signal takes priority: stop waiting for the programs.
            biased;
            _ = signals.wait_for_terminating_signal() => Err(CliError::Silent(1)),
            () = session.renew_until_expired() => {
                Err(CliError::message("the session expired: the agents terminate the programs"))
            }
            result = run_remote_job(&client, flags, &job, &call, output) => result,
        };
        // Destroy the session first, so that no agent can write a key after the keys are deleted.
        session.destroy().await;
        // Destroying the session deleted the KV keys that it had locked. Delete any remaining keys
        // under the job's prefix.
        if let Ok(path) = key_url_path(&keys.prefix()) {
            let _ = client.send(&ApiRequest::delete("", path).with_param("recurse", None)).await;
        }
        result
    })
}

/// Builds the job for the agents from the arguments, or from a script on stdin.
fn build_remote_job(flags: &Flags) -> Result<RemoteJob, CliError> {
    let wait_ns = i64::try_from(flags.wait.as_nanos()).unwrap_or(i64::MAX);
    let job = RemoteJob { wait_ns, ..RemoteJob::default() };
    let is_script = matches!(flags.words.as_slice(), [word] if word == "-");
    match flags.words.as_slice() {
        _ if is_script && !flags.start.allows_shell() => {
            let message = "Cannot configure -shell=false when reading from stdin";
            Err(CliError::message(message))
        }
        _ if is_script => {
            let mut script = Vec::new();
            std::io::stdin()
                .read_to_end(&mut script)
                .map_err(|source| CliError::System { context: "read the script", source })?;
            if script.is_empty() {
                Err(missing_command_error())
            } else {
                Ok(RemoteJob { script: STANDARD.encode(script), ..job })
            }
        }
        words if words.iter().all(String::is_empty) => Err(missing_command_error()),
        words if flags.start.allows_shell() => Ok(RemoteJob { command: words.join(" "), ..job }),
        words => Ok(RemoteJob { args: words.to_vec(), ..job }),
    }
}

fn missing_command_error() -> CliError {
    let hint = "`lictor exec uptime` runs `uptime` on every node, and `lictor exec -` a script";
    CliError::with_hint("Must specify a command to execute", hint)
}

/// Stores the job in the KV store, fires the event that announces it, and prints the agents' output
/// until they finish.
async fn run_remote_job(
    client: &AgentClient,
    flags: &Flags,
    job: &RemoteJob,
    call: &RemoteJobEvent,
    output: &mut Output,
) -> Result<(), CliError> {
    let print_verbose = |output: &mut Output, message: &str| {
        if flags.verbose { output.print_line(message) } else { Ok(()) }
    };
    let json = |value: serde_json::Result<Vec<u8>>| value.map_err(|f| CliError::Output(f.into()));
    print_verbose(output, &format!("Created remote execution session: {}", call.session))?;
    let keys = RemoteJobKeys::new(call);
    let context = "Failed to create job file";
    let request =
        ApiRequest::put(context, key_url_path(&keys.job_key())?, json(serde_json::to_vec(job))?)
            .with_param("acquire", Some(call.session.to_string()));
    client.send(&request).await?.into_body(context)?;
    print_verbose(output, "Uploaded remote execution spec")?;
    tokio::time::sleep(flags.wait_repl).await;
    let context = "Failed to fire event";
    let path = format!("/v1/event/fire/{REMOTE_JOB_EVENT}");
    let mut request = ApiRequest::put(context, path, json(serde_json::to_vec(call))?);
    for (key, value) in [("node", &flags.node), ("service", &flags.service), ("tag", &flags.tag)] {
        if !value.is_empty() {
            request = request.with_param(key, Some(value.clone()));
        }
    }
    let event: IdResponse =
        decode_json(context, &client.send(&request).await?.into_body(context)?)?;
    print_verbose(output, &format!("Fired remote execution event: {}", event.id))?;
    JobMonitor::new(client, keys, flags.wait, flags.verbose).run(output).await
}
