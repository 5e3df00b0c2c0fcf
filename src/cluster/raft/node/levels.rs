//! Keeps a command out of the Raft log if a server's version of lictor is known not to support it.
//!
//! The leader performs this check. The server that receives the write performs it too, because an
//! older leader may not.
//!
//! A server of unknown version has no effect, because a firewall or a dead machine would otherwise
//! disable features that are in use. If that server turns out to be older, it does not diverge: it
//! stops at the first log entry above its level, and the leader sends it no snapshot above it.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Mutex;

use lictor_base::model::name::NodeName;
use lictor_base::util::lock::lock;
use lictor_state::catalog::CommandLevel;
use lictor_state::cluster::ProposeError;

use crate::raft::data_dir::write_file_atomic;
use crate::raft::types::{EncodedCommand, PeerNode, StoredMembership};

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
    /// Reads the saved versions. A missing or damaged file counts as empty.
    pub(super) fn open(data_dir: Option<PathBuf>) -> Self {
        let bytes = data_dir.as_ref().and_then(|dir| fs_err::read(dir.join(LEVELS_FILE)).ok());
        let saved = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
        Self {
            queried: Mutex::default(),
            saved: Mutex::new(saved.unwrap_or_default()),
            relayed: Mutex::default(),
            data_dir,
        }
    }

    /// Returns a blocking function that writes the file, or `None` if no version has changed.
    pub(super) fn pending_save(&self) -> Option<impl FnOnce() + use<>> {
        let data_dir = self.data_dir.clone()?;
        let known: BTreeMap<u64, CommandLevel> =
            lock(&self.queried).iter().filter_map(|(id, level)| Some((*id, (*level)?))).collect();
        let mut saved = lock(&self.saved);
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
    pub(super) fn was_command_version_requested(&self, id: u64) -> bool {
        lock(&self.queried).contains_key(&id)
    }

    /// Records which version of the command set server `id` supports, and forgets the servers that
    /// are not in `members`. A `level` of `None` (no response) keeps the previous value.
    pub(super) fn record_command_set_version(
        &self,
        id: u64,
        level: Option<CommandLevel>,
        members: &StoredMembership,
    ) {
        let saved = lock(&self.saved).get(&id).copied();
        let mut levels = lock(&self.queried);
        levels.retain(|id, _| members.get_node(id).is_some());
        let stored = levels.entry(id).or_default();
        *stored = level.or(*stored).or(saved);
    }

    /// Records the levels that server `id` reports for its peers, and forgets the reports of
    /// servers that are not in `members`.
    pub(super) fn record_relayed_levels(
        &self,
        id: u64,
        levels: BTreeMap<u64, CommandLevel>,
        members: &StoredMembership,
    ) {
        let mut relayed = lock(&self.relayed);
        relayed.retain(|id, _| members.get_node(id).is_some());
        relayed.insert(id, levels);
    }

    /// Returns the level that each peer last reported to this server, also before a restart.
    pub(super) fn direct_levels(&self) -> BTreeMap<u64, CommandLevel> {
        let mut levels = lock(&self.saved).clone();
        levels.extend(lock(&self.queried).iter().filter_map(|(id, level)| Some((*id, (*level)?))));
        levels
    }

    /// Returns the level of server `id`. If that server has never responded to this one, returns
    /// the lowest level that another server reports for it.
    fn level_of(&self, id: u64) -> Option<CommandLevel> {
        let direct = lock(&self.queried).get(&id).copied().flatten();
        direct.or_else(|| lock(&self.relayed).values().filter_map(|it| it.get(&id).copied()).min())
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

    /// Converts the command, if necessary, to an older form that all of `servers` can apply.
    pub(super) fn downgrade_command_for_servers<'a>(
        &self,
        encoded: EncodedCommand,
        servers: impl Iterator<Item = (&'a u64, &'a PeerNode)>,
    ) -> Result<EncodedCommand, ProposeError> {
        downgrade_for_oldest_server(
            encoded,
            servers.map(|(id, peer)| (&peer.name, self.level_of(*id))),
        )
    }
}

fn downgrade_for_oldest_server<'a>(
    encoded: EncodedCommand,
    servers: impl Iterator<Item = (&'a NodeName, Option<CommandLevel>)>,
) -> Result<EncodedCommand, ProposeError> {
    match servers.filter_map(|(name, level)| Some((level?, name))).min() {
        Some((level, name)) if level < encoded.command().required_command_set_version() => {
            let command = encoded
                .command()
                .downgrade_to_command_set_version(level)
                .ok_or_else(|| ProposeError::outdated_server(name))?;
            EncodedCommand::new(command, encoded.changed_by(), encoded.timestamp())
        }
        Some(_) | None => Ok(encoded),
    }
}

const LEVELS_FILE: &str = "peer-levels";

#[cfg(test)]
mod tests {
    use lictor_base::model::time::Now;
    use lictor_base::model::zone_update::{UpdateReceipt, ZoneChange, ZoneRecord, ZoneUpdate};
    use lictor_state::catalog::Command;

