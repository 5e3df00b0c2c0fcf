//! Reads the ACL settings from the `acl` block and from the legacy `acl_*` keys (before Consul
//! 1.4).

pub(crate) mod rules;
pub(crate) mod templates;
pub(crate) mod translation;

use std::time::Duration;

use lictor_base::model::name::Datacenter;
use lictor_base::model::principal::TokenSecret;
use lictor_state::acl::DefaultPolicy;

use crate::build::{report_error_at_key, set_if_some};
use crate::read::{self, Diagnostics};
use crate::schema::keys::UNPROTECTED_KEY;
use crate::syntax::value::ConfigValue;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclConfig {
    pub enabled: bool,
    /// Whether the configuration sets `enabled`, to either value.
    pub is_enabled_set: bool,
    /// Whether the configuration sets `default_policy`, even if ACLs are disabled.
    pub is_default_policy_set: bool,
    /// The policy that applies when no rule matches.
    pub default_policy: DefaultPolicy,
    /// The policy for tokens that cannot be resolved because no server is reachable.
    pub down_policy: DownPolicy,
    /// How long a client agent uses a cached token before resolving it again. With
    /// `down_policy = "extend-cache"`, it is used longer while no server is reachable.
    pub token_ttl: Duration,
    /// Whether tokens set through the HTTP API are saved to disk.
    pub persists_tokens: bool,
    /// Whether listing KV keys requires the separate `list` permission.
    pub enable_key_list_policy: bool,
    /// Whether DNS serves all nodes, services and prepared queries regardless of its token's
    /// permissions.
    pub dns_reads_all: bool,
    /// The datacenter whose tokens are valid in all datacenters.
    pub primary_datacenter: Option<Datacenter>,
    pub tokens: AgentTokens,
}

/// How tokens are authorized while no server is reachable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DownPolicy {
    Allow,
    Deny,
    /// Keep using the token's cached permissions.
    ExtendCache,
}

/// The tokens that the agent itself uses. `None` means not configured.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentTokens {
    /// The management token that a new cluster is created with.
    pub initial_management: Option<TokenSecret>,
    /// Used for requests that carry no token.
    pub default: Option<TokenSecret>,
    /// Used when the agent updates its own node in the catalog.
    pub agent: Option<TokenSecret>,
    /// Grants access to this agent even while no server is reachable.
    pub agent_recovery: Option<TokenSecret>,
    /// The replication token, accepted for compatibility but unused: lictor fetches tokens from the
    /// primary datacenter instead of replicating them.
    pub replication: Option<TokenSecret>,
    /// Used for DNS queries. Falls back to `default`.
    pub dns: Option<TokenSecret>,
    /// Used for services in configuration files that have no token. Falls back to `default`.
    pub file_services: Option<TokenSecret>,
}

impl AclConfig {
    /// Returns whether the configuration sets both `enabled` and `default_policy`.
    #[must_use]
    pub fn is_explicit(&self) -> bool {
        self.is_enabled_set && self.is_default_policy_set
    }
}

impl Default for AclConfig {
    fn default() -> Self {
        Self {
            enabled: false,
            is_enabled_set: false,
            is_default_policy_set: false,
            default_policy: DefaultPolicy::Allow,
            down_policy: DownPolicy::ExtendCache,
            token_ttl: Duration::from_secs(30),
            persists_tokens: false,
            enable_key_list_policy: false,
            dns_reads_all: false,
            primary_datacenter: None,
            tokens: AgentTokens::default(),
        }
    }
}

