//! Keeps copies of the old cluster's nodes in the new one.
//!
//! Invariants
//! - Each round compares all that the two clusters have, so whatever one of them lost comes back.
//! - Only a whole list from a cluster with a leader is believed, and nothing is removed while its index is lower than it
//!   once was.
//! - One copier writes at a time: each round begins by taking the lock of [`IMPORT_LOCK_KEY`].

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::time::Duration;

use lictor_base::model::imported_node::IMPORT_LOCK_KEY;
use lictor_base::model::session::SessionBehavior;
use serde_json::Value;
use time::OffsetDateTime;
use tokio::time::sleep;

use crate::cli::client::{AgentClient, Request, decode};
use crate::cli::fault::Fault;
use crate::cli::moving::dump::Dump;
use crate::cli::moving::import::plan::{CopyPlan, plan};
use crate::cli::moving::{ASKING_NEW, ASKING_OLD, RIGHTS_ASKED_MAX, check_sees, check_sees_all};
use crate::cli::output::Output;
use crate::cli::session::OwnSession;
use crate::cli::signals::Signals;

struct Copier<'a> {
    old: &'a AgentClient,
    new: &'a AgentClient,
    output: &'a mut Output,
    /// The index of the last list that was copied; 0 where the next one is not to be waited for.
    index: u64,
    /// What was wrong in the last round, and need not be said again.
    warnings: BTreeSet<String>,
}

/// Copies until a signal ends it. Once it has begun, no failure of either cluster does.
pub(super) async fn follow(
    old: &AgentClient,
    new: &AgentClient,
    output: &mut Output,
) -> Result<(), Fault> {
    check_sees_all(old, ASKING_OLD, &KINDS).await?;
    check_sees_all(new, ASKING_NEW, &KINDS).await?;
    let mut signals = Signals::catch()?;
    let mut session = open_session(new).await?;
    let mut copier = Copier { old, new, output, index: 0, warnings: BTreeSet::new() };
    tokio::select! {
        // A signal does not wait for a round.
        biased;
        _ = signals.end() => {}
        never = copier.run(&mut session) => match never {},
    }
    // Where this fails, the session expires.
    let _ = tokio::time::timeout(GOODBYE_TIMEOUT, release(new, &session)).await;
    output.text("Stopped. The copies stay until `lictor import -remove`")
}

/// Removes all copies, unless a copier runs.
pub(super) async fn remove(new: &AgentClient, output: &mut Output) -> Result<(), Fault> {
    check_sees_all(new, ASKING_NEW, &KINDS).await?;
    let session = open_session(new).await?;
    let removed = async {
        lock(new, &session, 0).await?;
        let removals = plan_for(new, &Dump::default()).await?.removals;
        for body in &removals {
            write(new, DEREGISTER, body).await?;
        }
        new.exchange(&Request::delete(ASKING_NEW, key_path())).await?.whole(ASKING_NEW)?;
        output.text(&format!("Copied nodes removed: {}", removals.len()))
    };
    let removed = removed.await;
    session.destroy().await;
    removed
}

impl<'a> Copier<'a> {
    async fn run(&mut self, session: &mut OwnSession<'a>) -> Infallible {
        loop {
            tokio::select! {
                // Without its session a copier must not go on writing.
                biased;
                () = session.keep_until_it_expires() => {}
                never = self.copy(session) => match never {},
            }
            *session = loop {
                if let Ok(next) = open_session(self.new).await {
                    // The old session may have outlived an outage, and would keep the lock from the new one.
                    let _ = release(self.new, session).await;
                    break next;
                }
                sleep(PAUSE_AFTER_FAULT).await;
            };
        }
    }

    async fn copy(&mut self, session: &OwnSession<'_>) -> Infallible {
        loop {
            let (warnings, pause) = match self.round(session).await {
                Ok(warnings) => (warnings, PAUSE),
                Err(fault) => {
                    self.index = 0;
                    (
                        vec![format!("{fault}; the copies stay, and this is tried again")],
                        PAUSE_AFTER_FAULT,
                    )
                }
            };
            for warning in warnings.iter().filter(|warning| !self.warnings.contains(*warning)) {
                self.output.note(&format!("warning: {warning}"));
            }
            self.warnings = warnings.into_iter().collect();
            sleep(pause).await;
        }
    }

    /// Waits for a change or a few seconds, and brings the copies up to date. Returns warnings.
    async fn round(&mut self, session: &OwnSession<'_>) -> Result<Vec<String>, Fault> {
        let (source, index) = self.read_source().await?;
        let highest = lock(self.new, session, index).await?;
        let CopyPlan { registrations, mut removals, missing, mut warnings } =
            plan_for(self.new, &source).await?;
        if index < highest {
            removals.clear();
            warnings.push(format!("the index of the old cluster fell below {highest}: nothing is removed until it is there again"));
        }
        // The token may have lost rights since the start, or have a rule against one name.
        for things in missing.chunks(RIGHTS_ASKED_MAX) {
            if let Err(fault) = check_sees(self.old, ASKING_OLD, things).await {
                removals.clear();
                warnings.push(format!("{fault}; nothing is removed"));
                break;
            }
        }
        let mut done = [0, 0];
        for ((path, bodies), count) in
            [(REGISTER, registrations), (DEREGISTER, removals)].into_iter().zip(&mut done)
        {
            for body in bodies {
                match write(self.new, path, &body).await {
                    Ok(()) => *count += 1,
                    // One entry that lictor refuses must not hold up the others.
                    Err(Fault::Answered { body: why, .. })
                        if !why.contains("No cluster leader") =>
                    {
                        warnings.push(format!(
                            "node {}: {why}",
                            body.get("Node").unwrap_or(&Value::Null)
                        ));
                    }
                    Err(fault) => return Err(fault),
                }
            }
        }
        if std::mem::replace(&mut self.index, index) == 0 || done != [0, 0] {
            let ([written, removed], nodes) = (done, source.0.len());
            // A closed pipe is no reason to stop copying.
            let _ = self.output.text(&format!(
                "index {index}, nodes {nodes}: {written} written, {removed} removed"
            ));
        }
        Ok(warnings)
    }

