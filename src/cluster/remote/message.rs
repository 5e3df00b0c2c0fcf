//! What an agent that is no server asks a server about the catalog ⇄ bytes: MessagePack with field names, so that newer
//! agents may add fields.

use std::time::Duration;

use bytes::Bytes;
use lictor_base::model::number::Revision;
use lictor_state::catalog::ExcerptKey;
use lictor_state::cluster::RpcError;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::remote::prefetch::{PrefetchPage, PrefetchRequest};

/// The body of [`Method::Subscribe`](lictor_state::cluster::Method::Subscribe): asks for the excerpts that are other than those that
/// the agent has.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SubscribeRequest {
    /// Each excerpt with the revision that the agent has; zero where it has none.
    #[serde(default)]
    pub(super) known: Vec<(ExcerptKey, Revision)>,
    /// The least revision that the server's catalog must have.
    #[serde(default)]
    pub(super) at_least: Revision,
    /// How long the server waits for a change where there is none; zero to have the answer at once.
    #[serde(default)]
    #[serde(rename = "patience")]
    pub(super) wait: Duration,
    /// Also asks for the changes of all other services. Older servers ignore it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) prefetch: Option<PrefetchRequest>,
}

/// The answer to a [`SubscribeRequest`].
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct SubscribeResponse {
    /// Excerpts that changed, each as MessagePack: it is encoded once, to know its length. There may be more.
    #[serde(default)]
    pub(super) changed: Vec<(ExcerptKey, Bytes)>,
    /// Whether this server knows less than the agent, and so says nothing.
    #[serde(default)]
    pub(super) is_behind: bool,
    /// The revision of this server's catalog; zero at servers that do not say it.
    #[serde(default)]
    pub(super) revision: Revision,
    /// How long ago this server last heard the leader, if that is so long that its catalog may be out of date.
    #[serde(default)]
    pub(super) age: Option<Duration>,
    /// Always present if the request asked for it, even without changes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(super) prefetch: Option<PrefetchPage>,
}

/// The body of a call, or of its answer.
pub fn encode_message<T: Serialize>(message: &T) -> Bytes {
    match rmp_serde::to_vec_named(message) {
        Ok(bytes) => Bytes::from(bytes),
        // Messages hold only text, numbers and lists, and a Vec takes every write.
        Err(error) => unreachable!("a message did not encode: {error}"),
    }
}

/// # Errors
/// A refusal, where the bytes are no such message.
pub fn decode_message<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, RpcError> {
    rmp_serde::from_slice(bytes).map_err(|error| RpcError::Refused(error.to_string()))
}

#[cfg(test)]
mod tests {
    use expect_test::{Expect, expect};
    use lictor_base::model::name::{NodeName, ServiceName};
    use lictor_state::catalog::Excerpt;

    use super::*;

    /// The bytes of a message. Agents and servers of two versions talk to each other, so what is here may get more
    /// fields, and no other change.
    #[expect(clippy::needless_pass_by_value, reason = "a table of cases")]
    fn assert_encoding<T: Serialize>(message: T, expected: Expect) {
        let bytes = encode_message(&message);
        expected.assert_eq(&bytes.escape_ascii().to_string());
    }

    #[test]
    fn wire_format_is_stable() {
        let (web, n1) = (ServiceName::new("web").unwrap(), NodeName::new("n1").unwrap());
        let known = vec![
            (ExcerptKey::Service(web.clone()), Revision(7)),
            (ExcerptKey::Node(n1.clone()), Revision(0)),
        ];
        let wait = Duration::from_secs(2);
        assert_encoding(
            SubscribeRequest { known, at_least: Revision(8), wait, prefetch: None },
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
                revision: Revision(10),
                age: Some(wait),
                prefetch: None,
            },
            expect![[
                r#"\x84\xa7changed\x91\x92\x81\xa7service\xa3web\xc4.\x84\xa8revision\t\xa5nodes\x90\xa9unchanged\x91\xa2n1\xacis_too_large\xc2\xa9is_behind\xc2\xa8revision\n\xa3age\x82\xa4secs\x02\xa5nanos\x00"#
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