    use super::*;

    fn zone_update(original_case: &[u8]) -> Command {
        let record = ZoneRecord::new(12, 60, b"\x01a\0"[..].into(), original_case);
        Command::ZoneUpdate(Box::new(ZoneUpdate {
            zone: "test.".to_owned(),
            seed: Vec::new(),
            prerequisites: Vec::new(),
            changes: vec![("p.test.".to_owned(), ZoneChange::Add(record))],
            receipt: UpdateReceipt::new(1, 1, 1),
        }))
    }

    /// Downgrades a zone update with an uppercase name, for a cluster in which `n2` is current and
    /// `n3` has `level`.
    fn downgrade_update(level: Option<CommandLevel>) -> Result<Command, String> {
        let [n2, n3] = ["n2", "n3"].map(|name| NodeName::new(name).unwrap());
        let servers = [(&n2, Some(CommandLevel::CURRENT)), (&n3, level)];
        let downgraded = downgrade_for_oldest_server(
            EncodedCommand::new(zone_update(b"\x01A\0"), None, Now(0)).unwrap(),
            servers.into_iter(),
        );
        downgraded.map(|it| it.command().clone()).map_err(|error| error.to_string())
    }

    #[test]
    fn field_is_dropped_only_for_a_server_that_is_known_to_be_old() {
        assert_eq!(downgrade_update(Some(CommandLevel::CURRENT)), Ok(zone_update(b"\x01A\0")));
        assert_eq!(downgrade_update(Some(CommandLevel::ZONES)), Ok(zone_update(b"\x01a\0")));
        assert_eq!(downgrade_update(None), Ok(zone_update(b"\x01A\0")));
    }

    #[test]
    fn level_of_an_unreachable_peer_survives_a_restart() {
        let dir = tempfile::tempdir().unwrap();
        let restart_and_poll = |reported| {
            let levels = PeerCommandLevels::open(Some(dir.path().to_owned()));
            assert!(!levels.was_command_version_requested(2));
            levels.record_command_set_version(2, reported, &StoredMembership::default());
            let is_saved = levels.pending_save().map(|save| save()).is_some();
            (lock(&levels.queried)[&2], is_saved)
        };
        let old = Some(CommandLevel::RECORD_CASE);
        let new = Some(CommandLevel::CURRENT);
        assert_eq!(restart_and_poll(None), (None, false));
        assert_eq!(restart_and_poll(new), (new, true));
        assert_eq!(restart_and_poll(None), (new, false));
        assert_eq!(restart_and_poll(old), (old, true));
        assert_eq!(restart_and_poll(None), (old, false));
    }

    #[test]
    fn relayed_level_applies_only_to_a_peer_that_was_never_reached() {
        let old = CommandLevel::RECORD_CASE;
        let new = CommandLevel::CURRENT;
        let levels = PeerCommandLevels::open(None);
        let members = StoredMembership::default();
        levels.record_command_set_version(3, None, &members);
        assert_eq!(levels.level_of(3), None);
        levels.record_relayed_levels(2, [(3, new)].into(), &members);
        assert_eq!((levels.level_of(3), levels.direct_levels()), (Some(new), BTreeMap::new()));
        levels.record_command_set_version(3, Some(old), &members);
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
            (Some(CommandLevel::SELECTION), CommandLevel::SELECTION),
            (Some(CommandLevel(u32::MAX)), CommandLevel::CURRENT),
        ] {
            levels.record_command_set_version(3, reported, &members);
            assert_eq!(common_level(), expected);
        }
    }

    #[test]
    fn majority_includes_this_server() {
        let levels = PeerCommandLevels::open(None);
        levels.record_command_set_version(
            2,
            Some(CommandLevel::BASE),
            &StoredMembership::default(),
        );
        for (others, expected) in
            [(&[][..], true), (&[3], false), (&[2, 3], true), (&[2, 3, 4], false)]
        {
            assert_eq!(levels.is_majority_known(others.iter().copied()), expected, "{others:?}");
        }
    }

    #[test]
    fn selection_fields_survive_encoding() {
        let service = serde_json::json!({
            "id": "db", "name": "db", "priority": 0, "locality": { "region": "eu" },
            "ports": [{ "name": "sql", "port": 1, "is_default": true }],
        });
        let checks = serde_json::json!([{ "id": "c", "status": "critical", "has_passed": true }]);
        let command = serde_json::json!({ "op": "register", "node": "n", "service": service, "checks": checks });
        let encoded =
            EncodedCommand::new(serde_json::from_value(command).unwrap(), None, Now(0)).unwrap();
        let decoded = EncodedCommand::decode(encoded.bytes().clone(), Now(0)).unwrap();
        assert_eq!(decoded.command(), encoded.command());
    }

    #[test]
    fn unsupported_command_error_names_old_server() {
        let message = downgrade_update(Some(CommandLevel::BASE)).unwrap_err();
        assert!(message.starts_with("server `n3` does not support this write"), "{message}");
    }
}
