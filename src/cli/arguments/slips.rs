//! Refuses the command lines that an unset shell variable or a misplaced word produces.
//!
//! The rules apply to every command that is not listed as read-only, so a new command or flag is
//! covered by default. `tests/it/slips` tries them on each command.

use std::ffi::{OsStr, OsString};

use crate::arguments::{ArgumentError, split_flag};

/// Checks the arguments of one command.
#[derive(Clone, Copy)]
pub(super) struct SlipGuard<'a> {
    command: &'a clap::Command,
    /// The command's path without the program's name, such as `kv put`.
    name: &'a str,
}

/// Returns whether a command changes neither the cluster, an agent nor a file. `name` is its path
/// without the program's name.
#[must_use]
pub fn is_read_only_command(name: &str) -> bool {
    let verb = name.rsplit(' ').next().unwrap_or(name);
    READ_ONLY_VERBS.contains(&verb) || name.starts_with("catalog ") || name == "keygen"
}

impl<'a> SlipGuard<'a> {
    pub(super) fn new(command: &'a clap::Command, name: &'a str) -> Self {
        Self { command, name }
    }

    /// Refuses an empty value, which would select a flag's default: every node, no expiry, or the
    /// whole store.
    pub(super) fn check_value(self, flag: &str, value: &OsStr) -> Result<(), ArgumentError> {
        let is_exempt = self.accepts_any_value()
            || FLAGS_WITH_EMPTY_VALUE.contains(&flag)
            || COMMAND_FLAGS_WITH_EMPTY_VALUE.contains(&(self.name, flag));
        if value.is_empty() && !is_exempt {
            return Err(ArgumentError::EmptyValue { flag: flag.to_owned() });
        }
        Ok(())
    }

    /// Refuses a positional argument that is one of the command's flags. The caller skips this for
    /// the arguments after `--`.
    pub(super) fn check_flag_order(self, positionals: &[OsString]) -> Result<(), ArgumentError> {
        if PROGRAM_COMMANDS.contains(&self.name) {
            return Ok(());
        }
        let is_defined =
            |name: &OsStr| self.command.get_arguments().any(|it| it.get_long() == name.to_str());
        let mut names = positionals.iter().filter_map(|word| Some(split_flag(word)?.0));
        match names.find(|name| name == "help" || (name.to_str().is_some() && is_defined(name))) {
            Some(name) => Err(ArgumentError::MisplacedFlag { flag: name.display().to_string() }),
            None => Ok(()),
        }
    }

    /// Refuses the positional arguments of a command that takes none, and empty ones.
    pub(super) fn check_positionals(self, positionals: &[OsString]) -> Result<(), ArgumentError> {
        if self.accepts_any_value() {
            return Ok(());
        }
        if let Some(word) = positionals.first()
            && self.command.get_positionals().all(clap::Arg::is_hide_set)
        {
            let word = word.display().to_string();
            let is_for_service = self.name == "maint";
            return Err(ArgumentError::UnexpectedArgument { word, is_for_service });
        }
        let first_exempt = ARGUMENTS_WITH_EMPTY_VALUE.iter().find(|(name, _)| *name == self.name);
        let mut checked = positionals.iter().take(first_exempt.map_or(usize::MAX, |it| it.1));
        match checked.position(|word| word.is_empty()) {
            Some(index) => Err(ArgumentError::EmptyArgument { number: index + 1 }),
            None => Ok(()),
        }
    }

    /// An empty flag of the agent is like an empty key in its configuration, which it validates.
    fn accepts_any_value(self) -> bool {
        self.name == "agent" || is_read_only_command(self.name)
    }
}

/// The last words of the commands that only read. `status -dismiss` fails for an empty name.
const READ_ONLY_VERBS: [&str; 35] = [
    "audit",
    "check",
    "compare",
    "complete",
    "completion",
    "decode",
    "dig",
    "ds",
    "export",
    "get",
    "get-config",
    "help",
    "info",
    "inspect",
    "instances",
    "list",
    "list-peers",
    "members",
    "missing",
    "monitor",
    "plan",
    "preview",
    "read",
    "replaced",
    "rtt",
    "setup",
    "show",
    "state",
    "status",
    "translate-rules",
    "validate",
    "version",
    "watch",
    "whoami",
    "why",
];

/// The commands whose last arguments belong to another program, which may have the same flags.
const PROGRAM_COMMANDS: [&str; 5] = ["complete", "dev", "exec", "lock", "watch"];

/// The flags whose empty value is harmless with every command: labels, and credentials, without
/// which a command can only do less.
const FLAGS_WITH_EMPTY_VALUE: [&str; 10] = [
    "ca-file",
    "ca-path",
    "client-cert",
    "client-key",
    "description",
    "display-name",
    "reason",
    "rpc-addr",
    "tls-server-name",
    "token",
];

/// The other flags whose empty value neither selects a target nor lifts a restriction.
const COMMAND_FLAGS_WITH_EMPTY_VALUE: [(&str, &str); 12] = [
    ("acl auth-method create", "token-name-format"),
    ("acl auth-method update", "token-name-format"),
    ("acl policy create", "rules"),
    ("acl token create", "name"),
    ("acl token update", "name"),
    ("lock", "name"),
    ("operator autopilot set-config", "redundancy-zone-tag"),
    ("operator autopilot set-config", "upgrade-version-tag"),
    ("services register", "tag"),
    ("snapshot save", "append-filename"),
    ("tls cert create", "additional-dnsname"),
    ("tls cert create", "additional-ipaddress"),
];

/// The index from which a command's positional arguments may be empty.
const ARGUMENTS_WITH_EMPTY_VALUE: [(&str, usize); 8] = [
    // An empty token removes the agent's token.
    ("acl set-agent-token", 1),
    // The agents check their own flags.
    ("dev", 0),
    ("event", 0),
    ("exec", 1),
    // These two demand `-force` for an empty prefix.
    ("kv delete", 0),
    ("kv undo", 0),
    ("kv put", 1),
    ("lock", 2),
];
