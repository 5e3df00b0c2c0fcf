//! A kind of data → its JSON: once, or on a program's stdin at every change.

use std::ffi::OsString;
use std::pin::pin;
use std::process::{ExitStatus, Stdio};
use std::time::Duration;

use clap::Args;
use lictor_base::model::watch::{KV_ROUTE, WatchProgress, WatchQuery};
use nix::sys::signal::Signal;
use serde_json::Value;
use tokio::io::AsyncWriteExt;

use crate::cli::arguments::parse_switch;
use crate::cli::child::{self, ChildProgram, StartFlags};
use crate::cli::client::{AgentClient, ClientFlags, Request, decode, endpoint};
use crate::cli::fault::{self, Fault};
use crate::cli::kv::path_of;
use crate::cli::output::Output;
use crate::cli::signals::Signals;

/// `lictor watch`
#[derive(Args)]
pub(super) struct Flags {
    /// What to watch: key, keyprefix, services, nodes, service, checks or event
    #[arg(long = "type", value_name = "TYPE", default_value = "", hide_default_value = true)]
    kind: String,
    /// The key, for `key`
    #[arg(long)]
    key: Option<String>,
    /// What the keys begin with, for `keyprefix`
    #[arg(long)]
    prefix: Option<String>,
    /// The service, for `service` and `checks`
    #[arg(long, value_name = "NAME")]
    service: Option<String>,
    /// Only instances with this tag, or with all of several, for `service`
    #[arg(long)]
    tag: Vec<String>,
    /// Only instances whose checks all pass, for `service`
    #[arg(long, value_name = "true|false")]
    passingonly: Option<String>,
    /// Only checks in this state, for `checks`
    #[arg(long)]
    state: Option<String>,
    /// Only events of this name, for `event`
    #[arg(long)]
    name: Option<String>,
    /// How the program is started.
    #[command(flatten)]
    start: StartFlags,
    /// A program that is run at every change; without one, the data is printed once
    #[arg(value_name = "PROGRAM")]
    child: Vec<OsString>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

pub(super) fn run(flags: &Flags, output: &mut Output) -> Result<(), Fault> {
    let query = query_of(flags)?;
    let client = AgentClient::open_waiting(&flags.client, output)?;
    client.block_on(follow(&client, &query, flags, output))
}

/// Asks again and again, until a signal comes or a program fails.
async fn follow(
    client: &AgentClient,
    query: &WatchQuery,
    flags: &Flags,
    output: &mut Output,
) -> Result<(), Fault> {
    let mut signals = Signals::catch()?;
    let path = match query.route {
        KV_ROUTE => path_of(&query.subject)?,
        route => format!("{route}{}", endpoint::encode(&query.subject)),
    };
    let (mut progress, mut failures) = (WatchProgress::default(), 0);
    loop {
        let mut request = Request { query: query.params.clone(), ..Request::get(DOING, &path) };
        if 0 < progress.index {
            request = request.with("index", Some(progress.index.to_string()));
        }
        let answer = tokio::select! {
            // Who wants us to end need not wait for an answer.
            biased;
            _ = signals.end() => return Ok(()),
            answer = look(client, &request) => answer,
        };
        let (next, value) = match answer {
            Ok(answer) => answer,
            Err(fault @ Fault::Unreachable { .. }) if progress.previous.is_none() => {
                return Err(fault);
            }
            Err(fault) => {
                failures += 1;
                let wait = pause_after(failures);
                let text = fault::chain(&fault);
                output.note(&format!("{text}; the next try is in {} s", wait.as_secs()));
                tokio::select! {
                    // As above.
                    biased;
                    _ = signals.end() => return Ok(()),
                    () = tokio::time::sleep(wait) => continue,
                }
            }
        };
        failures = 0;
        let Some(shown) = progress.advance(query, next, value) else { continue };
        if flags.child.is_empty() {
            return output.json_with(&shown, "    ");
        }
        let Some(status) = hand_over(&shown, next, flags, &mut signals).await? else {
            return Ok(());
        };
        if let Some(failure) = child::failure(status) {
            return Err(Fault::Refused(format!("Error executing handler: {failure}")));
        }
    }
}

/// One answer: its index, and what it says.
async fn look(client: &AgentClient, request: &Request<'_>) -> Result<(u64, Value), Fault> {
    let answer = client.exchange(request).await?;
    let index = answer.index;
    let value = match answer.maybe(DOING)? {
        Some(body) => decode(DOING, &body)?,
        None => Value::Null,
    };
    Ok((index.max(1), value))
}

/// Runs the program with the data on its stdin; nothing where we and so the program were told to end.
async fn hand_over(
    value: &Value,
    index: u64,
    flags: &Flags,
    signals: &mut Signals,
) -> Result<Option<ExitStatus>, Fault> {
    let mut command = flags.start.command(&flags.child);
    command.env("CONSUL_INDEX", index.to_string());
    let mut running = ChildProgram::start(&mut command, Stdio::piped())?;
    let stdin = running.take_stdin();
    let mut feed = pin!(async {
        if let Some(mut stdin) = stdin {
            // It need not read all of it, or any.
            let _ = stdin.write_all(format!("{value}\n").as_bytes()).await;
        }
        std::future::pending::<()>().await;
    });
    loop {
        tokio::select! {
            // The program gets its signals first, whatever it is doing.
            biased;
            signal = signals.next() => match signal {
                Signal::SIGINT | Signal::SIGTERM => return running.end().await.map(|_| None),
                signal => running.pass_on(signal),
            },
            status = running.wait() => return status.map(Some),
            () = &mut feed => return Ok(None),
        }
    }
}

/// Flags → a question.
fn query_of(flags: &Flags) -> Result<WatchQuery, Fault> {
    if flags.kind.is_empty() {
        return Err(without_type());
    }
    let passing = flags
        .passingonly
        .as_deref()
        .map(is_passing_only)
        .transpose()?
        .map(|is_on| is_on.to_string());
    let single = [
        ("key", &flags.key),
        ("name", &flags.name),
        ("passingonly", &passing),
        ("prefix", &flags.prefix),
        ("service", &flags.service),
        ("state", &flags.state),
    ];
    let single = single.into_iter().filter_map(|(key, value)| Some((key, value.clone()?)));
    let stated: Vec<_> = single.chain(flags.tag.iter().map(|tag| ("tag", tag.clone()))).collect();
    WatchQuery::new(&flags.kind, &stated).map_err(Fault::Refused)
}

fn without_type() -> Fault {
    let hint = "`-type` is one of key, keyprefix, services, nodes, service, checks and event";
    Fault::Advised { text: "Watch type must be specified".to_owned(), hint: hint.to_owned() }
}

/// Whether only healthy instances are wanted.
fn is_passing_only(text: &str) -> Result<bool, Fault> {
    let wrong = || format!("Failed to parse passingonly flag: {text:?} is neither true nor false");
    parse_switch(text).ok_or_else(|| Fault::Refused(wrong()))
}

/// How long to wait after so many failures in a row: longer each time, to a limit.
fn pause_after(failures: u32) -> Duration {
    (PAUSE * failures.saturating_mul(failures)).min(PAUSE_MAX)
}

/// What begins an error.
const DOING: &str = "Error querying Consul agent";

/// After the first failure.
const PAUSE: Duration = Duration::from_secs(5);

/// After many.
const PAUSE_MAX: Duration = Duration::from_secs(180);
