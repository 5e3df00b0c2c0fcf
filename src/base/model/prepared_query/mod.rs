//! Defines prepared queries: stored service lookups that clients execute by name over HTTP or DNS.
//!
//! Error messages match Consul's, because clients search for them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

use crate::model::name::Datacenter;
use crate::model::number::{Revision, Ttl};
use crate::model::session::SessionId;
use crate::model::time::parse_duration;
use crate::model::uuid_text::{UuidError, UuidText};

mod validate;

pub use self::validate::{PreparedQueryError, REDACTED_TOKEN};

/// The UUID of a prepared query, in lowercase.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PreparedQueryId(UuidText);

impl PreparedQueryId {
    /// Parses a UUID, ignoring case.
    ///
    /// # Errors
    /// Returns an error if `text` is not a UUID.
    pub fn new(text: &str) -> Result<Self, UuidError> {
        UuidText::new(&text.to_ascii_lowercase()).map(Self)
    }

    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_str()
    }
}

impl fmt::Display for PreparedQueryId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(out)
    }
}

impl fmt::Debug for PreparedQueryId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.0, out)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PreparedQuery {
    pub id: PreparedQueryId,
    /// The name that clients look up or, for a template, the prefix of such names.
    /// Case-insensitive; may be empty.
    #[serde(default)]
    pub name: String,
    /// If set, the query is deleted when this session ends.
    #[serde(default)]
    pub session: Option<SessionId>,
    /// The ACL token to execute the query with; empty to use the caller's token.
    #[serde(default)]
    pub token: String,
    #[serde(default)]
    pub template: QueryTemplate,
    pub service: ServiceQuery,
    /// TTL of DNS answers as a Go duration string; empty to use the agent's setting.
    #[serde(default)]
    pub dns_ttl: String,
    #[serde(default)]
    pub create_revision: Revision,
    #[serde(default)]
    pub modify_revision: Revision,
}

/// Template settings, which let one prepared query answer many names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTemplate {
    #[serde(default)]
    pub kind: TemplateKind,
    /// A regular expression whose groups capture parts of the requested name; empty if unused.
    #[serde(default)]
    pub regexp: String,
    /// Whether to drop tags that render as an empty string.
    #[serde(default)]
    pub remove_empty_tags: bool,
}

/// Determines which names a prepared query matches.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TemplateKind {
    /// Not a template: matches only the query's own name.
    #[default]
    None,
    /// Matches all names that start with the query's name.
    NamePrefixMatch,
}

/// Selects and orders the instances of a service.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceQuery {
    pub service: String,
    /// Other datacenters to try if there is no matching local instance.
    #[serde(default)]
    pub failover: QueryFailover,
    /// Whether to also exclude instances whose status is warning.
    #[serde(default)]
    pub only_passing: bool,
    /// IDs of checks to ignore when evaluating health.
    #[serde(default)]
    pub ignore_check_ids: Vec<String>,
    /// The node from which to sort instances by estimated round-trip time: a node name, `_agent`
    /// for the agent that receives the query, or `_ip` for the node with the client's IP address.
    /// If empty, the order is random.
    #[serde(default)]
    pub near: String,
    /// Tags that instances must have. A tag prefixed with `!` must be absent.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Metadata that an instance's node must have.
    #[serde(default)]
    pub node_meta: BTreeMap<String, String>,
    /// Metadata that an instance must have.
    #[serde(default)]
    pub service_meta: BTreeMap<String, String>,
    /// Whether to return only service mesh (Connect) instances. lictor does not implement a service
    /// mesh.
    #[serde(default)]
    pub connect: bool,
    /// The cluster peer that exports the service. See [`UnsupportedScope`] for this field and the
    /// following ones.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub peer: String,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub sameness_group: String,
    /// Empty for the default namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Empty for the default partition.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub partition: String,
}

/// The reason why a query selects a service outside lictor's catalog. Such a query is stored, but
/// never matches a local instance: a local service with the same name is a different service.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum UnsupportedScope {
    Peer,
    SamenessGroup,
    Namespace,
    Partition,
}

impl fmt::Display for UnsupportedScope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Peer => "cluster peer",
            Self::SamenessGroup => "sameness group",
            Self::Namespace => "namespace",
            Self::Partition => "partition",
        })
    }
}

/// Returns the name of a namespace or partition as it is stored: empty for `default`.
#[must_use]
pub fn normalize_tenancy(name: &str) -> &str {
    if name.eq_ignore_ascii_case("default") { "" } else { name }
}

fn is_default_tenancy(name: &str) -> bool {
    normalize_tenancy(name).is_empty()
}

/// The datacenters to try if a prepared query finds no local instance.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryFailover {
    /// Number of nearest datacenters to try. Must not be negative.
    #[serde(default)]
    pub nearest_n: i64,
    /// Datacenters to try, in order. Unknown ones are skipped.
    #[serde(default)]
    pub datacenters: Vec<String>,
    /// A structured list of failover targets. Cannot be combined with `nearest_n` or `datacenters`.
    #[serde(default)]
    pub targets: Vec<FailoverTarget>,
}

