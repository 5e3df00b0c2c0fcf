//! Reads `init`, the join token and `certificate_ttl`, and the identity file that enrolment writes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;
use std::{env, fmt, io};

use fs_err as fs;
use lictor_base::model::cluster::enrolment::{AgentCredentials, CREDENTIALS_FILE};
use lictor_base::model::cluster::invitation::Invitation;
use lictor_base::model::limits::{
    CERTIFICATE_TTL_DEFAULT, CERTIFICATE_TTL_MAX, CERTIFICATE_TTL_MIN, CONFIG_FILE_BYTES_MAX,
};
use lictor_base::model::time::GoDuration;
use lictor_base::util::redact::redact;
use lictor_base::util::text;

use crate::build::report_error_at_key;
use crate::error::ConfigError;
use crate::read::{self, Diagnostics};
use crate::security::identity;
use crate::sources::{file_location, read_file_bounded};
use crate::syntax::value::{ConfigValue, ValueKind};

/// The settings for creating or joining a cluster that has its own CA.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EnrolmentSettings {
    /// Whether this server must create a new cluster. Always `false` once the agent is enrolled,
    /// and with a join token.
    pub init: bool,
    /// An enrolled agent only checks that the token is for its own cluster.
    pub join_token: Option<JoinTokenSource>,
    /// Lifetime of the certificates that this server issues.
    pub certificate_ttl: Duration,
    /// Whether the identity file in the data directory records a membership.
    pub is_enrolled: bool,
}

/// The place that holds the join token. `Debug` redacts the token.
#[derive(Clone, PartialEq, Eq)]
pub enum JoinTokenSource {
    /// The value of `join_token`.
    Setting(String),
    /// The file that `join_token_file` names.
    File(PathBuf),
    /// The variable [`JOIN_TOKEN_ENV_VAR`].
    Environment,
}

/// The reason for loading a configuration, which determines how the identity file is treated.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum LoadPurpose<'a> {
    /// An agent has just received this identity.
    Enrolled(&'a AgentCredentials),
    /// An agent starts or reloads, so it must be able to read an existing identity file.
    Agent,
    /// A user validates the files, possibly without access to the data directory.
    Validation,
    /// Only the service definitions are needed, so the identity file is not read.
    Services,
}

impl Default for EnrolmentSettings {
    fn default() -> Self {
        let certificate_ttl = CERTIFICATE_TTL_DEFAULT;
        Self { init: false, join_token: None, certificate_ttl, is_enrolled: false }
    }
}

impl EnrolmentSettings {
    /// Returns whether the agent is enrolled, or will enrol before it starts.
    pub(crate) fn is_enabled(&self) -> bool {
        self.is_enrolled || self.init || self.join_token.is_some()
    }
}

impl JoinTokenSource {
    /// Reads and parses the join token. Only a first start needs it, so the operator may delete the
    /// token's file afterwards.
    ///
    /// # Errors
    /// Returns a message that names the source and does not contain the token.
    pub fn read(&self) -> Result<Invitation, String> {
        let (source, token) = match self {
            Self::Setting(token) => ("`join_token`".to_owned(), token.clone()),
            Self::File(path) => ("`join_token_file`".to_owned(), read_token_file(path)?),
            Self::Environment => {
                let token = env::var(JOIN_TOKEN_ENV_VAR).unwrap_or_default();
                (format!("`{JOIN_TOKEN_ENV_VAR}`"), token)
            }
        };
        token.parse::<Invitation>().map_err(|error| format!("cannot use {source}: {error}"))
    }
}

impl fmt::Debug for JoinTokenSource {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(match self {
            Self::Setting(_) => "Setting(hidden)",
            Self::File(_) => "File",
            Self::Environment => "Environment",
        })
    }
}

/// Reads the identity file in `data_dir`. Returns `None` if the file does not exist.
///
/// # Errors
/// Fails if the file is unreadable or malformed. The error names the file, but not its contents.
pub fn read_credentials(data_dir: &Path) -> io::Result<Option<AgentCredentials>> {
    let path = data_dir.join(CREDENTIALS_FILE);
    let bytes = match fs::read(&path) {
        Ok(bytes) => bytes,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
        Err(error) => return Err(error),
    };
    serde_json::from_slice(&bytes).map(Some).map_err(|error| {
        // Omit serde's message, because it may quote a secret.
        let path = path.display();
        let line = error.line();
        let column = error.column();
        let text = format!("{path}:{line}:{column}: the identity file is damaged");
        io::Error::new(io::ErrorKind::InvalidData, text)
    })
}

/// Returns whether the document or the environment has `init` or a join token.
pub(crate) fn is_requested(root: &ConfigValue) -> bool {
    read::get_bool(root, "init") == Some(true) || find_join_token(root, true).is_some()
}

