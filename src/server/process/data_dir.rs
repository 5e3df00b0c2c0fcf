//! Raises a problem while a client agent cannot write its data directory.
//!
//! An idle agent writes nothing, so only a probe detects both the start and the end of the fault.
//! On a server, Raft reports its own storage errors.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use lictor_base::model::report::agent_problem::AgentProblem;
use lictor_base::problems::{ProblemList, ProblemSource};
use lictor_base::supervise::spawn_blocking;
use tokio::time::sleep;

/// Probes the directory periodically. Never returns.
pub(crate) async fn monitor_data_dir(data_dir: PathBuf, problems: ProblemList) {
    loop {
        sleep(PROBE_INTERVAL).await;
        let path = data_dir.join(PROBE_FILE);
        let Ok(result) = spawn_blocking(move || write_and_remove(&path)).await else { continue };
        let problem = result.err().map(|error| {
            let cause = format!("the agent cannot write its data directory: {error}");
            AgentProblem::warning(
                "disk",
                &cause,
                "check the directory's free space and permissions",
            )
        });
        problems.set(ProblemSource::DataDir, problem);
    }
}

/// Does not sync the file, so its contents normally never reach the disk.
fn write_and_remove(path: &Path) -> io::Result<()> {
    let written = fs_err::write(path, [0; PROBE_BYTES]);
    let removed = fs_err::remove_file(path);
    written.and(removed)
}

const PROBE_FILE: &str = "write-probe.tmp";

/// A smaller file could fit in its inode, even on a full disk.
const PROBE_BYTES: usize = 4_096;

const PROBE_INTERVAL: Duration = Duration::from_secs(10);
