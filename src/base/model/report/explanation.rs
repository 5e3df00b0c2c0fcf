//! Defines the report that explains step by step how a DNS answer was built. The DNS responder
//! creates it, the API returns it as JSON, and `lictor dig -explain` prints it.
//!
//! Field names and `InstanceVerdict` values are a stable interface for programs. All other strings
//! are meant for humans.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::model::health::HealthStatus;
use crate::model::limits::EDNS_UDP_SIZE;
use crate::model::transport::DnsTransport;

/// Describes the DNS query to explain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExplainRequest {
    /// The query name in zone file syntax.
    pub name: String,
    /// The query type, as a mnemonic or `TYPEn`.
    pub qtype: String,
    pub transport: DnsTransport,
    /// The client's EDNS UDP payload size in bytes, or `None` for a query without EDNS.
    pub udp_size: Option<u16>,
    /// The DO bit, which requests DNSSEC records. Requires EDNS.
    pub dnssec_ok: bool,
    /// Source address of the simulated query.
    pub client: IpAddr,
}

impl ExplainRequest {
    /// UDP payload size used if the request does not specify one. Matches what current resolvers
    /// advertise.
    pub const UDP_SIZE_DEFAULT: u16 = EDNS_UDP_SIZE;
}

/// Explains a DNS answer in five stages: (1) the question, (2) what each name refers to, (3) the
/// result of each lookup, (4) the complete answer and (5) the encoded response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DnsExplanation {
    pub question: QuestionReport,
    /// The names that were looked up: the query name, followed by its CNAME targets. Empty if the
    /// answer does not depend on a name.
    pub names: Vec<NameReport>,
    /// The queries that would have to be sent to a recursor to complete the answer, each as
    /// `NAME TYPE`. A server that explains a client agent's answer does not send them. `answer` and
    /// `message` are `None` unless this list is empty.
    pub asks: Vec<String>,
    /// The complete answer, before size limits apply.
    pub answer: Option<AnswerReport>,
    /// The response as it would be sent to the client, after size limits have been applied to
    /// `answer`.
    pub message: Option<MessageReport>,
}

/// The first stage of an explanation: the question and the client that sent it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuestionReport {
    /// The query name with a trailing dot; empty if the query has no question.
    pub name: String,
    #[serde(rename = "type")]
    pub kind: String,
    pub class: String,
    pub transport: DnsTransport,
    pub client: IpAddr,
    /// The header flags that are set, such as `rd` and `cd`.
    pub flags: Vec<String>,
    /// The client's OPT record, if it sent one.
    pub edns: Option<EdnsReport>,
}

/// The contents of the client's OPT record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EdnsReport {
    /// The client's maximum UDP payload size, in bytes.
    pub udp_size: u16,
    /// The DO bit, which requests DNSSEC records.
    pub dnssec_ok: bool,
    /// The EDNS options that affect the answer.
    pub options: Vec<String>,
}

/// The second and third stages of an explanation: what a name refers to, and the result of looking
/// it up.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameReport {
    pub name: String,
    pub zone: ZoneReport,
    /// What the name refers to within its zone, such as ``service `web`, tag `v1` ``.
    pub meaning: String,
    /// The requested service, if the viewer may see one of its instances.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<String>,
    /// Human-readable lookup result, such as the number of eligible instances.
    pub outcome: String,
    /// The catalog revision at which the data for this name last changed, or `None` if the data
    /// does not come from the catalog.
    pub revision: Option<u64>,
    /// All instances of the named service, in catalog order.
    pub instances: Vec<InstanceReport>,
}

/// The zone that contains a name.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ZoneReport {
    pub kind: ZoneKind,
    /// The zone's apex, or the root if the name is outside the served zones.
    pub apex: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ZoneKind {
    /// A domain that is served from the catalog.
    Domain,
    StaticZone,
    /// A zone of `dns_config.forward_zones`.
    ForwardedZone,
    Reverse,
    /// The name is outside all served zones.
    Outside,
}

