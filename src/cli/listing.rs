//! What every command shares that shows what an agent says: whom to ask, and for whom to print it.

use clap::Args;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::cli::arguments::{reject_extra_args, warn_ignored_args};
use crate::cli::client::{AgentClient, ClientFlags};
use crate::cli::error::CliError;
use crate::cli::output::Output;
use crate::cli::table::OutputFormat;

/// The flags of such a command, beside its own.
#[derive(Args)]
pub(super) struct ListingFlags {
    /// `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Nothing more is taken.
    #[arg(hide = true)]
    operands: Vec<String>,
    /// Whom to ask.
    #[command(flatten)]
    client: ClientFlags,
}

impl ListingFlags {
    /// Whom to ask.
    ///
    /// # Errors
    /// Where the flags make no client.
    pub(super) fn open_client(&self, output: &mut Output) -> Result<AgentClient, CliError> {
        warn_ignored_args(&self.operands, output);
        AgentClient::open(&self.client, output)
    }

    /// The same for commands of which Consul refuses arguments.
    ///
    /// # Errors
    /// Where an argument is left over, too.
    pub(super) fn open_client_strict(&self, output: &mut Output) -> Result<AgentClient, CliError> {
        reject_extra_args(&self.operands)?;
        self.open_client(output)
    }

    /// Prints what was found: as it is for programs, as `pretty` makes it for people.
    ///
    /// # Errors
    /// [`CliError::Output`].
    pub(super) fn print<T: Serialize + DeserializeOwned>(
        &self,
        result: &T,
        output: &mut Output,
        render: impl FnOnce(&T) -> String,
    ) -> Result<(), CliError> {
        match self.format {
            OutputFormat::Json => output.print_json(&serde_json::json!(result)),
            OutputFormat::Pretty => output.print_pretty(result, render),
        }
    }

    /// The same of a list, with a note for people where it is empty.
    ///
    /// # Errors
    /// [`CliError::Output`].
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

/// A list that was found.
pub(super) struct ListResult<'a, T> {
    /// What it lists: `nodes`.
    pub(super) label: &'static str,
    pub(super) list: &'a T,
    /// Whether nothing is in it.
    pub(super) is_empty: bool,
}