    async fn read_source(&self) -> Result<(Dump, u64), Fault> {
        // `consistent` has a majority confirm the leader, and overrides `discovery_max_stale`.
        let request = Request::get(ASKING_OLD, Dump::PATH).with("consistent", None);
        let request =
            request.with("index", Some(self.index.to_string())).with("wait", Some(WAIT.to_owned()));
        let answer = self.old.exchange(&request).await?;
        let (index, has_leader) = (answer.index, answer.has_leader);
        let source = Dump::new(&decode(ASKING_OLD, &answer.whole(ASKING_OLD)?)?);
        if !has_leader {
            return Err(Fault::Refused("the old cluster has no leader".to_owned()));
        }
        if source.0.is_empty() {
            return Err(Fault::Refused(
                "the old cluster lists no node, not even its servers".to_owned(),
            ));
        }
        Ok((source, index))
    }
}

async fn open_session(new: &AgentClient) -> Result<OwnSession<'_>, Fault> {
    OwnSession::create(new, ASKING_NEW, "lictor import", SessionBehavior::Release).await
}

/// Takes or keeps the lock, and notes the time. Returns the highest index that any copier has seen, which the key holds.
async fn lock(new: &AgentClient, session: &OwnSession<'_>, index: u64) -> Result<u64, Fault> {
    let highest = index.max(read_highest(new).await?);
    let now_ms = OffsetDateTime::now_utc().unix_timestamp() * 1_000;
    let request = Request::put(ASKING_NEW, key_path(), highest.to_string().into_bytes());
    let request =
        request.with("acquire", Some(session.id.clone())).with("flags", Some(now_ms.to_string()));
    if decode(ASKING_NEW, &new.exchange(&request).await?.whole(ASKING_NEW)?)? {
        return Ok(highest);
    }
    Err(Fault::Refused(
        "another `lictor import -follow` runs, or was killed less than a minute ago".to_owned(),
    ))
}

/// Gives the lock back and leaves the key as it is. The end of the session alone would keep others out for a while.
async fn release(new: &AgentClient, session: &OwnSession<'_>) -> Result<(), Fault> {
    let released = async {
        let flags = read(new, &key_path()).await?.pointer("/0/Flags").map(Value::to_string);
        let request =
            Request::put(ASKING_NEW, key_path(), read_highest(new).await?.to_string().into_bytes());
        new.exchange(&request.with("release", Some(session.id.clone())).with("flags", flags)).await
    };
    let released = released.await;
    session.destroy().await;
    released.map(drop)
}

async fn read_highest(new: &AgentClient) -> Result<u64, Fault> {
    let value = new
        .exchange(&Request::get(ASKING_NEW, key_path()).with("raw", None))
        .await?
        .maybe(ASKING_NEW)?;
    Ok(value.and_then(|value| serde_json::from_slice(&value).ok()).unwrap_or(0))
}

async fn plan_for(new: &AgentClient, source: &Dump) -> Result<CopyPlan, Fault> {
    let target = Dump::new(&read(new, Dump::PATH).await?);
    // After the nodes, so that an agent that has joined meanwhile is known.
    Ok(plan(source, &target, &read(new, "/v1/agent/members").await?))
}

async fn read(new: &AgentClient, path: &str) -> Result<Value, Fault> {
    decode(ASKING_NEW, &new.exchange(&Request::get(ASKING_NEW, path)).await?.whole(ASKING_NEW)?)
}

async fn write(new: &AgentClient, path: &str, body: &Value) -> Result<(), Fault> {
    let request = Request::put(ASKING_NEW, path, body.to_string().into_bytes());
    new.exchange(&request).await?.whole(ASKING_NEW).map(drop)
}

fn key_path() -> String {
    format!("/v1/kv/{IMPORT_LOCK_KEY}")
}

const REGISTER: &str = "/v1/catalog/register";
const DEREGISTER: &str = "/v1/catalog/deregister";

/// What the token has to read in both clusters.
const KINDS: [&str; 2] = ["node", "service"];

/// The longest time between two rounds.
const WAIT: &str = "5s";

/// The shortest one: a busy cluster changes all the time, and each round reads all of it.
const PAUSE: Duration = Duration::from_millis(200);

const PAUSE_AFTER_FAULT: Duration = Duration::from_secs(1);

/// How long a copier that is told to stop waits for the new cluster.
const GOODBYE_TIMEOUT: Duration = Duration::from_secs(3);
