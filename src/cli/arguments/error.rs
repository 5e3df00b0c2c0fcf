//! Why arguments make no command, in Consul's words, with an exit code and what to do.

/// Why arguments make no command.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(in crate::cli) enum ArgumentError {
    /// There is no first word, or none that we know.
    #[error("{}", unknown_command_message(word.as_deref()))]
    UnknownCommand {
        /// The word, if there was one.
        word: Option<String>,
        /// The known command that looks most like it.
        nearest: Option<String>,
        /// How to write it.
        usage: String,
    },
    /// The second word is missing or unknown.
    #[error("{}", unknown_command_message(word.as_deref()))]
    UnknownSubcommand {
        /// The word, if there was one.
        word: Option<String>,
        /// The known command that looks most like it.
        nearest: Option<String>,
        /// How to write it.
        usage: String,
    },
    /// A flag stands before the command.
    #[error(
        "Invalid flags before the subcommand: {flag}\nIf these flags are for the subcommand, please put them after the subcommand."
    )]
    FlagBeforeCommand { flag: String },
    /// There is no such flag.
    #[error("flag provided but not defined: -{flag}")]
    UnknownFlag {
        flag: String,
        /// The known flag that looks most like it.
        nearest: Option<String>,
        /// How to write the command.
        usage: String,
    },
    /// A flag's value is missing.
    #[error("flag needs an argument: -{flag}")]
    MissingValue {
        flag: String,
        /// How to write the command.
        usage: String,
    },
    /// A switch is neither on nor off.
    #[error("invalid boolean value \"{value}\" for -{flag}: expected true or false")]
    InvalidBool { flag: String, value: String },
}

impl ArgumentError {
    /// The exit code: Consul's scripts know 127 as "no such command".
    pub(in crate::cli) fn exit_code(&self) -> u8 {
        match self {
            Self::UnknownCommand { .. } => 127,
            Self::UnknownSubcommand { .. }
            | Self::FlagBeforeCommand { .. }
            | Self::UnknownFlag { .. }
            | Self::MissingValue { .. }
            | Self::InvalidBool { .. } => 1,
        }
    }

    /// What was probably meant.
    pub(in crate::cli) fn hint(&self) -> Option<String> {
        match self {
            Self::UnknownCommand { nearest, .. } | Self::UnknownSubcommand { nearest, .. } => {
                nearest.as_ref().map(|name| format!("did you mean `{name}`?"))
            }
            Self::UnknownFlag { nearest, .. } => {
                nearest.as_ref().map(|name| format!("did you mean `-{name}`?"))
            }
            Self::FlagBeforeCommand { .. }
            | Self::MissingValue { .. }
            | Self::InvalidBool { .. } => None,
        }
    }

    /// How to write it.
    pub(in crate::cli) fn usage(&self) -> Option<&str> {
        match self {
            Self::UnknownCommand { usage, .. }
            | Self::UnknownSubcommand { usage, .. }
            | Self::UnknownFlag { usage, .. }
            | Self::MissingValue { usage, .. } => Some(usage),
            Self::FlagBeforeCommand { .. } | Self::InvalidBool { .. } => None,
        }
    }
}

fn unknown_command_message(word: Option<&str>) -> String {
    word.map_or_else(
        || "no command was given".to_owned(),
        |word| format!("unknown command: {word}"),
    )
}
