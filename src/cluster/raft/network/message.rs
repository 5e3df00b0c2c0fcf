//! What servers say to each other ⇄ bytes: MessagePack with field names, so that a newer server may add fields.
//!
//! Votes and log positions look as they do on disk, and entries are the bytes of the log, checksum included.

use bytes::Bytes;
use openraft::raft::{AppendEntriesRequest, VoteResponse};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::raft::log::entry::{self, EntryDecodeError};
use crate::raft::types::{LogId, StoredMembership, TypeConfig, Vote};

/// A message, and for which server of which cluster it is. An address is not enough: after a data dir was wiped, another
/// server of Raft answers there.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct RaftEnvelope<T> {
    /// The sender's cluster; nothing before it has one.
    #[serde(default)]
    pub(in crate::raft) cluster: Option<u64>,
    pub(in crate::raft) from: u64,
    pub(in crate::raft) to: u64,
    pub(in crate::raft) body: T,
}

/// The answer to a candidate.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) enum VoteReply {
    /// The vote, granted or not.
    Counted(VoteResponse<TypeConfig>),
    /// The candidate does not belong to the cluster any more.
    Removed,
}

/// Entries that follow `previous` in the leader's log.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct AppendMessage {
    vote: Vote,
    previous: Option<LogId>,
    /// Encoded as the log keeps them, each with the index after the one before.
    #[serde(default)]
    entries: Vec<Bytes>,
    /// The last entry that the leader knows to be committed.
    committed: Option<LogId>,
}

/// A part of a whole state.
#[derive(Debug, Serialize, Deserialize)]
pub(in crate::raft) struct SnapshotChunk {
    pub(in crate::raft) vote: Vote,
    /// The last entry that the state contains.
    pub(in crate::raft) last: Option<LogId>,
    /// The servers at that entry.
    pub(in crate::raft) membership: StoredMembership,
    /// The first part is 0, and begins the transfer anew.
    pub(in crate::raft) number: u64,
    pub(in crate::raft) is_last: bool,
    pub(in crate::raft) bytes: Bytes,
}

impl AppendMessage {
    pub(in crate::raft) fn from_request(request: &AppendEntriesRequest<TypeConfig>) -> Self {
        Self {
            vote: request.vote,
            previous: request.prev_log_id,
            entries: request.entries.iter().map(entry::encode).collect(),
            committed: request.leader_commit,
        }
    }

    /// # Errors
    /// [`EntryDecodeError`], where an entry is damaged or of a newer format.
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

pub(in crate::raft) fn encode<T: Serialize>(message: &T) -> Bytes {
    match rmp_serde::to_vec_named(message) {
        Ok(bytes) => Bytes::from(bytes),
        // Messages hold only text, numbers and lists, and a Vec takes every write.
        Err(error) => unreachable!("a message did not encode: {error}"),
    }
}

/// # Errors
/// The decoder's, where the bytes are no such message.
pub(in crate::raft) fn decode<T: DeserializeOwned>(
    bytes: &[u8],
) -> Result<T, rmp_serde::decode::Error> {
    rmp_serde::from_slice(bytes)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use lictor_base::model::time::Now;
    use lictor_state::catalog::Command;
    use openraft::EntryPayload;
    use openraft::raft::VoteRequest;

    use super::*;
    use crate::raft::types::{EncodedCommand, Entry, LeaderId};

    /// The bytes of a message. Servers of two versions talk to each other while a cluster is brought up to date, so what
    /// is here may get more fields, and no other change.
    #[expect(clippy::needless_pass_by_value, reason = "a table of cases")]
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
            VoteRequest::<TypeConfig>::new(vote, Some(log_id(4))),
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
        let encoded = EncodedCommand::new(Command::Unknown, Now(9)).unwrap();
        let entries = vec![
            Entry { log_id: log_id(5), payload: EntryPayload::Blank },
            Entry { log_id: log_id(6), payload: EntryPayload::Normal(encoded) },
        ];
        let (prev_log_id, leader_commit) = (Some(log_id(4)), Some(log_id(3)));
        let request = AppendEntriesRequest { vote, prev_log_id, entries, leader_commit };
        check_encoding(
            AppendMessage::from_request(&request),
            expect![[
                r#"\x84\xa7cluster\x07\xa4from\x01\xa2to\x02\xa4body\x84\xa4vote\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa9committed\xc3\xa8previous\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa5index\x04\xa7entries\x92\xc4-V\x03I{\x01\x85\xa5index\x05\xa4term\x03\xa6leader\x01\xa2at\x00\xa7payload\xa5blank\xc4>n\xf2\x82\x13\x01\x85\xa5index\x06\xa4term\x03\xa6leader\x01\xa2at\t\xa7payload\x81\xa7command\xc4\x0c\x81\xa2op\xa7unknown\xa9committed\x82\xa9leader_id\x82\xa4term\x03\xa7node_id\x01\xa5index\x03"#
            ]],
        );
        let decoded = AppendMessage::from_request(&request).into_request().unwrap();
        assert_eq!(decoded.entries, request.entries);
    }
}
