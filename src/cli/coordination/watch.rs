//! Implements `lictor watch`, which prints data as JSON once, or passes it to a program's stdin on
//! every change.

use std::ffi::OsString;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use lictor_base::model::config::watch::{KV_ROUTE, WatchProgress, WatchQuery};
use lictor_base::model::http::LIST_DENIED_MESSAGE;
use lictor_base::model::report::problem_watch::{
    POLL_INTERVAL, POLL_TIMEOUT, build_failure_overview,
};
use lictor_base::util::error_chain::format_error_chain;
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::io::AsyncWriteExt;

use crate::arguments::parse_go_bool;
use crate::client::{
    AgentClient, ApiRequest, ClientFlags, decode_json, endpoint, invalid_json_error,
};
use crate::coordination::kv::key_url_path;
use crate::error::CliError;
use crate::output::Output;
use crate::process::child::{self, ChildProcess};
use crate::process::program::{Program, ShellFlags};
use crate::process::signals::SignalListener;

/// Flags of `lictor watch`.
#[derive(Args)]
pub(crate) struct Flags {
    /// What to watch: key, keyprefix, services, nodes, service, checks, event or problems
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    kind: String,
    /// The key, for `key`
    #[arg(long)]
    key: Option<String>,
    /// The key prefix, for `keyprefix`
    #[arg(long)]
    prefix: Option<String>,
    /// The service, for `service` and `checks`
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Only instances with this tag, for `service`; if repeated, all tags must match
    #[arg(long)]
    tag: Vec<String>,
    /// Only instances whose checks all pass, for `service`
    #[arg(long, value_name = "true|false")]
    passingonly: Option<String>,
    /// Only checks in this state, for `checks`
    #[arg(long)]
    state: Option<String>,
    /// Only events with this name, for `event`
    #[arg(long)]
    name: Option<String>,
    /// A filter expression, for `services`, `nodes`, `service` and `checks`
    #[arg(long, value_name = "EXPRESSION")]
    filter: Option<String>,
    /// Selects whether the program runs through a shell.
    #[command(flatten)]
    start: ShellFlags,
    /// A program to run on every change; without one, the data is printed once
    #[arg(value_name = "PROGRAM")]
    child: Vec<OsString>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let query = watch_query_from_flags(flags)?;
    let handler = match flags.child.as_slice() {
        [] => None,
        words => Some(flags.start.parse_program(words)?),
    };
    let client = AgentClient::for_blocking_queries(&flags.client, output)?;
    client.block_on(watch_loop(&client, &query, handler.as_ref(), output))
}

/// Repeats the blocking query until a signal arrives or the handler program fails.
async fn watch_loop(
    client: &AgentClient,
    query: &WatchQuery,
    handler: Option<&Program>,
    output: &mut Output,
) -> Result<(), CliError> {
    let mut signals = SignalListener::install()?;
    let path = match query.route {
        KV_ROUTE => key_url_path(&query.subject)?,
        route => format!("{route}{}", endpoint::percent_encode(&query.subject)),
    };
    let mut progress = WatchProgress::default();
    let mut failures = 0;
    let mut has_warned = false;
    loop {
        let mut request =
            ApiRequest { query: query.params.clone(), ..ApiRequest::get(ERROR_CONTEXT, &path) };
        if 0 < progress.index {
            request = request.with_param("index", Some(progress.index.to_string()));
        }
        let fetch = async {
            if query.is_for_problems() {
                poll_problems(client, query, &request, progress.previous.is_none()).await
            } else {
                fetch_watched_data(client, query, &request).await
            }
        };
        let answer = tokio::select! {
            // A signal takes priority over the pending query.
            biased;
            _ = signals.wait_for_terminating_signal() => return Ok(()),
            answer = fetch => answer,
        };
        let (next, json) = match answer {
            Ok(answer) => answer,
            Err(error @ CliError::Unreachable { .. }) if progress.previous.is_none() => {
                return Err(error);
            }
            Err(error @ CliError::Message(_)) if handler.is_none() => return Err(error),
            Err(error) => {
                failures += 1;
                let wait = retry_delay(failures);
                let text = format_error_chain(&error);
                output.print_diagnostic(&format!("{text}; retrying in {} s", wait.as_secs()));
                tokio::select! {
                    // A signal takes priority over the retry delay.
                    biased;
                    _ = signals.wait_for_terminating_signal() => return Ok(()),
                    () = tokio::time::sleep(wait) => continue,
                }
            }
        };
        failures = 0;
        has_warned = has_warned || client.warn_if_prefix_denied(output);
        let Some(data) = progress.advance_and_extract_changes(query, next, json) else { continue };
        let Some(handler) = handler else {
            let value: Value = decode_json(ERROR_CONTEXT, data.as_bytes())?;
            return output.print_json_indented(&value, "    ");
        };
        let Some(status) = run_handler(&data, next, handler, &mut signals).await? else {
            return Ok(());
        };
        if let Some(failure) = child::describe_failed_exit(status) {
            return Err(CliError::Message(format!("Error executing handler: {failure}")));
        }
    }
}

