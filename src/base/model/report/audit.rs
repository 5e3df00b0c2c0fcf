//! Defines the records of the audit log, the queries for them, and the response of `/v1/audit`.
//!
//! A record has the same JSON in a server's files and in the response. It never contains a value, a
//! check's output, a key, a query's ID, or an ID that names nothing.

use std::borrow::Cow;
use std::fmt;
use std::net::IpAddr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

use crate::model::limits::AUDIT_TARGET_BYTES_MAX;
use crate::model::name::{NodeName, ServiceName};
use crate::model::report::recent_changes::ChangeSource;
use crate::model::time::{Now, Rfc3339Time};
use crate::model::uuid_text::UuidText;

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditRecord {
    pub time: Rfc3339Time,
    /// The server that received the request.
    pub server: NodeName,
    pub caller: AuditCaller,
    /// The agent that the caller has asked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub agent: Option<NodeName>,
    /// The address from which the server received the request.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address: Option<IpAddr>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stated_author: Option<StatedAuthor>,
    pub change: AuditedChange,
    pub result: AuditResult,
    /// The number of equal changes from `time` until `last_time`.
    pub count: u64,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub last_time: Option<Rfc3339Time>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditCaller {
    /// The token's name or description, or the kind of credential.
    pub name: String,
    #[serde(rename = "AccessorID", default, skip_serializing_if = "Option::is_none")]
    pub accessor: Option<UuidText>,
}

/// The origin of a change that an agent has synced. The servers cannot verify it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct StatedAuthor {
    pub source: ChangeSource,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub caller: Option<AuditCaller>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditedChange {
    pub kind: AuditKind,
    /// A verb and the type of its target, such as `set key`.
    pub action: Cow<'static, str>,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub target: String,
    /// The public ID of a token, policy, role or binding rule.
    #[serde(rename = "ID", default, skip_serializing_if = "Option::is_none")]
    pub id: Option<UuidText>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub service: Option<ServiceName>,
    /// Whether the target may belong to a service that the catalog did not name at the time.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_unknown_service: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub node: Option<NodeName>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditKind {
    Key,
    Registration,
    Maintenance,
    Query,
    Zone,
    Acl,
    Enrolment,
    Ca,
    Server,
    Keyring,
    Snapshot,
    /// A kind of a later version.
    #[serde(other)]
    Other,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum AuditResult {
    Ok,
    Denied,
    /// The caller was allowed to make the change, but a condition or a validation failed.
    Failed,
    /// The caller disconnected or the leader was lost, so the change may have been applied.
    #[serde(other)]
    Unknown,
}

/// How a request has reached a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Requester {
    pub agent: Option<NodeName>,
    pub address: Option<IpAddr>,
    pub credential: Credential,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Credential {
    /// The request has the token of its author.
    CallerToken,
    /// An agent has selected the token, and states the author separately.
    AgentToken,
    /// The description of a credential that is not a token, such as a TSIG key.
    Other(String),
}

/// Selects records. A record must match every filter.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct AuditQuery {
    pub from: Now,
    /// Inclusive.
    pub until: Option<Now>,
    /// A lowercase prefix of the accessor ID of the caller, the stated author or the target.
    pub accessor: Option<String>,
    pub key_prefix: Option<String>,
    pub service: Option<ServiceName>,
    /// Empty for all kinds.
    pub kinds: Vec<AuditKind>,
}

/// The records of one server or of all servers.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditReport {
    /// Ordered by their last change, so that the last record of a target has its latest writer.
    pub records: Vec<AuditRecord>,
    pub gaps: Vec<AuditGap>,
    /// If older records did not fit into the response, the value of `until` that returns them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub next_until: Option<Rfc3339Time>,
}

/// A period for which a server lacks records.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuditGap {
    pub server: NodeName,
    pub cause: GapCause,
    /// `None` if the period has no start.
    pub from: Option<Rfc3339Time>,
    pub until: Rfc3339Time,
    /// The number of lost records, if it is known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
    /// The only category of records that is affected.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub category: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum GapCause {
    Unanswered,
    Disabled,
    Removed,
    NotStarted,
    Expired,
    Stopped,
    Crashed,
    Dropped,
    Damaged,
    #[serde(other)]
    Other,
}

impl AuditRecord {
    #[must_use]
    pub fn end(&self) -> Rfc3339Time {
        self.last_time.unwrap_or(self.time)
    }

