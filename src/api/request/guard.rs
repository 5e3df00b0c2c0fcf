//! Call × what is asked for → whether it may be done, and whether it is shown.
//!
//! Writes and reads of one thing are refused (`permit`, 403); lists are shown without what the caller may not
//! see (`shows…`), and a header reports that to callers with a token. What is left out looks as if it were not there.

use std::sync::atomic::Ordering;

use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::acl::stored::ANONYMOUS_SECRET;
use lictor_state::catalog::Instance;

use crate::error::ApiError;
use crate::request::call::ApiCall;

/// Whether the caller may do something.
pub(crate) trait PermissionExt {
    /// Refuses it, and says what is missing: `call.acl.key_write(&key).or_lack("key:write", &key)?`. The name has to be one
    /// that the caller stated, or may know anyway; empty where there is none.
    ///
    /// # Errors
    /// [`ApiError::MissingPermission`].
    fn or_deny(self, permission: &'static str, name: impl AsRef<[u8]>) -> Result<(), ApiError>;
}

impl PermissionExt for bool {
    fn or_deny(self, permission: &'static str, name: impl AsRef<[u8]>) -> Result<(), ApiError> {
        if self {
            return Ok(());
        }
        let name = String::from_utf8_lossy(name.as_ref());
        let on = if name.is_empty() { String::new() } else { format!(" on {name:?}") };
        Err(ApiError::MissingPermission { permission, on })
    }
}

/// Refuses what the caller may not do, without a word about what it is.
///
/// # Errors
/// [`ApiError::Denied`].
pub(crate) fn deny_unless(is_allowed: bool) -> Result<(), ApiError> {
    if is_allowed { Ok(()) } else { Err(ApiError::Denied) }
}

impl ApiCall {
    /// Whether something stays in an answer; if not, the answer will say that something was left out.
    pub(crate) fn record_visibility(&self, is_allowed: bool) -> bool {
        if !is_allowed {
            self.is_filtered.store(true, Ordering::Relaxed);
        }
        is_allowed
    }

    /// Whether the response reports that results were filtered. A caller without a token of its own must not learn that
    /// something hidden exists.
    pub(crate) fn is_filtered(&self) -> bool {
        self.is_filtered.load(Ordering::Relaxed)
            && self.client_secret().is_some_and(|secret| secret != ANONYMOUS_SECRET)
    }

    /// Whether a node stays.
    pub(crate) fn can_see_node(&self, name: &NodeName) -> bool {
        self.record_visibility(self.acl.can_read_node(name))
    }

    /// Whether a service stays.
    pub(crate) fn can_see_service(&self, name: &ServiceName) -> bool {
        self.record_visibility(self.acl.can_read_service(name))
    }

    /// Whether a key stays.
    pub(crate) fn can_see_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.record_visibility(self.acl.can_read_key(key))
    }

    /// Whether an instance stays: its node and its service may be seen.
    pub(crate) fn can_see_instance(&self, instance: &Instance) -> bool {
        self.record_visibility(
            self.acl.can_read_instance(&instance.node.name, &instance.service.name),
        )
    }

    /// Whether a prepared query stays. One without a name that rules could speak of is seen by those who may
    /// change all.
    pub(crate) fn can_see_query(&self, query: &PreparedQuery) -> bool {
        let is_allowed = match query.acl_name() {
            Some(name) => self.acl.can_write_acl() || self.acl.can_read_query(name),
            None => self.acl.can_write_acl(),
        };
        self.record_visibility(is_allowed)
    }

    /// Refuses a change of a prepared query that the caller may not make.
    ///
    /// # Errors
    /// [`ApiError::Denied`].
    pub(crate) fn authorize_query_write(&self, query: &PreparedQuery) -> Result<(), ApiError> {
        // As in Consul, who knows the id of a query without a name may change it.
        deny_unless(query.acl_name().is_none_or(|name| self.acl.can_write_query(name)))
    }

    /// Whether a check stays: its node, and its service if it is about one, may be seen.
    pub(crate) fn can_see_check(&self, check: &Check) -> bool {
        let has_service =
            check.service.as_ref().is_none_or(|service| self.acl.can_read_service(&service.name));
        self.record_visibility(has_service && self.acl.can_read_node(&check.node))
    }
}
