//! Loads and saves the agent's tokens in `acl-tokens.json` in the data directory, in Consul's
//! format.

use std::io;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::principal::TokenSecret;
use lictor_config::AgentTokens;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct PersistedTokens {
    #[serde(skip_serializing_if = "Option::is_none")]
    default: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_master: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    config_file_service_registration: Option<TokenSecret>,
}

/// Overrides the configured tokens with those in the file.
pub(super) fn load_tokens(path: &Path, tokens: &mut AgentTokens) {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return,
        Err(error) => return warn_unreadable(path, &error),
    };
    let persisted: PersistedTokens = match serde_json::from_slice(&text) {
        Ok(persisted) => persisted,
        Err(error) => return warn_unreadable(path, &error),
    };
    for (persisted, token) in [
        (persisted.default, &mut tokens.default),
        (persisted.agent, &mut tokens.agent),
        (persisted.agent_master, &mut tokens.agent_recovery),
        (persisted.replication, &mut tokens.replication),
        (persisted.dns, &mut tokens.dns),
        (persisted.config_file_service_registration, &mut tokens.file_services),
    ] {
        if persisted.is_some() {
            *token = persisted;
        }
    }
}

fn warn_unreadable(path: &Path, error: &dyn std::error::Error) {
    let path = path.display();
    tracing::warn!(%path, error = %error, "cannot read the persisted agent tokens");
}

pub(super) fn save_tokens(path: &Path, tokens: &AgentTokens) -> io::Result<()> {
    let AgentTokens { default, agent, agent_recovery, replication, dns, file_services, .. } =
        tokens.clone();
    let persisted = PersistedTokens {
        default,
        agent,
        agent_master: agent_recovery,
        replication,
        dns,
        config_file_service_registration: file_services,
    };
    durable::write_atomically(path, &serde_json::to_vec(&persisted)?)
}

/// The same file name that Consul uses.
pub(super) const FILE_NAME: &str = "acl-tokens.json";
