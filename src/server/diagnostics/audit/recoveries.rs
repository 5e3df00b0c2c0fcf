//! Carries a recovery of the data directory into the audit log.
//!
//! A recovery changes files before the audit log is open, and proposes no command. It is therefore
//! noted in a file, which the server deletes once it has saved the record.

use std::io;
use std::path::Path;

use lictor_base::durable;
use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::{
    AuditCaller, AuditKind, AuditRecord, AuditResult, AuditedChange,
};
use lictor_base::model::time::Rfc3339Time;
use serde::{Deserialize, Serialize};

use crate::clock;

/// The file in the data directory that lists the recoveries without a record.
pub(crate) const UNRECORDED_RECOVERIES_FILE: &str = "unrecorded-recoveries.json";

#[derive(Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum RecoveryKind {
    Snapshot,
    /// The servers in `raft/peers.json` have replaced the Raft membership.
    PeersFile,
}

/// Notes a recovery that has just happened, for the next time that the audit log is opened.
pub(crate) fn note_recovery(data_dir: &Path, kind: RecoveryKind) -> io::Result<()> {
    let mut recoveries = read_recoveries(data_dir)?;
    recoveries.push((Rfc3339Time(clock::now()), kind));
    let json = serde_json::to_vec(&recoveries)?;
    durable::write_atomically(&data_dir.join(UNRECORDED_RECOVERIES_FILE), &json)
}

/// Returns a record for each noted recovery.
pub(super) fn load_records(data_dir: &Path, server: &NodeName) -> io::Result<Vec<AuditRecord>> {
    let to_record = |(time, kind)| AuditRecord {
        time,
        server: server.clone(),
        caller: AuditCaller { name: CALLER.to_owned(), accessor: None },
        agent: Some(server.clone()),
        address: None,
        stated_author: None,
        change: match kind {
            RecoveryKind::Snapshot => {
                AuditedChange::new(AuditKind::Snapshot, "recover the cluster from a snapshot", "")
            }
            RecoveryKind::PeersFile => {
                AuditedChange::new(AuditKind::Server, "recover the cluster without a quorum", "")
            }
        },
        result: AuditResult::Ok,
        count: 1,
        last_time: None,
    };
    Ok(read_recoveries(data_dir)?.into_iter().map(to_record).collect())
}

fn read_recoveries(data_dir: &Path) -> io::Result<Vec<(Rfc3339Time, RecoveryKind)>> {
    let path = data_dir.join(UNRECORDED_RECOVERIES_FILE);
    match durable::read_if_exists(&path, FILE_BYTES_MAX)? {
        Some(json) => Ok(serde_json::from_slice(&json)?),
        None => Ok(Vec::new()),
    }
}

/// A recovery needs no token, only access to the data directory.
const CALLER: &str = "local operator";

/// Enough for a thousand recoveries.
const FILE_BYTES_MAX: u64 = 64 * 1024;
