//! Implements `lictor agent`: converts its flags to [`ConfigSources`] and runs the agent.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::builder::OsStringValueParser;
use clap::{Arg, ArgAction, ArgMatches, Command};
use lictor_config::{ConfigSources, FlagSetting};

use crate::ServerCommands;
use crate::agent::validate::parse_config_format;
use crate::arguments::too_many_args_error;
use crate::error::CliError;

pub(crate) mod debug;
pub(crate) mod info;
pub(crate) mod monitor;
pub(crate) mod reload;
pub(crate) mod secrets;
pub(crate) mod validate;
pub(crate) mod version;

mod flag;

mod groups;

use crate::agent::flag::{FLAGS, FlagEffect, FlagValueKind};

/// Flags of `lictor agent`.
#[derive(Debug, Default)]
pub(super) struct Flags {
    /// The configuration given by the flags. Settings are in command-line order.
    sources: ConfigSources,
    /// The value of `-config-format`.
    format: Option<String>,
    /// Positional arguments, which `run` rejects.
    extra_args: Vec<String>,
}

/// Runs the agent until it shuts down.
pub(super) fn run(flags: Flags, server: &dyn ServerCommands) -> Result<ExitCode, CliError> {
    if !flags.extra_args.is_empty() {
        return Err(too_many_args_error("0", flags.extra_args.len()));
    }
    let mut sources = ConfigSources { has_format_flag: true, ..flags.sources };
    sources.format = flags.format.as_deref().map(parse_config_format).transpose()?;
    server.run_agent(&sources)
}

impl clap::Args for Flags {
    fn augment_args(command: Command) -> Command {
        // An unlimited width keeps each flag and its description on one line.
        let command = command.term_width(0);
        let command = groups::flags_with_headings().fold(command, |command, (heading, flag)| {
            let argument =
                Arg::new(flag.name).long(flag.name).help(flag.help).help_heading(heading);
            command.arg(match flag.value {
                // Collect every occurrence of a repeated flag, in command-line order. For a key
                // with a single value, the configuration loader uses the last one.
                FlagValueKind::Text(name) => argument.value_name(name).action(ArgAction::Append),
                FlagValueKind::Path(name) => argument
                    .value_name(name)
                    .action(ArgAction::Append)
                    .value_parser(OsStringValueParser::new()),
                FlagValueKind::Bool => {
                    argument.value_name("BOOL").num_args(0..=1).action(ArgAction::Append)
                }
            })
        });
        command.arg(Arg::new(EXTRA_ARGS_ID).hide(true).num_args(0..).action(ArgAction::Append))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

impl clap::FromArgMatches for Flags {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut flags = Self::default();
        let mut parsed: Vec<(usize, ParsedFlag)> = Vec::new();
        for flag in FLAGS {
            let positions = matches.indices_of(flag.name).into_iter().flatten();
            match flag.value {
                FlagValueKind::Path(_) => {
                    let paths = matches.get_many::<std::ffi::OsString>(flag.name);
                    let paths = paths.into_iter().flatten();
                    parsed.extend(
                        positions
                            .zip(paths)
                            .map(|(position, path)| (position, ParsedFlag::Path(path.into()))),
                    );
                }
                FlagValueKind::Text(_) | FlagValueKind::Bool => {
                    let texts = matches.get_many::<String>(flag.name).into_iter().flatten();
                    parsed.extend(
                        positions.zip(texts).map(|(position, text)| {
                            (position, ParsedFlag::Text(flag, text.clone()))
                        }),
                    );
                }
            }
        }
        parsed.sort_by_key(|(position, _)| *position);
        for (_, parsed_flag) in parsed {
            flags.apply_flag(parsed_flag);
        }
        let extra_args = matches.get_many::<String>(EXTRA_ARGS_ID).into_iter().flatten();
        flags.extra_args = extra_args.cloned().collect();
        Ok(flags)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

/// One occurrence of a flag on the command line.
enum ParsedFlag {
    /// The path of a configuration file or directory.
    Path(PathBuf),
    /// A flag that is not a path, and its value.
    Text(&'static flag::AgentFlag, String),
}

impl Flags {
    fn apply_flag(&mut self, parsed: ParsedFlag) {
        let (flag, text) = match parsed {
            ParsedFlag::Path(path) => return self.sources.paths.push(path),
            ParsedFlag::Text(flag, text) => (flag, text),
        };
        match flag.effect {
            FlagEffect::Dev => self.sources.dev = text == "true",
            FlagEffect::ConfigPath => {}
            FlagEffect::ConfigFormat => self.format = Some(text),
            FlagEffect::Fragment => self.sources.fragments.push(text),
            FlagEffect::Key(key) => self.add_setting(flag.name, key, text),
            // `-node-meta rack:a` sets one key of a map.
            FlagEffect::MapEntry(map) => match text.split_once(':') {
                Some((key, value)) => {
                    self.add_setting(flag.name, &format!("{map}.{key}"), value.to_owned());
                }
                None => self.add_setting(flag.name, &format!("{map}.{text}"), String::new()),
            },
        }
    }

    fn add_setting(&mut self, flag: &str, key: &str, value: String) {
        let setting = FlagSetting { flag: format!("-{flag}"), key: key.to_owned(), value };
        self.sources.flags.push(setting);
    }
}

/// The clap ID of the positional arguments.
const EXTRA_ARGS_ID: &str = "operands";

#[cfg(test)]
mod tests;
