//! Serializes ACL tokens, policies and roles. Request bodies are parsed in [`input`].

pub(crate) mod login;

pub(crate) mod input;

use std::sync::Arc;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::replication::strip_replication_suffix;
use lictor_state::acl::stored::{
    AclIdentities, AclPolicy, AclRole, AclToken, GLOBAL_MANAGEMENT_ID,
};
use lictor_state::acl::{AclRule, PolicyTemplate};
use lictor_state::catalog::View;
use serde::Serialize;
use sha2::{Digest as _, Sha256};

use crate::json::non_empty_list;

/// A link to a policy or role.
#[derive(Serialize)]
pub(crate) struct AclLinkJson {
    #[serde(rename = "ID")]
    id: UuidText,
    #[serde(rename = "Name")]
    name: String,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct ServiceIdentityJson<'a> {
    service_name: &'a str,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct NodeIdentityJson<'a> {
    node_name: &'a str,
    datacenter: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct IdentitiesJson<'a> {
    #[serde(skip_serializing_if = "Vec::is_empty")]
    service_identities: Vec<ServiceIdentityJson<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    node_identities: Vec<NodeIdentityJson<'a>>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    templated_policies: Vec<TemplatedPolicyJson<'a>>,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct TemplatedPolicyJson<'a> {
    #[serde(rename = "TemplateID")]
    template_id: &'static str,
    template_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    template_variables: Option<TemplateVariablesJson<'a>>,
    #[serde(skip_serializing_if = "<[_]>::is_empty")]
    datacenters: &'a [String],
}

#[derive(Serialize)]
struct TemplateVariablesJson<'a> {
    name: &'a str,
}

impl<'a> IdentitiesJson<'a> {
    fn new(identities: &'a AclIdentities) -> Self {
        let services = identities.services.iter().map(|identity| ServiceIdentityJson {
            service_name: &identity.service,
            datacenters: &identity.datacenters,
        });
        let nodes = identities.nodes.iter().map(|identity| NodeIdentityJson {
            node_name: &identity.node,
            datacenter: &identity.datacenter,
        });
        let templated = identities.templated.iter().map(|policy| TemplatedPolicyJson {
            template_id: PolicyTemplate::from_name_or_id(&policy.template)
                .map_or("", PolicyTemplate::id),
            template_name: &policy.template,
            template_variables: (!policy.name.is_empty())
                .then_some(TemplateVariablesJson { name: &policy.name }),
            datacenters: &policy.datacenters,
        });
        Self {
            service_identities: services.collect(),
            node_identities: nodes.collect(),
            templated_policies: templated.collect(),
        }
    }
}

/// Controls how a token's secret appears in a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SecretVisibility {
    /// For the `/v1/acl/bootstrap` response: includes the secret, and repeats it in the legacy `ID`
    /// field.
    Bootstrap,
    Visible,
    /// Replaces the secret with a placeholder.
    Hidden,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TokenJson<'a> {
    #[serde(rename = "ID", skip_serializing_if = "Option::is_none")]
    id: Option<&'a str>,
    #[serde(rename = "AccessorID")]
    accessor_id: &'a str,
    #[serde(rename = "SecretID")]
    secret_id: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    name: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<AclLinkJson>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    roles: Vec<AclLinkJson>,
    #[serde(flatten)]
    identities: IdentitiesJson<'a>,
    local: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    auth_method: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    expiration_time: Option<String>,
    create_time: String,
    hash: String,
    create_index: Revision,
    modify_index: Revision,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    legacy: bool,
}

impl<'a> TokenJson<'a> {
    pub(crate) fn new(view: &View, token: &'a AclToken, visibility: SecretVisibility) -> Self {
        let secret = token.secret.as_str();
        let parts = (&token.description, &token.policies, &token.roles, &token.identities);
        Self {
            id: (visibility == SecretVisibility::Bootstrap).then_some(secret),
            accessor_id: token.accessor.as_str(),
            secret_id: match visibility {
                SecretVisibility::Bootstrap | SecretVisibility::Visible => secret,
                SecretVisibility::Hidden => HIDDEN_SECRET,
            },
            name: &token.name,
            description: &token.description,
            policies: policy_ids_to_links(view, &token.policies),
            roles: token
                .roles
                .iter()
                .filter_map(|id| view.acl_role(id))
                .map(|role| AclLinkJson { id: role.id.clone(), name: role.name.clone() })
                .collect(),
            identities: IdentitiesJson::new(&token.identities),
            local: token.is_local,
            auth_method: token.method.as_deref(),
            expiration_time: token.expires.map(format_timestamp),
            create_time: format_timestamp(token.created),
            hash: if token.name.is_empty() {
                content_hash(&parts)
            } else {
                content_hash(&(parts, &token.name))
            },
            create_index: token.create_revision,
            modify_index: token.modify_revision,
            legacy: token.legacy.is_some(),
        }
    }
}

/// A token with all the policies and roles that apply to it, for `?expanded`.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct ExpandedTokenJson<'a> {
    #[serde(flatten)]
    pub(crate) token: TokenJson<'a>,
    pub(crate) expanded_policies: Vec<PolicyJson<'a>>,
    pub(crate) expanded_roles: Vec<RoleJson<'a>>,
    #[serde(rename = "AgentACLDefaultPolicy")]
    pub(crate) default_policy: &'static str,
    #[serde(rename = "AgentACLDownPolicy")]
    pub(crate) down_policy: &'static str,
    pub(crate) resolved_by_agent: &'a str,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PolicyJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    rules: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    datacenters: Option<PolicyDatacentersJson<'a>>,
    hash: String,
    create_index: Revision,
    modify_index: Revision,
}

