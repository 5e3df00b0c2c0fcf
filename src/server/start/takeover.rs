//! Implements `import_dir`, which imports the data directory of a local Consul agent into a new
//! lictor data directory.
//!
//! Consul's directory is never modified, so the Consul agent can be started on it again.

use std::io::{self, ErrorKind};
use std::path::Path;

use fs_err as fs;
use lictor_agent::{AgentOptions, FileDefinitions};
use lictor_base::durable;
use lictor_config::Config;

use crate::ServerError;

/// A pending import from a Consul agent's data directory.
pub(crate) struct ConsulTakeover<'a> {
    source: &'a Path,
    target: &'a Path,
}

impl<'a> ConsulTakeover<'a> {
    /// Returns the import to perform, or `None` if `import_dir` is not set or this agent has run
    /// before.
    pub(crate) fn find_pending_import(config: &'a Config) -> Option<Self> {
        let source = config.settings.import_dir.as_deref()?;
        let target = config.data_dir.as_deref()?;
        lictor_agent::is_first_start(target).then_some(Self { source, target })
    }

    /// Copies the node ID, ACL tokens and gossip keyrings, which use the same file formats in
    /// lictor. Keeping the ID preserves the node's sessions.
    pub(crate) fn copy_id_tokens_and_keyrings(&self) -> Result<(), ServerError> {
        let copy = || {
            let mut names = fs::read_dir(self.source)?.flatten().map(|entry| entry.file_name());
            if !names.any(|name| CONSUL_DIR_ENTRIES.iter().any(|known| name == *known)) {
                let source = self.source.display();
                return Err(io::Error::other(format!("no Consul agent data found in `{source}`")));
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

    /// Imports the Consul agent's services and checks, which is the last step of the import.
    pub(crate) async fn import_services_and_checks(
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
        for note in lictor_config::describe_skipped_consul_files(self.source) {
            tracing::info!("{note}");
        }
        let services = inherited.services.len();
        let checks = inherited.checks.len();
        lictor_agent::import_consul_state(self.target, options, files, inherited).await?;
        tracing::info!(from = %self.source.display(), services, checks, "took over from Consul's agent");
        Ok(())
    }
}

/// Returns the warnings and notes of `lictor validate` about the data that `import_dir` will skip.
pub(crate) fn describe_pending_import(config: &Config) -> Vec<String> {
    let is_pending = config.data_dir.as_deref().is_none_or(lictor_agent::is_first_start);
    let source = match config.settings.import_dir.as_deref() {
        Some(source) if is_pending => source,
        _ => return Vec::new(),
    };
    let mut warnings = Vec::new();
    if let Err(error) = lictor_config::read_consul_dir(source, &mut warnings) {
        warnings.push(format!("cannot read `import_dir`: {error}"));
    }
    let notes = lictor_config::describe_skipped_consul_files(source);
    let warnings = warnings.iter().map(|text| format!("warning: {text}"));
    warnings.chain(notes.iter().map(|text| format!("note: {text}"))).collect()
}

/// A Consul data directory contains at least one of these entries.
const CONSUL_DIR_ENTRIES: [&str; 4] = ["node-id", "serf", "services", "checks"];
