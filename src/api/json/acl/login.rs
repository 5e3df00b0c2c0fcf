//! Auth methods, binding rules and logins: as they are shown, and what clients state of them.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::body::Body;
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::acl::auth_method::{AuthMethod, BindingRule};
use serde::Serialize;
use serde_json::Value;

use crate::fault::Fault;
use crate::json::acl::stated::{decode, read, read_or_null};
use crate::json::acl::{HIDDEN, Secrecy};
use crate::json::object::Object;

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
    #[serde(skip_serializing_if = "Option::is_none")]
    config: Option<Value>,
    create_index: Revision,
    modify_index: Revision,
}

impl<'a> AuthMethodJson<'a> {
    pub(crate) fn new(method: &'a AuthMethod, secrecy: Secrecy) -> Self {
        let life = Duration::from_millis(method.token_life);
        let mut config: Value = serde_json::from_str(&method.config).unwrap_or_default();
        if let (Secrecy::Hidden, Value::Object(settings)) = (secrecy, &mut config) {
            let mut settings = settings.iter_mut();
            let secret = settings.find(|(key, _)| key.eq_ignore_ascii_case("ServiceAccountJWT"));
            if let Some((_, secret)) = secret {
                *secret = HIDDEN.into();
            }
        }
        Self {
            max_token_ttl: (!life.is_zero()).then(|| GoDuration(life).to_string()),
            token_locality: &method.locality,
            config: Some(config),
            ..Self::of_list(method)
        }
    }

    /// The same in a list, which leaves out how the other system is asked.
    pub(crate) fn of_list(method: &'a AuthMethod) -> Self {
        Self {
            max_token_ttl: None,
            name: &method.name,
            r#type: &method.kind,
            display_name: &method.display_name,
            description: &method.description,
            token_locality: "",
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
    create_index: Revision,
    modify_index: Revision,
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
            create_index: rule.create_revision,
            modify_index: rule.modify_revision,
        }
    }
}

pub(crate) struct StatedAuthMethod {
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) display_name: String,
    pub(crate) description: String,
    pub(crate) token_ttl: Duration,
    pub(crate) locality: String,
    /// JSON, its keys in their order.
    pub(crate) config: String,
}

pub(crate) struct StatedBindingRule {
    pub(crate) id: String,
    pub(crate) description: String,
    pub(crate) method: String,
    pub(crate) selector: String,
    pub(crate) kind: String,
    pub(crate) name: String,
}

/// Who wants a token, as another system knows him.
pub(crate) struct StatedLogin {
    pub(crate) method: String,
    pub(crate) bearer: String,
    /// Remarks that the token keeps.
    pub(crate) meta: BTreeMap<String, String>,
}

pub(crate) async fn read_auth_method(body: Body) -> Result<StatedAuthMethod, Fault> {
    let value = read(body, "AuthMethod").await?;
    decode("AuthMethod", || {
        let object = Object::root(&value, "structs.ACLAuthMethod")?.only(AUTH_METHOD_KEYS)?;
        let config = object.entries("Config", "map[string]interface {}")?.cloned();
        let mut config = config.map_or(Value::Null, Value::Object);
        config.sort_all_objects();
        Ok(StatedAuthMethod {
            name: object.text("Name")?.to_owned(),
            kind: object.text("Type")?.to_owned(),
            display_name: object.text("DisplayName")?.to_owned(),
            description: object.text("Description")?.to_owned(),
            token_ttl: object.duration("MaxTokenTTL")?,
            locality: object.text("TokenLocality")?.to_owned(),
            config: config.to_string(),
        })
    })
}

pub(crate) async fn read_binding_rule(body: Body) -> Result<StatedBindingRule, Fault> {
    let value = read(body, "BindingRule").await?;
    decode("BindingRule", || {
        let object = Object::root(&value, "structs.ACLBindingRule")?.only(BINDING_RULE_KEYS)?;
        Ok(StatedBindingRule {
            id: object.text("ID")?.to_owned(),
            description: object.text("Description")?.to_owned(),
            method: object.text("AuthMethod")?.to_owned(),
            selector: object.text("Selector")?.to_owned(),
            kind: object.text("BindType")?.to_owned(),
            name: object.text("BindName")?.to_owned(),
        })
    })
}

pub(crate) async fn read_login(body: Body) -> Result<StatedLogin, Fault> {
    let value = read_or_null(body).await?;
    let object = Object::root(&value, "structs.ACLLoginParams")?.only(LOGIN_KEYS)?;
    Ok(StatedLogin {
        method: object.text("AuthMethod")?.to_owned(),
        // Some programs break long lines.
        bearer: object.text("BearerToken")?.split_whitespace().collect(),
        meta: object.texts_by_name("Meta")?,
    })
}

const AUTH_METHOD_KEYS: &[&str] = &[
    "Name",
    "Type",
    "DisplayName",
    "Description",
    "MaxTokenTTL",
    "TokenLocality",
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
    "CreateIndex",
    "ModifyIndex",
    "Namespace",
    "Partition",
];

const LOGIN_KEYS: &[&str] = &["AuthMethod", "BearerToken", "Meta", "Namespace", "Partition"];
