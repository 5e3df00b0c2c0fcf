//! Defines the CLI's error type, and prints an error with its causes and a hint. No other module
//! prints errors.

use std::error::Error;
use std::io;

use clap::error::{ContextKind, ContextValue};
use lictor_base::model::marker::{
    BOOTSTRAP_DONE, NO_DATACENTER_PATH, NO_LEADER, NO_SERVERS, PERMISSION_DENIED,
    UNKNOWN_PATH_MESSAGE, UNKNOWN_TOKEN,
};
use lictor_base::util::error_chain::format_error_chain;
use lictor_base::util::terminal::escape_for_terminal;
use lictor_config::ConfigLoadError;

use crate::arguments::ArgumentError;
use crate::help::with_single_dashes;
use crate::output::Output;

/// The error of a CLI command.
#[derive(Debug, thiserror::Error)]
pub enum CliError {
    /// The command line is invalid.
    #[error(transparent)]
    Arguments(#[from] ArgumentError),
    /// An error with a complete message, such as an invalid argument or a refusal by the agent.
    #[error("{0}")]
    Message(String),
    /// Like [`CliError::Message`], with a hint on how to fix the problem.
    #[error("{message}")]
    WithHint { message: String, hint: String },
    /// No response was received.
    #[error("{context}: cannot reach {address}: {reason}")]
    Unreachable {
        /// The failed operation, worded as in Consul.
        context: String,
        address: String,
        reason: String,
        hint: &'static str,
    },
    /// The agent responded with an error status.
    #[error("{context}: Unexpected response code: {code}{}", parenthesize_unless_empty(body))]
    HttpStatus {
        /// The failed operation, worded as in Consul.
        context: String,
        code: u16,
        /// The response body, which contains the agent's error message.
        body: String,
        /// The agent's explanation of why it has no server or no leader.
        cause: Option<String>,
        /// Whether the request had an ACL token.
        has_token: bool,
    },
    /// The response could not be decoded.
    #[error("{context}: invalid response: {reason}")]
    InvalidResponse {
        /// The failed operation, worded as in Consul.
        context: String,
        reason: String,
    },
    /// A file could not be read.
    #[error("Error! {0}")]
    File(io::Error),
    /// The configuration is invalid.
    #[error(transparent)]
    Config(#[from] ConfigLoadError),
    /// The agent failed to start, or failed while running.
    #[error("==> {source}")]
    Agent { source: Box<dyn Error + Send + Sync>, hint: Option<&'static str> },
    /// Exit with this code without printing anything.
    #[error("")]
    Silent(u8),
    /// Writing to stdout failed.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// An operating system call failed.
    #[error("cannot {context}: {source}")]
    System {
        /// The failed operation, as a verb phrase that follows "cannot".
        context: &'static str,
        source: io::Error,
    },
}

/// Prints an error to stderr.
pub(super) fn print_error(error: &CliError, output: &mut Output) {
    if error.is_quiet() {
        return;
    }
    match error {
        CliError::Config(load) if output.is_stderr_terminal() => {
            output.print_stderr(&escape_config_errors(load).to_string());
        }
        CliError::Config(_) => output.print_stderr(&format_error_chain(error)),
        _ => output.print_diagnostic(&format_error_chain(error)),
    }
    if let CliError::Arguments(arguments) = error
        && let Some(usage) = arguments.usage()
    {
        output.print_stderr(&format!("\n{}\n", usage.trim_end()));
    }
    // Print the hint last, so that it stays visible after a long usage text.
    if let Some(hint) = error.hint() {
        output.print_diagnostic(&format!("hint: {hint}"));
    }
}

impl CliError {
    pub(crate) fn message(text: &str) -> Self {
        Self::Message(text.to_owned())
    }

    pub(crate) fn with_hint(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::WithHint { message: message.into(), hint: hint.into() }
    }

    /// Converts clap's error for an invalid value to Consul's wording. All other argument errors
    /// are detected before clap runs.
    pub(super) fn from_clap(error: &clap::Error) -> Self {
        let context_string = |kind| match error.get(kind) {
            Some(ContextValue::String(text)) => Some(text.clone()),
            _ => None,
        };
        let reason = error.source().map_or_default(|source| format!(": {source}"));
        match (context_string(ContextKind::InvalidValue), context_string(ContextKind::InvalidArg)) {
            (Some(value), Some(argument)) => {
                let flag = argument.split([' ', '=']).next().unwrap_or_default();
                let flag = if flag.starts_with('-') {
                    format!("flag -{}", flag.trim_start_matches('-'))
                } else {
                    flag.trim_matches(['[', ']', '<', '>', '.']).to_owned()
                };
                let valid_values = match error.get(ContextKind::ValidValue) {
                    Some(ContextValue::Strings(valid_values)) if !valid_values.is_empty() => {
                        format!(": expected {}", valid_values.join(" or "))
                    }
                    _ => String::new(),
                };
                Self::Message(format!("invalid value \"{value}\" for {flag}{reason}{valid_values}"))
            }
            _ => Self::Message(with_single_dashes(
                error.to_string().trim_start_matches("error: ").trim(),
            )),
        }
    }

    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::Arguments(fault) => fault.exit_code(),
            Self::Silent(code) => *code,
            // The exit code that a shell reports for a process killed by SIGPIPE.
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => 141,
            Self::Message(_)
            | Self::WithHint { .. }
            | Self::Unreachable { .. }
            | Self::HttpStatus { .. }
            | Self::InvalidResponse { .. }
            | Self::File(_)
            | Self::Config(_)
            | Self::Agent { .. }
            | Self::Output(_)
            | Self::System { .. } => 1,
        }
    }

    /// Returns whether the command should exit without printing the error.
    fn is_quiet(&self) -> bool {
        match self {
            Self::Silent(_) => true,
            Self::Output(error) => error.kind() == io::ErrorKind::BrokenPipe,
            _ => false,
        }
    }

    /// Returns a suggestion for how the user can fix the error.
    fn hint(&self) -> Option<String> {
        match self {
            Self::Arguments(error) => error.hint(),
            Self::WithHint { hint, .. } => Some(hint.clone()),
            Self::Unreachable { hint, .. } => Some((*hint).to_owned()),
            Self::HttpStatus { body, cause: Some(cause), .. }
                if body.contains(NO_LEADER) || body.contains(NO_SERVERS) =>
            {
                Some(cause.clone())
            }
            Self::HttpStatus { code: 403, cause: Some(cause), .. } => {
                Some(format!("the agent cannot look up tokens at the moment: {cause}"))
            }
            Self::HttpStatus { code, body, has_token, .. } => {
                hint_for_http_status(*code, body, *has_token).map(str::to_owned)
            }
            Self::Agent { hint, .. } => hint.map(str::to_owned),
            Self::InvalidResponse { .. } => {
                Some("is that the HTTP port of an agent? `-http-addr` sets the address".to_owned())
            }
            Self::Message(_)
            | Self::File(_)
            | Self::Config(_)
            | Self::Silent(_)
            | Self::Output(_)
            | Self::System { .. } => None,
        }
    }
}

/// Returns a copy of the configuration errors in which file names have control characters escaped
/// and continuation lines are indented, so that a newline in either cannot imitate a separate
/// error.
fn escape_config_errors(load: &ConfigLoadError) -> ConfigLoadError {
    let errors = load.errors.iter().map(|error| {
        let mut error = error.clone();
        error.message = error.message.replace('\n', "\n    ");
        if let Some(location) = &mut error.location {
            location.source = escape_for_terminal(location.source.as_bytes(), &[]).into();
        }
        error
    });
    ConfigLoadError { errors: errors.collect() }
}

fn parenthesize_unless_empty(body: &str) -> String {
    if body.is_empty() { String::new() } else { format!(" ({body})") }
}

fn hint_for_http_status(code: u16, body: &str, has_token: bool) -> Option<&'static str> {
    match code {
        403 if body.contains(BOOTSTRAP_DONE) => Some(
            "the bootstrap token already exists; if it is lost, write the reset index to \
             `acl-bootstrap-reset` in the data dir of this server, and repeat the command",
        ),
        403 if !has_token => Some("set a token with `-token`, `-token-file` or CONSUL_HTTP_TOKEN"),
        403 if body.contains(UNKNOWN_TOKEN) => {
            Some("the token is unknown: it may be mistyped, expired or deleted")
        }
        403 if body.contains(PERMISSION_DENIED) => Some(
            "`lictor acl why KIND:ACCESS NAME`, with the same token, shows the rule that decides",
        ),
        404 if body.is_empty() || body == UNKNOWN_PATH_MESSAGE => Some(
            "check that the agent's address has no path, such as `/v1`; otherwise the agent \
                 or its server may be an older version without this feature",
        ),
        413 => Some(
            "the servers' `limits.kv_max_value_size` limits the size of a value, 512 KiB by default",
        ),
        400 if body.contains("HTTP request to an HTTPS server") => {
            Some("the agent uses HTTPS on that port: set CONSUL_HTTP_SSL=true")
        }
        _ if body.contains(NO_DATACENTER_PATH) => {
            Some("`lictor catalog datacenters` lists the known datacenters")
        }
        _ if body.contains(NO_LEADER) => {
            Some("the servers have no leader at the moment; `-stale` reads from any server")
        }
        _ if body.contains(NO_SERVERS) => {
            Some("the agent cannot reach a server; `lictor members` lists the known members")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
