//! Provides the ACL checks that handlers use to deny requests and filter results.
//!
//! The leader authorizes commands, and the agent task its local changes. Handlers check reads and the
//! remaining actions.
//!
//! Actions and single-item reads fail with 403 (`or_deny`, `deny_unless`). Lists omit items that the
//! caller may not see (`can_see_*`), as if they did not exist. A response header reports the
//! omission to callers that have a token.

use std::sync::atomic::Ordering;

use lictor_base::model::check::Check;
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::prepared_query::PreparedQuery;
use lictor_state::acl::Denial;
use lictor_state::acl::stored::ANONYMOUS_SECRET;
use lictor_state::catalog::Instance;

use crate::error::ApiError;
use crate::request::call::ApiCall;
use crate::request::inputs::ReadInputs;

/// Converts the boolean result of an ACL check into a `Result`.
pub(crate) trait PermissionExt {
    /// Returns a 403 error if the ACL check was false, e.g.
    /// `call.acl.can_read_key(&key).or_deny("key:read",
    /// &key)?`. The message contains `permission` and the resource's `name`, so pass only a name
    /// that the caller already knows, or `""` for a resource without one.
    ///
    /// # Errors
    /// Returns [`ApiError::Denied`] if `self` is false.
    fn or_deny(self, permission: &'static str, name: impl AsRef<[u8]>) -> Result<(), ApiError>;
}

impl PermissionExt for bool {
    fn or_deny(self, permission: &'static str, name: impl AsRef<[u8]>) -> Result<(), ApiError> {
        Ok(Denial::require(self, permission, name)?)
    }
}

/// Denies a request without revealing the permission or the resource.
///
/// # Errors
/// Returns [`ApiError::Denied`] if `is_allowed` is false.
pub(crate) fn deny_unless(is_allowed: bool) -> Result<(), ApiError> {
    Ok(Denial::unless(is_allowed)?)
}

impl ApiCall {
    /// Returns whether to send `X-Consul-Results-Filtered-By-ACLs`: ACLs hid an item, and the
    /// client sent a token. Anonymous clients must not learn that hidden items exist.
    pub(crate) fn is_filtered(&self) -> bool {
        self.is_filtered.load(Ordering::Relaxed)
            && self.token_sent_by_client().is_some_and(|secret| secret != ANONYMOUS_SECRET)
    }
}

impl ReadInputs {
    /// Passes through the result of an ACL check on a list item. If it is false, records that ACLs
    /// hid an item, which a response header then reports.
    pub(crate) fn record_if_hidden_by_acl(&self, is_allowed: bool) -> bool {
        if !is_allowed {
            self.is_filtered.store(true, Ordering::Relaxed);
        }
        is_allowed
    }

    pub(crate) fn can_see_node(&self, name: &NodeName) -> bool {
        self.record_if_hidden_by_acl(self.acl.can_read_node(name))
    }

    pub(crate) fn can_see_service(&self, name: &ServiceName) -> bool {
        self.record_if_hidden_by_acl(self.acl.can_read_service(name))
    }

    pub(crate) fn can_see_key(&self, key: impl AsRef<[u8]>) -> bool {
        self.record_if_hidden_by_acl(self.acl.can_read_key(key))
    }

    /// Returns whether the caller may read both the instance's node and its service.
    pub(crate) fn can_see_instance(&self, instance: &Instance) -> bool {
        self.record_if_hidden_by_acl(
            self.acl.can_read_instance(&instance.node.name, &instance.service.name),
        )
    }

    /// Returns whether the caller may see a prepared query. No `query` rule can match an unnamed
    /// query, so seeing one requires `acl:write`.
    pub(crate) fn can_see_query(&self, query: &PreparedQuery) -> bool {
        let is_allowed = match query.name_for_acl_rules() {
            Some(name) => self.acl.can_write_acl() || self.acl.can_read_query(name),
            None => self.acl.can_write_acl(),
        };
        self.record_if_hidden_by_acl(is_allowed)
    }

    /// Returns whether the caller may read the check's node and its service, if it has one.
    pub(crate) fn can_see_check(&self, check: &Check) -> bool {
        let has_service =
            check.service.as_ref().is_none_or(|service| self.acl.can_read_service(&service.name));
        self.record_if_hidden_by_acl(has_service && self.acl.can_read_node(&check.node))
    }
}
