//! Applies the ACL settings of the servers to a client agent, and records them for its next start.

use std::path::PathBuf;

use lictor_base::model::cluster::member::MemberTags;
use lictor_config::Config;

use crate::tokens::AgentTokenStore;
use crate::tokens::deny_record::DenyRecord;
use crate::tokens::settings::{AclSettings, ServerAcls};

#[derive(Clone)]
pub(crate) struct AclFollower {
    tokens: AgentTokenStore,
    /// The configured settings, or `None` if the servers never override them.
    overridable: Option<AclSettings>,
    data_dir: Option<PathBuf>,
    /// The servers' settings as of the last successful write to the data directory.
    recorded: ServerAcls,
}

impl AclFollower {
    /// Applies the settings that the servers had before this start.
    pub(crate) fn start(config: &Config, tokens: AgentTokenStore) -> Self {
        let record = config.data_dir.as_deref().and_then(DenyRecord::load);
        let follower = Self {
            tokens,
            overridable: config.may_adopt_acls().then(|| AclSettings::from_config(config)),
            data_dir: config.data_dir.clone(),
            recorded: record.map_or(ServerAcls::Unknown, ServerAcls::Deny),
        };
        follower.apply(follower.recorded);
        follower
    }

    /// Follows the servers that this agent is about to call. Without any, the settings stay.
    pub(crate) fn follow(&mut self, servers: &[&MemberTags]) {
        let servers = ServerAcls::from_tags(servers);
        if servers == ServerAcls::Unknown {
            return;
        }
        self.apply(servers);
        // An agent with its own settings records these too, in case it loses its configuration.
        if servers != self.recorded
            && let Some(dir) = &self.data_dir
            && DenyRecord::store(servers.deny_record(), dir)
        {
            self.recorded = servers;
        }
    }

    pub(crate) fn settings(&self) -> AclSettings {
        self.tokens.settings()
    }

    fn apply(&self, servers: ServerAcls) {
        let Some(configured) = self.overridable else { return };
        let before = self.settings().deny_record();
        let after = configured.adopt(servers);
        self.tokens.set_settings(after);
        match after.deny_record() {
            record if record == before => {}
            Some(DenyRecord { enable_key_list_policy, dns_reads_all }) => tracing::info!(
                enable_key_list_policy,
                dns_reads_all,
                "the servers deny by default, so this agent enforces their ACL settings"
            ),
            None => tracing::info!(
                "the servers no longer deny by default, so this agent uses its own ACL settings"
            ),
        }
    }
}
