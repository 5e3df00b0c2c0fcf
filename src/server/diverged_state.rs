//! Saves the state of a server that has writes which the leader lacks, before Raft discards it.
//!
//! The server has a warning for as long as such a file exists.

use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lictor_base::durable::{AtomicFile, Durability};
use lictor_base::model::name::Datacenter;
use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::spawn_blocking;
use lictor_cluster::raft::{RaftNode, SaveState};
use lictor_state::acl::DefaultPolicy;
use lictor_state::catalog::archive::{self, ArchiveMeta};
use lictor_state::cluster::Proposer as _;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::api_backend::MainLoopRequest;
use crate::clock;
use crate::cluster::ClusterContext;

#[derive(Clone)]
pub(crate) struct DivergenceHandler {
    raft: RaftNode,
    directory: PathBuf,
    datacenter: Datacenter,
    denies_by_default: bool,
    problems: ProblemList,
}

impl DivergenceHandler {
    pub(crate) fn new(
        ClusterContext { config, catalog, .. }: ClusterContext<'_>,
        raft: &RaftNode,
    ) -> Self {
        let directory = config.data_dir.clone().unwrap_or_default().join(DIRECTORY_NAME);
        Self {
            raft: raft.clone(),
            directory: std::path::absolute(&directory).unwrap_or(directory),
            datacenter: config.datacenter.clone(),
            denies_by_default: catalog.resolver.default_policy() == DefaultPolicy::Deny,
            problems: catalog.problems.clone(),
        }
    }

    /// Never returns.
    pub(crate) async fn run(self, requests: mpsc::Sender<MainLoopRequest>) {
        loop {
            tokio::select! {
                biased;
                () = self.raft.wait_for_divergence() => {}
                () = self.report_saved_files() => {}
            }
            tracing::warn!(
                "this server has applied writes that the leader lacks, and takes the leader's state"
            );
            if let Err(error) = self.raft.replace_diverged_replica(self.prepare_save()).await {
                let reason = format!(
                    "this server's data differs from the leader's, and cannot be replaced: {error}"
                );
                // This fails only if the agent is stopping anyway.
                drop(requests.send(MainLoopRequest::Fail(reason)).await);
                return std::future::pending().await;
            }
        }
    }

    fn prepare_save(&self) -> SaveState {
        let directory = self.directory.clone();
        let datacenter = self.datacenter.clone();
        let denies_by_default = self.denies_by_default;
        let cluster = self.raft.cluster_id();
        let term = self.raft.cluster_status().last_log_term;
        Box::new(move |view| {
            // The file contains the secrets of all tokens.
            std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&directory)?;
            let now = clock::now();
            let meta = ArchiveMeta::new(view.revision().0, term, now.0, Vec::new());
            let meta = ArchiveMeta { cluster, denies_by_default, ..meta };
            let path = directory.join(format!("{}.snap", now.to_iso8601_basic()));
            let mut new = AtomicFile::create(&path, &directory.join("partial"))?;
            archive::write(view, &datacenter, meta, now, &mut new.file)?;
            new.commit(Durability::New)
        })
    }

    /// Polls only while there is a file. Never returns.
    async fn report_saved_files(&self) {
        loop {
            let directory = self.directory.clone();
            let newest = spawn_blocking(move || find_newest_file(&directory)).await.ok().flatten();
            self.problems.set(ProblemSource::DivergedState, newest.as_deref().map(describe_file));
            if newest.is_none() {
                return std::future::pending().await;
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

fn find_newest_file(directory: &Path) -> Option<PathBuf> {
    let paths = fs_err::read_dir(directory).ok()?.flatten().map(|entry| entry.path());
    paths.filter(|path| path.extension().is_some_and(|it| it == "snap")).max()
}

fn describe_file(path: &Path) -> AgentProblem {
    let cause = format!(
        "this server had writes that the leader lacks, and has saved its state in {}",
        path.display()
    );
    let next_step = "restore that file if it is the better state, and then delete it; see `lictor help recovery`";
    AgentProblem::warning("lost writes", &cause, next_step)
}

const DIRECTORY_NAME: &str = "diverged";

const POLL_INTERVAL: Duration = Duration::from_secs(3);
