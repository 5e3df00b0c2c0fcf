//! Defines the errors of an invalid command line, worded as in Consul, with their exit codes and
//! hints.

use lictor_base::util::terminal::format_flag;

#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum ArgumentError {
    /// The top-level command is missing or unknown.
    #[error("{}", unknown_command_message(word.as_deref()))]
    UnknownCommand {
        /// The unknown command, or `None` if it is missing.
        word: Option<String>,
        /// The most similar valid command.
        nearest: Option<String>,
        usage: String,
    },
    /// A subcommand is missing or unknown.
    #[error("{}", unknown_command_message(word.as_deref()))]
    UnknownSubcommand {
        /// The unknown subcommand, or `None` if it is missing.
        word: Option<String>,
        /// The most similar valid subcommand.
        nearest: Option<String>,
        usage: String,
    },
    /// A flag precedes the command name.
    #[error(
        "Invalid flags before the subcommand: {flag}\nIf these flags are for the subcommand, please put them after the subcommand."
    )]
    FlagBeforeCommand { flag: String },
    #[error("flag provided but not defined: -{flag}")]
    UnknownFlag {
        flag: String,
        /// The most similar valid flag.
        nearest: Option<String>,
        usage: String,
    },
    #[error("flag needs an argument: -{flag}")]
    MissingValue { flag: String, usage: String },
    #[error("invalid boolean value \"{value}\" for -{flag}: expected true or false")]
    InvalidBool { flag: String, value: String },
    #[error("the value of -{flag} is empty; nothing was changed")]
    EmptyValue { flag: String },
    #[error("argument {number} is empty; nothing was changed")]
    EmptyArgument { number: usize },
    /// One of the command's flags follows a positional argument.
    #[error("the flag -{flag} must come before the other arguments")]
    MisplacedFlag { flag: String },
    /// A command that takes only flags was given a positional argument.
    #[error("unexpected argument {word:?}; nothing was changed")]
    UnexpectedArgument {
        word: String,
        /// Whether the user has probably omitted `-service`.
        is_for_service: bool,
    },
}

impl ArgumentError {
    /// Returns the exit code. Scripts written for Consul expect 127 for an unknown command.
    pub(crate) fn exit_code(&self) -> u8 {
        match self {
            Self::UnknownCommand { .. } => 127,
            Self::UnknownSubcommand { .. }
            | Self::FlagBeforeCommand { .. }
            | Self::UnknownFlag { .. }
            | Self::MissingValue { .. }
            | Self::InvalidBool { .. }
            | Self::EmptyValue { .. }
            | Self::EmptyArgument { .. }
            | Self::MisplacedFlag { .. }
            | Self::UnexpectedArgument { .. } => 1,
        }
    }

    /// Returns a suggestion or an explanation, if there is one.
    pub(crate) fn hint(&self) -> Option<String> {
        match self {
            Self::UnknownCommand { word: Some(word), .. }
                if ["connect", "intention", "config"].contains(&word.as_str()) =>
            {
                Some(
                    "this command belongs to Consul's service mesh, and lictor has no mesh"
                        .to_owned(),
                )
            }
            Self::UnknownCommand { nearest, .. } | Self::UnknownSubcommand { nearest, .. } => {
                nearest.as_ref().map(|name| format!("did you mean `{name}`?"))
            }
            Self::UnknownFlag { nearest, .. } => {
                nearest.as_ref().map(|name| format!("did you mean `-{name}`?"))
            }
            Self::EmptyValue { .. } => {
                Some("is a shell variable unset? To use the default, omit the flag".to_owned())
            }
            Self::EmptyArgument { .. } => Some("is a shell variable unset?".to_owned()),
            Self::MisplacedFlag { .. } => {
                Some("if it is not meant as a flag, put `--` before the first argument".to_owned())
            }
            Self::UnexpectedArgument { word, is_for_service: true } => {
                Some(format!("`{}` selects one service", format_flag("service", word).trim_start()))
            }
            Self::UnexpectedArgument { is_for_service: false, .. } => {
                Some("this command takes only flags, which `-help` lists".to_owned())
            }
            Self::FlagBeforeCommand { .. }
            | Self::MissingValue { .. }
            | Self::InvalidBool { .. } => None,
        }
    }

    /// Returns the usage text to print after the error, if any.
    pub(crate) fn usage(&self) -> Option<&str> {
        match self {
            Self::UnknownCommand { usage, .. }
            | Self::UnknownSubcommand { usage, .. }
            | Self::UnknownFlag { usage, .. }
            | Self::MissingValue { usage, .. } => Some(usage),
            Self::FlagBeforeCommand { .. }
            | Self::InvalidBool { .. }
            | Self::EmptyValue { .. }
            | Self::EmptyArgument { .. }
            | Self::MisplacedFlag { .. }
            | Self::UnexpectedArgument { .. } => None,
        }
    }
}

fn unknown_command_message(word: Option<&str>) -> String {
    word.map_or_else(
        || "no command was given".to_owned(),
        |word| format!("unknown command: {word}"),
    )
}
