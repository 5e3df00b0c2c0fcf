//! Remembers the periods for which a server's audit log lacks records, in the file `index.json`.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::time::Duration;

use lictor_base::durable::{self, Durability};
use lictor_base::model::name::NodeName;
use lictor_base::model::report::audit::AuditGap;
use lictor_base::model::time::{Now, Rfc3339Time};
use serde::{Deserialize, Serialize};

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub(super) struct AuditIndex {
    /// The first start of this log.
    pub(super) began: Rfc3339Time,
    /// The latest time at which the server is known to have been recording.
    pub(super) alive: Rfc3339Time,
    /// The latest record or gap that was deleted for its age. The retention may have been shorter
    /// then, or the clock ahead.
    pub(super) expired: Rfc3339Time,
    pub(super) is_closed: bool,
    /// The servers of the cluster, so that a removal is noticed.
    pub(super) servers: BTreeSet<NodeName>,
    /// Oldest first.
    pub(super) gaps: Vec<AuditGap>,
}

impl AuditIndex {
    /// Returns `None` if the file is missing or damaged.
    pub(super) fn load(dir: &Path) -> io::Result<Option<Self>> {
        match fs_err::read(dir.join(FILE_NAME)) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
            json => Ok(serde_json::from_slice(&json?).ok()),
        }
    }

    pub(super) fn save(&self, dir: &Path) -> io::Result<()> {
        let json = serde_json::to_vec(self)?;
        durable::write_with_durability(&dir.join(FILE_NAME), &json, Durability::ProcessCrash)
    }

    /// Merges gaps with the same cause if they adjoin, or if there are too many.
    pub(super) fn add_gap(&mut self, gap: AuditGap) {
        let is_similar = |it: &AuditGap| {
            (&it.server, it.cause, &it.category) == (&gap.server, gap.cause, &gap.category)
        };
        let mut similar: Vec<_> = self.gaps.extract_if(.., |it| is_similar(it)).collect();
        let adjoins = |it: &&mut AuditGap| {
            gap.count.is_some() && gap.from.unwrap_or_default().0.since(it.until.0) < MERGE_DISTANCE
        };
        match similar.last_mut().filter(adjoins) {
            Some(previous) => extend_gap(previous, &gap),
            None => similar.push(gap),
        }
        if SIMILAR_GAPS_MAX < similar.len() {
            let oldest = similar.remove(0);
            if let Some(next) = similar.first_mut() {
                extend_gap(next, &oldest);
            }
        }
        self.gaps.extend(similar);
    }

    pub(super) fn forget_gaps_before(&mut self, cutoff: Now) {
        let forgotten = self.gaps.extract_if(.., |it| it.until.0 < cutoff);
        self.expired = forgotten.map(|it| it.until).fold(self.expired, Rfc3339Time::max);
    }
}

fn extend_gap(gap: &mut AuditGap, other: &AuditGap) {
    gap.from = gap.from.min(other.from);
    gap.until = gap.until.max(other.until);
    gap.count = gap.count.zip(other.count).map(|(one, other)| one.saturating_add(other));
}

const FILE_NAME: &str = "index.json";

/// Records that were dropped within this time of each other are reported together.
const MERGE_DISTANCE: Duration = Duration::from_secs(600);

const SIMILAR_GAPS_MAX: usize = 16;