/// Reads the ACL settings. Keys in the `acl` block override the legacy keys.
pub(crate) fn read_acl_config(diagnostics: &mut Diagnostics, root: &ConfigValue) -> AclConfig {
    let block = root.get("acl");
    // Before Consul 1.4, setting `acl_datacenter` enabled ACLs.
    let has_acl_datacenter = !read::get_str(root, "acl_datacenter").is_empty();
    let enabled = block.and_then(|acl| read::get_bool(acl, "enabled"));
    let mut config = AclConfig {
        enabled: enabled.unwrap_or(has_acl_datacenter),
        is_enabled_set: enabled.is_some() || has_acl_datacenter,
        ..AclConfig::default()
    };
    for key in ["acl_datacenter", "primary_datacenter"] {
        let name = read::get_str(root, key).to_lowercase();
        if !name.is_empty() {
            config.primary_datacenter = Datacenter::new(&name).ok();
        }
    }
    read_default_and_down_policy(
        diagnostics,
        root,
        ["acl_default_policy", "acl_down_policy"],
        &mut config,
    );
    set_if_some(&mut config.token_ttl, read::get_duration(root, "acl_ttl"));
    set_if_some(
        &mut config.enable_key_list_policy,
        read::get_bool(root, "acl_enable_key_list_policy"),
    );
    let tokens = &mut config.tokens;
    for (key, token) in [
        ("acl_master_token", &mut tokens.initial_management),
        ("acl_token", &mut tokens.default),
        ("acl_agent_token", &mut tokens.agent),
        ("acl_agent_master_token", &mut tokens.agent_recovery),
        ("acl_replication_token", &mut tokens.replication),
    ] {
        read_token(root, key, token);
    }
    if let Some(acl) = block {
        read_acl_block(diagnostics, acl, &mut config);
    }
    if config.enabled && read::get_bool(root, UNPROTECTED_KEY) == Some(true) {
        // Earlier lictor versions did not enforce ACLs, so the clients of such a cluster have no
        // tokens. `run_without_protection` keeps ACLs off for them after an upgrade.
        let text = format!("ACLs are disabled by `{UNPROTECTED_KEY}`: remove it to enable them");
        diagnostics.warn(read::key_location(root, UNPROTECTED_KEY), text);
        config.enabled = false;
    }
    config
}

fn read_acl_block(diagnostics: &mut Diagnostics, acl: &ConfigValue, config: &mut AclConfig) {
    read_default_and_down_policy(diagnostics, acl, ["default_policy", "down_policy"], config);
    set_if_some(&mut config.token_ttl, read::get_duration(acl, "token_ttl"));
    set_if_some(&mut config.persists_tokens, read::get_bool(acl, "enable_token_persistence"));
    set_if_some(&mut config.enable_key_list_policy, read::get_bool(acl, "enable_key_list_policy"));
    set_if_some(&mut config.dns_reads_all, read::get_bool(acl, "dns_reads_all"));
    let Some(section) = acl.get("tokens") else { return };
    let tokens = &mut config.tokens;
    // Read each legacy name first, so that the current name overrides it.
    read_token(section, "master", &mut tokens.initial_management);
    read_token(section, "initial_management", &mut tokens.initial_management);
    read_token(section, "agent_master", &mut tokens.agent_recovery);
    read_token(section, "agent_recovery", &mut tokens.agent_recovery);
    read_token(section, "default", &mut tokens.default);
    read_token(section, "agent", &mut tokens.agent);
    read_token(section, "replication", &mut tokens.replication);
    read_token(section, "dns", &mut tokens.dns);
    read_token(section, "config_file_service_registration", &mut tokens.file_services);
}

fn read_default_and_down_policy(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    keys: [&str; 2],
    config: &mut AclConfig,
) {
    let [default_key, down_key] = keys;
    config.is_default_policy_set |= !read::get_str(object, default_key).is_empty();
    if !config.enabled {
        // Like Consul, ignore the default policy and the down policy while ACLs are disabled.
        return;
    }
    match read::get_str(object, default_key).to_ascii_lowercase().as_str() {
        "" => {}
        "allow" => config.default_policy = DefaultPolicy::Allow,
        "deny" => config.default_policy = DefaultPolicy::Deny,
        other => {
            let text = format!("`{default_key}` cannot be `{other}`; write `allow` or `deny`");
            report_error_at_key(diagnostics, object, default_key, &text);
        }
    }
    match read::get_str(object, down_key).to_ascii_lowercase().as_str() {
        "" => {}
        "allow" => config.down_policy = DownPolicy::Allow,
        "deny" => config.down_policy = DownPolicy::Deny,
        "extend-cache" | "async-cache" => config.down_policy = DownPolicy::ExtendCache,
        other => {
            let text = format!(
                "`{down_key}` cannot be `{other}`; write `allow`, `deny`, `extend-cache` or `async-cache`"
            );
            report_error_at_key(diagnostics, object, down_key, &text);
        }
    }
}

fn read_token(object: &ConfigValue, key: &str, token: &mut Option<TokenSecret>) {
    let text = read::get_str(object, key);
    if !text.is_empty() {
        *token = Some(TokenSecret::new(text));
    }
}
