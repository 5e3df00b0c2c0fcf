//! Parses the request bodies for tokens, policies and roles, using Consul's error messages.

use std::time::Duration;

use axum::body::Body;
use lictor_state::acl::PolicyTemplate;
use lictor_state::acl::stored::{AclIdentities, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use serde_json::Value;

use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};
use crate::request::body::read_json_body_bytes;

/// A reference to a policy or role, by ID or by name.
pub(crate) struct AclLinkInput {
    pub(crate) id: String,
    pub(crate) name: String,
}

pub(crate) struct TokenInput {
    pub(crate) accessor: String,
    pub(crate) secret: String,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) policies: Vec<AclLinkInput>,
    pub(crate) roles: Vec<AclLinkInput>,
    pub(crate) identities: AclIdentities,
    pub(crate) is_local: bool,
    /// The auth method that created the token. Clients send it back when they update the token.
    pub(crate) method: String,
    /// The token's lifetime. Zero means that it does not expire.
    pub(crate) ttl: Duration,
    /// The expiry as an RFC 3339 timestamp, an alternative to `ttl`. Empty if not set.
    pub(crate) expires: String,
}

pub(crate) struct PolicyInput {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) rules: String,
    pub(crate) datacenters: Vec<String>,
}

pub(crate) struct RoleInput {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) policies: Vec<AclLinkInput>,
    pub(crate) identities: AclIdentities,
}

/// A token in the legacy format (before Consul 1.4).
pub(crate) struct LegacyTokenInput {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) rules: String,
}

pub(crate) async fn read_token_input(body: Body) -> Result<TokenInput, ApiError> {
    let value = read_acl_body(body, "Token").await?;
    prefix_decode_errors("Token", || {
        let object = JsonObject::from_value(&value, "structs.ACLToken")?
            .reject_unknown_fields(TOKEN_KEYS)?;
        if !object.get_str("Rules")?.is_empty() {
            return Err(ApiError::refused("Rules cannot be specified for this token"));
        }
        Ok(TokenInput {
            accessor: object.get_str("AccessorID")?.to_owned(),
            secret: object.get_str("SecretID")?.to_owned(),
            name: object.get_str("Name")?.to_owned(),
            description: object.get_str("Description")?.to_owned(),
            policies: parse_policy_or_role_links(&object, "Policies")?,
            roles: parse_policy_or_role_links(&object, "Roles")?,
            identities: parse_identities(&object)?,
            is_local: object.get_bool("Local")?,
            method: object.get_str("AuthMethod")?.to_owned(),
            ttl: object.get_duration("ExpirationTTL")?,
            expires: object.get_str("ExpirationTime")?.to_owned(),
        })
    })
}

/// Reads the secret that the client chose for the bootstrap token. Returns an empty string if there
/// is none.
pub(crate) async fn read_bootstrap_secret(body: Body) -> Result<String, ApiError> {
    let value = read_body_or_null(body).await?;
    let object = JsonObject::from_value(&value, "structs.ACLInitialTokenBootstrapRequest")?;
    Ok(object.get_str("BootstrapSecret")?.to_owned())
}

pub(crate) async fn read_policy_input(body: Body) -> Result<PolicyInput, ApiError> {
    let value = read_acl_body(body, "Policy").await?;
    prefix_decode_errors("Policy", || {
        let object = JsonObject::from_value(&value, "structs.ACLPolicy")?
            .reject_unknown_fields(POLICY_KEYS)?;
        Ok(PolicyInput {
            id: object.get_str("ID")?.to_owned(),
            name: object.get_str("Name")?.to_owned(),
            description: object.get_str("Description")?.to_owned(),
            rules: object.get_str("Rules")?.to_owned(),
            datacenters: object.get_string_list("Datacenters")?,
        })
    })
}

pub(crate) async fn read_role_input(body: Body) -> Result<RoleInput, ApiError> {
    let value = read_acl_body(body, "Role").await?;
    prefix_decode_errors("Role", || {
        let object =
            JsonObject::from_value(&value, "structs.ACLRole")?.reject_unknown_fields(ROLE_KEYS)?;
        Ok(RoleInput {
            id: object.get_str("ID")?.to_owned(),
            name: object.get_str("Name")?.to_owned(),
            description: object.get_str("Description")?.to_owned(),
            policies: parse_policy_or_role_links(&object, "Policies")?,
            identities: parse_identities(&object)?,
        })
    })
}

/// Reads the `Name` variable for a templated policy preview. Returns an empty string if it is not
/// set.
pub(crate) async fn read_template_name_variable(body: Body) -> Result<String, ApiError> {
    let value = read_body_or_null(body).await?;
    let object = JsonObject::from_value(&value, "structs.ACLTemplatedPolicyVariables")?;
    Ok(object.get_str("Name")?.to_owned())
}

