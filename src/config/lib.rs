//! Files → Definitions, Config and StaticZones, with file:line:column in every error.
//!
//! ```text
//!   bytes ─ sources ─► json / lexer, hcl ─► Value ─ schema × keys ─► canonical Value ─ merge ─► one Value
//!                                                                                                 │
//!                        Config, ServiceDefinition, CheckDefinition ◄─ build, service, check ─────┘
//! ```
//! Invariants
//! - Every piece of a document knows where it was written, also after the merge.
//! - All faults of all sources are reported together; a document that no parser understands is one fault.
//! - Nothing is read beyond [`CONFIG_FILE_BYTES_MAX`] bytes, nested beyond [`DOCUMENT_DEPTH_MAX`] levels, or
//!   waited for: only regular files are opened.
//! - The HTTP bodies of definitions go the same way with [`schema::Author::Client`], and are told what is
//!   wrong in Consul's words.
//! - Templates of addresses mean what they mean on the machine that reads the files, be it to start an agent or
//!   to validate them.
//! - Zone files are read by `zone`; `zones` finds them and those that they include.
//!
//! Deliberately absent: HCL's interpolation; folders in folders; environment variables, which the command
//! line turns into [`FlagSetting`]s.
//!
//! [`CONFIG_FILE_BYTES_MAX`]: lictor_base::model::limits::CONFIG_FILE_BYTES_MAX
//! [`DOCUMENT_DEPTH_MAX`]: lictor_base::model::limits::DOCUMENT_DEPTH_MAX

mod fault;

mod value;

mod unicode;

mod json;

mod lexer;

mod hcl;

mod repeats;

mod schema;

mod settings;

mod keys;

mod stanza_keys;

mod sources;

mod flags;

mod read;

mod check;

mod probe;

mod mesh;

mod service;

mod watch;

mod primary;

mod body;

mod config;

mod debug;

mod template;

mod network;

mod http;

mod page;

mod join;

mod log;

mod encryption;

mod exposure;

mod telemetry;

mod tls;

mod acl;

mod acl_rules;

mod acl_translation;

mod build;

mod zones;

mod outline;

mod consul_dir;

pub use self::acl::{AclConfig, AgentTokens, DownPolicy};
pub use self::acl_rules::{acl_rules, legacy_acl_rules};
pub use self::acl_translation::translate_acl_rules;
pub use self::body::{DecodeFault, check_from_json, service_from_json};
pub use self::config::{Addresses, Config, Limits, Ports};
pub use self::consul_dir::read_consul_dir;
pub use self::encryption::GossipEncryption;
pub use self::fault::{ConfigError, LoadFault, SourceLocation};
pub use self::http::{HttpAddress, HttpConfig, UnixSockets};
pub use self::join::{JoinSettings, Seed};
pub use self::keys::takes_effect;
pub use self::log::{LogLevel, LogPath, LogRotation, LogSettings, SyslogFacility};
pub use self::mesh::{MeshFault, mesh};
pub use self::network::private_ips;
pub use self::outline::{Outline, OutlineChange};
pub use self::page::PageSettings;
pub use self::probe::probe_to_json;
pub use self::settings::Settings;
pub use self::sources::{FlagSetting, Language, Sources};
pub use self::telemetry::StatsdSettings;
pub use self::unicode::mend;
pub use self::zones::{LoadedZones, RefusedZone, load_zone, load_zones};

use lictor_base::model::definition::ServiceDefinition;
use lictor_base::model::redact::redact;
use lictor_state::catalog::archive::AclRuleParser;

use self::read::Notes;
use self::schema::Author;

/// Reads the rules in a snapshot.
pub const RULE_PARSER: AclRuleParser =
    AclRuleParser { policy: acl_rules, legacy: legacy_acl_rules };

/// A configuration and what should be said about it.
#[derive(Clone, Debug)]
pub struct Loaded {
    pub config: Config,
    pub outline: Outline,
    /// A line each: keys without effect, files that were skipped, values that were raised.
    pub warnings: Vec<String>,
    /// A line for each file with secrets that everybody on this machine may read.
    pub exposed: Vec<String>,
    /// Checks that run programs, where no setting lets them: an agent does not start with them.
    pub disabled: Vec<ConfigError>,
}