    /// Returns whether the records differ only in their server, times and count.
    #[must_use]
    pub fn is_repeat_of(&self, other: &Self) -> bool {
        (&self.caller, &self.agent, self.address) == (&other.caller, &other.agent, other.address)
            && (&self.stated_author, self.result) == (&other.stated_author, other.result)
            && self.change == other.change
    }

    /// Adds the count and the period of a repeat.
    pub fn add_repeat(&mut self, repeat: &Self) {
        self.count = self.count.saturating_add(repeat.count);
        self.last_time = Some(self.end().max(repeat.end()));
        self.time = self.time.min(repeat.time);
    }
}

impl AuditedChange {
    /// The action whose target is a prefix of keys.
    pub const DELETE_TREE: &str = "delete keys with prefix";

    /// The target of this action is the ID or the address of a server in the Raft configuration.
    pub const REMOVE_SERVER: &str = "remove server";

    /// The target of this action is like that of [`Self::REMOVE_SERVER`].
    pub const TRANSFER_LEADERSHIP: &str = "transfer leadership";

    /// Shortens `target` to [`AUDIT_TARGET_BYTES_MAX`].
    #[must_use]
    pub fn new(kind: AuditKind, action: &'static str, target: impl AsRef<[u8]>) -> Self {
        let target = target.as_ref();
        let target = match target.split_at_checked(AUDIT_TARGET_BYTES_MAX) {
            Some((kept, [_, ..])) => format!("{}{ELLIPSIS}", String::from_utf8_lossy(kept)),
            _ => String::from_utf8_lossy(target).into_owned(),
        };
        Self {
            kind,
            action: action.into(),
            target,
            id: None,
            service: None,
            has_unknown_service: false,
            node: None,
        }
    }

    /// Returns the start of the target if [`Self::new`] may have shortened it.
    #[must_use]
    pub fn truncated_target(&self) -> Option<&str> {
        let start = self.target.strip_suffix(ELLIPSIS)?;
        // The limit may have split a character.
        Some(start.trim_end_matches(char::REPLACEMENT_CHARACTER))
    }
}

impl AuditQuery {
    /// Applies all filters except the names in `key_prefix` and `service`.
    #[must_use]
    pub fn matches_any_target(&self, record: &AuditRecord) -> bool {
        let change = &record.change;
        let has_accessor = |prefix: &String| {
            let author = record.stated_author.as_ref().and_then(|it| it.caller.as_ref());
            let ids = [&record.caller.accessor, &change.id].into_iter();
            let mut ids = ids.chain(author.map(|it| &it.accessor)).flatten();
            ids.any(|id| id.as_str().to_ascii_lowercase().starts_with(prefix))
        };
        self.overlaps(record.time.0, record.end().0)
            && self.accessor.as_ref().is_none_or(has_accessor)
            && (self.key_prefix.is_none() || change.kind == AuditKind::Key)
            && (self.service.is_none() || change.service.is_some())
            && (self.kinds.is_empty() || self.kinds.contains(&change.kind))
    }

    /// Applies the names in `key_prefix` and `service`.
    #[must_use]
    pub fn matches_target(&self, change: &AuditedChange) -> bool {
        let affects_keys = |prefix: &String| {
            let is_tree = change.action == AuditedChange::DELETE_TREE;
            change.target.starts_with(prefix) || (is_tree && prefix.starts_with(&change.target))
        };
        self.key_prefix.as_ref().is_none_or(affects_keys)
            && (self.service.is_none() || self.service == change.service)
    }

    #[must_use]
    pub fn overlaps(&self, first: Now, last: Now) -> bool {
        self.from <= last && self.until.is_none_or(|until| first <= until)
    }
}

impl AuditReport {
    /// Omits the records for which another server has a next page, so that pages do not overlap.
    #[must_use]
    pub fn merge(reports: impl IntoIterator<Item = Self>) -> Self {
        let mut all = Self::default();
        for report in reports {
            all.records.extend(report.records);
            all.gaps.extend(report.gaps);
            all.next_until = all.next_until.max(report.next_until);
        }
        all.records.retain(|it| all.next_until < Some(it.time));
        all.records.sort_by_key(AuditRecord::end);
        all.gaps.sort();
        // Servers and pages differ in the end of a gap that has no start.
        all.gaps.dedup_by(|next, kept| {
            (&next.server, next.cause, next.from) == (&kept.server, kept.cause, kept.from)
                && next.category == kept.category
        });
        all
    }
}