/// Reads the enrolment settings, and adds the settings that enrolment implies to `root`.
///
/// Most of those are also added before the first enrolment, so that a configuration that could not
/// start afterwards fails before it uses up a join token.
pub(crate) fn apply_enrolment(
    diagnostics: &mut Diagnostics,
    root: &mut ConfigValue,
    dev: bool,
    purpose: LoadPurpose<'_>,
) -> EnrolmentSettings {
    let mut settings = EnrolmentSettings {
        init: read::get_bool(root, "init") == Some(true),
        join_token: find_join_token(root, purpose != LoadPurpose::Services),
        certificate_ttl: read_certificate_ttl(diagnostics, root),
        is_enrolled: false,
    };
    if dev {
        if settings.join_token == Some(JoinTokenSource::Environment) {
            let text = format!("`{JOIN_TOKEN_ENV_VAR}` cannot be combined with `-dev`");
            diagnostics.report(ConfigError::without_location(text).with_hint(DEV_HINT), "");
        } else if settings.is_enabled() {
            let key = if settings.init { "init" } else { join_token_key(root) };
            let text = format!("`{key}` cannot be combined with `-dev`, which stores no identity");
            report_error_at_key(diagnostics, root, key, &text);
        }
        return EnrolmentSettings { init: false, join_token: None, ..settings };
    }
    let data_dir = PathBuf::from(read::get_str(root, "data_dir"));
    let path = data_dir.join(CREDENTIALS_FILE);
    let stored = match purpose {
        LoadPurpose::Enrolled(identity) => Ok(Some(identity.clone())),
        LoadPurpose::Services => Ok(None),
        _ if data_dir.as_os_str().is_empty() => Ok(None),
        LoadPurpose::Agent | LoadPurpose::Validation => read_credentials(&data_dir),
    };
    match stored {
        Ok(Some(AgentCredentials { membership: Some(membership), founding, .. })) => {
            let source = file_location(&path);
            identity::apply_membership(diagnostics, root, &membership, &source);
            settings.is_enrolled = true;
            identity::apply_protection(diagnostics, root);
            if settings.init || founding.is_some() {
                override_bootstrap_expect(diagnostics, root);
            }
            if let Some(founding) = founding {
                let token = founding.management_token.as_str();
                identity::set(root, &source.source, "acl.tokens.initial_management", token);
                identity::set(root, &source.source, "bootstrap", true);
            }
            // Set the agent token last, because `apply_protection` rejects a configured one.
            let token = membership.agent_token.as_str();
            identity::set(root, &source.source, "acl.tokens.agent", token);
            return EnrolmentSettings { init: false, ..settings };
        }
        Ok(_) => check_first_start(diagnostics, root, &settings),
        Err(error) => {
            let is_denied = error.kind() == io::ErrorKind::PermissionDenied;
            // If the directory itself is unusable, the agent reports that when it opens it.
            if path.exists() && !(is_denied && purpose == LoadPurpose::Validation) {
                let location = read::key_location(root, "data_dir");
                diagnostics.report(ConfigError::at(location, error.to_string()), "");
            }
        }
    }
    if settings.is_enabled() {
        identity::apply_protection(diagnostics, root);
    }
    if settings.init {
        override_bootstrap_expect(diagnostics, root);
        // A join token takes precedence, so that the first server rejoins with its configuration.
        settings.init = settings.join_token.is_none();
        if settings.init && read::get_bool(root, "server") == Some(true) {
            identity::set(root, "init", "bootstrap", true);
        }
    }
    settings
}

/// Rejects the settings that only conflict with an agent's first enrolment.
fn check_first_start(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    settings: &EnrolmentSettings,
) {
    let is_on = |key| read::get_bool(root, key) == Some(true);
    let is_set = |key| !read::get_str(root, key).is_empty();
    let has_entries = |key| {
        root.get(key)
            .is_some_and(|it| matches!(&it.kind, ValueKind::List(list) if !list.is_empty()))
    };
    let has_token = settings.join_token.is_some();
    let location = read::key_location(root, "bootstrap_expect");
    if settings.is_enabled() && location.source.ends_with(PACKAGE_SINGLE_FILE) {
        let text = "this file sets up a local-only server, which cannot use `init` or a join token";
        diagnostics.report(ConfigError::at(location, text).with_hint(PACKAGE_SINGLE_HINT), "");
        return;
    }
    let conflicts = [
        (
            settings.init && !has_token && (is_on("read_replica") || is_on("non_voting_server")),
            "init",
            "cannot be combined with `read_replica`: the first server must vote",
        ),
        (
            is_set("join_token") && is_set("join_token_file"),
            "join_token_file",
            "cannot be combined with `join_token`",
        ),
        (settings.is_enabled() && has_entries("retry_join_wan"), "retry_join_wan", CANNOT_FEDERATE),
        (settings.is_enabled() && has_entries("start_join_wan"), "start_join_wan", CANNOT_FEDERATE),
        (has_token && is_on("bootstrap"), "bootstrap", STARTS_OWN_CLUSTER),
        (
            has_token && !settings.init && read::get_integer(root, "bootstrap_expect") == Some(1),
            "bootstrap_expect",
            STARTS_OWN_CLUSTER,
        ),
        (
            settings.is_enabled() && is_set("encrypt"),
            "encrypt",
            "cannot be combined with `init` or a join token, which provide the gossip key",
        ),
        (
            settings.is_enabled() && is_set("import_dir"),
            "import_dir",
            "cannot be combined with `init` or a join token, which provide a new identity",
        ),
    ];
    for (_, key, text) in conflicts.into_iter().filter(|(applies, ..)| *applies) {
        report_error_at_key(diagnostics, root, key, &format!("`{key}` {text}"));
    }
    if settings.init && !is_on("server") {
        let error = ConfigError::at(read::key_location(root, "init"), "`init` requires `server`")
            .with_hint(if diagnostics.is_for_agent {
                "set `server` or pass `-server`"
            } else {
                "set `server`"
            });
        match read::get_bool(root, "server") {
            Some(_) => diagnostics.report(error, ""),
            None => diagnostics.missing.push(error),
        }
    }
}

