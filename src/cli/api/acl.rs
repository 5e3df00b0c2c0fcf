//! Defines the objects of `/v1/acl/*`.
//!
//! An update sends the whole object back, so each writable object retains its unknown fields in
//! `rest`. Optional fields are omitted when empty, because Consul 1.8.7 rejects unknown fields.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::api::null_is_default;

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Token {
    #[serde(rename = "AccessorID", skip_serializing_if = "String::is_empty")]
    pub(crate) accessor: String,
    #[serde(rename = "SecretID", skip_serializing_if = "String::is_empty")]
    pub(crate) secret: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) name: String,
    pub(crate) description: String,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) roles: Vec<AclLink>,
    #[serde(flatten)]
    pub(crate) grants: Grants,
    pub(crate) local: bool,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) auth_method: Option<String>,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) create_time: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) expiration_time: Option<String>,
    #[serde(rename = "ExpirationTTL", skip_serializing_if = "Option::is_none")]
    pub(crate) expiration_ttl: Option<String>,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub(crate) legacy: bool,
    #[serde(flatten)]
    pub(crate) meta: AclMeta,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

/// A token with the policies and roles that it links to.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ExpandedToken {
    #[serde(flatten)]
    pub(crate) token: Token,
    #[serde(deserialize_with = "null_is_default")]
    pub(crate) expanded_policies: Vec<Policy>,
    #[serde(deserialize_with = "null_is_default")]
    pub(crate) expanded_roles: Vec<Role>,
    pub(crate) resolved_by_agent: String,
    #[serde(rename = "AgentACLDefaultPolicy")]
    pub(crate) default_policy: String,
    #[serde(rename = "AgentACLDownPolicy")]
    pub(crate) down_policy: String,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Policy {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) rules: String,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) datacenters: Vec<String>,
    #[serde(flatten)]
    pub(crate) meta: AclMeta,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Role {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) description: String,
    #[serde(flatten)]
    pub(crate) grants: Grants,
    #[serde(flatten)]
    pub(crate) meta: AclMeta,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

/// The lists that both tokens and roles have.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Grants {
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) policies: Vec<AclLink>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) service_identities: Vec<ServiceIdentity>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) node_identities: Vec<NodeIdentity>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) templated_policies: Vec<TemplatedPolicy>,
}

/// A reference to a policy or role. A request needs only the ID or the name.
#[derive(Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclLink {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) name: String,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct ServiceIdentity {
    pub(crate) service_name: String,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) datacenters: Vec<String>,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

#[derive(Default, PartialEq, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct NodeIdentity {
    pub(crate) node_name: String,
    pub(crate) datacenter: String,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct TemplatedPolicy {
    pub(crate) template_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) template_variables: Option<Map<String, Value>>,
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "Vec::is_empty")]
    pub(crate) datacenters: Vec<String>,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

impl TemplatedPolicy {
    pub(crate) fn name_variable(&self) -> Option<&str> {
        self.template_variables.as_ref()?.get("name")?.as_str()
    }
}

/// The template of a [`TemplatedPolicy`].
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct Template {
    #[serde(rename = "TemplateName")]
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) schema: String,
    #[serde(rename = "Template")]
    pub(crate) source: String,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AuthMethod {
    pub(crate) name: String,
    #[serde(rename = "Type")]
    pub(crate) kind: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) display_name: String,
    pub(crate) description: String,
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "String::is_empty")]
    pub(crate) max_token_ttl: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) token_locality: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    pub(crate) token_name_format: String,
    /// Its schema depends on `kind`.
    pub(crate) config: Option<Value>,
    #[serde(flatten)]
    pub(crate) meta: AclMeta,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct BindingRule {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    pub(crate) auth_method: String,
    pub(crate) description: String,
    pub(crate) bind_type: String,
    pub(crate) bind_name: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) bind_vars: Option<Map<String, Value>>,
    pub(crate) selector: String,
    #[serde(flatten)]
    pub(crate) meta: AclMeta,
    #[serde(flatten)]
    pub(crate) rest: UnknownFields,
}

/// The fields that `-format pretty` prints only with `-meta`.
#[derive(Default, Deserialize, Serialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclMeta {
    /// In Base64.
    #[serde(deserialize_with = "null_is_default", skip_serializing_if = "String::is_empty")]
    pub(crate) hash: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) create_index: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(crate) modify_index: Option<u64>,
}

/// The identifier of any entry of a list: `accessor` for a token, and otherwise `id`.
#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
pub(crate) struct AclObjectId {
    #[serde(rename = "ID")]
    pub(crate) id: String,
    #[serde(rename = "AccessorID")]
    pub(crate) accessor: String,
}

pub(crate) type UnknownFields = Map<String, Value>;

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AclMissingRules {
    pub(crate) enabled: bool,
    pub(crate) truncated: bool,
    pub(crate) unanswered: Vec<String>,
    pub(crate) tokens: Vec<TokenMissingRules>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct TokenMissingRules {
    #[serde(rename = "AccessorID")]
    pub(crate) accessor: String,
    pub(crate) description: String,
    pub(crate) rules: Vec<CountedRule>,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CountedRule {
    pub(crate) rule: String,
    pub(crate) count: u64,
}

#[derive(Deserialize, Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AclExplanation {
    pub(crate) allow: bool,
    pub(crate) reason: String,
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::api::Verbatim;

    const TOKEN: &str = r#"{"Partition":"p","Roles":null,"Hash":null,"CreateIndex":7,"Policies":[{"ID":"1","Name":"a","New":1}],"NodeIdentities":[{"NodeName":"n","Datacenter":"dc1"}]}"#;

    #[test]
    fn json_output_retains_unknown_fields_and_their_order() {
        let token: Verbatim<Token> = serde_json::from_str(TOKEN).unwrap();
        assert_eq!(json!(token).to_string(), TOKEN);
    }

    #[test]
    fn update_retains_unknown_fields_but_not_removed_entries() {
        let mut token: Token = serde_json::from_str(TOKEN).unwrap();
        token.grants.node_identities.clear();
        let expected = json!({
            "Description": "", "Policies": [{ "ID": "1", "Name": "a", "New": 1 }], "Local": false,
            "CreateIndex": 7, "Partition": "p",
        });
        assert_eq!(json!(token), expected);
    }
}
