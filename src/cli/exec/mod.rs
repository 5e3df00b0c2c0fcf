//! A command line → programs on other machines, run by their agents, and what they print.
//!
//! Events, keys and JSON are Consul's (`model/remote_job.rs`), so that this command drives its agents too. Whatever ends
//! the command ends its session, and with that the programs.

use std::io::Read as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use clap::Args;
use lictor_base::model::event::EventFilter;
use lictor_base::model::remote_job::{REMOTE_JOB_EVENT, RemoteJob, RemoteJobEvent, RemoteJobKeys};
use lictor_base::model::session::{SessionBehavior, SessionId};
use lictor_base::model::time::parse_duration;

use crate::cli::api::IdResponse;
use crate::cli::api::agent::AgentSelf;
use crate::cli::child::ShellFlags;
use crate::cli::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::cli::error::CliError;
use crate::cli::exec::monitor::JobMonitor;
use crate::cli::kv::key_url_path;
use crate::cli::output::Output;
use crate::cli::session::CliSession;
use crate::cli::signals::SignalListener;

mod monitor;

/// `lictor exec`
#[derive(Args)]
pub(super) struct Flags {
    /// Only on nodes whose name matches this regular expression
    #[arg(long, value_name = "REGEX", default_value = "", hide_default_value = true)]
    node: String,
    /// Only on nodes with a service whose name matches this regular expression
    #[arg(long, value_name = "REGEX", default_value = "", hide_default_value = true)]
    service: String,
    /// Only on those with a tag that matches this regular expression; needs `-service`
    #[arg(long, value_name = "REGEX", default_value = "", hide_default_value = true)]
    tag: String,
    /// Prefix of the keys by which the command and the agents talk
    #[arg(long, default_value = REMOTE_JOB_EVENT)]
    prefix: String,
    /// How the agents start the program.
    #[command(flatten)]
    start: ShellFlags,
    /// How long to wait for news of any agent; twice as long while a program runs
    #[arg(long, value_name = "DURATION", default_value = "2s", value_parser = parse_duration)]
    wait: Duration,
    /// How long to wait before the agents are told, so that their servers know the job
    #[arg(long, value_name = "DURATION", default_value = "200ms", value_parser = parse_duration)]
    wait_repl: Duration,
    /// Prints each step
    #[arg(long)]
    verbose: bool,
    /// The program and its arguments; `-` runs the script on standard input
    #[arg(value_name = "PROGRAM")]
    words: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let job = build_job(flags)?;
    // Nobody is to be told of a job that no agent could be found for.
    EventFilter::new(&flags.node, &flags.service, &flags.tag)
        .map_err(|error| CliError::Message(error.to_string()))?;
    // What another server knew a moment ago would miss news.
    let client = ClientFlags { stale: false, ..flags.client.clone() };
    let client = AgentClient::open_for_blocking_queries(&client, output)?;
    if let Some(datacenter) = &flags.client.datacenter {
        ensure_local_datacenter(datacenter, &client)?;
    }
    client.block_on(async {
        // Caught before there is a session that would have to be ended.
        let mut signals = SignalListener::install()?;
        let context = "Failed to create session";
        let session = tokio::select! {
            // A session that is being created meanwhile expires.
            biased;
            _ = signals.recv_terminating() => return Err(CliError::Silent(1)),
            session = CliSession::create(&client, context, "Remote Exec", SessionBehavior::Delete) => session?,
        };
        let id = SessionId::try_from(session.id.clone()).map_err(|error| CliError::InvalidResponse {
            context: context.to_owned(),
            reason: error.to_string(),
        })?;
        let call = RemoteJobEvent { prefix: flags.prefix.clone(), session: id };
        let keys = RemoteJobKeys::new(&call);
        let result = tokio::select! {
            // Nobody waits for the programs any more.
            biased;
            _ = signals.recv_terminating() => Err(CliError::Silent(1)),
            () = session.renew_until_expired() => {
                Err(CliError::Message("the session expired: the agents end the programs".to_owned()))
            }
            result = run_job(&client, flags, &job, &call, output) => result,
        };
        // The session first: without it, no agent can write a key after they were deleted.
        session.destroy().await;
        // Nearly all of them went with it.
        if let Ok(path) = key_url_path(&keys.prefix()) {
            let _ = client.send(&ApiRequest::delete("", path).with_param("recurse", None)).await;
        }
        result
    })
}

/// Refuses a datacenter whose agents the event would not reach.
fn ensure_local_datacenter(datacenter: &str, client: &AgentClient) -> Result<(), CliError> {
    let request = ApiRequest::get("Error querying Consul agent", "/v1/agent/self");
    let local = client.fetch_json::<AgentSelf>(&request)?.config.datacenter;
    if local.eq_ignore_ascii_case(datacenter) {
        return Ok(());
    }
    let message = format!("The agent belongs to {local}, and `exec` reaches no other datacenter");
    let hint = format!("name an agent of {datacenter} with -http-addr or CONSUL_HTTP_ADDR");
    Err(CliError::WithHint { message, hint })
}

/// What the agents are to run.
fn build_job(flags: &Flags) -> Result<RemoteJob, CliError> {
    let wait_ns = i64::try_from(flags.wait.as_nanos()).unwrap_or(i64::MAX);
    let job = RemoteJob { wait_ns, ..RemoteJob::default() };
    let is_script = matches!(flags.words.as_slice(), [word] if word == "-");
    match flags.words.as_slice() {
        _ if is_script && !flags.start.uses_shell() => {
            let message = "Cannot configure -shell=false when reading from stdin";
            Err(CliError::Message(message.to_owned()))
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
        words if flags.start.uses_shell() => Ok(RemoteJob { command: words.join(" "), ..job }),
        words => Ok(RemoteJob { args: words.to_vec(), ..job }),
    }
}

fn missing_command_error() -> CliError {
    let hint = "`lictor exec uptime` runs `uptime` on every node, and `lictor exec -` a script";
    CliError::WithHint {
        message: "Must specify a command to execute".to_owned(),
        hint: hint.to_owned(),
    }
}

/// Writes the job, tells the agents of it, and shows what they say until they are done.
async fn run_job(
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
