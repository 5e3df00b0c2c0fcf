//! Plans the deletion of expired ACL tokens.

use lictor_base::model::time::Now;
use lictor_state::catalog::command::AclDelete;
use lictor_state::catalog::{Command, View};

/// Returns commands that delete all expired tokens.
#[must_use]
pub fn plan_expired_token_deletion(view: &View, now: Now) -> Vec<Command> {
    let expired = view.expired_acl_tokens(now).cloned();
    expired.map(|id| Command::AclTokenDelete(AclDelete { id })).collect()
}