/// Converts a failure to a problem, unless the agent is unreachable from the start.
async fn poll_problems(
    client: &AgentClient,
    query: &WatchQuery,
    request: &ApiRequest<'_>,
    is_first: bool,
) -> Result<(u64, String), CliError> {
    if !is_first {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    match tokio::time::timeout(POLL_TIMEOUT, fetch_watched_data(client, query, request)).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error @ CliError::Unreachable { .. })) if is_first => Err(error),
        Ok(Err(error)) => Ok((0, build_failure_overview(&format_error_chain(&error)).to_string())),
        Err(_) => Ok((0, build_failure_overview("the request timed out").to_string())),
    }
}

/// Sends one query, and returns the index and the JSON for the handler.
async fn fetch_watched_data(
    client: &AgentClient,
    query: &WatchQuery,
    request: &ApiRequest<'_>,
) -> Result<(u64, String), CliError> {
    let answer = client.send(request).await?;
    let index = answer.index;
    if answer.is_whole_prefix_denied {
        return Err(CliError::message(LIST_DENIED_MESSAGE));
    }
    let json = query.convert_response(answer.into_optional_body(ERROR_CONTEXT)?.as_deref());
    Ok((index.max(1), json.map_err(|error| invalid_json_error(ERROR_CONTEXT, &error))?))
}

/// Runs the handler program with the data on its stdin. Returns `None` if SIGINT or SIGTERM
/// terminated it.
async fn run_handler(
    json: &str,
    index: u64,
    handler: &Program,
    signals: &mut SignalListener,
) -> Result<Option<ExitStatus>, CliError> {
    let mut command = handler.build_command();
    command.env("CONSUL_INDEX", index.to_string());
    let mut running = ChildProcess::spawn(&mut command, Stdio::piped())?;
    let stdin = running.take_stdin();
    let mut feed = pin!(async {
        if let Some(mut stdin) = stdin {
            // Ignore write errors: the handler does not have to read its input.
            let _ = stdin.write_all(format!("{json}\n").as_bytes()).await;
        }
        std::future::pending::<()>().await;
    });
    loop {
        tokio::select! {
            // Handle signals first, whatever the handler program is doing.
            biased;
            signal = signals.recv() => match signal {
                Signal::SIGINT | Signal::SIGTERM => return running.terminate().await.map(|_| None),
                signal => running.forward_signal(signal),
            },
            status = running.wait() => return status.map(Some),
            () = &mut feed => return Ok(None),
        }
    }
}

fn watch_query_from_flags(flags: &Flags) -> Result<WatchQuery, CliError> {
    if flags.kind.is_empty() {
        return Err(missing_type_error());
    }
    let passing = flags
        .passingonly
        .as_deref()
        .map(parse_passing_only)
        .transpose()?
        .map(|is_on| is_on.to_string());
    let filter = flags.filter.clone().filter(|filter| !filter.is_empty());
    let single = [
        ("filter", &filter),
        ("key", &flags.key),
        ("name", &flags.name),
        ("passingonly", &passing),
        ("prefix", &flags.prefix),
        ("service", &flags.service),
        ("state", &flags.state),
    ];
    let single = single.into_iter().filter_map(|(key, value)| Some((key, value.clone()?)));
    let params: Vec<_> = single.chain(flags.tag.iter().map(|tag| ("tag", tag.clone()))).collect();
    WatchQuery::new(&flags.kind, &params).map_err(CliError::Message)
}

fn missing_type_error() -> CliError {
    let hint =
        "`-type` is one of key, keyprefix, services, nodes, service, checks, event and problems";
    CliError::with_hint("Watch type must be specified", hint)
}

fn parse_passing_only(text: &str) -> Result<bool, CliError> {
    let message =
        || format!("Failed to parse passingonly flag: {text:?} is neither true nor false");
    parse_go_bool(text).ok_or_else(|| CliError::Message(message()))
}

/// Returns the delay after `failures` consecutive errors. It grows quadratically, up to
/// `RETRY_DELAY_MAX`.
fn retry_delay(failures: u32) -> Duration {
    (RETRY_DELAY_MIN * failures.saturating_mul(failures)).min(RETRY_DELAY_MAX)
}

/// Prefix of error messages.
const ERROR_CONTEXT: &str = "Error querying Consul agent";

/// Retry delay after the first failure.
const RETRY_DELAY_MIN: Duration = Duration::from_secs(5);

const RETRY_DELAY_MAX: Duration = Duration::from_secs(180);
