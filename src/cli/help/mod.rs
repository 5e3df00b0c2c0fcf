//! A command or a page of the manual → its text: what `-help`, `lictor help` and a mistyped command line print.

use clap::Args;

use crate::cli::arguments::unknown_command_error;
use crate::cli::client::CONNECTION_HEADING;
use crate::cli::error::CliError;
use crate::cli::manual;
use crate::cli::output::Output;

/// `lictor help`
#[derive(Args)]
pub(super) struct Flags {
    /// A command, as in `kv get`, or a page of the manual
    #[arg(value_name = "COMMAND or PAGE")]
    words: Vec<String>,
}

pub(super) fn run(
    flags: &Flags,
    tree: &clap::Command,
    output: &mut Output,
) -> Result<(), CliError> {
    if let [topic] = flags.words.as_slice()
        && let Some(page) = manual::find_page(topic)
    {
        return manual::show_page(page, output);
    }
    output.print_text(render(resolve_command(tree, &flags.words)?).trim_end())
}

/// The command that words name.
pub(super) fn resolve_command<'a>(
    tree: &'a clap::Command,
    words: &[String],
) -> Result<&'a clap::Command, CliError> {
    let mut command = tree;
    for (depth, word) in words.iter().enumerate() {
        let found = command.find_subcommand(word);
        command =
            found.ok_or_else(|| unknown_command_error(command, depth, Some(word.as_ref())))?;
    }
    Ok(command)
}

/// The help of a command of the built tree.
pub(super) fn render(command: &clap::Command) -> String {
    without_shared_flags(command).render_help().to_string()
}

/// The flags that say which agent is asked are the same for all commands: one line points to their page.
pub(super) fn without_shared_flags(command: &clap::Command) -> clap::Command {
    let mut command = command.clone();
    // Made before those flags are hidden, so that `[OPTIONS]` stays.
    let usage = command.render_usage().to_string().trim_start_matches("Usage: ").to_owned();
    let hide = |argument: clap::Arg| {
        let is_shared = is_connection_flag(&argument);
        if is_shared { argument.hide(true) } else { argument }
    };
    command.override_usage(usage).mut_args(hide)
}

/// Makes a command's `after_help`, which has an example a line and then notes, into a text, and adds what holds for flags
/// in general.
pub(super) fn with_examples_and_notes(command: clap::Command) -> clap::Command {
    let command_notes = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let (examples, command_notes): (Vec<&str>, Vec<&str>) =
        command_notes.lines().partition(|line| line.contains("lictor "));
    let examples = examples.join("\n  ");
    let mut notes = command_notes;
    let head = if examples.is_empty() { examples } else { format!("Examples:\n  {examples}\n\n") };
    if command.get_arguments().any(is_connection_flag) {
        notes.push(CONNECTION_NOTE);
    }
    notes.push(FLAGS_NOTE);
    command.after_help(format!("{head}{}", notes.join("\n")))
}

fn is_connection_flag(argument: &clap::Arg) -> bool {
    argument.get_help_heading() == Some(CONNECTION_HEADING)
}

/// Stands in the help of every command that asks an agent.
const CONNECTION_NOTE: &str = "`-http-addr`, `-token` and eight more flags say which agent is asked: `lictor help connection`.";

/// Stands in every help.
const FLAGS_NOTE: &str =
    "Flags come before other arguments, with one dash or two: `-token x`, `--token=x`.";

#[cfg(test)]
mod tests;
