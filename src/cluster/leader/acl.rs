//! Implements the leader's ACL tasks: creating the initial management token and deleting expired
//! tokens.

use lictor_base::model::number::Revision;
use lictor_base::model::principal::TokenSecret;
use lictor_base::model::time::Now;
use lictor_base::model::uuid_text::UuidText;
use lictor_state::acl::stored::{AclToken, INITIAL_MANAGEMENT_DESCRIPTION, SecretHash};
use lictor_state::catalog::command::{AclBootstrap, AclDelete};
use lictor_state::catalog::{Command, View};

/// Returns a command that creates the `initial_management` ACL token with `secret` and the accessor
/// ID `accessor`, or `None` if the token already exists.
#[must_use]
pub fn plan_initial_management_token(
    view: &View,
    secret: &TokenSecret,
    accessor: UuidText,
    now: Now,
) -> Option<Command> {
    if view.acl_token_by_secret(SecretHash::from_secret(secret.as_str())).is_some() {
        return None;
    }
    let token = AclToken {
        description: INITIAL_MANAGEMENT_DESCRIPTION.to_owned(),
        created: now,
        ..AclToken::new(accessor, secret.clone()).with_global_management()
    };
    Some(if view.table_revisions().acl_bootstrapped == Revision(0) {
        Command::AclBootstrap(Box::new(AclBootstrap { token, after: Revision(0) }))
    } else {
        Command::AclTokenSet(Box::new(token))
    })
}

/// Returns commands that delete all expired tokens.
#[must_use]
pub fn plan_expired_token_deletion(view: &View, now: Now) -> Vec<Command> {
    let tokens = view.acl_tokens();
    let expired = tokens.iter().filter(|t| t.expires.is_some_and(|expires| expires <= now));
    expired.map(|t| Command::AclTokenDelete(AclDelete { id: t.accessor.clone() })).collect()
}
