//! Tests remote jobs. They run real programs, so the clock is not paused, but only the last test
//! waits for a timer.

use std::fmt::Write as _;
use std::sync::Arc;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use bytes::Bytes;
use expect_test::{Expect, expect};
use lictor_base::model::cluster::event::{EventFilter, UserEvent};
use lictor_base::model::cluster::remote_job::RemoteJobEvent;
use lictor_base::model::kv::KvPair;
use lictor_base::model::name::{KvKey, KvPrefix};
use lictor_base::model::number::Revision;
use lictor_base::model::session::{Session, SessionBehavior, SessionId};
use lictor_state::catalog::Command;
use lictor_state::catalog::command::{KvLock, SessionDestroy};
use lictor_state::catalog::reply::Topic;

use crate::fixture::{AgentHarness, HarnessOptions, node, wait_for_exit};
use crate::remote_job::report::JobReporter;

/// Simulates a `lictor exec` client, with its session and one agent named `n1`.
struct ExecClient {
    harness: AgentHarness,
    session: SessionId,
}

impl ExecClient {
    async fn start(runs_remote_jobs: bool) -> Self {
        let harness =
            AgentHarness::start(HarnessOptions { runs_remote_jobs, ..HarnessOptions::default() });
        harness.agent.wait_for_catalog_sync().await;
        let id = SessionId::from_bits(7);
        let session = Session {
            id,
            name: String::new(),
            node: node("n1"),
            node_checks: Vec::new(),
            service_checks: Vec::new(),
            checks: Vec::new(),
            lock_delay_ns: 0,
            behavior: SessionBehavior::Delete,
            ttl: String::new(),
            create_revision: Revision(0),
            modify_revision: Revision(0),
        };
        harness.cluster.apply(Command::SessionCreate(Box::new(session)));
        Self { harness, session: id }
    }

