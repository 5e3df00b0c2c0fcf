//! Runs the handler of a Consul-style watch, which is a program or an HTTP endpoint. Reuses the
//! code of script and HTTP checks.

use std::io;
use std::process::Stdio;

use lictor_base::model::config::watch::{WatchDefinition, WatchHandler};
use lictor_base::model::definition::ProbeTls;
use lictor_base::model::health::HealthStatus;
use lictor_base::model::limits::LOG_FIELD_CHARS_MAX;
use lictor_base::model::time::GoDuration;
use lictor_base::util::redact::redact_url;
use tokio::io::AsyncWriteExt as _;
use tokio::process::Command;

use crate::probe::connect::ProbeConnector;
use crate::probe::http::{self, HttpProbe};
use crate::probe::output::OutputTail;
use crate::probe::script;
use crate::program::RunningProgram;

/// Runs the script and HTTP handlers of all watches.
#[derive(Default)]
pub struct WatchHandlerRunner(ProbeConnector);

impl WatchHandlerRunner {
    /// Passes the JSON `body` to a watch's handler, and returns the handler's output or response.
    ///
    /// # Errors
    /// Returns a message for the log if the handler fails or times out.
    pub async fn run(
        &self,
        watch: &WatchDefinition,
        index: u64,
        body: &str,
    ) -> Result<String, String> {
        let timeout = watch.timeout;
        match &watch.handler {
            WatchHandler::Program(args) => {
                let outcome =
                    tokio::time::timeout(timeout, run_script_handler(args, index, body)).await;
                outcome
                    .map_err(|_| format!("killed after its `timeout` of {}", GoDuration(timeout)))?
            }
            WatchHandler::Http { url, method, header, tls_skip_verify } => {
                let default_headers = [
                    ("Content-Type", "application/json".to_owned()),
                    ("X-Consul-Index", index.to_string()),
                ];
                let default_headers =
                    default_headers.into_iter().map(|(name, value)| (name.to_owned(), vec![value]));
                let header = &default_headers.chain(header.clone()).collect();
                let request = HttpProbe {
                    url,
                    method,
                    header,
                    body,
                    tls: ProbeTls { skip_verify: *tls_skip_verify, server_name: None },
                    redirects: http::RedirectPolicy::Anywhere,
                    timeout,
                    output_bytes_max: LOG_FIELD_CHARS_MAX,
                };
                let result = http::run(&request, &self.0).await;
                // Remove the URL from the output, because a webhook URL often contains a secret.
                let output = result.output.replace(&format!(" {}", redact_url(url)), "");
                if result.status == HealthStatus::Passing { Ok(output) } else { Err(output) }
            }
        }
    }
}

async fn run_script_handler(args: &[String], index: u64, input: &str) -> Result<String, String> {
    let (program, args) = args.split_first().ok_or("the watch has no program to run")?;
    let to_message = |error: io::Error| format!("cannot run `{program}`: {error}");
    let started = RunningProgram::spawn_command(
        Command::new(program)
            .args(args)
            .env("CONSUL_INDEX", index.to_string())
            .stdin(Stdio::piped()),
    );
    let mut running = started.map_err(to_message)?;
    let mut tail = OutputTail::new(LOG_FIELD_CHARS_MAX);
    let stdin = running.take_stdin();
    let feed = async {
        if let Some(mut stdin) = stdin {
            // Ignore write errors, since the handler is not required to read its input.
            let _ = stdin.write_all(input.as_bytes()).await;
        }
        std::future::pending().await
    };
    let status = tokio::select! {
        // Poll `feed`, which writes to the program's stdin, first, so that a program with a lot of
        // output cannot starve it. `feed` never completes, so it cannot end this `select!`.
        biased;
        never = feed => never,
        status = script::read_output_until_exit(&mut running, &mut tail) => status.map_err(to_message)?,
    };
    let output = tail.to_string_lossy();
    if status.success() { Ok(output) } else { Err(format!("{status}: {}", output.trim_end())) }
}
