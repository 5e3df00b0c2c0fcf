//! A running agent → a bundle for a ticket: its configuration, members, history, log, metrics and tasks.

mod bundle;

mod redact;

use std::cell::RefCell;
use std::path::PathBuf;
use std::time::Duration;

use clap::{ArgAction, Args};
use lictor_base::model::time::{GoDuration, parse_duration};
use tokio::time::{sleep, timeout};

use crate::cli::arguments::none_of;
use crate::cli::client::{AgentClient, ClientFlags, Request, decode};
use crate::cli::debug::bundle::Bundle;
use crate::cli::fault::{self, Fault};
use crate::cli::output::Output;
use crate::cli::signals::Signals;
use crate::cli::tls::since_1970;

/// `lictor debug`
#[derive(Args)]
pub(super) struct Flags {
    /// How long to record; Ctrl-C ends it sooner
    #[arg(long, default_value = "2m", value_parser = parse_duration)]
    duration: Duration,
    /// Time between two looks at metrics and tasks
    #[arg(long, value_name = "DURATION", default_value = "30s", value_parser = parse_duration)]
    interval: Duration,
    /// Where to write, without `.tar.gz`; `lictor-debug-TIME` by default
    #[arg(long, value_name = "PATH")]
    output: Option<PathBuf>,
    /// `-archive=false` writes a folder
    #[arg(long, value_name = "true|false", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true", default_value = "true")]
    archive: bool,
    /// Only this part; may be repeated
    #[arg(long, value_name = "PART", value_parser = ["agent", "host", "cluster", "members", "history", "logs", "metrics", "tasks", "pprof"])]
    capture: Vec<String>,
    /// Nothing more is taken.
    #[arg(hide = true)]
    others: Vec<String>,
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    none_of(&flags.others)?;
    let client = AgentClient::open_patient(&flags.client, output)?;
    let path = flags
        .output
        .clone()
        .unwrap_or_else(|| format!("lictor-debug-{}", since_1970().as_secs()).into());
    let bundle = Bundle::begin(&path, flags.archive)?;
    let recording =
        Recording { client: &client, flags, bundle: &bundle, missing: RefCell::default() };
    client.block_on(recording.record(output))?;
    let missing = recording.missing.into_inner();
    for line in &missing {
        output.note(&format!("warning: {}", line.trim_end()));
        bundle.append("missing.txt", line)?;
    }
    output.line(&format!("Saved debug archive: {}", bundle.finish()?.display()))
}

struct Recording<'a> {
    client: &'a AgentClient,
    flags: &'a Flags,
    bundle: &'a Bundle,
    /// What the agent did not give. The rest is needed most when the agent is not well.
    missing: RefCell<Vec<String>>,
}

impl Recording<'_> {
    async fn record(&self, output: &mut Output) -> Result<(), Fault> {
        let mut signals = Signals::catch()?;
        // Without an agent or the right to read it, nothing is worth the wait.
        self.ask("self").await?;
        output.line(&format!("Recording for {}", GoDuration(self.flags.duration)))?;
        tokio::select! {
            // Whoever signals gets what there is so far.
            biased;
            _ = signals.end() => Ok(()),
            Err(fault) = self.record_log() => Err(fault),
            ended = self.record_rounds() => ended,
        }
    }

    async fn record_rounds(&self) -> Result<(), Fault> {
        for (part, endpoint) in
            [("agent", "self"), ("host", "host"), ("members", "members"), ("history", "history")]
        {
            self.keep(part, endpoint, &format!("{part}.json")).await?;
        }
        let mut passed = Duration::ZERO;
        for round in 1.. {
            for part in ["metrics", "tasks"] {
                self.keep(part, part, &format!("{part}-{round:03}.json")).await?;
            }
            let pause = self
                .flags
                .interval
                .max(INTERVAL_MIN)
                .min(self.flags.duration.saturating_sub(passed));
            if pause.is_zero() {
                break;
            }
            sleep(pause).await;
            passed += pause;
        }
        Ok(())
    }

    async fn record_log(&self) -> Result<(), Fault> {
        if !self.wants("logs") {
            return Ok(());
        }
        let request =
            Request::get(DOING, "/v1/agent/monitor").with("loglevel", Some("debug".to_owned()));
        let mut rest = Vec::new();
        let following = self.client.stream(&request, |piece| {
            // A secret is found only in a whole line.
            rest.extend_from_slice(piece);
            let end = rest.iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
            self.bundle.append(
                "agent.log",
                &redact::lines(&String::from_utf8_lossy(rest.drain(..end).as_slice())),
            )
        });
        self.excuse("agent.log", following.await)
    }

    async fn keep(&self, part: &str, endpoint: &str, file: &str) -> Result<(), Fault> {
        if !self.wants(part) {
            return Ok(());
        }
        let kept = self
            .ask(endpoint)
            .await
            .and_then(|value| self.bundle.append(file, &redact::json(value)));
        self.excuse(file, kept)
    }

    async fn ask(&self, endpoint: &str) -> Result<serde_json::Value, Fault> {
        let request = Request::get(DOING, format!("/v1/agent/{endpoint}"));
        let answer = timeout(ANSWER_TIMEOUT, self.client.exchange(&request)).await;
        let answer = answer.map_err(|_| Fault::Refused(format!("{DOING}: no answer in time")))?;
        decode(DOING, &answer?.whole(DOING)?)
    }

    /// Notes a fault of the agent. One of the disk ends the recording.
    fn excuse(&self, file: &str, result: Result<(), Fault>) -> Result<(), Fault> {
        match result {
            Ok(()) | Err(Fault::System { .. }) => result,
            Err(fault) => {
                self.missing
                    .borrow_mut()
                    .push(redact::lines(&format!("{file}: {}", fault::chain(&fault))));
                Ok(())
            }
        }
    }

    fn wants(&self, part: &str) -> bool {
        let is_meant = |word: &String| {
            word == part
                || matches!((word.as_str(), part), ("cluster", "members") | ("pprof", "tasks"))
        };
        self.flags.capture.is_empty() || self.flags.capture.iter().any(is_meant)
    }
}

const DOING: &str = "Error querying agent";

const INTERVAL_MIN: Duration = Duration::from_secs(1);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
