//! Defines the connection and output flags shared by all commands that print data from an agent.

use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::arguments::{reject_extra_args, warn_ignored_args};
use crate::client::{AgentClient, ClientFlags};
use crate::error::CliError;
use crate::output::Output;
use crate::output::color::Palette;
use crate::output::table::OutputFormat;

/// Flags shared by all commands that print data from an agent.
#[derive(Args)]
pub(super) struct ListingFlags {
    /// Output format: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Positional arguments, which are used, ignored or rejected, depending on the command.
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

impl ListingFlags {
    /// Creates the client, and warns about any positional arguments.
    ///
    /// # Errors
    /// Returns an error if the connection flags are invalid.
    pub(super) fn open_client(&self, output: &mut Output) -> Result<AgentClient, CliError> {
        warn_ignored_args(&self.operands, output);
        AgentClient::new(&self.client, output)
    }

    /// Creates the client for a command whose Consul counterpart rejects positional arguments.
    ///
    /// # Errors
    /// Returns an error if there is a positional argument, or the connection flags are invalid.
    pub(super) fn open_client_rejecting_args(
        &self,
        output: &mut Output,
    ) -> Result<AgentClient, CliError> {
        reject_extra_args(&self.operands)?;
        self.open_client(output)
    }

    /// Creates the client, and returns it with the positional arguments.
    ///
    /// # Errors
    /// Returns an error if the connection flags are invalid.
    pub(super) fn open_client_with_args(
        &self,
        output: &mut Output,
    ) -> Result<(AgentClient, &[String]), CliError> {
        Ok((AgentClient::new(&self.client, output)?, self.operands.as_slice()))
    }

    /// Prints `result` as JSON or with `render`, depending on `-format`.
    ///
    /// # Errors
    /// Returns [`CliError::Output`] if writing fails.
    pub(super) fn print<T: Serialize + DeserializeOwned>(
        &self,
        result: &T,
        output: &mut Output,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        match self.format {
            OutputFormat::Json => output.print_json(&serde_json::json!(result)),
            OutputFormat::Pretty => output.render_and_print_escaped(result, render),
        }
    }

    /// Prints `result` like `print`, with a `render` function that may use color.
    ///
    /// # Errors
    /// Returns [`CliError::Output`] if writing fails.
    pub(super) fn print_colored<T: Serialize + DeserializeOwned>(
        &self,
        result: &T,
        output: &mut Output,
        render: impl FnOnce(&T, Palette) -> String,
    ) -> Result<(), CliError> {
        match self.format {
            OutputFormat::Json => output.print_json(&serde_json::json!(result)),
            OutputFormat::Pretty => output.render_and_print_colored(result, render),
        }
    }

    /// Prints a list like `print`. If the list is empty, pretty output shows a note on stderr
    /// instead.
    ///
    /// # Errors
    /// Returns [`CliError::Output`] if writing fails.
    pub(super) fn print_list<T: Serialize + DeserializeOwned>(
        &self,
        result: &ListResult<'_, T>,
        output: &mut Output,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        if result.is_empty && self.format == OutputFormat::Pretty {
            let label = result.label;
            output.print_diagnostic(&format!(
                "No {label} match the given query - try expanding your search."
            ));
            return Ok(());
        }
        self.print(result.list, output, render)
    }
}

pub(super) struct ListResult<'a, T> {
    /// Plural name of the items, such as `nodes`.
    pub(super) label: &'static str,
    pub(super) list: &'a T,
    pub(super) is_empty: bool,
}
