//! Bodies → what clients state of tokens, policies and roles, with Consul's words for what is wrong.

use std::time::Duration;

use axum::body::Body;
use lictor_state::acl::PolicyTemplate;
use lictor_state::acl::stored::{AclIdentities, NodeIdentity, ServiceIdentity, TemplatedPolicy};
use serde_json::Value;

use crate::fault::Fault;
use crate::json::object::{Object, parse};
use crate::request::body::read_json;

/// A policy or role, by its id or its name.
pub(crate) struct Link {
    pub(crate) id: String,
    pub(crate) name: String,
}

pub(crate) struct StatedToken {
    pub(crate) accessor: String,
    pub(crate) secret: String,
    pub(crate) description: String,
    pub(crate) policies: Vec<Link>,
    pub(crate) roles: Vec<Link>,
    pub(crate) identities: AclIdentities,
    pub(crate) is_local: bool,
    /// The auth method by which its owner logged in, as clients send it back.
    pub(crate) method: String,
    /// How long it is to live; for ever, if zero.
    pub(crate) ttl: Duration,
    /// The same as a moment (RFC 3339); empty where it is not stated.
    pub(crate) expires: String,
}

pub(crate) struct StatedPolicy {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) rules: String,
    pub(crate) datacenters: Vec<String>,
}

pub(crate) struct StatedRole {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) description: String,
    pub(crate) policies: Vec<Link>,
    pub(crate) identities: AclIdentities,
}

/// A token of before Consul 1.4.
pub(crate) struct StatedLegacyToken {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) kind: String,
    pub(crate) rules: String,
}

/// Reads the body of a token.
pub(crate) async fn read_token(body: Body) -> Result<StatedToken, Fault> {
    let value = read(body, "Token").await?;
    decode("Token", || {
        let object = Object::root(&value, "structs.ACLToken")?.only(TOKEN_KEYS)?;
        if !object.text("Rules")?.is_empty() {
            return Err(Fault::Refused("Rules cannot be specified for this token".to_owned()));
        }
        Ok(StatedToken {
            accessor: object.text("AccessorID")?.to_owned(),
            secret: object.text("SecretID")?.to_owned(),
            description: object.text("Description")?.to_owned(),
            policies: links(&object, "Policies")?,
            roles: links(&object, "Roles")?,
            identities: identities(&object)?,
            is_local: object.truth("Local")?,
            method: object.text("AuthMethod")?.to_owned(),
            ttl: object.duration("ExpirationTTL")?,
            expires: object.text("ExpirationTime")?.to_owned(),
        })
    })
}

/// Reads the secret that a client chooses for the first token; empty where it states none.
pub(crate) async fn read_bootstrap(body: Body) -> Result<String, Fault> {
    let value = read_or_null(body).await?;
    let object = Object::root(&value, "structs.ACLInitialTokenBootstrapRequest")?;
    Ok(object.text("BootstrapSecret")?.to_owned())
}

/// Reads the body of a policy.
pub(crate) async fn read_policy(body: Body) -> Result<StatedPolicy, Fault> {
    let value = read(body, "Policy").await?;
    decode("Policy", || {
        let object = Object::root(&value, "structs.ACLPolicy")?.only(POLICY_KEYS)?;
        Ok(StatedPolicy {
            id: object.text("ID")?.to_owned(),
            name: object.text("Name")?.to_owned(),
            description: object.text("Description")?.to_owned(),
            rules: object.text("Rules")?.to_owned(),
            datacenters: texts(&object, "Datacenters")?,
        })
    })
}

/// Reads the body of a role.
pub(crate) async fn read_role(body: Body) -> Result<StatedRole, Fault> {
    let value = read(body, "Role").await?;
    decode("Role", || {
        let object = Object::root(&value, "structs.ACLRole")?.only(ROLE_KEYS)?;
        Ok(StatedRole {
            id: object.text("ID")?.to_owned(),
            name: object.text("Name")?.to_owned(),
            description: object.text("Description")?.to_owned(),
            policies: links(&object, "Policies")?,
            identities: identities(&object)?,
        })
    })
}

