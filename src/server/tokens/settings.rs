//! Determines the ACL settings that are in effect on this agent.
//!
//! A server uses its configuration. So does a client agent that enables ACLs and sets their default
//! policy. Any other client agent adopts the settings of its servers while they deny by default,
//! because it would otherwise reveal what they hide. It learns them from their gossip tags before
//! it calls a server, so it never has data without knowing how that is protected.

use lictor_base::model::cluster::member::MemberTags;
use lictor_config::Config;
use lictor_state::acl::DefaultPolicy;

use crate::tokens::deny_record::DenyRecord;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct AclSettings {
    pub(crate) enabled: bool,
    pub(crate) default_policy: DefaultPolicy,
    pub(crate) enable_key_list_policy: bool,
    pub(crate) dns_reads_all: bool,
    /// See [`TokenResolver::depends_on_server_acls`](lictor_state::acl::TokenResolver).
    pub(crate) depends_on_servers: bool,
}

/// What a client agent knows about the ACLs of its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ServerAcls {
    Unknown,
    Disabled,
    Allow,
    Deny(DenyRecord),
}

impl AclSettings {
    pub(crate) fn from_config(config: &Config) -> Self {
        let acl = &config.acl;
        Self {
            enabled: acl.enabled,
            default_policy: if acl.enabled { acl.default_policy } else { DefaultPolicy::Allow },
            enable_key_list_policy: acl.enabled && acl.enable_key_list_policy,
            dns_reads_all: acl.enabled && acl.dns_reads_all,
            depends_on_servers: false,
        }
    }

    /// Returns the settings of a client agent that has these in its configuration, and may adopt
    /// those of its servers.
    pub(crate) fn adopt(self, servers: ServerAcls) -> Self {
        let depends_on_servers = !self.enabled && servers != ServerAcls::Disabled;
        let ServerAcls::Deny(servers) = servers else {
            return Self { depends_on_servers, ..self };
        };
        Self {
            enabled: true,
            default_policy: DefaultPolicy::Deny,
            enable_key_list_policy: self.enable_key_list_policy || servers.enable_key_list_policy,
            dns_reads_all: self.dns_reads_all || servers.dns_reads_all,
            depends_on_servers,
        }
    }

    /// Returns the remaining settings if these deny by default.
    pub(crate) fn deny_record(self) -> Option<DenyRecord> {
        let Self { enable_key_list_policy, dns_reads_all, .. } = self;
        (self.default_policy == DefaultPolicy::Deny)
            .then_some(DenyRecord { enable_key_list_policy, dns_reads_all })
    }

    /// Returns the gossip tags that every agent publishes. A value of `None` removes the tag.
    pub(crate) fn tags(self) -> [(&'static str, Option<String>); 2] {
        let allows = self.enabled && self.default_policy == DefaultPolicy::Allow;
        [("acls", Some(u8::from(self.enabled).to_string())), flag(MemberTags::ACLS_ALLOW, allows)]
    }

    /// Returns the additional tags that a server publishes for its client agents.
    pub(crate) fn server_tags(self) -> Vec<(&'static str, Option<String>)> {
        let Some(record) = self.deny_record() else { return Vec::new() };
        vec![
            flag(MemberTags::ACLS_KEY_LIST, record.enable_key_list_policy),
            flag(MemberTags::ACLS_DNS_TOKEN, !record.dns_reads_all),
        ]
    }
}

impl ServerAcls {
    /// Returns the strictest settings among `servers`, which differ while they are being changed.
    pub(crate) fn from_tags(servers: &[&MemberTags]) -> Self {
        let has_tag = |key: &str| servers.iter().any(|tags| tags.as_map().contains_key(key));
        if servers.is_empty() {
            Self::Unknown
        } else if servers.iter().any(|tags| !tags.allows_by_default()) {
            Self::Deny(DenyRecord {
                enable_key_list_policy: has_tag(MemberTags::ACLS_KEY_LIST),
                dns_reads_all: !has_tag(MemberTags::ACLS_DNS_TOKEN),
            })
        } else if servers.iter().any(|tags| tags.has_acls()) {
            Self::Allow
        } else {
            Self::Disabled
        }
    }

    pub(crate) fn deny_record(self) -> Option<DenyRecord> {
        match self {
            Self::Deny(record) => Some(record),
            Self::Unknown | Self::Disabled | Self::Allow => None,
        }
    }
}

fn flag(key: &'static str, is_set: bool) -> (&'static str, Option<String>) {
    (key, is_set.then(|| "1".to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn server(policy: Option<DefaultPolicy>, key_list: bool, dns_reads_all: bool) -> MemberTags {
        let mut config = Config::new(false);
        config.acl.enabled = policy.is_some();
        config.acl.default_policy = policy.unwrap_or(DefaultPolicy::Deny);
        config.acl.enable_key_list_policy = key_list;
        config.acl.dns_reads_all = dns_reads_all;
        let settings = AclSettings::from_config(&config);
        let tags = settings.tags().into_iter().chain(settings.server_tags());
        tags.filter_map(|(key, value)| Some((key, value?))).collect()
    }

    #[test]
    fn strictest_server_decides() {
        let disabled = server(None, true, false);
        let allowing = server(Some(DefaultPolicy::Allow), true, false);
        let lenient = server(Some(DefaultPolicy::Deny), false, true);
        let strict = server(Some(DefaultPolicy::Deny), true, false);
        let deny = |enable_key_list_policy, dns_reads_all| {
            ServerAcls::Deny(DenyRecord { enable_key_list_policy, dns_reads_all })
        };
        assert_eq!(ServerAcls::from_tags(&[]), ServerAcls::Unknown);
        assert_eq!(ServerAcls::from_tags(&[&disabled]), ServerAcls::Disabled);
        assert_eq!(ServerAcls::from_tags(&[&disabled, &allowing]), ServerAcls::Allow);
        assert_eq!(ServerAcls::from_tags(&[&allowing, &lenient]), deny(false, true));
        assert_eq!(ServerAcls::from_tags(&[&lenient, &strict]), deny(true, false));
    }
}
