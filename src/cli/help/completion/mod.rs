//! Implements shell completion.
//!
//! Each shell's script is a few lines that call `lictor complete`. The candidates therefore match
//! what [`arguments`](crate::arguments) accepts: flags with one or two dashes, and no flags
//! after a positional argument. Scripts generated from the clap definitions alone would get this
//! wrong.

use clap::Args;

use crate::arguments::{find_command, flag_takes_value, runs_without_subcommand, split_flag};
use crate::error::CliError;
use crate::help::manual;
use crate::output::Output;

/// Flags of `lictor completion`.
#[derive(Args)]
pub(crate) struct CompletionScriptFlags {
    /// Shell to print the completion script for
    #[arg(value_parser = ["bash", "zsh", "fish"])]
    shell: Vec<String>,
}

/// Flags of `lictor complete`, which the completion scripts call.
#[derive(Args)]
pub(crate) struct Flags {
    /// The words after `lictor`; the last one may be incomplete
    words: Vec<String>,
}

/// Prints the completion script for a shell.
pub(crate) fn print_completion_script(
    flags: &CompletionScriptFlags,
    output: &mut Output,
) -> Result<(), CliError> {
    let script = match flags.shell.iter().map(String::as_str).collect::<Vec<_>>().as_slice() {
        ["bash"] => include_str!("lictor.bash"),
        ["zsh"] => include_str!("lictor.zsh"),
        ["fish"] => include_str!("lictor.fish"),
        _ => {
            return Err(CliError::with_hint(
                "A single shell must be specified",
                "one of bash, zsh and fish; `lictor completion -help` has examples",
            ));
        }
    };
    output.print_text(script.trim_end())
}

/// Prints one candidate per line, followed by a tab and its description. Empty output makes the
/// shell complete file names.
pub(crate) fn run(
    flags: &Flags,
    tree: &clap::Command,
    output: &mut Output,
) -> Result<(), CliError> {
    let lines: Vec<String> = find_completion_candidates(&flags.words, tree)
        .iter()
        .map(|candidate| candidate.join("\t"))
        .collect();
    if lines.is_empty() { Ok(()) } else { output.print_bytes(lines.join("\n").as_bytes()) }
}

/// Returns the completion candidates as `[name, description]` pairs.
fn find_completion_candidates(words: &[String], tree: &clap::Command) -> Vec<[String; 2]> {
    let Some((prefix, before)) = words.split_last() else { return complete_subcommands(tree, "") };
    let mut command = tree;
    let mut before = before.iter();
    while command.has_subcommands() {
        let next = before.as_slice().first().unwrap_or(prefix);
        if next.starts_with('-') && runs_without_subcommand(command) {
            break;
        }
        let Some(word) = before.next() else { return complete_subcommands(command, prefix) };
        let Some(found) = command.find_subcommand(word) else { return Vec::new() };
        command = found;
    }
    if command.get_name() == "help" {
        return complete_help_arguments(before.as_slice(), prefix, tree);
    }
    let mut pending_flag = None;
    let mut has_arguments = false;
    for word in before {
        pending_flag = match split_flag(word.as_ref()) {
            _ if pending_flag.take().is_some() => None,
            Some((flag, None)) => Some(flag.to_string_lossy().into_owned())
                .filter(|flag| flag_takes_value(flag, command)),
            Some(_) => None,
            None => {
                has_arguments = true;
                None
            }
        };
    }
    if let Some(flag) = pending_flag {
        return complete_flag_values(command, &flag, prefix, "");
    }
    if let Some((flag, value)) = prefix.split_once('=')
        && flag.starts_with('-')
    {
        return complete_flag_values(
            command,
            flag.trim_start_matches('-'),
            value,
            &format!("{flag}="),
        );
    }
    // Only `dig` accepts flags after a positional argument.
    if prefix.starts_with('-') && (!has_arguments || command.get_name() == "dig") {
        return complete_flags(command, prefix);
    }
    let positional = command.get_positionals().flat_map(clap::Arg::get_possible_values);
    let names = positional.map(|value| [value.get_name().to_owned(), String::new()]);
    filter_by_prefix(prefix, names)
}

/// Completes the arguments of `lictor help`: commands at any depth, and manual topics in the first
/// position.
fn complete_help_arguments(
    before: &[String],
    prefix: &str,
    tree: &clap::Command,
) -> Vec<[String; 2]> {
    let mut candidates =
        find_command(tree, before).map_or_default(|command| complete_subcommands(command, prefix));
    if before.is_empty() {
        let topics = manual::topics().map(|topic| [topic.to_owned(), manual::page_title(topic)]);
        candidates.extend(filter_by_prefix(prefix, topics));
    }
    candidates
}

fn complete_subcommands(command: &clap::Command, prefix: &str) -> Vec<[String; 2]> {
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    let names = visible
        .map(|command| [command.get_name().to_owned(), styled_text_to_string(command.get_about())]);
    filter_by_prefix(prefix, names)
}

/// Completes flag names, with as many dashes as the user typed.
fn complete_flags(command: &clap::Command, prefix: &str) -> Vec<[String; 2]> {
    let dashes = if prefix.starts_with("--") { "--" } else { "-" };
    let visible = command.get_arguments().filter(|flag| !flag.is_hide_set());
    let flags =
        visible.filter_map(|flag| Some((flag.get_long()?, styled_text_to_string(flag.get_help()))));
    let help = std::iter::once(("help", "Shows the help of the command".to_owned()));
    filter_by_prefix(
        prefix,
        flags.chain(help).map(|(name, about)| [format!("{dashes}{name}"), about]),
    )
}

fn complete_flag_values(
    command: &clap::Command,
    flag: &str,
    prefix: &str,
    before: &str,
) -> Vec<[String; 2]> {
    let flag = command.get_arguments().find(|one| one.get_long() == Some(flag));
    let values = flag.into_iter().flat_map(clap::Arg::get_possible_values);
    let names = values.map(|value| [value.get_name().to_owned(), String::new()]);
    let candidates = filter_by_prefix(prefix, names).into_iter();
    candidates.map(|[name, about]| [format!("{before}{name}"), about]).collect()
}

fn filter_by_prefix(prefix: &str, names: impl Iterator<Item = [String; 2]>) -> Vec<[String; 2]> {
    names.filter(|[name, _]| name.starts_with(prefix)).collect()
}

fn styled_text_to_string(text: Option<&clap::builder::StyledStr>) -> String {
    text.map_or_default(ToString::to_string)
}

/// The response to Consul's flags that edit the user's shell profile. Install scripts still run them.
pub(crate) const SETUP_TEXT: &str = "\
No file was changed. The package and the archive install the completions for bash, zsh and fish.
Without them, load the script that `lictor completion SHELL` prints; see `lictor completion -help`.";

#[cfg(test)]
mod tests;
