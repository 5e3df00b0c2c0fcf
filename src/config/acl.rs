//! Canonical Value → the settings of access control, in the words of Consul 1.4 and later (`acl`) and of before (`acl_…`).

use std::time::Duration;

use lictor_base::model::name::Datacenter;
use lictor_base::model::principal::TokenSecret;
use lictor_state::acl::DefaultPolicy;

use crate::build::{report_at_key, set_if_some};
use crate::keys::UNPROTECTED_KEY;
use crate::read::{self, Diagnostics};
use crate::value::ConfigValue;

/// How access is controlled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclConfig {
    /// Whether anybody is asked for a token.
    pub enabled: bool,
    /// What holds where no rule applies.
    pub default_policy: DefaultPolicy,
    /// What a token may do of which no server can say anything.
    pub down_policy: DownPolicy,
    /// How long an agent that is no server trusts what it knows of tokens, where `down` is not to extend that.
    pub token_ttl: Duration,
    /// Whether tokens that an agent is given over HTTP are kept on its disk.
    pub persists_tokens: bool,
    /// Whether listing keys is a right of its own.
    pub enable_key_list_policy: bool,
    /// Whether DNS shows all nodes, services and prepared queries, whatever its token may see.
    pub dns_reads_all: bool,
    /// The datacenter whose tokens count in all.
    pub primary_datacenter: Option<Datacenter>,
    /// The tokens of this agent.
    pub tokens: AgentTokens,
}

/// What a token may do while no server can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DownPolicy {
    Allow,
    Deny,
    /// What it was allowed last.
    ExtendCache,
}

/// The tokens that an agent uses itself; nothing where none is stated.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AgentTokens {
    /// A token that may do everything, which a new cluster is to have.
    pub initial_management: Option<TokenSecret>,
    /// For clients that show none.
    pub default: Option<TokenSecret>,
    /// For what the agent writes about its own node.
    pub agent: Option<TokenSecret>,
    /// Opens this agent, also while no server can be asked.
    pub agent_recovery: Option<TokenSecret>,
    /// Accepted, and kept: tokens of the primary datacenter are asked for, not copied.
    pub replication: Option<TokenSecret>,
    /// For DNS; `default` where it is not stated.
    pub dns: Option<TokenSecret>,
    /// For services of files that state none; `default` where it is not stated.
    pub file_services: Option<TokenSecret>,
}

impl Default for AclConfig {
    fn default() -> Self {
        Self {
            enabled: false,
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

/// Reads the old keys, and then those of `acl`, which count where both are stated.
pub(crate) fn read_acl_config(diagnostics: &mut Diagnostics, root: &ConfigValue) -> AclConfig {
    let mut config = AclConfig {
        // Before 1.4, naming the datacenter of the tokens switched them on.
        enabled: !read::get_str(root, "acl_datacenter").is_empty(),
        ..AclConfig::default()
    };
    for key in ["acl_datacenter", "primary_datacenter"] {
        let name = read::get_str(root, key).to_lowercase();
        if !name.is_empty() {
            config.primary_datacenter = Datacenter::new(&name).ok();
        }
    }
    read_policies(diagnostics, root, ["acl_default_policy", "acl_down_policy"], &mut config);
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
    if let Some(acl) = root.get("acl") {
        read_acl_stanza(diagnostics, acl, &mut config);
    }
    if config.enabled && read::get_bool(root, UNPROTECTED_KEY) == Some(true) {
        // Such an agent ran without ACLs when there were none, and its clients have no tokens.
        let text =
            format!("ACLs stay off, because of `{UNPROTECTED_KEY}`: remove it to switch them on");
        diagnostics.warn(read::key_location(root, UNPROTECTED_KEY), text);
        config.enabled = false;
    }
    config
}

fn read_acl_stanza(diagnostics: &mut Diagnostics, acl: &ConfigValue, config: &mut AclConfig) {
    set_if_some(&mut config.enabled, read::get_bool(acl, "enabled"));
    read_policies(diagnostics, acl, ["default_policy", "down_policy"], config);
    set_if_some(&mut config.token_ttl, read::get_duration(acl, "token_ttl"));
    set_if_some(&mut config.persists_tokens, read::get_bool(acl, "enable_token_persistence"));
    set_if_some(&mut config.enable_key_list_policy, read::get_bool(acl, "enable_key_list_policy"));
    set_if_some(&mut config.dns_reads_all, read::get_bool(acl, "dns_reads_all"));
    let Some(section) = acl.get("tokens") else { return };
    let tokens = &mut config.tokens;
    // Of two names for one token, the newer one counts.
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

fn read_policies(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    keys: [&str; 2],
    config: &mut AclConfig,
) {
    if !config.enabled {
        // As in Consul, nobody reads them then.
        return;
    }
    let [default_key, down_key] = keys;
    match read::get_str(object, default_key).to_ascii_lowercase().as_str() {
        "" => {}
        "allow" => config.default_policy = DefaultPolicy::Allow,
        "deny" => config.default_policy = DefaultPolicy::Deny,
        other => {
            let text = format!("`{default_key}` cannot be `{other}`; write `allow` or `deny`");
            report_at_key(diagnostics, object, default_key, &text);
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
            report_at_key(diagnostics, object, down_key, &text);
        }
    }
}

fn read_token(object: &ConfigValue, key: &str, token: &mut Option<TokenSecret>) {
    let text = read::get_str(object, key);
    if !text.is_empty() {
        *token = Some(TokenSecret::new(text));
    }
}
