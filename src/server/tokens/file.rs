//! The tokens that an agent was given while it ran ⇄ `acl-tokens.json` in its data dir, in Consul's form.

use std::io;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::principal::TokenSecret;
use lictor_config::AgentTokens;
use serde::{Deserialize, Serialize};

#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct KeptTokens {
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

/// Lays the tokens of the file over those of the configuration.
pub(super) fn read(path: &Path, tokens: &mut AgentTokens) {
    let text = match fs::read(path) {
        Ok(text) => text,
        Err(fault) if fault.kind() == io::ErrorKind::NotFound => return,
        Err(fault) => return tell(path, &fault),
    };
    let kept: KeptTokens = match serde_json::from_slice(&text) {
        Ok(kept) => kept,
        Err(fault) => return tell(path, &fault),
    };
    for (kept, token) in [
        (kept.default, &mut tokens.default),
        (kept.agent, &mut tokens.agent),
        (kept.agent_master, &mut tokens.agent_recovery),
        (kept.replication, &mut tokens.replication),
        (kept.dns, &mut tokens.dns),
        (kept.config_file_service_registration, &mut tokens.file_services),
    ] {
        if kept.is_some() {
            *token = kept;
        }
    }
}

fn tell(path: &Path, fault: &dyn std::error::Error) {
    let path = path.display();
    tracing::warn!(%path, error = %fault, "the tokens that this agent was given are not read");
}

pub(super) fn write(path: &Path, tokens: &AgentTokens) -> io::Result<()> {
    let AgentTokens { default, agent, agent_recovery, replication, dns, file_services, .. } =
        tokens.clone();
    let kept = KeptTokens {
        default,
        agent,
        agent_master: agent_recovery,
        replication,
        dns,
        config_file_service_registration: file_services,
    };
    durable::write_atomically(path, &serde_json::to_vec(&kept)?)
}

/// The file's name; Consul's.
pub(super) const NAME: &str = "acl-tokens.json";