    /// Writes a job to the KV store and announces it to the agent.
    fn submit_job(&self, job: &str) {
        let key = KvKey::new(format!("_rexec/{}/job", self.session)).unwrap();
        let value = Bytes::copy_from_slice(job.as_bytes());
        let lock = KvLock { key, value, flags: 0, session: self.session };
        self.harness.cluster.apply(Command::KvAcquire(lock));
        let payload = format!(r#"{{"Prefix":"_rexec","Session":"{}"}}"#, self.session);
        let audience = EventFilter::default();
        let event = UserEvent::new(1, "_rexec", payload.into_bytes(), audience).unwrap();
        self.harness.agent.handle_user_event(event);
    }

    /// Waits until the agent has written a key with the suffix `end`, then returns all its keys in
    /// order.
    async fn wait_for_keys(&self, end: &str) -> Vec<Arc<KvPair>> {
        let prefix = format!("_rexec/{}/n1/", self.session);
        let mut changed =
            self.harness.reader.register_waiter(vec![Topic::KeyPrefix(KvPrefix::new(&prefix))]);
        loop {
            let view = self.harness.reader.load_full();
            let found: Vec<_> = view.kv_pairs_with_prefix(&prefix).cloned().collect();
            if found.iter().any(|pair| pair.key.as_bytes().ends_with(end.as_bytes())) {
                return found;
            }
            changed.changed().await;
        }
    }
}

/// Runs a job, and compares the keys that the agent wrote with `expected`.
async fn check(job: &str, expected: &Expect) {
    let client = ExecClient::start(true).await;
    client.submit_job(job);
    let mut rendered = String::new();
    for pair in client.wait_for_keys("/exit").await {
        let key = pair.key.to_string();
        let (_, key) = key.split_once("/n1/").unwrap();
        writeln!(rendered, "{key} {:?}", String::from_utf8_lossy(&pair.value)).unwrap();
    }
    expected.assert_eq(&rendered);
    client.harness.shutdown().await;
}

#[tokio::test]
async fn caller_reads_output_and_exit_code() {
    check(
        r#"{"Command":"echo out; echo err >&2; exit 3","Wait":2000000000}"#,
        &expect![[r#"
            ack ""
            exit "3"
            out/00000 "out\nerr\n"
        "#]],
    )
    .await;
    check(
        r#"{"Args":["echo","$HOME","a b"],"Wait":2000000000}"#,
        &expect![[r#"
            ack ""
            exit "0"
            out/00000 "$HOME a b\n"
        "#]],
    )
    .await;
    let script = STANDARD.encode("#!/bin/sh\necho a script; kill -9 $$\n");
    check(
        &format!(r#"{{"Script":"{script}","Wait":2000000000}}"#),
        &expect![[r#"
            ack ""
            exit "-1"
            out/00000 "a script\n"
        "#]],
    )
    .await;
}

#[tokio::test]
async fn job_that_cannot_start_reports_error() {
    check(
        r#"{"Args":["/bin/nonesuch"]}"#,
        &expect![[r#"
            ack ""
            exit "255"
            out/00000 "cannot run `/bin/nonesuch`: No such file or directory (os error 2)\n"
        "#]],
    )
    .await;
    check(
        r#"{"Script":"?"}"#,
        &expect![[r#"
            ack ""
            exit "255"
            out/00000 "the script cannot be read: Invalid symbol 63, offset 0.\n"
        "#]],
    )
    .await;
    check(
        "no JSON",
        &expect![[r#"
            ack ""
            exit "255"
            out/00000 "the job cannot be read: expected ident at line 1 column 2\n"
        "#]],
    )
    .await;
}

#[tokio::test]
async fn long_output_is_chunked_and_truncated() {
    let client = ExecClient::start(true).await;
    client.submit_job(r#"{"Command":"head -c 5000000 /dev/zero","Wait":2000000000}"#);
    let keys = client.wait_for_keys("/exit").await;
    let chunks = keys.iter().filter(|pair| pair.key.to_string().contains("/out/"));
    let lengths: Vec<usize> = chunks.map(|pair| pair.value.len()).collect();
    let note = "\n(the rest of the output was dropped)\n";
    assert!(lengths.iter().all(|length| *length <= 2 * 4096 + note.len()), "{lengths:?}");
    assert_eq!(lengths.iter().sum::<usize>(), 4 * 1024 * 1024 + note.len());
    assert!(keys.last().unwrap().value.ends_with(note.as_bytes()));
    client.harness.shutdown().await;
}

#[tokio::test]
async fn job_runs_only_if_enabled_and_only_once() {
    let dir = tempfile::tempdir().unwrap();
    let file = dir.path().join("runs");
    let job = format!(r#"{{"Command":"echo run >>{}"}}"#, file.display());
    let client = ExecClient::start(false).await;
    client.submit_job(&job);
    client.harness.shutdown().await;
    assert!(!file.exists());
    let client = ExecClient::start(true).await;
    client.submit_job(&job);
    client.wait_for_keys("/exit").await;
    let call = RemoteJobEvent { prefix: "_rexec".to_owned(), session: client.session };
    let cluster = &*client.harness.cluster;
    let node = node("n1");
    let repeated = JobReporter::new(cluster, &node, &call).fetch_and_acknowledge_job().await;
    assert!(matches!(repeated, Ok(None)), "{repeated:?}");
    client.harness.shutdown().await;
    assert_eq!(fs_err::read_to_string(&file).unwrap(), "run\n");
}

#[tokio::test]
async fn program_is_killed_when_session_ends() {
    let client = ExecClient::start(true).await;
    client.submit_job(r#"{"Command":"sleep 300 & echo $!; echo $$; wait","Wait":1}"#);
    let keys = client.wait_for_keys("/out/00000").await;
    let pids = String::from_utf8_lossy(&keys[1].value).into_owned();
    assert_eq!(pids.lines().count(), 2, "{pids}");
    let end = SessionDestroy { id: client.session, is_expired: false };
    client.harness.cluster.apply(Command::SessionDestroy(end));
    wait_for_exit(&pids).await;
    client.harness.shutdown().await;
}