/// Parses the body of a legacy token request (before Consul 1.4). The body may be empty.
pub(crate) async fn read_legacy_token(body: Body) -> Result<LegacyTokenInput, ApiError> {
    let value = read_body_or_null(body).await?;
    let object = JsonObject::from_value(&value, "structs.ACLRequest")?;
    Ok(LegacyTokenInput {
        id: object.get_str("ID")?.to_owned(),
        name: object.get_str("Name")?.to_owned(),
        kind: object.get_str("Type")?.to_owned(),
        rules: object.get_str("Rules")?.to_owned(),
    })
}

/// Parses a JSON body, treating an empty body as `null`.
pub(super) async fn read_body_or_null(body: Body) -> Result<Value, ApiError> {
    let bytes = read_json_body_bytes(body).await?;
    if bytes.is_empty() { Ok(Value::Null) } else { parse_json(&bytes) }
}

pub(super) async fn read_acl_body(body: Body, kind: &str) -> Result<Value, ApiError> {
    let bytes = read_json_body_bytes(body).await?;
    prefix_decode_errors(kind, || parse_json(&bytes))
}

/// Runs the parser `read`. If it fails to decode the JSON, prefixes the error message with `kind`,
/// the type of ACL object.
pub(super) fn prefix_decode_errors<T>(
    kind: &str,
    read: impl FnOnce() -> Result<T, ApiError>,
) -> Result<T, ApiError> {
    read().map_err(|error| match error {
        ApiError::Decode(message) => {
            ApiError::Invalid(format!("Bad request: {kind} decoding failed: {message}"))
        }
        other => other,
    })
}

fn parse_policy_or_role_links(
    object: &JsonObject<'_>,
    key: &str,
) -> Result<Vec<AclLinkInput>, ApiError> {
    let link = |object: JsonObject<'_>| {
        let id = object.get_str("ID")?.to_owned();
        let name = object.get_str("Name")?.to_owned();
        Ok(AclLinkInput { id, name })
    };
    object.get_objects(key, "structs.ACLTokenLink")?.into_iter().map(link).collect()
}

fn parse_identities(object: &JsonObject<'_>) -> Result<AclIdentities, ApiError> {
    let service = |object: JsonObject<'_>| {
        let service = object.get_str("ServiceName")?.to_owned();
        Ok(ServiceIdentity { service, datacenters: object.get_string_list("Datacenters")? })
    };
    let node = |object: JsonObject<'_>| {
        let node = object.get_str("NodeName")?.to_owned();
        Ok(NodeIdentity { node, datacenter: object.get_str("Datacenter")?.to_owned() })
    };
    let templated = |object: JsonObject<'_>| {
        let [id, name] = [object.get_str("TemplateID")?, object.get_str("TemplateName")?];
        let name_or_id = if name.is_empty() { id } else { name };
        let unknown =
            || ApiError::Refused(format!("No such ACL templated policy with Name {name_or_id:?}"));
        let variables =
            object.get_object("TemplateVariables", "structs.ACLTemplatedPolicyVariables")?;
        Ok(TemplatedPolicy {
            template: PolicyTemplate::from_name_or_id(name_or_id)
                .ok_or_else(unknown)?
                .name()
                .to_owned(),
            name: variables.map_or(Ok(""), |variables| variables.get_str("Name"))?.to_owned(),
            datacenters: object.get_string_list("Datacenters")?,
        })
    };
    let services = object.get_objects("ServiceIdentities", "structs.ACLServiceIdentity")?;
    let nodes = object.get_objects("NodeIdentities", "structs.ACLNodeIdentity")?;
    let policies = object.get_objects("TemplatedPolicies", "structs.ACLTemplatedPolicy")?;
    Ok(AclIdentities {
        services: services.into_iter().map(service).collect::<Result<_, ApiError>>()?,
        nodes: nodes.into_iter().map(node).collect::<Result<_, ApiError>>()?,
        templated: policies.into_iter().map(templated).collect::<Result<_, ApiError>>()?,
    })
}

/// The JSON fields accepted in a token body. Read-only fields are included because clients often
/// read a token, edit it and send all of it back.
const TOKEN_KEYS: &[&str] = &[
    "ID",
    "AccessorID",
    "SecretID",
    "Name",
    "Description",
    "Policies",
    "Roles",
    "ServiceIdentities",
    "NodeIdentities",
    "TemplatedPolicies",
    "Rules",
    "Local",
    "AuthMethod",
    "ExpirationTime",
    "ExpirationTTL",
    "CreateTime",
    "Hash",
    "CreateIndex",
    "ModifyIndex",
    "Legacy",
    "Namespace",
    "Partition",
];

const POLICY_KEYS: &[&str] = &[
    "ID",
    "Name",
    "Description",
    "Rules",
    "Syntax",
    "Datacenters",
    "Hash",
    "CreateIndex",
    "ModifyIndex",
    "Namespace",
    "Partition",
];

const ROLE_KEYS: &[&str] = &[
    "ID",
    "Name",
    "Description",
    "Policies",
    "ServiceIdentities",
    "NodeIdentities",
    "TemplatedPolicies",
    "Hash",
    "CreateIndex",
    "ModifyIndex",
    "Namespace",
    "Partition",
];
