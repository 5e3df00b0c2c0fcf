//! `import_dir`: the data dir of the Consul agent that ran on this machine → a new data dir of ours.
//!
//! Consul's is only read, so that its agent can be started on it again.

use std::io::{self, ErrorKind};
use std::path::Path;

use fs_err as fs;
use lictor_agent::{AgentOptions, FileDefinitions};
use lictor_base::durable;
use lictor_config::Config;

use crate::server::ServerError;

/// A takeover that has not happened yet.
pub(in crate::server) struct ConsulTakeover<'a> {
    source: &'a Path,
    target: &'a Path,
}

impl<'a> ConsulTakeover<'a> {
    /// Nothing where none is asked for, or this agent has run before.
    pub(in crate::server) fn if_pending(config: &'a Config) -> Option<Self> {
        let (source, target) =
            (config.settings.import_dir.as_deref()?, config.data_dir.as_deref()?);
        lictor_agent::is_first_start(target).then_some(Self { source, target })
    }

    /// Copies the node's id, its tokens and its keys, whose files have the same form here. With its old id the node keeps
    /// its sessions.
    pub(in crate::server) fn copy_identity(&self) -> Result<(), ServerError> {
        let copy = || {
            let mut names = fs::read_dir(self.source)?.flatten().map(|entry| entry.file_name());
            if !names.any(|name| CONSUL_DIR_ENTRIES.iter().any(|known| name == *known)) {
                let source = self.source.display();
                return Err(io::Error::other(format!(
                    "no Consul agent has kept anything in `{source}`"
                )));
            }
            for name in ["node-id", "acl-tokens.json", "serf/local.keyring", "serf/remote.keyring"]
            {
                let bytes = match fs::read(self.source.join(name)) {
                    Err(error) if error.kind() == ErrorKind::NotFound => continue,
                    read => read?,
                };
                let target = self.target.join(name);
                target.parent().map(fs::create_dir_all).transpose()?;
                durable::write_atomically(&target, &bytes)?;
            }
            Ok(())
        };
        copy().map_err(|error| ServerError::Takeover(error.to_string()))
    }

    /// Takes the services and checks over, which completes the takeover.
    pub(in crate::server) async fn import_definitions(
        &self,
        options: &AgentOptions,
        files: &FileDefinitions,
    ) -> Result<(), ServerError> {
        let mut warnings = Vec::new();
        let read = lictor_config::read_consul_dir(self.source, &mut warnings);
        let inherited = read.map_err(|error| ServerError::Takeover(error.to_string()))?;
        for warning in warnings {
            tracing::warn!("{warning}");
        }
        let (services, checks) = (inherited.services.len(), inherited.checks.len());
        lictor_agent::import_state(self.target, options, files, inherited).await?;
        tracing::info!(from = %self.source.display(), services, checks, "took over from Consul's agent");
        Ok(())
    }
}

/// A data dir of Consul's has at least one of these.
const CONSUL_DIR_ENTRIES: [&str; 4] = ["node-id", "serf", "services", "checks"];
