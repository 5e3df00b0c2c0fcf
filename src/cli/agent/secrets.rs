//! Removes the secrets in the flags of `lictor agent` from the process list.

use std::ffi::{OsStr, OsString};

use lictor_base::platform::arguments;
use lictor_base::util::error_chain::format_error_chain;
use lictor_base::util::redact::HIDDEN;
use lictor_config::{is_secret_fragment, is_secret_setting};

use crate::agent::flag::{AgentFlag, FLAGS, FlagEffect, FlagValueKind};
use crate::arguments::split_flag;
use crate::error::CliError;

/// Returns the command line to parse. If it starts an agent and contains secrets, the program first
/// executes itself again without them, and this function returns in the new program.
pub(crate) fn hide_from_process_list(
    command_line: Vec<OsString>,
) -> Result<Vec<OsString>, CliError> {
    if command_line.get(1).is_none_or(|command| command != "agent") {
        return Ok(command_line);
    }
    let restored = arguments::restore_hidden(&command_line).map_err(|error| {
        CliError::with_hint(
            format!("cannot read the hidden arguments: {}", format_error_chain(&error)),
            "use the agent's original command, because the process list omits its secrets",
        )
    })?;
    if let Some(real) = restored {
        return Ok(real);
    }
    let visible = mask_secrets(&command_line);
    if visible == command_line {
        return Ok(command_line);
    }
    let Err(error) = arguments::hide(&command_line, &visible);
    Err(CliError::with_hint(
        format!("cannot remove the secrets from the process list: {}", format_error_chain(&error)),
        "move them from the command line to a configuration file",
    ))
}

/// Replaces the value of each flag that contains a secret.
fn mask_secrets(command_line: &[OsString]) -> Vec<OsString> {
    let mut visible = Vec::new();
    let mut remaining = command_line.iter();
    while let Some(argument) = remaining.next() {
        match parse_flag_with_value(argument) {
            Some((flag, Some(value))) if has_secret(flag, &value) => {
                visible.push(format!("-{}={HIDDEN}", flag.name).into());
            }
            Some((flag, None)) => {
                visible.push(argument.clone());
                match remaining.next() {
                    Some(value) if has_secret(flag, value) => visible.push(HIDDEN.into()),
                    value => visible.extend(value.cloned()),
                }
            }
            Some((_, Some(_))) | None => visible.push(argument.clone()),
        }
    }
    visible
}

/// Returns a flag that takes a value, and that value if it follows an equals sign.
fn parse_flag_with_value(argument: &OsStr) -> Option<(&'static AgentFlag, Option<OsString>)> {
    let (name, value) = split_flag(argument)?;
    let flag = FLAGS.iter().find(|flag| name == flag.name)?;
    match flag.value {
        FlagValueKind::Text(_) | FlagValueKind::Path(_) => Some((flag, value)),
        FlagValueKind::Bool => None,
    }
}

fn has_secret(flag: &AgentFlag, value: &OsStr) -> bool {
    let value = value.to_string_lossy();
    match flag.effect {
        FlagEffect::Key(key) | FlagEffect::MapEntry(key) => is_secret_setting(key, &value),
        FlagEffect::Fragment => is_secret_fragment(&value),
        FlagEffect::Dev | FlagEffect::ConfigPath | FlagEffect::ConfigFormat => false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_secret_is_masked() {
        for (arguments, expected) in [
            ("-server|-join-token|S|-node|a", "-server|-join-token|<hidden>|-node|a"),
            ("--join-token|S|--encrypt=S", "--join-token|<hidden>|-encrypt=<hidden>"),
            ("-encrypt=S==|-encrypt|-S", "-encrypt=<hidden>|-encrypt|<hidden>"),
            (r#"-hcl|encrypt = "S""#, "-hcl|<hidden>"),
            (r#"-hcl=join_token="S""#, "-hcl=<hidden>"),
            (r#"-hcl|acl { tokens { agent = "S" } }"#, "-hcl|<hidden>"),
            (r#"-hcl|acl_master_token = "S""#, "-hcl|<hidden>"),
            (r#"-hcl|check { http = "http://u:S@db/" }"#, "-hcl|<hidden>"),
            ("-retry-join|provider=aws secret_access_key=S", "-retry-join|<hidden>"),
        ] {
            assert_eq!(mask(arguments), expected);
        }
    }

    #[test]
    fn other_arguments_are_unchanged() {
        for arguments in [
            "-join-token-file|/etc/token|-encrypt=|-join-token",
            "-node|-encrypt|-datacenter|dc1",
            "-hcl|leave_on_terminate=false|-hcl|enable_script_checks = true",
            "-retry-join|provider=aws tag_key=role tag_value=server",
        ] {
            assert_eq!(mask(arguments), arguments);
        }
    }

    /// The arguments are separated by `|`.
    fn mask(arguments: &str) -> String {
        let arguments: Vec<_> = arguments.split('|').map(OsString::from).collect();
        mask_secrets(&arguments).join(OsStr::new("|")).into_string().unwrap()
    }
}
