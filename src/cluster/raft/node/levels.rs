//! Tracks the command level of each peer, so that the leader can refuse a command at which one of
//! them would stop.
//!
//! A server of unknown version has no effect, because a firewall or a dead machine would otherwise
//! disable features that are in use. If that server turns out to be older, it does not diverge: it
//! stops at the first log entry above its level, and the leader sends it no snapshot above it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use lictor_state::catalog::CommandLevel;
use parking_lot::Mutex;

use crate::raft::data_dir::write_file_atomic;
use crate::raft::types::StoredMembership;

/// The version of the command set (`CommandLevel`) that each peer last reported.
///
/// The versions are also kept in the file `peer-levels` of the data dir. Without it, a server that
/// restarts while a peer is down would propose commands at which that peer stops when it returns.
pub(super) struct PeerCommandLevels {
    /// The peers queried since the start, by Raft ID. `None` if the version is unknown.
    queried: Mutex<BTreeMap<u64, Option<CommandLevel>>>,
    /// The content of the file.
    saved: Mutex<BTreeMap<u64, CommandLevel>>,
    /// The `peer_levels` of each peer's latest report, by the Raft ID of that peer. They are
    /// neither saved nor relayed again, so that an outdated level cannot circulate.
    relayed: Mutex<BTreeMap<u64, BTreeMap<u64, CommandLevel>>>,
    /// `None` if the server keeps its state only in memory.
    data_dir: Option<PathBuf>,
}

impl PeerCommandLevels {
    /// Reads the saved versions. A missing or damaged file counts as empty. A level below the floor
    /// dates from before an upgrade of all servers, so that peer's version is unknown.
    pub(super) fn open(data_dir: Option<PathBuf>) -> Self {
        let bytes = data_dir.as_ref().and_then(|dir| fs_err::read(dir.join(LEVELS_FILE)).ok());
        let saved = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        let mut saved: BTreeMap<u64, CommandLevel> = saved.unwrap_or_default();
        saved.retain(|_, level| *level >= CommandLevel::FLOOR);
        Self {
            queried: Mutex::default(),
            saved: Mutex::new(saved),
            relayed: Mutex::default(),
            data_dir,
        }
    }

    /// Returns a blocking function that writes the file, or `None` if no version has changed.
    pub(super) fn pending_save(&self) -> Option<impl FnOnce() + use<>> {
        let data_dir = self.data_dir.clone()?;
        let known: BTreeMap<u64, CommandLevel> =
            self.queried.lock().iter().filter_map(|(id, level)| Some((*id, (*level)?))).collect();
        let mut saved = self.saved.lock();
        if known.iter().all(|(id, level)| saved.get(id) == Some(level)) {
            return None;
        }
        let text = serde_json::to_string(&known).ok()?;
        *saved = known;
        Some(move || {
            if let Err(error) = write_file_atomic(&data_dir, LEVELS_FILE, &text) {
                tracing::debug!(%error, "cannot save the versions of the other servers");
            }
        })
    }

    /// Returns whether the server has been asked which version of the command set it supports,
    /// successfully or not.
    pub(super) fn was_queried(&self, id: u64) -> bool {
        self.queried.lock().contains_key(&id)
    }

    /// Records which version of the command set server `id` supports, and forgets the servers that
    /// are not in `members`. A `level` of `None` (no response) keeps the previous value.
    pub(super) fn record_level(
        &self,
        id: u64,
        level: Option<CommandLevel>,
        members: &StoredMembership,
    ) {
        let saved = self.saved.lock().get(&id).copied();
        let mut levels = self.queried.lock();
        levels.retain(|id, _| members.get_node(id).is_some());
        let stored = levels.entry(id).or_default();
        *stored = level.or(*stored).or(saved);
    }

    /// Records the levels that server `id` reports for its peers, and forgets the reports of
    /// servers that are not in `members`.
    pub(super) fn record_relayed_levels(
        &self,
        id: u64,
        mut levels: BTreeMap<u64, CommandLevel>,
        members: &StoredMembership,
    ) {
        let mut relayed = self.relayed.lock();
        relayed.retain(|id, _| members.get_node(id).is_some());
        levels.retain(|_, level| *level >= CommandLevel::FLOOR);
        relayed.insert(id, levels);
    }

    /// Returns the level that each peer last reported to this server, also before a restart.
    pub(super) fn direct_levels(&self) -> BTreeMap<u64, CommandLevel> {
        let mut levels = self.saved.lock().clone();
        levels.extend(self.queried.lock().iter().filter_map(|(id, level)| Some((*id, (*level)?))));
        levels
    }

