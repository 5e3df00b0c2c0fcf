//! Implements `lictor man`, which generates man pages from the command definitions.

use std::path::{Path, PathBuf};

use clap::Args;

use crate::error::CliError;
use crate::help;
use crate::output::Output;

/// Flags of `lictor man`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Writes the pages of all commands to this directory, each as `lictor-COMMAND.1`
    #[arg(long, value_name = "DIR")]
    dir: Option<PathBuf>,
    /// The command, such as `kv get`; `lictor` itself by default
    #[arg(value_name = "COMMAND")]
    words: Vec<String>,
}

pub(crate) fn run(
    flags: &Flags,
    tree: &clap::Command,
    output: &mut Output,
) -> Result<(), CliError> {
    let command = help::resolve_command(tree, &flags.words)?;
    match &flags.dir {
        Some(dir) => write_pages(command, dir),
        None => output.print_text(render_page(command)?.trim_end()),
    }
}

/// Writes the man pages of a command and of all its visible subcommands.
fn write_pages(command: &clap::Command, dir: &Path) -> Result<(), CliError> {
    let file = dir.join(format!("{}.1", page_name(command)));
    fs_err::write(file, render_page(command)?).map_err(CliError::File)?;
    let mut visible = command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set());
    visible.try_for_each(|subcommand| write_pages(subcommand, dir))
}

fn render_page(command: &clap::Command) -> Result<String, CliError> {
    let mut page = Vec::new();
    let man =
        clap_mangen::Man::new(help::without_connection_flags(command)).title(page_name(command));
    let man = man.source(concat!("lictor ", env!("CARGO_PKG_VERSION")));
    man.render(&mut page).map_err(CliError::File)?;
    // Spell flags with one dash, as the help does. In roff, `\fB` starts bold and `\-` is a dash.
    Ok(String::from_utf8_lossy(&page).replace(r"\fB\-\-", r"\fB\-"))
}

/// Returns the name of a command's man page, such as `lictor-kv-get`.
fn page_name(command: &clap::Command) -> String {
    command.get_display_name().unwrap_or_else(|| command.get_name()).to_owned()
}
