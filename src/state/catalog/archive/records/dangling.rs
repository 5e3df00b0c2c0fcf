//! Removes dangling references from a catalog loaded from a snapshot.

use std::sync::Arc;

use lictor_base::model::kv::KvPair;
use lictor_base::model::session::{Session, SessionId};

use crate::acl::stored::{AclRole, AclToken};
use crate::catalog::archive::records::ArchiveProvenance;
use crate::catalog::state::Catalog;

/// Removes the sessions whose node or checks could not be loaded from the snapshot, or whose checks
/// are critical. Also releases their locks and deletes their prepared queries.
pub(super) fn drop_dangling_sessions(catalog: &mut Catalog, provenance: &mut ArchiveProvenance) {
    let nodes = catalog.nodes.clone();
    let is_alive = |session: &Session| {
        nodes.get(&session.node).is_some_and(|entry| {
            let mut checks = session.check_ids().map(|id| entry.checks.get(id));
            checks.all(|check| check.is_some_and(|check| check.allows_session()))
        })
    };
    for session in catalog.sessions.clone().values().filter(|session| !is_alive(session)) {
        catalog.remove_session(session.id);
        let reason = "their node or one of their checks is critical or was left out";
        provenance.count_skipped_record("sessions", reason, Some(format!("`{}`", session.name)));
    }
    let before = catalog.clone();
    let is_gone = |id: &SessionId| !before.sessions.contains_key(id);
    let keys = before.session_keys.iter().filter(|(id, _)| is_gone(id)).flat_map(|(_, keys)| keys);
    for pair in keys.filter_map(|key| before.kv.get(key)) {
        catalog.put_kv_pair(&Arc::new(KvPair { session: None, ..KvPair::clone(pair) }));
    }
    for (_, query) in before.prepared_sessions.iter().filter(|(id, _)| is_gone(id)) {
        catalog.remove_prepared_query(query);
        let name = before.prepared_query(query).map(|it| format!("`{}` ({query})", it.name));
        provenance.count_skipped_record("prepared queries", "their session is left out", name);
    }
}

/// Removes links to deleted policies, roles and auth methods. Consul stores dangling policy and
/// role links and filters them on read. Also reports the auth methods that cannot log anyone in.
pub(super) fn drop_dangling_acl_links(catalog: &mut Catalog, provenance: &mut ArchiveProvenance) {
    let before = catalog.clone();
    for role in before.acl.roles.values() {
        let mut role = AclRole::clone(role);
        role.policies.retain(|id| before.acl_policy(id).is_some());
        catalog.put_acl_role(&Arc::new(role));
    }
    for token in before.acl.tokens.values() {
        let mut token = AclToken::clone(token);
        token.policies.retain(|id| before.acl_policy(id).is_some());
        token.roles.retain(|id| before.acl_role(id).is_some());
        // The auth method that issued a global token may exist only in the primary datacenter. Keep
        // such a token, and remove only its link to the method.
        if token.method.take_if(|name| before.auth_method(name).is_none()).is_some() {
            let reason =
                "the method is not in the snapshot; the tokens are kept, but cannot log out";
            provenance.count_skipped_record("auth methods of tokens", reason, None);
        }
        catalog.put_acl_token(&Arc::new(token));
    }
    // An auth method of an unsupported type stays, because its tokens and rules link to it.
    for method in before.auth_methods().filter(|it| !["jwt", "kubernetes"].contains(&&*it.kind)) {
        let reason = "lictor supports only `jwt` and `kubernetes`; existing tokens stay valid";
        let name = format!("`{}` ({})", method.name, method.kind);
        provenance.count_skipped_record("logins of auth methods", reason, Some(name));
    }
}
