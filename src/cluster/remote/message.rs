//! Defines the subscription messages between client agents and servers. They are encoded as
//! MessagePack with field names, so that newer versions can add fields.

use std::io::Read as _;
use std::time::Duration;

use bytes::Bytes;
use flate2::Compression;
use flate2::bufread::{DeflateDecoder, DeflateEncoder};
use lictor_base::model::number::Revision;
use lictor_state::catalog::ExcerptKey;
use lictor_state::catalog::digest::Digest;
use lictor_state::cluster::RpcError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::remote::baseline::KeyDelta;
use crate::remote::prefetch::{PrefetchPage, PrefetchRequest};

/// The body of an `RpcMethod::Subscribe` call. Requests the data of each subscribed service, node
/// and token whose revision differs from the one that the agent has cached.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SubscribeRequest {
    /// The subscribed keys with their cached revisions. Zero means that the key is not cached.
    #[serde(default)]
    pub(super) known: Vec<(ExcerptKey, Revision)>,
    /// The minimum revision that the server's catalog must have.
    #[serde(default)]
    pub(super) at_least: Revision,
    /// How long the server blocks if nothing has changed. Zero requests an immediate response.
    #[serde(default)]
    #[serde(rename = "patience")]
    pub(super) wait: Duration,
    /// If set, also requests the changes to all services that the agent prefetches, so that it can
    /// answer queries for them while no server is reachable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) prefetch: Option<PrefetchRequest>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) delta: Option<KeyDelta>,
    /// A server of version 0.19.0 sends services in an older format unless this is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) is_compact: bool,
    /// The sum of the digests of the cached services and nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) digest: Option<Digest>,
}

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SubscribeResponse {
    /// The data of each changed service, node or token, as an `Excerpt` that is already serialized
    /// so that the server can enforce the response size limit. Changes beyond that limit are sent
    /// in the next response.
    #[serde(default)]
    pub(super) changed: Vec<(ExcerptKey, Bytes)>,
    /// Whether the server's catalog is older than the agent's cache. The response is empty in that
    /// case.
    #[serde(default)]
    pub(super) is_behind: bool,
    /// Whether a server that is behind is the leader.
    #[serde(default)]
    pub(super) is_leader: bool,
    /// The revision of the server's catalog.
    #[serde(default)]
    pub(super) revision: Revision,
    /// The time since the server's last contact with the leader. Only set if the catalog may be
    /// stale.
    #[serde(default)]
    pub(super) age: Option<Duration>,
    /// The next batch of changes to the services that the agent prefetches for server outages.
    /// Present whenever the request had `prefetch` set, even if nothing changed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) prefetch: Option<PrefetchPage>,
    /// How long the agent must wait before it requests another page.
    #[serde(default, skip_serializing_if = "Duration::is_zero")]
    pub(super) prefetch_pause: Duration,
    /// Whether the server allows an immediate next call. Otherwise the agent pauses,
    /// which batches frequent changes.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) allows_burst: bool,
    /// Whether the server has expanded a `delta` in the request. If not, the response says nothing about
    /// those keys.
    #[serde(default)]
    pub(super) has_baseline: bool,
    /// Whether the request has the server's revision for every key, but another digest.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(super) has_other_digest: bool,
}

impl SubscribeResponse {
    /// Not generic, so that the server crate does not compile the catalog's decoders again.
    pub(super) fn decode(bytes: &[u8]) -> Result<Self, RpcError> {
        decode_message(bytes)
    }
}

/// Serializes the body of an RPC request or response.
pub fn encode_message<T: Serialize>(message: &T) -> Bytes {
    match rmp_serde::to_vec_named(message) {
        Ok(bytes) => Bytes::from(bytes),
        // Messages contain only strings, numbers and lists, and writing to a `Vec` cannot fail.
        Err(error) => unreachable!("cannot serialize a message: {error}"),
    }
}

/// Deserializes the body of an RPC request or response.
///
/// # Errors
/// Returns `RpcError::Refused` if the bytes are not a valid `T`.
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RpcError> {
    rmp_serde::from_slice(bytes).map_err(|error| RpcError::Refused(error.to_string()))
}

pub(super) fn deflate(bytes: &[u8], level: Compression) -> Vec<u8> {
    let mut compressed = Vec::new();
    // Reading from a slice cannot fail.
    let _ = DeflateEncoder::new(bytes, level).read_to_end(&mut compressed);
    compressed
}

/// Decompresses the first `bytes_max` bytes.
pub(super) fn inflate(compressed: &[u8], bytes_max: usize) -> Option<Vec<u8>> {
    let mut bytes = Vec::new();
    DeflateDecoder::new(compressed).take(bytes_max as u64).read_to_end(&mut bytes).ok()?;
    Some(bytes)
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use lictor_base::model::name::{NodeName, ServiceName};
    use lictor_state::catalog::Excerpt;

    use super::*;

    /// Checks the wire format of a message. Different versions must interoperate, so the only
    /// allowed change is a new field.
    #[expect(clippy::needless_pass_by_value, reason = "keeps the test cases short")]
    fn assert_encoding<T: Serialize>(message: T, expected: Expect) {
        let bytes = encode_message(&message);
        expected.assert_eq(&bytes.escape_ascii().to_string());
    }

    #[test]
    fn wire_format_is_stable() {
        let web = ServiceName::new("web").unwrap();
        let n1 = NodeName::new("n1").unwrap();
        let known = vec![
            (ExcerptKey::Service(web.clone()), Revision(7)),
            (ExcerptKey::Node(n1.clone()), Revision(0)),
        ];
        let wait = Duration::from_secs(2);
        assert_encoding(
            SubscribeRequest { known, at_least: Revision(8), wait, ..SubscribeRequest::default() },
            expect![[
                r#"\x83\xa5known\x92\x92\x81\xa7service\xa3web\x07\x92\x81\xa4node\xa2n1\x00\xa8at_least\x08\xa8patience\x82\xa4secs\x02\xa5nanos\x00"#
            ]],
        );
        let excerpt = Excerpt { revision: Revision(9), unchanged: vec![n1], ..Excerpt::default() };
        let changed = vec![(ExcerptKey::Service(web), encode_message(&excerpt))];
        assert_encoding(
            SubscribeResponse {
                changed,
                is_behind: false,
                is_leader: false,
                allows_burst: false,
                has_baseline: false,
                has_other_digest: false,
                revision: Revision(10),
                age: Some(wait),
                prefetch: None,
                prefetch_pause: Duration::ZERO,
            },
            expect![[
                r#"\x86\xa7changed\x91\x92\x81\xa7service\xa3web\xc4.\x84\xa8revision\t\xa5nodes\x90\xa9unchanged\x91\xa2n1\xacis_too_large\xc2\xa9is_behind\xc2\xa9is_leader\xc2\xa8revision\n\xa3age\x82\xa4secs\x02\xa5nanos\x00\xachas_baseline\xc2"#
            ]],
        );
    }

    #[test]
    fn unknown_field_is_ignored() {
        let answer = serde_json::json!({"is_behind": true, "newer": [1]});
        let expected = SubscribeResponse { is_behind: true, ..SubscribeResponse::default() };
        assert_eq!(decode_message::<SubscribeResponse>(&encode_message(&answer)), Ok(expected));
    }
}
