//! Warns about the settings of a client agent that only servers apply.

use crate::read::Diagnostics;
use crate::syntax::value::{ConfigValue, ValueKind};

pub(crate) fn warn_of_server_settings(diagnostics: &mut Diagnostics, root: &ConfigValue) {
    for key in SERVER_KEYS {
        let Some(value) = key.split('.').try_fold(root, ConfigValue::get) else { continue };
        // A template for both roles often leaves these keys empty.
        let is_empty = match &value.kind {
            ValueKind::Null | ValueKind::Bool(false) => true,
            ValueKind::Text(text) => text.is_empty(),
            ValueKind::List(items) | ValueKind::Blocks(items) => items.is_empty(),
            ValueKind::Object(fields) => fields.is_empty(),
            ValueKind::Bool(true) | ValueKind::Number(_) => false,
        };
        if !is_empty {
            let text = format!("`{key}` has no effect on a client agent; only servers apply it");
            diagnostics.warn(&value.location, text);
        }
    }
}

const SERVER_KEYS: &[&str] = &[
    "acl.tokens.initial_management",
    "acl.tokens.master",
    "acl_master_token",
    "audit_max_size_mb",
    "audit_retention",
    "autopilot",
    "bootstrap_wait",
    "certificate_ttl",
    "disable_audit_log",
    "external_checks",
    "history_max_size_mb",
    "history_retention",
    "key_history",
    "kubernetes",
    "limits.kv_max_value_size",
    "limits.request_limits",
    "limits.rpc_handshake_timeout",
    "limits.rpc_max_conns_per_client",
    "limits.txn_max_req_len",
    "mass_failure_grace",
    "non_voting_server",
    "performance.raft_multiplier",
    "read_replica",
    "retry_join_wan",
    "serf_wan_allowed_cidrs",
    "session_ttl_min",
    "start_join_wan",
];

#[cfg(test)]
mod tests {
    use crate::settings::ROWS;

    #[test]
    fn server_keys_exist() {
        for key in super::SERVER_KEYS {
            let block = format!("{key}.");
            assert!(ROWS.iter().any(|row| row.key == *key || row.key.starts_with(&block)), "{key}");
        }
    }
}