/// Resets `bootstrap_expect`: other servers can only enrol once the first server is the leader.
fn override_bootstrap_expect(diagnostics: &mut Diagnostics, root: &mut ConfigValue) {
    if read::get_integer(root, "bootstrap_expect").is_some_and(|expect| 0 < expect) {
        let text = "`bootstrap_expect` is ignored: `init` starts the cluster with one server";
        diagnostics.warn(read::key_location(root, "bootstrap_expect"), text);
        identity::set(root, "init", "bootstrap_expect", ValueKind::Number(0.to_string()));
    }
}

fn find_join_token(root: &ConfigValue, uses_environment: bool) -> Option<JoinTokenSource> {
    match (read::get_str(root, "join_token"), read::get_str(root, "join_token_file")) {
        ("", "") => env::var_os(JOIN_TOKEN_ENV_VAR)
            .filter(|token| uses_environment && !token.is_empty())
            .map(|_| JoinTokenSource::Environment),
        ("", path) => Some(JoinTokenSource::File(path.into())),
        (token, _) => Some(JoinTokenSource::Setting(token.to_owned())),
    }
}

fn join_token_key(root: &ConfigValue) -> &'static str {
    if read::get_str(root, "join_token").is_empty() { "join_token_file" } else { "join_token" }
}

fn read_token_file(path: &Path) -> Result<String, String> {
    // The path may be a token that was passed to the wrong flag.
    let name: Arc<str> = Arc::from(redact(&path.display().to_string()));
    let describe = |reason: &str| format!("cannot use `join_token_file` {name}: {reason}");
    let bytes = read_file_bounded(path, &name, CONFIG_FILE_BYTES_MAX)
        .map_err(|error| describe(&error.message))?;
    let token = text::decode(&bytes).map_err(|error| describe(&error.kind.to_string()))?;
    if token.trim().is_empty() {
        return Err(describe("the file is empty"));
    }
    Ok(token.trim().to_owned())
}

fn read_certificate_ttl(diagnostics: &mut Diagnostics, root: &ConfigValue) -> Duration {
    let ttl = read::get_duration(root, "certificate_ttl").unwrap_or(CERTIFICATE_TTL_DEFAULT);
    if !(CERTIFICATE_TTL_MIN..=CERTIFICATE_TTL_MAX).contains(&ttl) {
        let min = GoDuration(CERTIFICATE_TTL_MIN);
        let max = GoDuration(CERTIFICATE_TTL_MAX);
        let text = format!("`certificate_ttl` must be between {min} and {max}");
        report_error_at_key(diagnostics, root, "certificate_ttl", &text);
    }
    ttl
}

/// The environment variable that holds the join token if no setting provides one. Programs that the
/// agent starts must not inherit it.
pub const JOIN_TOKEN_ENV_VAR: &str = "LICTOR_JOIN_TOKEN";

/// The file that the Debian package installs for its default role, `single`.
const PACKAGE_SINGLE_FILE: &str = "/lictor.d/single.hcl";

const PACKAGE_SINGLE_HINT: &str = "run `systemctl disable --now lictor-server`, delete this file \
    and that server's data in /var/lib/lictor, then run `systemctl enable --now` with \
    `lictor-server` or `lictor-client`";

const DEV_HINT: &str =
    "remove `-dev`; with the container image, pass the command `agent` or `agent -server`";

const CANNOT_FEDERATE: &str = "cannot be combined with `init` or a join token: such a cluster cannot be federated with another datacenter (`lictor help clusters`)";

const STARTS_OWN_CLUSTER: &str =
    "would start a separate cluster, so it cannot be combined with a join token";