/// Explains why an instance was included in an answer or excluded from it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct InstanceReport {
    pub node: String,
    pub service_id: String,
    pub address: String,
    pub port: u16,
    /// The worst status among the instance's checks.
    pub status: HealthStatus,
    /// ID of the check that makes the instance critical, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub check: Option<String>,
    pub verdict: InstanceVerdict,
    /// Whether the verdict is `Included`.
    #[serde(default)]
    pub included: bool,
    /// Human-readable description of the rule that included or excluded the instance, with the
    /// values that it was applied to.
    pub reason: String,
}

/// Whether an instance is included in a DNS answer, or which rule excludes it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum InstanceVerdict {
    /// The instance is included in the response.
    #[serde(rename = "told")]
    Included,
    /// No rule excludes the instance, but it is unknown whether it would be sent, because no
    /// response was encoded for this explanation.
    #[serde(rename = "kept")]
    Eligible,
    /// The ACL token used for DNS queries does not have permission to read the instance.
    Hidden,
    /// The instance does not have the requested tag.
    OtherTag,
    /// The instance does not have the requested named port.
    OtherPort,
    /// The instance or its node does not have the requested metadata.
    OtherMeta,
    /// The query asks for a service mesh proxy, and the instance is not one.
    Mesh,
    /// One of the instance's checks is critical.
    Critical,
    /// One of the instance's checks is warning, and `only_passing` is set.
    Warning,
    /// Another instance has a lower priority number.
    Standby,
    /// `prefer` is set, and another instance is nearer to the agent.
    Distant,
    /// The instance has no record of the requested type.
    OtherType,
    /// Another instance yields an identical DNS record, which the answer contains only once.
    Duplicate,
    /// The instance has only a host name, and a CNAME cannot coexist with the address records of
    /// other instances.
    AliasBesideAddresses,
    /// The instance's address cannot be represented in DNS.
    Unspellable,
    /// The answer has already reached its record limit.
    OverLimit,
}

impl InstanceVerdict {
    /// Returns the label that `dig -explain` prints. It may differ from the JSON value, which
    /// cannot change because released clients parse it.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Included => "included",
            Self::Eligible => "eligible",
            Self::Hidden => "hidden",
            Self::OtherTag => "other_tag",
            Self::OtherPort => "other_port",
            Self::OtherMeta => "other_meta",
            Self::Mesh => "mesh",
            Self::Critical => "critical",
            Self::Warning => "warning",
            Self::Standby => "standby",
            Self::Distant => "distant",
            Self::OtherType => "other_type",
            Self::Duplicate => "duplicate",
            Self::AliasBesideAddresses => "cname_conflict",
            Self::Unspellable => "invalid_address",
            Self::OverLimit => "over_limit",
        }
    }
}

/// The fourth stage of an explanation: the complete answer, before size limits apply.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct AnswerReport {
    /// The response code, such as `NOERROR`.
    pub rcode: String,
    /// The AA bit.
    pub is_authoritative: bool,
    /// The answer section, with each record as `NAME TTL CLASS TYPE DATA`.
    pub answers: Vec<String>,
    /// Whether the answer records are shuffled for each response.
    pub is_shuffled: bool,
    /// Maximum number of answer records per response, or `None` for no limit.
    pub answers_max: Option<usize>,
    pub authorities: Vec<String>,
    /// The additional section, excluding the OPT record.
    pub additionals: Vec<String>,
    /// Extended DNS errors (RFC 8914).
    pub errors: Vec<ExtendedErrorReport>,
    /// Human-readable description of how long the DNS server caches this answer, or why it does not
    /// cache it.
    pub cache: String,
}

/// An extended DNS error (RFC 8914 §2).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExtendedErrorReport {
    pub code: u16,
    pub text: String,
}

/// The fifth stage of an explanation: the encoded response.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MessageReport {
    pub bytes: usize,
    pub bytes_max: usize,
    /// Maximum number of records in the answer section regardless of their size, or `None` for no
    /// limit.
    pub records_max: Option<usize>,
    /// The TC bit.
    pub is_truncated: bool,
    /// Number of records in the answer section.
    pub answers: usize,
    /// Number of records in the authority section.
    pub authorities: usize,
    /// Number of records in the additional section, excluding the OPT record.
    pub additionals: usize,
    /// Describes which parts of the answer were omitted from the response, and why.
    pub left_out: Vec<String>,
}
