//! Rewrites arguments from the syntax of Go's `flag` package to the syntax that clap parses,
//! without I/O.
//!
//! Consul's flags have one or two dashes. A value follows after `=` or as the next argument, even
//! if it starts with a dash. A switch can be disabled with `-x=false`. The first positional
//! argument ends the flags, so `kv put key -1` writes `-1`, and `kv get x -stale` is an error.

use std::ffi::{OsStr, OsString};

use lictor_base::util::synonyms::find_synonym;

use crate::error::CliError;
use crate::help;
use crate::help::manual;
use crate::output::Output;

mod error;

mod slips;

pub use crate::arguments::error::ArgumentError;
use crate::arguments::slips::SlipGuard;
pub use crate::arguments::slips::is_read_only_command;

/// The action that a command line requests.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum CommandLine {
    /// Run a command with these arguments, in clap's syntax.
    Run(Vec<OsString>),
    /// Print the help of the command with this path.
    Help(Vec<String>),
    Version,
    /// Consul's `-autocomplete-install` or `-autocomplete-uninstall`.
    Autocomplete,
}

/// Rewrites a command line, which starts with the program name, into clap's syntax. The caller must
/// have called `clap::Command::build` on `tree`.
///
/// # Errors
/// Returns an [`ArgumentError`], worded as in Consul, if a command or flag is invalid.
pub(super) fn rewrite_for_clap(
    arguments: Vec<OsString>,
    tree: &clap::Command,
) -> Result<CommandLine, ArgumentError> {
    let mut arguments = arguments.into_iter().peekable();
    let mut rewritten: Vec<OsString> = arguments.by_ref().take(1).collect();
    let mut command = tree;
    let mut path: Vec<String> = Vec::new();
    while command.has_subcommands() {
        let is_word =
            arguments.peek().is_some_and(|next| next != "--" && split_flag(next).is_none());
        if !is_word && runs_without_subcommand(command) {
            break;
        }
        let Some(word) = arguments.next() else {
            return Err(unknown_command_error(command, path.len(), None));
        };
        let word = rewrite_legacy_subcommand(&path, word);
        if let Some((flag, _)) = split_flag(&word) {
            return match flag.to_string_lossy().as_ref() {
                "h" | "help" => Ok(CommandLine::Help(path)),
                "v" | "version" if path.is_empty() => Ok(CommandLine::Version),
                "autocomplete-install" | "autocomplete-uninstall" if path.is_empty() => {
                    Ok(CommandLine::Autocomplete)
                }
                _ if path.is_empty() => Err(ArgumentError::FlagBeforeCommand {
                    flag: word.to_string_lossy().into_owned(),
                }),
                _ => Err(unknown_command_error(command, path.len(), Some(&word))),
            };
        }
        let Some(found) = command.find_subcommand(&word) else {
            return Err(unknown_command_error(command, path.len(), Some(&word)));
        };
        path.push(found.get_name().to_owned());
        rewritten.push(word);
        command = found;
    }
    // Commands that Consul also has must stop parsing flags at the first positional argument. `dig`
    // and the `dev` subcommands exist only in lictor, so they accept flags anywhere.
    let is_lictor_only =
        path == ["dig"] || (path.len() == 2 && path.first().is_some_and(|p| p == "dev"));
    let order = if is_lictor_only { FlagOrder::Anywhere } else { FlagOrder::FlagsFirst };
    match rewrite_flags(arguments, command, &path.join(" "), order)? {
        Some(rest) => rewritten.extend(rest),
        None => return Ok(CommandLine::Help(path)),
    }
    Ok(CommandLine::Run(rewritten))
}

/// Returns whether a command that has subcommands can also run without one, like `lictor dev`.
pub(super) fn runs_without_subcommand(command: &clap::Command) -> bool {
    !command.is_subcommand_required_set()
}

/// Converts the syntax used before Consul 0.8, such as `operator raft -list-peers`, to a subcommand
/// name.
fn rewrite_legacy_subcommand(path: &[String], word: OsString) -> OsString {
    match split_flag(&word) {
        Some((flag, None))
            if path == ["operator", "raft"] && (flag == "list-peers" || flag == "remove-peer") =>
        {
            flag
        }
        _ => word,
    }
}

/// Looks up a nested subcommand by its path of names.
pub(super) fn find_command<'a>(
    tree: &'a clap::Command,
    path: &[String],
) -> Option<&'a clap::Command> {
    path.iter().try_fold(tree, |command, name| command.find_subcommand(name))
}

/// Returns an error if a command that takes only flags was given positional arguments.
pub(super) fn reject_extra_args<T>(positionals: &[T]) -> Result<(), CliError> {
    match positionals.len() {
        0 => Ok(()),
        count => Err(too_many_args_error("0", count)),
    }
}

/// Warns that positional arguments are ignored by a read-only command that takes only flags. Consul
/// ignores them silently.
pub(super) fn warn_ignored_args(positionals: &[String], output: &mut Output) {
    if !positionals.is_empty() {
        output.print_diagnostic(&format!(
            "warning: ignored: {}: this command takes only flags",
            positionals.join(" ")
        ));
    }
}