impl Loaded {
    /// The same for an agent that starts with it.
    ///
    /// # Errors
    /// [`LoadFault`] with every check that may not run.
    pub fn for_agent(self) -> Result<Self, LoadFault> {
        if self.disabled.is_empty() { Ok(self) } else { Err(LoadFault { faults: self.disabled }) }
    }
}

/// A configuration that may be a part of one.
#[derive(Clone, Debug)]
pub struct Judged {
    pub loaded: Loaded,
    /// Why an agent does not start with it, although nothing in it is wrong. Texts of one or two lines.
    pub notes: Vec<String>,
}

/// Reads all sources of an agent.
///
/// # Errors
/// [`LoadFault`] with every fault that was found: files that cannot be read or understood, keys that are not known,
/// values of the wrong type, impossible values, values that exclude each other, and what an agent needs and nobody states.
pub fn load(sources: &Sources) -> Result<Loaded, LoadFault> {
    load_with(Notes::new(Author::Operator), sources)
}

fn load_with(notes: Notes, sources: &Sources) -> Result<Loaded, LoadFault> {
    let mut found = examine(notes, sources);
    found.faults.append(&mut found.missing);
    found.finish()
}

/// Reads sources as an agent would that starts with them. Without a `data_dir` they are taken for a part, to which flags
/// and other files add what is missing.
///
/// # Errors
/// As [`load`].
pub fn judge(sources: &Sources) -> Result<Judged, LoadFault> {
    let mut found = examine(Notes::new(Author::Operator), sources);
    let is_whole = found.config.data_dir.is_some();
    let mut notes = Vec::new();
    if is_whole {
        found.faults.append(&mut found.missing);
    } else if found.says_server {
        notes.extend(found.missing.iter().map(ToString::to_string));
    }
    Ok(Judged { loaded: found.finish()?, notes })
}

/// Reads the services that sources state, whatever else they hold.
///
/// # Errors
/// As [`load`], but for what only an agent needs.
pub fn load_services(sources: &Sources) -> Result<Vec<ServiceDefinition>, LoadFault> {
    examine(Notes::new(Author::Operator), sources).finish().map(|loaded| loaded.config.services)
}

/// All that was found in sources.
struct Examined {
    config: Config,
    outline: Outline,
    /// Whether they state `server`.
    says_server: bool,
    /// What is wrong in any case.
    faults: Vec<ConfigError>,
    /// What an agent needs and nobody states.
    missing: Vec<ConfigError>,
    /// Checks that run programs, where no setting lets them.
    disabled: Vec<ConfigError>,
    /// What should be said.
    warnings: Vec<String>,
    /// Files with secrets that everybody on this machine may read.
    exposed: Vec<String>,
}

fn examine(mut notes: Notes, sources: &Sources) -> Examined {
    let gathered = sources::gather(sources);
    let config = build::config(&mut notes, sources.dev, &gathered.root);
    let open = config.exposure();
    let exposed = gathered.exposed.into_iter().chain(config.readable_keys()).collect();
    let mut faults = gathered.faults;
    let is_complete = faults.is_empty();
    // What nobody stated may stand in a source that could not be read.
    let is_sure = |fault: &ConfigError| is_complete || fault.location.is_some();
    faults.extend(notes.problems.into_iter().map(|problem| problem.fault).filter(is_sure));
    let mut warnings = [gathered.warnings, notes.warnings, open].concat();
    for text in faults.iter_mut().map(|fault| &mut fault.message).chain(&mut warnings) {
        *text = redact(text).into_owned();
    }
    Examined {
        config,
        outline: gathered.outline,
        says_server: gathered.root.entry("server").is_some(),
        faults,
        missing: notes.missing.into_iter().filter(is_sure).collect(),
        disabled: notes.disabled,
        warnings,
        exposed,
    }
}

impl Examined {
    fn finish(self) -> Result<Loaded, LoadFault> {
        let Self { config, outline, faults, disabled, warnings, exposed, .. } = self;
        if !faults.is_empty() {
            return Err(LoadFault { faults });
        }
        Ok(Loaded { config, outline, warnings, exposed, disabled })
    }
}

#[cfg(test)]
mod tests;