/// Reads the name for which a templated policy is to be shown; empty where none is stated.
pub(crate) async fn read_variables(body: Body) -> Result<String, Fault> {
    let value = read_or_null(body).await?;
    let object = Object::root(&value, "structs.ACLTemplatedPolicyVariables")?;
    Ok(object.text("Name")?.to_owned())
}

/// Reads the body of a token of before Consul 1.4, which may be empty.
pub(crate) async fn read_legacy(body: Body) -> Result<StatedLegacyToken, Fault> {
    let value = read_or_null(body).await?;
    let object = Object::root(&value, "structs.ACLRequest")?;
    Ok(StatedLegacyToken {
        id: object.text("ID")?.to_owned(),
        name: object.text("Name")?.to_owned(),
        kind: object.text("Type")?.to_owned(),
        rules: object.text("Rules")?.to_owned(),
    })
}

/// Reads a body that may be empty.
pub(super) async fn read_or_null(body: Body) -> Result<Value, Fault> {
    let bytes = read_json(body).await?;
    if bytes.is_empty() { Ok(Value::Null) } else { parse(&bytes) }
}

pub(super) async fn read(body: Body, kind: &str) -> Result<Value, Fault> {
    let bytes = read_json(body).await?;
    decode(kind, || parse(&bytes))
}

/// Says whose body it is that cannot be decoded.
pub(super) fn decode<T>(kind: &str, read: impl FnOnce() -> Result<T, Fault>) -> Result<T, Fault> {
    read().map_err(|fault| match fault {
        Fault::Decode(text) => {
            Fault::Invalid(format!("Bad request: {kind} decoding failed: {text}"))
        }
        other => other,
    })
}

fn links(object: &Object<'_>, key: &str) -> Result<Vec<Link>, Fault> {
    let link = |object: Object<'_>| {
        let (id, name) = (object.text("ID")?.to_owned(), object.text("Name")?.to_owned());
        Ok(Link { id, name })
    };
    object.objects(key, "structs.ACLTokenLink")?.into_iter().map(link).collect()
}

fn identities(object: &Object<'_>) -> Result<AclIdentities, Fault> {
    let service = |object: Object<'_>| {
        let service = object.text("ServiceName")?.to_owned();
        Ok(ServiceIdentity { service, datacenters: texts(&object, "Datacenters")? })
    };
    let node = |object: Object<'_>| {
        let node = object.text("NodeName")?.to_owned();
        Ok(NodeIdentity { node, datacenter: object.text("Datacenter")?.to_owned() })
    };
    let templated = |object: Object<'_>| {
        let [id, name] = [object.text("TemplateID")?, object.text("TemplateName")?];
        let word = if name.is_empty() { id } else { name };
        let unknown = || Fault::Refused(format!("No such ACL templated policy with Name {word:?}"));
        let variables =
            object.object("TemplateVariables", "structs.ACLTemplatedPolicyVariables")?;
        Ok(TemplatedPolicy {
            template: PolicyTemplate::from_name_or_id(word).ok_or_else(unknown)?.name().to_owned(),
            name: variables.map_or(Ok(""), |variables| variables.text("Name"))?.to_owned(),
            datacenters: texts(&object, "Datacenters")?,
        })
    };
    let services = object.objects("ServiceIdentities", "structs.ACLServiceIdentity")?;
    let nodes = object.objects("NodeIdentities", "structs.ACLNodeIdentity")?;
    let policies = object.objects("TemplatedPolicies", "structs.ACLTemplatedPolicy")?;
    Ok(AclIdentities {
        services: services.into_iter().map(service).collect::<Result<_, Fault>>()?,
        nodes: nodes.into_iter().map(node).collect::<Result<_, Fault>>()?,
        templated: policies.into_iter().map(templated).collect::<Result<_, Fault>>()?,
    })
}

fn texts(object: &Object<'_>, key: &str) -> Result<Vec<String>, Fault> {
    Ok(object.texts(key)?.into_iter().map(str::to_owned).collect())
}

/// What a token may have. Clients send back what they read.
const TOKEN_KEYS: &[&str] = &[
    "ID",
    "AccessorID",
    "SecretID",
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
