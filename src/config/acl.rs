//! Canonical Value → the settings of access control, in the words of Consul 1.4 and later (`acl`) and of before (`acl_…`).

use std::time::Duration;

use lictor_base::model::name::Datacenter;
use lictor_base::model::principal::TokenSecret;
use lictor_state::acl::DefaultPolicy;

use crate::build::{note, set};
use crate::keys::ACCEPTS;
use crate::read::{self, Notes};
use crate::value::Value;

/// How access is controlled.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AclConfig {
    /// Whether anybody is asked for a token.
    pub enabled: bool,
    /// What holds where no rule applies.
    pub default: DefaultPolicy,
    /// What a token may do of which no server can say anything.
    pub down: DownPolicy,
    /// How long an agent that is no server trusts what it knows of tokens, where `down` is not to extend that.
    pub token_ttl: Duration,
    /// Whether tokens that an agent is given over HTTP are kept on its disk.
    pub keeps_tokens: bool,
    /// Whether listing keys is a right of its own.
    pub lists_keys_by_rule: bool,
    /// Whether DNS shows all nodes, services and prepared queries, whatever its token may see.
    pub dns_reads_all: bool,
    /// The datacenter whose tokens count in all.
    pub primary: Option<Datacenter>,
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
            default: DefaultPolicy::Allow,
            down: DownPolicy::ExtendCache,
            token_ttl: Duration::from_secs(30),
            keeps_tokens: false,
            lists_keys_by_rule: false,
            dns_reads_all: false,
            primary: None,
            tokens: AgentTokens::default(),
        }
    }
}

/// Reads the old keys, and then those of `acl`, which count where both are stated.
pub(crate) fn settings(notes: &mut Notes, root: &Value) -> AclConfig {
    let mut config = AclConfig {
        // Before 1.4, naming the datacenter of the tokens switched them on.
        enabled: !read::text(root, "acl_datacenter").is_empty(),
        ..AclConfig::default()
    };
    for key in ["acl_datacenter", "primary_datacenter"] {
        let name = read::text(root, key).to_lowercase();
        if !name.is_empty() {
            config.primary = Datacenter::new(&name).ok();
        }
    }
    policies(notes, root, ["acl_default_policy", "acl_down_policy"], &mut config);
    set(&mut config.token_ttl, read::duration(root, "acl_ttl"));
    set(&mut config.lists_keys_by_rule, read::flag(root, "acl_enable_key_list_policy"));
    let tokens = &mut config.tokens;
    for (key, token) in [
        ("acl_master_token", &mut tokens.initial_management),
        ("acl_token", &mut tokens.default),
        ("acl_agent_token", &mut tokens.agent),
        ("acl_agent_master_token", &mut tokens.agent_recovery),
        ("acl_replication_token", &mut tokens.replication),
    ] {
        secret(root, key, token);
    }
    if let Some(acl) = root.entry("acl") {
        stanza(notes, acl, &mut config);
    }
    if config.enabled && read::flag(root, ACCEPTS) == Some(true) {
        // Such an agent ran without ACLs when there were none, and its clients have no tokens.
        let text = format!("ACLs stay off, because of `{ACCEPTS}`: remove it to switch them on");
        notes.warn(read::place(root, ACCEPTS), text);
        config.enabled = false;
    }
    config
}

fn stanza(notes: &mut Notes, acl: &Value, config: &mut AclConfig) {
    set(&mut config.enabled, read::flag(acl, "enabled"));
    policies(notes, acl, ["default_policy", "down_policy"], config);
    set(&mut config.token_ttl, read::duration(acl, "token_ttl"));
    set(&mut config.keeps_tokens, read::flag(acl, "enable_token_persistence"));
    set(&mut config.lists_keys_by_rule, read::flag(acl, "enable_key_list_policy"));
    set(&mut config.dns_reads_all, read::flag(acl, "dns_reads_all"));
    let Some(stated) = acl.entry("tokens") else { return };
    let tokens = &mut config.tokens;
    // Of two names for one token, the newer one counts.
    secret(stated, "master", &mut tokens.initial_management);
    secret(stated, "initial_management", &mut tokens.initial_management);
    secret(stated, "agent_master", &mut tokens.agent_recovery);
    secret(stated, "agent_recovery", &mut tokens.agent_recovery);
    secret(stated, "default", &mut tokens.default);
    secret(stated, "agent", &mut tokens.agent);
    secret(stated, "replication", &mut tokens.replication);
    secret(stated, "dns", &mut tokens.dns);
    secret(stated, "config_file_service_registration", &mut tokens.file_services);
}

fn policies(notes: &mut Notes, object: &Value, keys: [&str; 2], config: &mut AclConfig) {
    if !config.enabled {
        // As in Consul, nobody reads them then.
        return;
    }
    let [default, down] = keys;
    match read::text(object, default).to_ascii_lowercase().as_str() {
        "" => {}
        "allow" => config.default = DefaultPolicy::Allow,
        "deny" => config.default = DefaultPolicy::Deny,
        other => {
            let text = format!("`{default}` cannot be `{other}`; write `allow` or `deny`");
            note(notes, object, default, &text);
        }
    }
    match read::text(object, down).to_ascii_lowercase().as_str() {
        "" => {}
        "allow" => config.down = DownPolicy::Allow,
        "deny" => config.down = DownPolicy::Deny,
        "extend-cache" | "async-cache" => config.down = DownPolicy::ExtendCache,
        other => {
            let text = format!(
                "`{down}` cannot be `{other}`; write `allow`, `deny`, `extend-cache` or `async-cache`"
            );
            note(notes, object, down, &text);
        }
    }
}

fn secret(object: &Value, key: &str, token: &mut Option<TokenSecret>) {
    let text = read::text(object, key);
    if !text.is_empty() {
        *token = Some(TokenSecret::new(text));
    }
}
