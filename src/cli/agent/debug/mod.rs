//! Implements `lictor debug`, which records an agent's configuration, members, history, log,
//! metrics and tasks in a support bundle.

mod bundle;

mod redact;

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use lictor_base::model::time::{GoDuration, parse_duration};
use lictor_base::util::error_chain::format_error_chain;
use tokio::time::{sleep, timeout};

use crate::agent::debug::bundle::DebugBundle;
use crate::client::{AgentClient, ApiRequest, ClientFlags, decode_json};
use crate::error::CliError;
use crate::output::Output;
use crate::process::signals::SignalListener;
use crate::security::tls::unix_time;

/// Flags of `lictor debug`.
#[derive(Args)]
pub(crate) struct Flags {
    /// How long to record; Ctrl-C stops early
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    duration: Duration,
    /// Time between samples of metrics and tasks
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    interval: Duration,
    /// Output path, without `.tar.gz`; `lictor-debug-TIME` by default
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// `-archive=false` writes a directory
    #[arg(long, value_name = "true|false", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true")]
    archive: bool,
    /// Captures only this part; may be repeated
    #[arg(long, value_name = "PART", value_parser = ["agent", "host", "cluster", "members", "history", "logs", "metrics", "tasks", "pprof"])]
    capture: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    let client = AgentClient::new_without_timeout(&flags.client, output)?;
    let path = flags
        .output
        .clone()
        .unwrap_or_else(|| format!("lictor-debug-{}", unix_time().as_secs()).into());
    let bundle = DebugBundle::create(&path, flags.archive)?;
    let capture =
        DebugCapture { client: &client, flags, bundle: &bundle, missing: RefCell::default() };
    client.block_on(capture.record(output))?;
    let missing = capture.missing.into_inner();
    for line in &missing {
        output.print_diagnostic(&format!("warning: {}", line.trim_end()));
        bundle.append_to_file("missing.txt", line)?;
    }
    output.print_line(&format!("Saved debug archive: {}", bundle.finish()?.display()))
}

struct DebugCapture<'a> {
    client: &'a AgentClient,
    flags: &'a Flags,
    bundle: &'a DebugBundle,
    /// One error message for each bundle file that could not be fetched from the agent. Recording
    /// continues after such errors, because a bundle is needed most when the agent is unhealthy.
    missing: RefCell<Vec<String>>,
}

impl DebugCapture<'_> {
    async fn record(&self, output: &mut Output) -> Result<(), CliError> {
        let mut signals = SignalListener::install()?;
        // Fail early if the agent is unreachable or the token cannot read it.
        self.fetch_agent_json("self").await?;
        output.print_line(&format!("Recording for {}", GoDuration(self.flags.duration)))?;
        tokio::select! {
            // On a signal, stop and save what was recorded so far.
            biased;
            _ = signals.wait_for_terminating_signal() => Ok(()),
            Err(error) = self.capture_agent_log() => Err(error),
            ended = self.record_state_and_metrics() => ended,
        }
    }

    async fn record_state_and_metrics(&self) -> Result<(), CliError> {
        for (part, endpoint) in
            [("agent", "self"), ("host", "host"), ("members", "members"), ("history", "history")]
        {
            self.save_endpoint_response(part, endpoint, &format!("{part}.json")).await?;
        }
        let mut elapsed = Duration::ZERO;
        for round in 1.. {
            for part in ["metrics", "tasks"] {
                self.save_endpoint_response(part, part, &format!("{part}-{round:03}.json")).await?;
            }
            let pause = self
                .flags
                .interval
                .max(INTERVAL_MIN)
                .min(self.flags.duration.saturating_sub(elapsed));
            if pause.is_zero() {
                break;
            }
            sleep(pause).await;
            elapsed += pause;
        }
        Ok(())
    }

    async fn capture_agent_log(&self) -> Result<(), CliError> {
        if !self.should_capture("logs") {
            return Ok(());
        }
        let request = ApiRequest::get(ERROR_CONTEXT, "/v1/agent/monitor")
            .with_param("loglevel", Some("debug".to_owned()));
        let mut rest = Vec::new();
        let streaming = self.client.stream(&request, |chunk| {
            // Redact only complete lines, because a secret may be split across chunks.
            rest.extend_from_slice(chunk);
            let end = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            self.bundle.append_to_file(
                "agent.log",
                &redact::redact_lines(&String::from_utf8_lossy(rest.drain(..end).as_slice())),
            )
        });
        self.record_fetch_error_and_continue("agent.log", streaming.await)
    }

    async fn save_endpoint_response(
        &self,
        part: &str,
        endpoint: &str,
        file: &str,
    ) -> Result<(), CliError> {
        if !self.should_capture(part) {
            return Ok(());
        }
        let result = self
            .fetch_agent_json(endpoint)
            .await
            .and_then(|value| self.bundle.append_to_file(file, &redact::redact_json(value)));
        self.record_fetch_error_and_continue(file, result)
    }

    async fn fetch_agent_json(&self, endpoint: &str) -> Result<serde_json::Value, CliError> {
        let request = ApiRequest::get(ERROR_CONTEXT, format!("/v1/agent/{endpoint}"));
        let response = timeout(RESPONSE_TIMEOUT, self.client.send(&request)).await;
        let response = response
            .map_err(|_| CliError::Message(format!("{ERROR_CONTEXT}: no answer in time")))?;
        decode_json(ERROR_CONTEXT, &response?.into_body(ERROR_CONTEXT)?)
    }

    /// Lets the recording continue if `file` could not be fetched from the agent: the error is
    /// added to `self.missing`, and `Ok` is returned. A local I/O error is returned unchanged, and
    /// stops the recording.
    fn record_fetch_error_and_continue(
        &self,
        file: &str,
        result: Result<(), CliError>,
    ) -> Result<(), CliError> {
        match result {
            Ok(()) | Err(CliError::System { .. }) => result,
            Err(error) => {
                self.missing
                    .borrow_mut()
                    .push(redact::redact_lines(&format!("{file}: {}", format_error_chain(&error))));
                Ok(())
            }
        }
    }

    fn should_capture(&self, part: &str) -> bool {
        let matches_part = |word: &String| {
            word == part
                || matches!((word.as_str(), part), ("cluster", "members") | ("pprof", "tasks"))
        };
        self.flags.capture.is_empty() || self.flags.capture.iter().any(matches_part)
    }
}

const ERROR_CONTEXT: &str = "Error querying agent";

const INTERVAL_MIN: Duration = Duration::from_secs(1);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(10);