    /// Returns the level of server `id`. If that server has never responded to this one, returns
    /// the lowest level that another server reports for it.
    fn level_of(&self, id: u64) -> Option<CommandLevel> {
        let direct = self.queried.lock().get(&id).copied().flatten();
        direct.or_else(|| self.relayed.lock().values().filter_map(|it| it.get(&id).copied()).min())
    }

    /// Returns the highest level that this server and all `peers` of known version support.
    pub(super) fn common_level(&self, peers: impl Iterator<Item = u64>) -> CommandLevel {
        peers.filter_map(|id| self.level_of(id)).fold(CommandLevel::CURRENT, Ord::min)
    }

    /// Returns whether the levels of a majority are known, given the voters other than this server.
    pub(super) fn is_majority_known(&self, other_voters: impl Iterator<Item = u64>) -> bool {
        let (known, unknown): (Vec<_>, Vec<_>) =
            other_voters.partition(|id| self.level_of(*id).is_some());
        unknown.len() <= known.len()
    }

    pub(super) fn is_known_below(&self, id: u64, level: CommandLevel) -> bool {
        self.level_of(id).is_some_and(|known| known < level)
    }
}

const LEVELS_FILE: &str = "peer-levels";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_level_below_the_floor_is_ignored() {
        let dir = tempfile::tempdir().unwrap();
        fs_err::write(dir.path().join(LEVELS_FILE), r#"{"2": 7, "3": 11}"#).unwrap();
        let levels = PeerCommandLevels::open(Some(dir.path().to_owned()));
        let is_below = [2, 3].map(|id| {
            levels.record_level(id, None, &StoredMembership::default());
            levels.is_known_below(id, CommandLevel::CURRENT)
        });
        assert_eq!(is_below, [false, true]);
    }

    #[test]
    fn level_of_an_unreachable_peer_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let restart_and_poll = |reported| {
            let levels = PeerCommandLevels::open(Some(dir.path().to_owned()));
            assert!(!levels.was_queried(2));
            levels.record_level(2, reported, &StoredMembership::default());
            let is_saved = levels.pending_save().map(|save| save()).is_some();
            (levels.queried.lock()[&2], is_saved)
        };
        let old = Some(CommandLevel::FLOOR);
        let new = Some(CommandLevel::CURRENT);
        assert_eq!(restart_and_poll(None), (None, false));
        assert_eq!(restart_and_poll(new), (new, true));
        assert_eq!(restart_and_poll(None), (new, false));
        assert_eq!(restart_and_poll(old), (old, true));
        assert_eq!(restart_and_poll(None), (old, false));
    }

    #[test]
    fn relayed_level_applies_only_to_a_peer_that_was_never_reached() {
        let old = CommandLevel::FLOOR;
        let new = CommandLevel::CURRENT;
        let levels = PeerCommandLevels::open(None);
        let members = StoredMembership::default();
        levels.record_level(3, None, &members);
        assert_eq!(levels.level_of(3), None);
        levels.record_relayed_levels(2, [(3, new)].into(), &members);
        assert_eq!((levels.level_of(3), levels.direct_levels()), (Some(new), BTreeMap::new()));
        levels.record_level(3, Some(old), &members);
        assert_eq!(levels.level_of(3), Some(old));
        assert_eq!(levels.direct_levels(), BTreeMap::from([(3, old)]));
    }

    #[test]
    fn common_level_is_that_of_the_oldest_known_peer() {
        let levels = PeerCommandLevels::open(None);
        let members = StoredMembership::default();
        let common_level = || levels.common_level([2, 3].into_iter());
        assert_eq!(common_level(), CommandLevel::CURRENT);
        for (reported, expected) in [
            (None, CommandLevel::CURRENT),
            (Some(CommandLevel::FLOOR), CommandLevel::FLOOR),
            (Some(CommandLevel(u32::MAX)), CommandLevel::CURRENT),
        ] {
            levels.record_level(3, reported, &members);
            assert_eq!(common_level(), expected);
        }
    }

    #[test]
    fn majority_includes_this_server() {
        let levels = PeerCommandLevels::open(None);
        levels.record_level(2, Some(CommandLevel::FLOOR), &StoredMembership::default());
        for (others, expected) in
            [(&[][..], true), (&[3], false), (&[2, 3], true), (&[2, 3, 4], false)]
        {
            assert_eq!(levels.is_majority_known(others.iter().copied()), expected, "{others:?}");
        }
    }
}