/// The datacenters in which a policy applies. If it applies in all of them, the field is `null` in
/// list responses and omitted otherwise.
#[derive(Serialize)]
#[serde(untagged)]
enum PolicyDatacentersJson<'a> {
    Everywhere(()),
    Listed(&'a [String]),
}

impl<'a> PolicyJson<'a> {
    pub(crate) fn new(policy: &'a AclPolicy) -> Self {
        let datacenters = non_empty_list(&policy.datacenters);
        Self {
            rules: Some(policy.effective_text()),
            datacenters: datacenters.map(PolicyDatacentersJson::Listed),
            ..Self::for_list_response(policy)
        }
    }

    /// Builds the form used in list responses, which omits the rules.
    pub(crate) fn for_list_response(policy: &'a AclPolicy) -> Self {
        let description = strip_replication_suffix(&policy.description);
        let parts = (&policy.name, description, &policy.text, &policy.datacenters);
        Self {
            id: policy.id.as_str(),
            name: &policy.name,
            description,
            rules: None,
            datacenters: Some(match non_empty_list(&policy.datacenters) {
                Some(listed) => PolicyDatacentersJson::Listed(listed),
                None => PolicyDatacentersJson::Everywhere(()),
            }),
            hash: content_hash(&parts),
            create_index: policy.create_revision,
            modify_index: policy.modify_revision,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct RoleJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    description: &'a str,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    policies: Vec<AclLinkJson>,
    #[serde(flatten)]
    identities: IdentitiesJson<'a>,
    hash: String,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> RoleJson<'a> {
    pub(crate) fn new(view: &View, role: &'a AclRole) -> Self {
        let description = strip_replication_suffix(&role.description);
        Self {
            id: role.id.as_str(),
            name: &role.name,
            description,
            policies: policy_ids_to_links(view, &role.policies),
            identities: IdentitiesJson::new(&role.identities),
            hash: content_hash(&(&role.name, description, &role.policies, &role.identities)),
            create_index: role.create_revision,
            modify_index: role.modify_revision,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct PolicyTemplateJson {
    template_name: &'static str,
    /// JSON Schema of the template's variables.
    schema: &'static str,
    /// The rules, with `{{.Name}}` as the placeholder for the name.
    template: String,
}

impl PolicyTemplateJson {
    pub(crate) fn new(template: PolicyTemplate) -> Self {
        let (schema, placeholder) = if template.needs_name_argument() {
            (NAME_VARIABLE_SCHEMA, "{{.Name}}")
        } else {
            ("", "")
        };
        Self {
            template_name: template.name(),
            schema,
            template: format_rules(&template.generate_rules(placeholder)),
        }
    }
}

/// Returns a copy of the policy for display. A policy that was generated from an identity or a
/// template gets a name in Consul's style and the text of its rules.
pub(crate) fn policy_for_display(policy: &AclPolicy) -> AclPolicy {
    if !policy.is_generated_from_identity() {
        return policy.clone();
    }
    AclPolicy {
        name: format!("synthetic-policy-{}", policy.name.trim_start_matches("builtin/")),
        text: format_rules(&policy.rules),
        ..policy.clone()
    }
}

/// Formats rules in the policy syntax, one per line.
fn format_rules(rules: &[AclRule]) -> String {
    rules.iter().map(ToString::to_string).collect::<Vec<_>>().join("\n")
}

const NAME_VARIABLE_SCHEMA: &str = r#"{"type":"object","properties":{"name":{"type":"string","minLength":1}},"required":["name"]}"#;

/// A token in the legacy format (before Consul 1.4), in which the ID is the secret.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct LegacyTokenJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    name: &'a str,
    r#type: &'static str,
    rules: &'a str,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> LegacyTokenJson<'a> {
    /// Returns `None` if the token cannot be represented in the legacy format.
    pub(crate) fn new(token: &'a AclToken) -> Option<Self> {
        let has_global_management =
            token.policies.iter().any(|id| id.as_str() == GLOBAL_MANAGEMENT_ID);
        let legacy = token.legacy.as_ref();
        let is_management =
            has_global_management || legacy.is_some_and(|legacy| legacy.is_management);
        (is_management || legacy.is_some()).then(|| Self {
            id: token.secret.as_str(),
            name: &token.description,
            r#type: if is_management { "management" } else { "client" },
            rules: legacy.map_or("", |legacy| legacy.text.as_str()),
            create_index: token.create_revision,
            modify_index: token.modify_revision,
        })
    }
}

fn policy_ids_to_links(view: &View, ids: &[UuidText]) -> Vec<AclLinkJson> {
    let policies = ids.iter().filter_map(|id| view.acl_policy(id));
    let link =
        |policy: Arc<AclPolicy>| AclLinkJson { id: policy.id.clone(), name: policy.name.clone() };
    policies.map(link).collect()
}

/// Formats a timestamp like Go (RFC 3339). An unset timestamp becomes Go's zero time.
fn format_timestamp(timestamp: Now) -> String {
    if timestamp == Now::default() {
        return "0001-01-01T00:00:00Z".to_owned();
    }
    timestamp.to_rfc3339_with_millis()
}

/// Hashes an object's content. Clients only use the hash to detect changes, so it need not match
/// Consul's.
fn content_hash<T: Serialize>(content: &T) -> String {
    let bytes = serde_json::to_vec(content).unwrap_or_default();
    BASE64_STANDARD.encode(Sha256::digest(bytes))
}

/// Consul's placeholder for a secret that the caller may not read.
pub(super) const HIDDEN_SECRET: &str = "<hidden>";
