//! Implements Consul's templated policies, which generate the ACL rules for a common use case,
//! usually from a service or node name.

use crate::acl::{AccessLevel, AclRule, ClusterResource, NamedResource, RuleSubject};

/// A built-in policy template. The names match Consul 1.17 and later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PolicyTemplate {
    /// For a gateway that routes external traffic into a service mesh.
    ApiGateway,
    /// The template for an agent's DNS token. It allows reading all nodes, services and prepared
    /// queries.
    Dns,
    /// The template for an agent's token. It allows registering the agent's node and discovering
    /// services.
    Node,
    /// For a Nomad client, which runs workloads. Consul's template has no argument. With one, it
    /// grants access to that node instead of all nodes and keys, which stored tokens rely on.
    NomadClient,
    /// For a Nomad server, which schedules workloads.
    NomadServer,
    /// The template for a service's token. It allows registering that service and discovering
    /// others.
    Service,
}

impl PolicyTemplate {
    pub const ALL: [Self; 6] = [
        Self::ApiGateway,
        Self::Dns,
        Self::Node,
        Self::NomadClient,
        Self::NomadServer,
        Self::Service,
    ];

    #[must_use]
    pub fn from_name_or_id(name_or_id: &str) -> Option<Self> {
        Self::ALL
            .into_iter()
            .find(|template| [template.name(), template.id()].contains(&name_or_id))
    }

    /// Returns the name used in the API.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::ApiGateway => "builtin/api-gateway",
            Self::Dns => "builtin/dns",
            Self::Node => "builtin/node",
            Self::NomadClient => "builtin/nomad-client",
            Self::NomadServer => "builtin/nomad-server",
            Self::Service => "builtin/service",
        }
    }

    /// Returns the template's ID, which matches Consul's.
    #[must_use]
    pub const fn id(self) -> &'static str {
        match self {
            Self::Service => "00000000-0000-0000-0000-000000000003",
            Self::Node => "00000000-0000-0000-0000-000000000004",
            Self::Dns => "00000000-0000-0000-0000-000000000005",
            Self::NomadServer => "00000000-0000-0000-0000-000000000006",
            Self::ApiGateway => "00000000-0000-0000-0000-000000000008",
            Self::NomadClient => "00000000-0000-0000-0000-000000000009",
        }
    }

    /// Returns whether the template needs an argument, such as the name of the service or node that
    /// its rules apply to.
    #[must_use]
    pub const fn needs_name_argument(self) -> bool {
        self.uses_name_argument() && !matches!(self, Self::NomadClient)
    }

    /// Returns whether an argument changes the template's rules.
    #[must_use]
    pub const fn uses_name_argument(self) -> bool {
        !matches!(self, Self::Dns | Self::NomadServer)
    }

    /// Generates the template's rules for `name`, which is empty if there is no argument.
    #[must_use]
    pub fn generate_rules(self, name: &str) -> Vec<AclRule> {
        let exact = |kind, access| rule(RuleSubject::Exact(kind, name.to_owned()), access);
        let all = |kind, access| rule(RuleSubject::Prefix(kind, String::new()), access);
        let read = AccessLevel::Read;
        let write = AccessLevel::Write;
        match self {
            Self::ApiGateway => {
                vec![
                    exact(NamedResource::Service, write),
                    all(NamedResource::Service, read),
                    all(NamedResource::Node, read),
                ]
            }
            Self::Dns => [NamedResource::Node, NamedResource::Service, NamedResource::Query]
                .map(|kind| all(kind, read))
                .into(),
            Self::Node => {
                vec![exact(NamedResource::Node, write), all(NamedResource::Service, read)]
            }
            Self::NomadClient if name.is_empty() => vec![
                all(NamedResource::Agent, read),
                all(NamedResource::Node, read),
                all(NamedResource::Service, write),
                all(NamedResource::Key, read),
            ],
            Self::NomadClient => {
                vec![
                    exact(NamedResource::Agent, read),
                    exact(NamedResource::Node, write),
                    all(NamedResource::Service, write),
                ]
            }
            Self::NomadServer => vec![
                rule(RuleSubject::ClusterWide(ClusterResource::Acl), write),
                all(NamedResource::Agent, read),
                all(NamedResource::Node, read),
                all(NamedResource::Service, write),
            ],
            Self::Service => {
                let proxy =
                    RuleSubject::Exact(NamedResource::Service, format!("{name}-sidecar-proxy"));
                let others =
                    [NamedResource::Service, NamedResource::Node].map(|kind| all(kind, read));
                [exact(NamedResource::Service, write), rule(proxy, write)]
                    .into_iter()
                    .chain(others)
                    .collect()
            }
        }
    }
}

fn rule(subject: RuleSubject, access: AccessLevel) -> AclRule {
    AclRule { subject, access }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_are_found_by_name_and_id() {
        for template in PolicyTemplate::ALL {
            let found = [template.name(), template.id()].map(PolicyTemplate::from_name_or_id);
            assert_eq!(found, [Some(template); 2]);
            let has_name = template.generate_rules("web") != template.generate_rules("db");
            assert_eq!(has_name, template.uses_name_argument(), "{template:?}");
        }
        assert_eq!(PolicyTemplate::from_name_or_id("builtin/newer"), None);
    }
}
