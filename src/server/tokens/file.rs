//! Loads and saves the agent's tokens in `acl-tokens.json` in the data directory, in Consul's
//! format.

use std::io;
use std::path::Path;

use fs_err as fs;
use lictor_base::durable;
use lictor_base::model::principal::TokenSecret;
use lictor_config::AgentTokens;
use lictor_state::acl::AgentTokenKind;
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
    /// The name of `agent_master` since Consul 1.11. New tokens are saved under the old name, which
    /// earlier lictor releases also read.
    #[serde(skip_serializing_if = "Option::is_none")]
    agent_recovery: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    replication: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    dns: Option<TokenSecret>,
    #[serde(skip_serializing_if = "Option::is_none")]
    config_file_service_registration: Option<TokenSecret>,
}

/// Overrides the configured tokens with those in the file.
pub(super) fn load_tokens(path: &Path, tokens: &mut AgentTokens) {
    let persisted = read_token_file(path);
    for (persisted, token) in [
        (persisted.default, &mut tokens.default),
        (persisted.agent, &mut tokens.agent),
        (persisted.agent_recovery.or(persisted.agent_master), &mut tokens.agent_recovery),
        (persisted.replication, &mut tokens.replication),
        (persisted.dns, &mut tokens.dns),
        (persisted.config_file_service_registration, &mut tokens.file_services),
    ] {
        if persisted.is_some() {
            *token = persisted;
        }
    }
}

/// Saves one agent token to the token file, and leaves the file's other tokens unchanged. Tokens
/// from the configuration are deliberately not saved along with it: the file overrides the
/// configuration, so they could no longer be changed there.
pub(super) fn save_token(
    path: &Path,
    kind: AgentTokenKind,
    secret: Option<TokenSecret>,
) -> io::Result<()> {
    let mut persisted = read_token_file(path);
    *match kind {
        AgentTokenKind::Default => &mut persisted.default,
        AgentTokenKind::Agent => &mut persisted.agent,
        AgentTokenKind::Recovery => {
            persisted.agent_recovery = None;
            &mut persisted.agent_master
        }
        AgentTokenKind::Replication => &mut persisted.replication,
        AgentTokenKind::Dns => &mut persisted.dns,
        AgentTokenKind::FileServices => &mut persisted.config_file_service_registration,
    } = secret;
    durable::write_atomically(path, &serde_json::to_vec(&persisted)?)
}

/// Reads the token file. A missing or unreadable file counts as empty.
fn read_token_file(path: &Path) -> PersistedTokens {
    fs::read(path).and_then(|bytes| Ok(serde_json::from_slice(&bytes)?)).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            let path = path.display();
            tracing::warn!(%path, %error, "cannot read the persisted agent tokens");
        }
        PersistedTokens::default()
    })
}

/// The same file name that Consul uses.
pub(super) const FILE_NAME: &str = "acl-tokens.json";

#[cfg(test)]
mod tests {
    use lictor_base::model::principal::Principal;

    use super::*;

    fn secret(text: &str) -> Option<TokenSecret> {
        match Principal::from_secret(Some(text)) {
            Principal::Token(secret) => Some(secret),
            _ => None,
        }
    }

    #[test]
    fn imported_recovery_token_is_loaded_until_it_is_replaced() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        fs::write(&path, r#"{"agent_master": "old", "agent_recovery": "imported"}"#).unwrap();
        for (kind, expected) in
            [(AgentTokenKind::Dns, "imported"), (AgentTokenKind::Recovery, "new")]
        {
            save_token(&path, kind, secret("new")).unwrap();
            let mut tokens = AgentTokens::default();
            load_tokens(&path, &mut tokens);
            assert_eq!(tokens.agent_recovery.unwrap().as_str(), expected);
        }
    }

    #[test]
    fn configured_token_stays_changeable_after_another_is_persisted() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join(FILE_NAME);
        save_token(&path, AgentTokenKind::Agent, secret("from-api")).unwrap();
        save_token(&path, AgentTokenKind::Dns, secret("dns")).unwrap();
        let default = secret("edited");
        let agent = secret("overridden");
        let mut tokens = AgentTokens { default, agent, ..AgentTokens::default() };
        load_tokens(&path, &mut tokens);
        let loaded = [&tokens.default, &tokens.agent, &tokens.dns];
        let loaded = loaded.map(|token| token.as_ref().unwrap().as_str());
        assert_eq!(loaded, ["edited", "from-api", "dns"]);
    }
}