/// Builds Consul's "Too many arguments" error.
pub(super) fn too_many_args_error(expected: &str, count: usize) -> CliError {
    CliError::with_hint(
        format!("Too many arguments (expected {expected}, got {count})"),
        FLAGS_FIRST_HINT,
    )
}

/// Where flags are allowed relative to positional arguments.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FlagOrder {
    /// The first positional argument ends the flags, as in Consul.
    FlagsFirst,
    /// Flags are allowed anywhere, as in `dig`. `+flag` and `@server` are also accepted.
    Anywhere,
}

/// The kind of value that a flag takes.
enum FlagKind {
    /// A plain on/off flag. It is rewritten to `--name` if true, and omitted if false.
    Switch,
    /// A boolean flag for which `false` differs from unset. It is rewritten to `--name=true` or
    /// `--name=false`.
    OptionalBool,
    /// A flag with a value, after `=` or in the next argument.
    Value,
}

/// Rewrites the arguments of one command. Returns `None` if they request its help.
fn rewrite_flags(
    mut arguments: impl Iterator<Item = OsString>,
    command: &clap::Command,
    command_name: &str,
    order: FlagOrder,
) -> Result<Option<Vec<OsString>>, ArgumentError> {
    let guard = SlipGuard::new(command, command_name);
    let mut flags = Vec::new();
    let mut positionals = Vec::new();
    while let Some(argument) = arguments.next() {
        let argument =
            if order == FlagOrder::Anywhere { rewrite_dig_syntax(argument) } else { argument };
        if argument == "--" {
            positionals.extend(arguments.by_ref());
            break;
        }
        let Some((flag, value)) = split_flag(&argument) else {
            positionals.push(argument);
            if order == FlagOrder::FlagsFirst {
                positionals.extend(arguments.by_ref());
                guard.check_flag_order(&positionals)?;
            }
            continue;
        };
        let name = flag.to_string_lossy().into_owned();
        if name == "h" || name == "help" {
            return Ok(None);
        }
        match (lookup_flag_kind(&name, command)?, value) {
            (FlagKind::Value, value) => {
                let Some(value) = value.or_else(|| arguments.next()) else {
                    let usage = render_usage(command);
                    return Err(ArgumentError::MissingValue { flag: name, usage });
                };
                guard.check_value(&name, &value)?;
                flags.push(format_flag_with_value(&name, &value));
            }
            (FlagKind::Switch, value) => {
                let on = parse_switch_value(&name, value.as_deref())?;
                let flag = OsString::from(format!("--{name}"));
                // The last occurrence wins: `-stale -stale=false` is false.
                flags.retain(|earlier| *earlier != flag);
                flags.extend(on.then_some(flag));
            }
            (FlagKind::OptionalBool, value) => {
                let on = parse_switch_value(&name, value.as_deref())?;
                flags.push(OsString::from(format!("--{name}={on}")));
            }
        }
    }
    guard.check_positionals(&positionals)?;
    if !positionals.is_empty() {
        flags.push(OsString::from("--"));
    }
    flags.extend(positionals);
    Ok(Some(flags))
}

/// Returns whether a flag consumes the next argument as its value.
pub(super) fn flag_takes_value(name: &str, command: &clap::Command) -> bool {
    matches!(lookup_flag_kind(name, command), Ok(FlagKind::Value))
}

/// Splits `-name=value` or `--name=value` into name and value. Returns `None` for anything but a
/// flag, including `-` (stdin) and `--` (end of flags).
pub(super) fn split_flag(argument: &OsStr) -> Option<(OsString, Option<OsString>)> {
    let bytes = argument.as_encoded_bytes();
    let name = bytes.strip_prefix(b"--").or_else(|| bytes.strip_prefix(b"-"))?;
    if name.is_empty() {
        return None;
    }
    let Some(at) = name.iter().position(|&byte| byte == b'=') else {
        return Some((bytes_to_os_string(name), None));
    };
    let (name, value) = name.split_at(at);
    Some((bytes_to_os_string(name), Some(bytes_to_os_string(value.get(1..).unwrap_or_default()))))
}

/// Converts `dig`'s `@server` and `+flag` syntax to regular flags.
fn rewrite_dig_syntax(argument: OsString) -> OsString {
    let bytes = argument.as_encoded_bytes();
    if let Some(server) = bytes.strip_prefix(b"@") {
        return format_flag_with_value("dns-addr", &bytes_to_os_string(server));
    }
    let Some(flag) = bytes.strip_prefix(b"+") else { return argument };
    match flag {
        b"vc" => OsString::from("-tcp"),
        b"novc" | b"notcp" => OsString::from("-tcp=false"),
        b"noshort" => OsString::from("-short=false"),
        b"do" => OsString::from("-dnssec"),
        b"nodnssec" | b"nodo" => OsString::from("-dnssec=false"),
        b"edns" => OsString::from("-noedns=false"),
        flag => {
            let mut dashed = OsString::from("-");
            dashed.push(bytes_to_os_string(flag));
            dashed
        }
    }
}