impl QueryFailover {
    /// Returns the remote datacenters to query, in order. `by_distance` lists the known
    /// datacenters, nearest first.
    #[must_use]
    pub fn candidate_datacenters(&self, by_distance: &[Datacenter]) -> Vec<Datacenter> {
        let nearest = usize::try_from(self.nearest_n).unwrap_or(0);
        let mut chosen: Vec<Datacenter> = by_distance.iter().take(nearest).cloned().collect();
        let listed = self.datacenters.iter();
        let targets = self.targets.iter().filter(|target| target.is_supported());
        for name in listed.chain(targets.map(|target| &target.datacenter)) {
            let found = by_distance.iter().find(|by_distance| by_distance.folded() == name);
            chosen.extend(found.filter(|found| !chosen.contains(found)).cloned());
        }
        chosen
    }
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTarget {
    #[serde(default)]
    pub datacenter: String,
    /// The name of a peered cluster to fail over to. lictor does not support Consul's cluster
    /// peering.
    #[serde(default)]
    pub peer: String,
    /// Empty for the default namespace.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub namespace: String,
    /// Empty for the default partition.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub partition: String,
}

impl FailoverTarget {
    fn is_supported(&self) -> bool {
        self.peer.is_empty()
            && is_default_tenancy(&self.namespace)
            && is_default_tenancy(&self.partition)
    }
}

impl PreparedQuery {
    #[must_use]
    pub fn is_template(&self) -> bool {
        self.template.kind == TemplateKind::NamePrefixMatch
    }

    /// Returns the name that `query` ACL rules are matched against, or `None` if the query has no
    /// name and is not a template. For a template without a name, returns the empty string.
    #[must_use]
    pub fn name_for_acl_rules(&self) -> Option<&str> {
        let has_acl_name = self.is_template() || !self.name.is_empty();
        has_acl_name.then_some(self.name.as_str())
    }

    /// Returns the lowercase name used for comparisons.
    #[must_use]
    pub fn folded_name(&self) -> String {
        self.name.to_lowercase()
    }

    /// Returns the TTL of DNS answers, capped at 2^31 − 1 seconds (RFC 2181 §8), or `None` to use
    /// the agent's setting.
    #[must_use]
    pub fn ttl(&self) -> Option<Ttl> {
        let ttl = parse_duration(&self.dns_ttl).ok()?;
        let seconds = u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX);
        Some(Ttl(seconds.min(i32::MAX.unsigned_abs())))
    }
}

impl ServiceQuery {
    /// Returns why the service cannot be in the local catalog, or `None` if it can.
    #[must_use]
    pub fn unsupported_scope(&self) -> Option<UnsupportedScope> {
        // `Peer` comes last, because `can_fail_over` relies on it being the only reason.
        [
            (self.sameness_group.is_empty(), UnsupportedScope::SamenessGroup),
            (is_default_tenancy(&self.partition), UnsupportedScope::Partition),
            (is_default_tenancy(&self.namespace), UnsupportedScope::Namespace),
            (self.peer.is_empty(), UnsupportedScope::Peer),
        ]
        .into_iter()
        .find_map(|(is_unset, scope)| (!is_unset).then_some(scope))
    }

    /// Returns whether another datacenter may answer the query. As in Consul, a failover datacenter
    /// replaces the peer; the other scopes apply there too.
    #[must_use]
    pub fn can_fail_over(&self) -> bool {
        matches!(self.unsupported_scope(), None | Some(UnsupportedScope::Peer))
    }

    /// Calls `visit` on each string that a template renders, along with the field path for error
    /// messages.
    ///
    /// # Errors
    /// Returns the first error from `visit`.
    pub fn visit_strings<E>(
        &mut self,
        visit: &mut impl FnMut(&str, &mut String) -> Result<(), E>,
    ) -> Result<(), E> {
        visit(".Service", &mut self.service)?;
        let QueryFailover { datacenters, targets, .. } = &mut self.failover;
        for (index, datacenter) in datacenters.iter_mut().enumerate() {
            visit(&format!(".Failover.Datacenters[{index}]"), datacenter)?;
        }
        for (index, target) in targets.iter_mut().enumerate() {
            visit(&format!(".Failover.Targets[{index}].Datacenter"), &mut target.datacenter)?;
            visit(&format!(".Failover.Targets[{index}].Peer"), &mut target.peer)?;
            visit(&format!(".Failover.Targets[{index}].Namespace"), &mut target.namespace)?;
            visit(&format!(".Failover.Targets[{index}].Partition"), &mut target.partition)?;
        }
        for (index, id) in self.ignore_check_ids.iter_mut().enumerate() {
            visit(&format!(".IgnoreCheckIDs[{index}]"), id)?;
        }
        visit(".Near", &mut self.near)?;
        for (index, tag) in self.tags.iter_mut().enumerate() {
            visit(&format!(".Tags[{index}]"), tag)?;
        }
        for (key, value) in &mut self.node_meta {
            visit(&format!(".NodeMeta[{key}]"), value)?;
        }
        for (key, value) in &mut self.service_meta {
            visit(&format!(".ServiceMeta[{key}]"), value)?;
        }
        visit(".Peer", &mut self.peer)?;
        visit(".SamenessGroup", &mut self.sameness_group)?;
        visit(".Namespace", &mut self.namespace)?;
        visit(".Partition", &mut self.partition)
    }
}

#[cfg(test)]
mod tests;