impl AuditGap {
    /// Creates a gap without a start.
    #[must_use]
    pub fn new(server: &NodeName, cause: GapCause, until: Now) -> Self {
        let until = Rfc3339Time(until);
        Self { server: server.clone(), cause, from: None, until, count: None, category: None }
    }
}

impl AuditKind {
    pub const NAMES: [&str; 11] = [
        "key",
        "registration",
        "maintenance",
        "query",
        "zone",
        "acl",
        "enrolment",
        "ca",
        "server",
        "keyring",
        "snapshot",
    ];
}

impl FromStr for AuditKind {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        match serde_json::from_value(text.trim().to_lowercase().into()) {
            Ok(Self::Other) | Err(_) => Err(format!("use one of {}", Self::NAMES.join(", "))),
            Ok(kind) => Ok(kind),
        }
    }
}

impl AuditResult {
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Ok => "ok",
            Self::Denied => "denied",
            Self::Failed => "failed",
            Self::Unknown => "unknown",
        }
    }
}

/// Formats as `deploy-bot (4f1c9a2e)`.
impl fmt::Display for AuditCaller {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.accessor.as_ref().map(UuidText::as_str), self.name.as_str()) {
            (Some("00000000-0000-0000-0000-000000000002"), _) => out.write_str("anonymous"),
            (Some(accessor), "") => write!(out, "token {accessor:.8}"),
            (Some(accessor), name) => write!(out, "{} ({accessor:.8})", quote_if(name, "  ")),
            (None, name) => out.write_str(name),
        }
    }
}

/// Formats as `register instance web-1 of web on app2`.
impl fmt::Display for AuditedChange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.action)?;
        if !self.target.is_empty() {
            write!(out, " {}", quote_if(&self.target, " "))?;
        } else if self.action == Self::DELETE_TREE {
            out.write_str(" \"\"")?;
        }
        if let Some(id) = &self.id {
            write!(out, " ({:.8})", id.as_str())?;
        }
        if let Some(service) = self.service.as_ref().filter(|it| it.as_str() != self.target) {
            write!(out, " of {}", quote_if(service.as_str(), " "))?;
        }
        match self.node.as_ref().map(|it| quote_if(it.as_str(), " ")) {
            Some(node) if self.target.is_empty() && self.service.is_none() => {
                write!(out, " {node}")
            }
            Some(node) => write!(out, " on {node}"),
            None => Ok(()),
        }
    }
}

/// Formats a whole sentence.
impl fmt::Display for AuditGap {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let server = &self.server;
        let until = self.until.0;
        let period = format!("from {} to {until}", self.from.unwrap_or_default().0);
        let count = self.count.unwrap_or(0);
        let category = self.category.as_deref().unwrap_or("");
        let noun = if count == 1 { "record" } else { "records" };
        let lost = format!("{count} {noun} of the category `{category}`, {period}");
        out.write_str(&match self.cause {
            GapCause::Unanswered => {
                format!("The records of {server} are missing: it did not answer.")
            }
            GapCause::Disabled => format!("The audit log of {server} is turned off."),
            GapCause::Removed => {
                format!("The records of {server} are missing: it left the cluster before {until}.")
            }
            GapCause::NotStarted => format!("The audit log of {server} begins at {until}."),
            GapCause::Expired => format!("The records of {server} before {until} have expired."),
            GapCause::Stopped => {
                format!("{server} was stopped, or ran without the audit log, {period}.")
            }
            GapCause::Crashed => format!("{server} crashed, and may lack records {period}."),
            GapCause::Dropped => format!("{server} has dropped {lost}."),
            GapCause::Damaged => format!("{server} cannot read {lost}."),
            GapCause::Other => format!("{server} lacks records {period}."),
        })
    }
}

/// Quotes text that contains `separator`, so that it cannot imitate another part of a record.
fn quote_if<'a>(text: &'a str, separator: &str) -> Cow<'a, str> {
    let is_suspect = |it: char| it == '"' || (it.is_whitespace() && it != ' ');
    if text.contains(separator) || text.contains(is_suspect) {
        format!("{text:?}").into()
    } else {
        text.into()
    }
}

/// Ends a target that was shortened.
const ELLIPSIS: char = '…';
