//! Defines the Raft messages between servers, encoded as MessagePack with field names so that newer
//! versions can add fields.
//!
//! Votes and log IDs have the same encoding as on disk. Entries are sent as stored in the log,
//! including the checksum.

use bytes::Bytes;
use lictor_base::model::time::Now;
use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult, VoteRequest, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::log::entry::{self, EntryDecodeError};
use crate::raft::types::{LogId, StoredMembership, TypeConfig, Vote};

/// A message with its cluster ID and the Raft IDs of sender and recipient.
///
/// The address alone does not identify the recipient, because a server with a wiped data dir has a
/// new Raft ID at the same address.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct RaftEnvelope<T> {
    /// The sender's cluster ID, or `None` if it has not joined a cluster yet.
    #[serde(default)]
    pub(in crate::raft) cluster: Option<u64>,
    pub(in crate::raft) from: u64,
    pub(in crate::raft) to: u64,
    pub(in crate::raft) body: T,
}

/// A vote or pre-vote request.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct VoteMessage {
    vote: Vote,
    last_log_id: Option<LogId>,
    /// Whether the leader has asked the candidate to take over, which waives that leader's lease.
    #[serde(default)]
    leadership_transfer: bool,
}

/// The response to a vote or pre-vote request.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) enum VoteReply {
    /// A regular response, which grants or denies the vote.
    Counted(VoteResponse<TypeConfig>),
    /// The candidate is no longer a member of the cluster.
    Removed,
}

/// An `AppendEntries` request with the entries that follow `previous` in the leader's log.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct AppendMessage {
    vote: Vote,
    previous: Option<LogId>,
    /// The time at which `previous` was proposed, which distinguishes it from an entry that had the
    /// same ID before the servers returned from backups. Heartbeats omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(in crate::raft) previous_time: Option<Now>,
    /// Consecutive entries in their on-disk encoding.
    #[serde(default)]
    entries: Vec<Bytes>,
    /// The last entry that the leader knows to be committed.
    committed: Option<LogId>,
}

/// The response to an [`AppendMessage`]. A follower accepts all entries of a message or none.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) enum AppendReply {
    Success,
    /// The follower's log does not contain the message's `previous` entry.
    Conflict,
    HigherVote(Vote),
}

#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct SnapshotChunk {
    pub(in crate::raft) vote: Vote,
    /// The last log entry that the snapshot includes.
    pub(in crate::raft) last: Option<LogId>,
    /// The cluster membership as of the snapshot's last entry.
    pub(in crate::raft) membership: StoredMembership,
    /// The zero-based position of this chunk. Chunk 0 starts a new transfer.
    pub(in crate::raft) number: u64,
    pub(in crate::raft) is_last: bool,
    pub(in crate::raft) bytes: Bytes,
}

impl VoteMessage {
    pub(in crate::raft) fn from_request(request: &VoteRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            last_log_id: request.last_log_id,
            leadership_transfer: request.leadership_transfer_from.is_some(),
        }
    }

    /// Builds openraft's request at a server whose current vote is `local_vote`.
    ///
    /// openraft needs to know which leader has waived its lease. The target of a transfer campaigns
    /// in the term after that leader's, so a delayed message cannot waive the lease of a later term.
    pub(in crate::raft) fn into_request(self, local_vote: Vote) -> VoteRequest<TypeConfig> {
        let Self { vote, last_log_id, leadership_transfer } = self;
        let is_next_term = local_vote.leader_id.term.checked_add(1) == Some(vote.leader_id.term);
        let leadership_transfer_from = (leadership_transfer && is_next_term).then_some(local_vote);
        VoteRequest { vote, last_log_id, leadership_transfer_from }
    }
}

impl AppendMessage {
    pub(in crate::raft) fn from_request(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            previous: request.prev_log_id,
            previous_time: None,
            entries: request.entries.iter().map(entry::encode).collect(),
            committed: request.leader_commit,
        }
    }

    /// Decodes the entries and builds openraft's request.
    ///
    /// # Errors
    /// Returns an error if an entry is corrupt or has a newer format.
    pub(in crate::raft) fn into_request(
        self,
    ) -> Result<AppendEntriesRequest<TypeConfig>, EntryDecodeError> {
        let first = self.previous.map_or(0, |previous| previous.index.saturating_add(1));
        let entries = (first..).zip(&self.entries);
        Ok(AppendEntriesRequest {
            vote: self.vote,
            prev_log_id: self.previous,
            entries: entries
                .map(|(index, bytes)| entry::decode(index, bytes))
                .collect::<Result<_, _>>()?,
            leader_commit: self.committed,
        })
    }
}

impl AppendReply {
    pub(in crate::raft) fn from_result(result: &AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(*vote),
        }
    }

    /// Builds openraft's result for `request`. Returns `None` for a conflict at the start of the
    /// log, which no correct follower reports.
    pub(in crate::raft) fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(request.entries.last().map(|it| it.log_id).or(request.prev_log_id)),
            Self::Conflict => {
                Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None })
            }
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

