//! A prepared query: a stored question for instances of a service, asked by its name over HTTP and DNS.
//!
//! Texts of faults are Consul's, since clients search for them.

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

/// A prepared query's UUID, in lower case.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct PreparedQueryId(UuidText);

impl PreparedQueryId {
    /// Parses a UUID in any case of letters.
    ///
    /// # Errors
    /// [`UuidError`], where it is none.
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
    /// What it is found by, beside its name.
    pub id: PreparedQueryId,
    /// What it is asked by; of a template what asked names begin with. Compared in any case of letters; may be
    /// empty.
    #[serde(default)]
    pub name: String,
    /// The session with which it ends.
    #[serde(default)]
    pub session: Option<SessionId>,
    /// The token that it is executed with; empty for that of whoever asks.
    #[serde(default)]
    pub token: String,
    /// Whether it is a template, and how.
    #[serde(default)]
    pub template: QueryTemplate,
    pub service: ServiceQuery,
    /// How long DNS answers may be kept, in Go's spelling; empty where the agent decides.
    #[serde(default)]
    pub dns_ttl: String,
    /// When it was created.
    #[serde(default)]
    pub create_revision: Revision,
    /// When it last changed.
    #[serde(default)]
    pub modify_revision: Revision,
}

/// How one query answers many names.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryTemplate {
    /// Whether it does.
    #[serde(default)]
    pub kind: TemplateKind,
    /// What is taken out of the asked name, by groups; empty for nothing.
    #[serde(default)]
    pub regexp: String,
    /// Whether tags that come out empty are left out.
    #[serde(default)]
    pub remove_empty_tags: bool,
}

/// Which names a query answers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TemplateKind {
    /// Its own.
    #[default]
    None,
    /// Those that begin with its own.
    NamePrefixMatch,
}

/// Which instances of a service, in which order.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ServiceQuery {
    pub service: String,
    /// Where else to look if there is no instance here.
    #[serde(default)]
    pub failover: QueryFailover,
    /// Whether instances that warn are left out too.
    #[serde(default)]
    pub only_passing: bool,
    /// Ids of checks that do not count.
    #[serde(default)]
    pub ignore_check_ids: Vec<String>,
    /// Nearest to which node: its name, `_agent` for the one that is asked, `_ip` for the one that asks; empty for a
    /// random order.
    #[serde(default)]
    pub near: String,
    /// Tags that instances must carry; with `!` in front, must not.
    #[serde(default)]
    pub tags: Vec<String>,
    /// Metadata that their nodes must carry.
    #[serde(default)]
    pub node_meta: BTreeMap<String, String>,
    /// Metadata that they must carry.
    #[serde(default)]
    pub service_meta: BTreeMap<String, String>,
    /// Whether the mesh's proxies are meant, of which there are none.
    #[serde(default)]
    pub connect: bool,
}

/// Where else to look for instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct QueryFailover {
    /// In so many of the nearest datacenters. Negative numbers are refused.
    #[serde(default)]
    pub nearest_n: i64,
    /// In these datacenters, in their order; unknown ones are skipped.
    #[serde(default)]
    pub datacenters: Vec<String>,
    /// The same with more to say of each place; not together with the others.
    #[serde(default)]
    pub targets: Vec<FailoverTarget>,
}

impl QueryFailover {
    /// Which of the other datacenters are asked, in this order. `known` has the nearest first.
    #[must_use]
    pub fn candidates(&self, by_distance: &[Datacenter]) -> Vec<Datacenter> {
        let nearest = usize::try_from(self.nearest_n).unwrap_or(0);
        let mut chosen: Vec<Datacenter> = by_distance.iter().take(nearest).cloned().collect();
        let listed = self.datacenters.iter();
        for name in listed.chain(self.targets.iter().map(|target| &target.datacenter)) {
            let found = by_distance.iter().find(|by_distance| by_distance.folded() == name);
            chosen.extend(found.filter(|found| !chosen.contains(found)).cloned());
        }
        chosen
    }
}

/// A place to look for instances.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailoverTarget {
    #[serde(default)]
    pub datacenter: String,
    /// A cluster that is no part of ours; none is known.
    #[serde(default)]
    pub peer: String,
}

impl PreparedQuery {
    /// Whether it answers names that begin with its own.
    #[must_use]
    pub fn is_template(&self) -> bool {
        self.template.kind == TemplateKind::NamePrefixMatch
    }

    /// The name that rules about queries speak of, if it has one: a template's may be empty.
    #[must_use]
    pub fn acl_name(&self) -> Option<&str> {
        let has_acl_name = self.is_template() || !self.name.is_empty();
        has_acl_name.then_some(self.name.as_str())
    }

    /// Its name as names are compared.
    #[must_use]
    pub fn folded_name(&self) -> String {
        self.name.to_lowercase()
    }

    /// How long DNS answers may be kept (RFC 2181 §8: at most 2^31 − 1 seconds); nothing where the agent decides.
    #[must_use]
    pub fn ttl(&self) -> Option<Ttl> {
        let ttl = parse_duration(&self.dns_ttl).ok()?;
        let seconds = u32::try_from(ttl.as_secs()).unwrap_or(u32::MAX);
        Some(Ttl(seconds.min(i32::MAX.unsigned_abs())))
    }
}

impl ServiceQuery {
    /// Visits each text that a template renders, with its place as errors name it.
    ///
    /// # Errors
    /// The first that a visit returns.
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
        Ok(())
    }
}

#[cfg(test)]
mod tests;
