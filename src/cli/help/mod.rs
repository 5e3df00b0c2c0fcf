//! Renders the help of commands and the manual pages, for `-help`, `lictor help` and usage errors.

use clap::Args;

use crate::arguments::{ArgumentError, unknown_command_error};
use crate::client::CONNECTION_HEADING;
use crate::error::CliError;
use crate::output::Output;

pub(crate) mod completion;
pub(crate) mod man;
pub(crate) mod manual;

mod groups;

pub(super) use crate::help::groups::with_command_groups;

/// Flags of `lictor help`.
#[derive(Args)]
pub(super) struct Flags {
    /// A command, such as `kv get`, or a page of the manual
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
        // If a command has the same name as the manual page, such as `kv`, append its usage to the
        // page.
        let usage = tree.find_subcommand(topic).map(|command| {
            format!(
                "\n## The command `lictor {topic}`\n\n```text\n{}\n```",
                render_command_help(command).trim_end()
            )
        });
        return manual::show_page(&format!("{page}{}", usage.unwrap_or_default()), output);
    }
    if let Some(first) = flags.words.first().filter(|it| tree.find_subcommand(it).is_none()) {
        let mut error = unknown_command_error(tree, 0, Some(first.as_ref()));
        if let ArgumentError::UnknownCommand { usage, .. } = &mut error {
            usage.insert_str(0, &manual::suggest_pages(&flags.words.join(" ")).unwrap_or_default());
        }
        return Err(error.into());
    }
    output.print_text(render_command_help(resolve_command(tree, &flags.words)?).trim_end())
}

/// Looks up the subcommand that `words` names.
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

/// Renders the help of a command. The caller must have called `clap::Command::build` on the root
/// command.
pub(super) fn render_command_help(command: &clap::Command) -> String {
    let help = without_connection_flags(command).render_help().to_string();
    // clap indents long flags to leave a column for short flags, which lictor does not have.
    help.replace("\n      --", "\n  -")
}

/// Rewrites `--flag` to `-flag` in a usage line or error message from clap. A bare `--` is kept.
pub(super) fn with_single_dashes(text: &str) -> String {
    let mut parts = text.split("--");
    let mut rewritten = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_flag = rewritten.ends_with([' ', '\'', '[', '<', '|'])
            && part.starts_with(|first: char| first.is_ascii_alphabetic());
        rewritten.push_str(if is_flag { "-" } else { "--" });
        rewritten.push_str(part);
    }
    rewritten
}

/// Returns a copy of the command with the connection flags hidden. All commands share them, so the
/// help refers to their manual page instead.
pub(super) fn without_connection_flags(command: &clap::Command) -> clap::Command {
    let mut command = command.clone();
    // Render the usage before hiding the flags, so that it still shows `[OPTIONS]`.
    let usage =
        with_single_dashes(command.render_usage().to_string().trim_start_matches("Usage: "));
    let hide = |argument: clap::Arg| {
        let is_shared = is_connection_flag(&argument);
        if is_shared { argument.hide(true) } else { argument }
    };
    command.override_usage(usage).mut_args(hide)
}

/// Formats a command's `after_help` as examples followed by notes, and appends the general notes on
/// flags.
///
/// Each line that contains `"lictor "` is an example.
pub(super) fn with_examples_and_notes(command: clap::Command) -> clap::Command {
    let command_notes = command.get_after_help().map_or_default(ToString::to_string);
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

/// Appended to the help of every command that connects to an agent.
const CONNECTION_NOTE: &str = "`-http-addr`, `-token` and eight more flags configure the connection: `lictor help connection`.";

/// Appended to the help of every command.
const FLAGS_NOTE: &str =
    "Flags come before other arguments, with one dash or two: `-token x`, `--token=x`.";

#[cfg(test)]
mod tests;
