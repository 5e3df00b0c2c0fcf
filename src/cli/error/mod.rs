//! What went wrong → one text with its causes, a hint, and an exit code. The only printer of errors.

use std::error::Error;
use std::io;
use std::process::ExitCode;

use clap::error::{ContextKind, ContextValue};
use lictor_base::model::terminal::escape_for_terminal;
use lictor_config::ConfigLoadError;

use crate::cli::arguments::ArgumentError;
use crate::cli::output::Output;
use crate::server::ServerError;

/// Why a command did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub(super) enum CliError {
    /// The arguments make no command.
    #[error(transparent)]
    Arguments(#[from] ArgumentError),
    /// The arguments make a command that cannot be done, or the agent said no: the whole text.
    #[error("{0}")]
    Message(String),
    /// As [`CliError::Message`], and what to do about it.
    #[error("{message}")]
    WithHint { message: String, hint: String },
    /// No answer came.
    #[error("{context}: cannot reach {address}: {reason}")]
    Unreachable {
        /// Consul's words for what was being done.
        context: String,
        address: String,
        reason: String,
        hint: &'static str,
    },
    /// An answer came, and it is an error.
    #[error("{context}: Unexpected response code: {code}{}", parenthesize(body))]
    HttpStatus {
        /// Consul's words for what was being done.
        context: String,
        code: u16,
        /// What the agent said about it.
        body: String,
    },
    /// An answer came that is not what such an answer looks like.
    #[error("{context}: the answer cannot be understood: {reason}")]
    InvalidResponse {
        /// Consul's words for what was being done.
        context: String,
        /// What is odd about it.
        reason: String,
    },
    /// A file could not be read.
    #[error("Error! {0}")]
    File(io::Error),
    /// The configuration is wrong.
    #[error(transparent)]
    Config(#[from] ConfigLoadError),
    /// The agent could not start or broke.
    #[error("==> {0}")]
    Agent(#[source] ServerError),
    /// Nothing is to be said beyond the exit code.
    #[error("")]
    Silent(u8),
    /// stdout does not take what we write.
    #[error("cannot write to standard output: {0}")]
    Output(io::Error),
    /// The system did not give what a command needs.
    #[error("cannot {context}: {source}")]
    System {
        /// What was being done.
        context: &'static str,
        source: io::Error,
    },
}

/// Prints a fault, once, and says what to exit with.
pub(super) fn print_error(error: &CliError, output: &mut Output) -> ExitCode {
    let code = ExitCode::from(error.exit_code());
    if error.is_quiet() {
        return code;
    }
    match error {
        CliError::Config(load) if output.is_stderr_terminal() => {
            output.print_stderr(&escape_file_names(load).to_string());
        }
        CliError::Config(_) => output.print_stderr(&format_error_chain(error)),
        _ => output.print_diagnostic(&format_error_chain(error)),
    }
    if let CliError::Arguments(arguments) = error
        && let Some(usage) = arguments.usage()
    {
        output.print_stderr(&format!("\n{}\n", usage.trim_end()));
    }
    // Last, where a terminal shows it however long the rest is.
    if let Some(hint) = error.hint() {
        output.print_diagnostic(&format!("hint: {hint}"));
    }
    code
}

impl CliError {
    /// A value that clap did not take, in Consul's words. Everything else was found before clap.
    pub(super) fn from_clap(error: &clap::Error) -> Self {
        let context_string = |kind| match error.get(kind) {
            Some(ContextValue::String(text)) => Some(text.clone()),
            _ => None,
        };
        let reason = error.source().map(|source| format!(": {source}")).unwrap_or_default();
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
            _ => Self::Message(error.to_string().trim_start_matches("error: ").trim().to_owned()),
        }
    }

    fn exit_code(&self) -> u8 {
        match self {
            Self::Arguments(fault) => fault.exit_code(),
            Self::Silent(code) => *code,
            // What a shell shows for a program that SIGPIPE ended.
            Self::Output(error) if error.kind() == io::ErrorKind::BrokenPipe => 141,
            Self::Message(_)
            | Self::WithHint { .. }
            | Self::Unreachable { .. }
            | Self::HttpStatus { .. }
            | Self::InvalidResponse { .. }
            | Self::File(_)
            | Self::Config(_)
            | Self::Agent(_)
            | Self::Output(_)
            | Self::System { .. } => 1,
        }
    }

    /// Whether nobody needs to be told.
    fn is_quiet(&self) -> bool {
        match self {
            Self::Silent(_) => true,
            Self::Output(error) => error.kind() == io::ErrorKind::BrokenPipe,
            _ => false,
        }
    }

    /// What the user can do about it.
    fn hint(&self) -> Option<String> {
        match self {
            Self::Arguments(error) => error.hint(),
            Self::WithHint { hint, .. } => Some(hint.clone()),
            Self::Unreachable { hint, .. } => Some((*hint).to_owned()),
            Self::HttpStatus { code, body, .. } => hint_for_status(*code, body).map(str::to_owned),
            Self::Agent(error) => error.hint().map(str::to_owned),
            Self::InvalidResponse { .. } => Some(
                "is that the HTTP port of an agent? `-http-addr` says which is asked".to_owned(),
            ),
            Self::Message(_)
            | Self::File(_)
            | Self::Config(_)
            | Self::Silent(_)
            | Self::Output(_)
            | Self::System { .. } => None,
        }
    }
}

/// The faults of a configuration with names of files that make no lines of their own: each line is a fault.
fn escape_file_names(load: &ConfigLoadError) -> ConfigLoadError {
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

/// The text of an error and of its causes, each once: many errors repeat their source in their own text.
pub(super) fn format_error_chain(error: &dyn Error) -> String {
    let mut text = error.to_string();
    let mut cause = error.source();
    while let Some(next) = cause {
        let cause_message = next.to_string();
        if !text.contains(&cause_message) {
            text.push_str(": ");
            text.push_str(&cause_message);
        }
        cause = next.source();
    }
    text
}

fn parenthesize(body: &str) -> String {
    if body.is_empty() { String::new() } else { format!(" ({body})") }
}

fn hint_for_status(code: u16, body: &str) -> Option<&'static str> {
    match code {
        403 if body.contains("ACL bootstrap no longer allowed") => Some(
            "the first token was made before; if it is lost, write the reset index to `acl-bootstrap-reset` in the data \
             dir of this server, and repeat the command",
        ),
        403 => Some("say which token to use with `-token`, `-token-file` or CONSUL_HTTP_TOKEN"),
        404 if body.is_empty() => {
            Some("the agent or its server may be of an older version, which lacks this")
        }
        413 => Some("the agent's `limits.kv_max_value_size` bounds a value, 512 KiB by default"),
        400 if body.contains("HTTP request to an HTTPS server") => {
            Some("the agent speaks HTTPS there: set CONSUL_HTTP_SSL=true")
        }
        _ if body.contains("No path to datacenter") => {
            Some("`lictor catalog datacenters` lists those that are known")
        }
        _ if body.contains("No cluster leader") => {
            Some("the servers have no leader at the moment; `-stale` reads what one of them has")
        }
        _ if body.contains("No known Consul servers") => {
            Some("the agent reaches no server; `lictor members` lists those that it knows")
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests;