pub(in crate::raft) fn encode<T: Serialize>(message: &T) -> Bytes {
    match rmp_serde::to_vec_named(message) {
        Ok(bytes) => Bytes::from(bytes),
        // Encoding cannot fail: messages contain only strings, numbers and lists, and writing to a
        // `Vec` always succeeds.
        Err(error) => unreachable!("failed to encode a message: {error}"),
    }
}

/// Decodes a message.
///
/// # Errors
/// Returns an error if the bytes are not a valid `T`.
pub(in crate::raft) fn decode<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, rmp_serde::decode::Error> {
    rmp_serde::from_slice(bytes)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use lictor_state::catalog::Command;
    use openraft::EntryPayload;
    use openraft::raft::{SnapshotResponse, TransferLeaderRequest, TransferLeaderResponse};

    use lictor_state::catalog::CommandLevel;

    use super::*;
    use crate::raft::types::{EncodedCommand, Entry, LeaderId};

    /// Checks the exact wire encoding of a message. Servers of different versions communicate
    /// during a rolling upgrade, so adding fields is the only permitted change.
    #[expect(clippy::needless_pass_by_value, reason = "keeps the test cases short")]
    fn check_encoding<T: Serialize>(body: T, expected: Expect) {
        let envelope = RaftEnvelope { cluster: Some(7), from: 1, to: 2, body };
        expected.assert_eq(&encode(&envelope).escape_ascii().to_string());
    }

    fn log_id(index: u64) -> LogId {
        LogId { leader_id: LeaderId { term: 3, node_id: 1 }, index }
    }

    #[test]
    fn wire_format_is_stable() {
        let vote = Vote::new_committed(3, 1);
        check_encoding(
            VoteMessage::from_request(&VoteRequest::new(vote, Some(log_id(4)))),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x83\xa4vote\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3\xablast_log_id\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa5index\x04\xb3leadership_transfer\xc2"#
            ]],
        );
        check_encoding(
            VoteReply::Removed,
            expect![[r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\xa7Removed"#]],
        );
        let granted = VoteResponse::<TypeConfig>::new(vote, Some(log_id(4)), true);
        check_encoding(
            VoteReply::Counted(granted),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x81\xa7Counted\x83\xa4vote\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3\xacvote_granted\xc3\xablast_log_id\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa5index\x04"#
            ]],
        );
        let encoded =
            EncodedCommand::new(Command::Unknown, CommandLevel::FLOOR, None, Now(9)).unwrap();
        let entries = vec![
            Entry { log_id: log_id(5), payload: EntryPayload::Blank },
            Entry { log_id: log_id(6), payload: EntryPayload::Normal(encoded) },
        ];
        let prev_log_id = Some(log_id(4));
        let leader_commit = Some(log_id(3));
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        check_encoding(
            AppendMessage::from_request(&request),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x84\xa4vote\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3\xa8previous\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa5index\x04\xa7entries\x92\xc4-V\x03I{\x01\x85\xa5index\x05\xa4term\x03\xa6leader\x01\xa2at\x00\xa7payload\xa5blank\xc4I\xc4aK\xd9\x01\x85\xa5index\x06\xa4term\x03\xa6leader\x01\xa2at\t\xa7payload\x81\xa7command\xc4\x17\x82\xa9min_level\x0b\xa2op\xa7unknown\xa9committed\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa5index\x03"#
            ]],
        );
        let decoded = AppendMessage::from_request(&request).into_request().unwrap();
        assert_eq!(decoded.entries, request.entries);
    }

    #[test]
    fn wire_format_of_replies_and_transfers_is_stable() {
        let vote = Vote::new_committed(3, 1);
        check_encoding(
            AppendReply::Success,
            expect![[r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\xa7Success"#]],
        );
        check_encoding(
            AppendReply::Conflict,
            expect![[r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\xa8Conflict"#]],
        );
        check_encoding(
            AppendReply::HigherVote(vote),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x81\xaaHigherVote\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3"#
            ]],
        );
        check_encoding(
            SnapshotResponse::<TypeConfig>::new(vote),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x81\xa4vote\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3"#
            ]],
        );
        check_encoding(
            TransferLeaderRequest::<TypeConfig>::new(vote, 2, None),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x83\xabfrom_leader\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3\xaato_node_id\x02\xablast_log_id\xc0"#
            ]],
        );
        check_encoding(
            TransferLeaderResponse::<TypeConfig>::Ok(()),
            expect![[r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x81\xa2Ok\xc0"#]],
        );
    }

    #[test]
    fn transfer_waives_only_the_lease_of_the_preceding_term() {
        for (is_transfer, local_term, is_waived) in
            [(true, 3, true), (false, 3, false), (true, 2, false), (true, 4, false)]
        {
            let sent = VoteRequest {
                vote: Vote::new(4, 2),
                last_log_id: None,
                leadership_transfer_from: is_transfer.then(|| Vote::new_committed(3, 1)),
            };
            let local_vote = Vote::new_committed(local_term, 1);
            let received = VoteMessage::from_request(&sent).into_request(local_vote);
            assert_eq!(received.leadership_transfer_from, is_waived.then_some(local_vote));
        }
    }
}
