//! Decides how the words of a command line become a program: as arguments, or as a line for the
//! shell.

use std::ffi::{OsStr, OsString};
use std::sync::LazyLock;

use clap::{ArgAction, Args};
use lictor_base::platform::process::shell;
use lictor_base::platform::spawn::{find_program, find_script_without_interpreter};
use regex::Regex;
use tokio::process::Command;

use crate::error::CliError;

/// Flags of the commands that run a program.
#[derive(Args)]
pub(crate) struct ShellFlags {
    /// `true` joins the words into one line for $SHELL; `false` runs the program without a shell
    #[arg(long, value_name = "true|false", action = ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    shell: Option<bool>,
}

impl ShellFlags {
    pub(crate) fn allows_shell(&self) -> bool {
        self.shell != Some(false)
    }

    /// Without `-shell`, one word is a line for the shell, and several are a program with its
    /// arguments.
    ///
    /// # Errors
    /// Returns an error if the program is empty, or if several words look like a line for the shell.
    pub(crate) fn parse_program(&self, words: &[OsString]) -> Result<Program, CliError> {
        if words.first().is_some_and(|word| word.is_empty()) {
            return Err(CliError::with_hint("The program is empty", "is a shell variable unset?"));
        }
        let argv = match (self.shell, words) {
            (Some(false), _) => words.to_vec(),
            (Some(true), _) | (None, [] | [_]) => {
                vec![shell().into(), "-c".into(), words.join(OsStr::new(" "))]
            }
            (None, [first, arguments @ ..]) => {
                reject_shell_syntax(first, words)?;
                match first.to_str().and_then(find_script_without_interpreter) {
                    Some(script) => [&[shell().into(), script.into()], arguments].concat(),
                    None => words.to_vec(),
                }
            }
        };
        Ok(Program { argv, name: program_name(words) })
    }
}

/// A program that can be started any number of times.
pub(crate) struct Program {
    argv: Vec<OsString>,
    /// The program without its arguments, which may be secret.
    pub(crate) name: String,
}

impl Program {
    pub(crate) fn build_command(&self) -> Command {
        let mut argv = self.argv.iter();
        let mut command = Command::new(argv.next().cloned().unwrap_or_default());
        command.args(argv);
        command
    }
}

fn reject_shell_syntax(first: &OsStr, words: &[OsString]) -> Result<(), CliError> {
    let mut words = words.iter().filter_map(|word| word.to_str());
    let message = if let Some(word) = words.find(|word| SHELL_OPERATOR.is_match(word)) {
        format!("{word:?} has a meaning for the shell, but would be passed as an argument")
    } else if first.to_str().is_some_and(|name| find_program(name).is_none()) {
        format!("{:?} is not a program", first.to_string_lossy())
    } else {
        return Ok(());
    };
    Err(CliError::with_hint(
        message,
        "`-shell=true` joins the words into one line for the shell, and `-shell=false` passes \
         each word unchanged",
    ))
}

/// Returns the first word of a command, or `sh` if that is not a plain path, as in `KEY=secret job`.
fn program_name(words: &[OsString]) -> String {
    let first = words.first().map_or_default(|word| word.to_string_lossy());
    let name = first.split([' ', '\t', '\n', ';']).find(|it| !it.is_empty());
    let is_path = |name: &&str| name.chars().all(|it| it.is_alphanumeric() || "/._-+".contains(it));
    name.filter(is_path).unwrap_or("sh").to_owned()
}

/// Matches a word that is a control operator or a redirection (POSIX, Shell Command Language §2.7
/// and §2.9). Words such as `<html>` and `>=1.2` do not match.
static SHELL_OPERATOR: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r"^(\|[|&]?|&&?|;;?|[()]|([0-9]*|&)(>[>&|]?|<[>&]|<{1,3})[^\s<>=]*)$";
    #[expect(clippy::expect_used, reason = "the pattern is a constant, and a test compiles it")]
    Regex::new(pattern).expect("the pattern is valid")
});

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_whole_operators_and_redirections_are_shell_syntax() {
        for word in "| || |& & && ; ( ) > >> >out 2>/dev/null 2>&1 &>log < <in <<EOF <<<".split(' ')
        {
            assert!(SHELL_OPERATOR.is_match(word), "{word}");
        }
        for word in ["a|b", "a;b", "a>b", "<html>", ">=1.2", "> quoted text", "$HOME", "*", "a&b=c"]
        {
            assert!(!SHELL_OPERATOR.is_match(word), "{word}");
        }
    }

    #[test]
    fn the_name_of_a_program_has_no_argument_or_variable() {
        for (first, name) in [
            ("./backup", "./backup"),
            (" mysqldump -psecret", "mysqldump"),
            ("report; sleep 60", "report"),
            ("PASSWORD='a b' job", "sh"),
        ] {
            assert_eq!(program_name(&[first.into(), "secret".into()]), name);
        }
    }
}
