//! Policies, roles and identities that a client names → those that are there.

use lictor_base::model::uuid_text::{UuidError, UuidText};
use lictor_state::acl::PolicyTemplate;
use lictor_state::acl::stored::AclIdentities;
use lictor_state::catalog::View;
use uuid::Uuid;

use crate::fault::Fault;
use crate::json::acl::stated::Link;

pub(super) fn new_id() -> Result<UuidText, Fault> {
    UuidText::new(&Uuid::new_v4().to_string()).map_err(|fault| Fault::Bug(fault.to_string()))
}

/// The id in a path, or what is wrong with it.
pub(super) fn parse_id(kind: &str, text: &str) -> Result<UuidText, Fault> {
    let refused = |fault: UuidError| {
        Fault::Refused(format!("failed acl {kind} lookup: index error: {fault}"))
    };
    UuidText::new(text).map_err(refused)
}

/// Refuses an id in a body that is not the one in the path. `kind` is `Policy`, `Role` or `Token Accessor`.
pub(super) fn check_same_id(kind: &str, stated: &str, id: &UuidText) -> Result<(), Fault> {
    if stated.is_empty() || id.eq_str(stated) {
        return Ok(());
    }
    Err(Fault::Invalid(format!("Bad request: {kind} ID in URL and payload do not match")))
}

/// Refuses an id for something new: it gets one.
pub(super) fn check_no_id(kind: &str, stated: &str) -> Result<(), Fault> {
    if stated.is_empty() {
        return Ok(());
    }
    Err(Fault::Invalid(format!("Bad request: Cannot specify the ID when creating a new {kind}")))
}

/// The ids of named policies, each once.
pub(super) fn policies(view: &View, links: &[Link]) -> Result<Vec<UuidText>, Fault> {
    let by_id = |id: &UuidText| view.acl_policy(id).is_some();
    resolve("policy", links, by_id, |name| view.acl_policy_by_name(name).map(|p| p.id.clone()))
}

/// The ids of named roles, each once.
pub(super) fn roles(view: &View, links: &[Link]) -> Result<Vec<UuidText>, Fault> {
    let by_id = |id: &UuidText| view.acl_role(id).is_some();
    resolve("role", links, by_id, |name| view.acl_role_by_name(name).map(|role| role.id.clone()))
}

fn resolve(
    kind: &str,
    links: &[Link],
    is_there: impl Fn(&UuidText) -> bool,
    find: impl Fn(&str) -> Option<UuidText>,
) -> Result<Vec<UuidText>, Fault> {
    let mut ids = Vec::new();
    for Link { id, name } in links {
        let found = if id.is_empty() {
            let unknown = || Fault::Refused(format!("No such ACL {kind} with name {name:?}"));
            find(name).ok_or_else(unknown)?
        } else {
            let unknown = || Fault::Refused(format!("No such ACL {kind} with ID {id:?}"));
            UuidText::new(id).ok().filter(|id| is_there(id)).ok_or_else(unknown)?
        };
        if !ids.contains(&found) {
            ids.push(found);
        }
    }
    Ok(ids)
}

/// Refuses identities that no service or node can have. `owner` is `token` or `role`.
pub(super) fn check_identities(identities: &AclIdentities, owner: &str) -> Result<(), Fault> {
    for identity in &identities.services {
        let name = &identity.service;
        if name.is_empty() {
            return refuse(format!(
                "Service identity is missing the service name field on this {owner}"
            ));
        }
        if !is_identity(name) {
            return refuse(format!("Service identity {name:?} has an invalid name. {LETTERS}"));
        }
    }
    for identity in &identities.nodes {
        if identity.node.is_empty() {
            return refuse(format!("Node identity is missing the node name field on this {owner}"));
        }
        if identity.datacenter.is_empty() {
            return refuse(format!(
                "Node identity is missing the datacenter field on this {owner}"
            ));
        }
        if !is_identity(&identity.node) {
            return refuse(format!("Node identity has an invalid name. {LETTERS}"));
        }
    }
    for policy in &identities.templated {
        let template = &policy.template;
        let needs_name =
            PolicyTemplate::from_name_or_id(template).is_some_and(PolicyTemplate::needs_name);
        if needs_name && policy.name.is_empty() {
            return refuse(format!(
                "Templated policy {template:?} on this {owner} needs a `Name` in `TemplateVariables`"
            ));
        }
    }
    Ok(())
}

/// Refuses a name that no policy, role or auth method can have. `kind` is `Policy`, `Role` or `Auth Method`.
pub(super) fn check_name(kind: &str, name: &str) -> Result<(), Fault> {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if name.is_empty() {
        return refuse(format!("Invalid {kind}: no Name is set"));
    }
    if NAME_BYTES_MAX < name.len() || !name.bytes().all(is_letter) {
        return refuse(format!("Invalid {kind}: invalid Name. {LETTERS}"));
    }
    Ok(())
}

/// Whether a service or node can have this name, as Consul wants it here: lower case, and no sign at either end.
pub(super) fn is_identity(name: &str) -> bool {
    let is_plain = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit();
    let is_inner = |byte: u8| is_plain(byte) || matches!(byte, b'-' | b'_');
    let bytes = name.as_bytes();
    bytes.len() <= 256
        && bytes.iter().all(|byte| is_inner(*byte))
        && [bytes.first(), bytes.last()].iter().all(|end| end.is_some_and(|byte| is_plain(*byte)))
}

fn refuse(text: String) -> Result<(), Fault> {
    Err(Fault::Refused(text))
}

const LETTERS: &str = "Only alphanumeric characters, '-' and '_' are allowed";

/// The longest name of a policy or role; Consul's.
const NAME_BYTES_MAX: usize = 128;