fn lookup_flag_kind(name: &str, command: &clap::Command) -> Result<FlagKind, ArgumentError> {
    let candidates = || command.get_arguments().filter_map(|argument| argument.get_long());
    let Some(argument) =
        command.get_arguments().find(|candidate| candidate.get_long() == Some(name))
    else {
        return Err(ArgumentError::UnknownFlag {
            flag: name.to_owned(),
            nearest: find_synonym(name, |term| candidates().any(|it| it == term))
                .map(str::to_owned)
                .or_else(|| suggest_similar_name(name, candidates())),
            usage: render_usage(command),
        });
    };
    if !argument.get_action().takes_values() {
        return Ok(FlagKind::Switch);
    }
    let optional = argument.get_num_args().is_some_and(|range| range.min_values() == 0);
    Ok(if optional { FlagKind::OptionalBool } else { FlagKind::Value })
}

/// Parses a boolean like Go's `strconv.ParseBool`.
pub(super) fn parse_go_bool(word: &str) -> Option<bool> {
    match word {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Some(true),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Some(false),
        _ => None,
    }
}

fn parse_switch_value(name: &str, value: Option<&OsStr>) -> Result<bool, ArgumentError> {
    let Some(value) = value else { return Ok(true) };
    let value = value.to_string_lossy();
    parse_go_bool(&value).ok_or_else(|| ArgumentError::InvalidBool {
        flag: name.to_owned(),
        value: value.into_owned(),
    })
}

/// Builds the error for an unknown or missing command. `depth` is the number of command names that
/// precede it. A missing command prints the full help; an unknown one only refers to it.
pub(super) fn unknown_command_error(
    command: &clap::Command,
    depth: usize,
    word: Option<&OsStr>,
) -> ArgumentError {
    let word = word.map(|word| word.to_string_lossy().into_owned());
    let usage = match (&word, depth) {
        (None, _) => help::render_command_help(command),
        (Some(_), 0) => "All commands and manual pages: `lictor help`".to_owned(),
        (Some(_), _) => {
            format!("All subcommands: `{} -help`", command.get_bin_name().unwrap_or("lictor"))
        }
    };
    let visible = command.get_subcommands().filter(|command| !command.is_hide_set());
    let names = visible.map(clap::Command::get_name);
    if depth == 0 {
        let nearest = word.as_deref().and_then(|word| {
            let Some(found) = suggest_similar_name(word, names.chain(manual::topics())) else {
                return find_nested_command(command, word);
            };
            let is_topic = command.find_subcommand(&found).is_none();
            Some(if is_topic { format!("help {found}") } else { found })
        });
        ArgumentError::UnknownCommand { word, nearest, usage }
    } else {
        let nearest = word.as_deref().and_then(|word| {
            let synonym = find_synonym(word, |term| command.find_subcommand(term).is_some());
            synonym.map(str::to_owned).or_else(|| suggest_similar_name(word, names))
        });
        ArgumentError::UnknownSubcommand { word, nearest, usage }
    }
}

/// Searches the nested subcommands for `word` and returns its full path, such as `catalog nodes`
/// for `nodes`.
fn find_nested_command(command: &clap::Command, word: &str) -> Option<String> {
    command.get_subcommands().find_map(|group| {
        let found = group.find_subcommand(word).map(|_| word.to_owned());
        Some(format!(
            "{} {}",
            group.get_name(),
            found.or_else(|| find_nested_command(group, word))?
        ))
    })
}

fn render_usage(command: &clap::Command) -> String {
    let usage = help::with_single_dashes(&command.clone().render_usage().to_string());
    format!("{usage}\nAll flags: add -help")
}

/// Returns the candidate closest to `word`, if it is within one edit or otherwise similar enough.
pub(super) fn suggest_similar_name<'a>(
    word: &str,
    candidates: impl Iterator<Item = &'a str>,
) -> Option<String> {
    candidates
        .map(|candidate| {
            (
                strsim::osa_distance(word, candidate),
                strsim::jaro_winkler(word, candidate),
                candidate,
            )
        })
        // Do not suggest a candidate for a one-letter `word` by edit distance, because any letter
        // is one edit away from any other.
        .filter(|(distance, similarity, _)| {
            (*distance <= 1 && 1 < word.len()) || SIMILARITY_MIN < *similarity
        })
        .min_by(|left, right| left.0.cmp(&right.0).then(right.1.total_cmp(&left.1)))
        .map(|(_, _, candidate)| candidate.to_owned())
}

fn format_flag_with_value(name: &str, value: &OsStr) -> OsString {
    let mut text = OsString::from(format!("--{name}="));
    text.push(value);
    text
}

/// Converts part of an argument, which need not be UTF-8, to an `OsString`.
fn bytes_to_os_string(bytes: &[u8]) -> OsString {
    use std::os::unix::ffi::OsStrExt;
    OsStr::from_bytes(bytes).to_owned()
}

/// Hint for the most common cause of "Too many arguments".
pub(super) const FLAGS_FIRST_HINT: &str = "flags come before other arguments";

/// Jaro-Winkler similarity above which a word is treated as a typo of another (1 means equal).
const SIMILARITY_MIN: f64 = 0.75;

#[cfg(test)]
mod tests;
