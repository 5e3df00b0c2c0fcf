//! Serializes auth methods and binding rules, and parses the request bodies for them and for
//! logins.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::acl::auth_method::{AuthMethod, BindingRule};
use serde::Serialize;
use serde_json::Value;

use crate::error::ApiError;
use crate::json::acl::input::{prefix_decode_errors, read_acl_body, read_body_or_null};
use crate::json::acl::{HIDDEN_SECRET, SecretVisibility};
use crate::json::object::JsonObject;

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AuthMethodJson<'a> {
    #[serde(rename = "MaxTokenTTL", skip_serializing_if = "Option::is_none")]
    max_token_ttl: Option<String>,
    name: &'a str,
    r#type: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    display_name: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    description: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    token_locality: &'a str,
    #[serde(skip_serializing_if = "str::is_empty")]
    token_name_format: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> AuthMethodJson<'a> {
    pub(crate) fn new(method: &'a AuthMethod, visibility: SecretVisibility) -> Self {
        let mut config: Value = serde_json::from_str(&method.config).unwrap_or_default();
        if let (SecretVisibility::Hidden, Value::Object(settings)) = (visibility, &mut config) {
            let mut settings = settings.iter_mut();
            let secret = settings.find(|(key, _)| key.eq_ignore_ascii_case("ServiceAccountJWT"));
            if let Some((_, secret)) = secret {
                *secret = HIDDEN_SECRET.into();
            }
        }
        Self { config: Some(config), ..Self::for_list_response(method) }
    }

    /// Builds the form used in list responses, which omits the identity provider's configuration.
    pub(crate) fn for_list_response(method: &'a AuthMethod) -> Self {
        let ttl = Duration::from_millis(method.token_life);
        Self {
            max_token_ttl: (!ttl.is_zero()).then(|| GoDuration(ttl).to_string()),
            name: &method.name,
            r#type: &method.kind,
            display_name: &method.display_name,
            description: &method.description,
            token_locality: &method.locality,
            token_name_format: &method.token_name_format,
            config: None,
            create_index: method.create_revision,
            modify_index: method.modify_revision,
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct BindingRuleJson<'a> {
    #[serde(rename = "ID")]
    id: &'a str,
    description: &'a str,
    auth_method: &'a str,
    selector: &'a str,
    bind_type: &'a str,
    bind_name: &'a str,
    #[serde(skip_serializing_if = "Option::is_none")]
    bind_vars: Option<BindVariablesJson<'a>>,
    create_index: Revision,
    modify_index: Revision,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
struct BindVariablesJson<'a> {
    name: &'a str,
}

impl<'a> BindingRuleJson<'a> {
    pub(crate) fn new(rule: &'a BindingRule) -> Self {
        Self {
            id: rule.id.as_str(),
            description: &rule.description,
            auth_method: &rule.method,
            selector: &rule.selector,
            bind_type: rule.kind.as_str(),
            bind_name: &rule.name,
            bind_vars: (!rule.template_argument.is_empty())
                .then_some(BindVariablesJson { name: &rule.template_argument }),
            create_index: rule.create_revision,
            modify_index: rule.modify_revision,
        }
    }
}

pub(crate) struct AuthMethodInput {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) display_name: String,
    pub(crate) description: String,
    pub(crate) token_ttl: Duration,
    pub(crate) locality: String,
    pub(crate) token_name_format: String,
    /// The auth method's `Config` object (the identity provider's settings), serialized as JSON
    /// with sorted keys.
    pub(crate) config: String,
}

pub(crate) struct BindingRuleInput {
    pub(crate) id: String,
    pub(crate) description: String,
    pub(crate) method: String,
    pub(crate) selector: String,
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) template_argument: String,
}

/// The body of a login request.
pub(crate) struct LoginInput {
    pub(crate) method: String,
    pub(crate) bearer: String,
    /// Client-supplied metadata, stored in the token's description.
    pub(crate) meta: BTreeMap<String, String>,
}

pub(crate) async fn read_auth_method(body: Body) -> Result<AuthMethodInput, ApiError> {
    let value = read_acl_body(body, "AuthMethod").await?;
    prefix_decode_errors("AuthMethod", || {
        let object = JsonObject::from_value(&value, "structs.ACLAuthMethod")?
            .reject_unknown_fields(AUTH_METHOD_KEYS)?;
        let config = object.get_map("Config", "map[string]interface {}")?.cloned();
        let mut config = config.map_or(Value::Null, Value::Object);
        config.sort_all_objects();
        Ok(AuthMethodInput {
            name: object.get_str("Name")?.to_owned(),
            kind: object.get_str("Type")?.to_owned(),
            display_name: object.get_str("DisplayName")?.to_owned(),
            description: object.get_str("Description")?.to_owned(),
            token_ttl: object.get_duration("MaxTokenTTL")?,
            locality: object.get_str("TokenLocality")?.to_owned(),
            token_name_format: object.get_str("TokenNameFormat")?.to_owned(),
            config: config.to_string(),
        })
    })
}

pub(crate) async fn read_binding_rule(body: Body) -> Result<BindingRuleInput, ApiError> {
    let value = read_acl_body(body, "BindingRule").await?;
    prefix_decode_errors("BindingRule", || {
        let object = JsonObject::from_value(&value, "structs.ACLBindingRule")?
            .reject_unknown_fields(BINDING_RULE_KEYS)?;
        let variables = object.get_object("BindVars", "structs.ACLTemplatedPolicyVariables")?;
        let argument = variables.map_or(Ok(""), |variables| variables.get_str("Name"))?;
        Ok(BindingRuleInput {
            id: object.get_str("ID")?.to_owned(),
            description: object.get_str("Description")?.to_owned(),
            method: object.get_str("AuthMethod")?.to_owned(),
            selector: object.get_str("Selector")?.to_owned(),
            kind: object.get_str("BindType")?.to_owned(),
            name: object.get_str("BindName")?.to_owned(),
            template_argument: argument.to_owned(),
        })
    })
}

pub(crate) async fn read_login_input(body: Body) -> Result<LoginInput, ApiError> {
    let value = read_body_or_null(body).await?;
    let object = JsonObject::from_value(&value, "structs.ACLLoginParams")?
        .reject_unknown_fields(LOGIN_KEYS)?;
    Ok(LoginInput {
        method: object.get_str("AuthMethod")?.to_owned(),
        // Strip whitespace, because some programs wrap long tokens across lines.
        bearer: object.get_str("BearerToken")?.split_whitespace().collect(),
        meta: object.get_string_map("Meta")?,
    })
}

const AUTH_METHOD_KEYS: &[&str] = &[
    "Name",
    "Type",
    "DisplayName",
    "Description",
    "MaxTokenTTL",
    "TokenLocality",
    "TokenNameFormat",
    "Config",
    "CreateIndex",
    "ModifyIndex",
    "Namespace",
    "NamespaceRules",
    "Partition",
];

const BINDING_RULE_KEYS: &[&str] = &[
    "ID",
    "Description",
    "AuthMethod",
    "Selector",
    "BindType",
    "BindName",
    "BindVars",
    "CreateIndex",
    "ModifyIndex",
    "Namespace",
    "Partition",
];

const LOGIN_KEYS: &[&str] = &["AuthMethod", "BearerToken", "Meta", "Namespace", "Partition"];
