//! Maps tokens, policies, roles, auth methods and binding rules to Consul's snapshot records.

use std::time::Duration;

use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use rmpv::Value;
use serde_json::Value as Json;

use crate::acl::AclRule;
use crate::acl::auth_method::{AuthMethod, BindingKind, BindingRule};
use crate::acl::stored::{
    AclIdentities, AclPolicy, AclRole, AclToken, LegacyRules, NodeIdentity, ServiceIdentity,
    TemplatedPolicy,
};
use crate::catalog::archive::records::packed::{ConsulCodec, field, is_go_zero, map, map_entry};

record!(AclToken {
    accessor: "AccessorID",
    secret: "SecretID",
    name: "Name",
    description: "Description",
    policies: "Policies" as LinkedIds,
    roles: "Roles" as LinkedIds,
    identities: "",
    is_local: "Local",
    created: "CreateTime",
    expires: "ExpirationTime" as TokenExpiry,
    method: "AuthMethod",
    legacy: "" as LegacyTokenFields,
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(LegacyRules {
    is_management: "Type" as LegacyTokenType,
    text: "Rules",
    rules: "" as UnparsedRules,
});

record!(AclPolicy {
    id: "ID",
    name: "Name",
    description: "Description",
    text: "Rules",
    rules: "" as UnparsedRules,
    datacenters: "Datacenters",
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(AclRole {
    id: "ID",
    name: "Name",
    description: "Description",
    policies: "Policies" as LinkedIds,
    identities: "",
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(AclIdentities {
    services: "ServiceIdentities",
    nodes: "NodeIdentities",
    templated: "TemplatedPolicies",
});

record!(ServiceIdentity { service: "ServiceName", datacenters: "Datacenters" });

record!(NodeIdentity { node: "NodeName", datacenter: "Datacenter" });

record!(TemplatedPolicy {
    template: "TemplateName",
    name: "TemplateVariables" as TemplateVariables,
    datacenters: "Datacenters",
});

record!(AuthMethod {
    name: "Name",
    kind: "Type",
    display_name: "DisplayName",
    description: "Description",
    token_life: "MaxTokenTTL" as Milliseconds,
    locality: "TokenLocality",
    token_name_format: "TokenNameFormat",
    config: "Config" as JsonText,
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

record!(BindingRule {
    id: "ID",
    description: "Description",
    method: "AuthMethod",
    selector: "Selector",
    kind: "BindType",
    name: "BindName",
    template_argument: "BindVars" as BindVariables,
    create_revision: "CreateIndex",
    modify_revision: "ModifyIndex",
});

/// Links to policies or roles. Only IDs are written; Consul resolves the names itself.
struct LinkedIds(Vec<UuidText>);

/// A token's expiration time, or `None` if it never expires. Consul encodes the latter as nil or as
/// Go's zero time.
struct TokenExpiry(Option<Now>);

/// The `Type` and `Rules` fields, which only legacy tokens (before Consul 1.4) have.
struct LegacyTokenFields(Option<LegacyRules>);

/// A legacy token's `Type` field: `true` for `management`, `false` for `client`.
struct LegacyTokenType(bool);

/// Leaves parsed ACL rules out of the snapshot: encodes as nil and decodes as an empty list. The
/// loader then parses them from the stored rule text.
struct UnparsedRules(Vec<AclRule>);

struct TemplateVariables(String);

/// A binding rule's `BindVars`, which are nil unless the rule has a template argument.
struct BindVariables(String);

struct Milliseconds(u64);

struct JsonText(String);

packed! {
    LinkedIds: |it| Value::Array(it.0.iter().map(|id| map([("ID", id.pack())])).collect()), |value| {
        let links = value.as_array().into_iter().flatten();
        links.map(|link| field(link, "ID")).collect::<Result<_, _>>().map(Self)
    };
    TokenExpiry: |it| it.0.pack(), |value| Ok(Self(Some(Now::unpack(value)?).filter(|time| time.0 != 0)));
    LegacyTokenFields: |it| it.0.pack(), |token| {
        let is_legacy = !is_go_zero(map_entry(token, "Type")) || !is_go_zero(map_entry(token, "Rules"));
        is_legacy.then(|| LegacyRules::unpack(token)).transpose().map(Self)
    };
    LegacyTokenType: |it| if it.0 { "management" } else { "client" }, |value| Ok(Self(value.as_str() == Some("management")));
    UnparsedRules: |_it| Value::Nil, |_value| Ok(Self(Vec::new()));
    TemplateVariables: |it| map([("Name", it.0.pack())]), |value| field(value, "Name").map(Self);
    BindVariables: |it| if it.0.is_empty() { Value::Nil } else { map([("Name", it.0.pack())]) },
        |value| field(value, "Name").map(Self);
    Milliseconds: |it| Duration::from_millis(it.0).pack(), |value| Ok(Self(u64::unpack(value)? / 1_000_000));
    JsonText: |it| serde_json::from_str(&it.0).ok().filter(Json::is_object).pack(),
        |value| Ok(Self(Json::unpack(value)?.to_string()));
    TokenSecret: |it| it.as_str(), |value| Ok(Self::new(&Option::<String>::unpack(value)?.ok_or("it is empty")?));
    BindingKind: |it| it.as_str(), |value| Ok(Self::parse(&String::unpack(value)?).unwrap_or(Self::Unknown));
}
