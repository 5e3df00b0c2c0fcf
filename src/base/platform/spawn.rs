//! Starts a user's program, and explains why the kernel cannot run it.

use std::path::Path;
use std::{env, io};

use nix::errno::Errno;
use tokio::process::{Child, Command};

/// Spawns `command`.
///
/// # Errors
/// Returns the system's error, preceded by its likely cause if that is a common mistake.
pub fn spawn_program(command: &mut Command) -> io::Result<Child> {
    command.spawn().map_err(|error| explain_spawn_error(command, error))
}

/// Adds the likely cause, because the kernel reports a missing interpreter like a missing program.
fn explain_spawn_error(command: &Command, error: io::Error) -> io::Error {
    let program = command.as_std().get_program().to_string_lossy();
    let cause = match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOENT) if program_exists(&program) => {
            "it has CRLF line endings, or its interpreter is missing"
        }
        Some(Errno::ENOENT) if program.split(' ').next().is_some_and(program_exists) => {
            "give each argument as a separate string"
        }
        Some(Errno::ENOEXEC) => "a script must begin with `#!`, without a byte order mark",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{cause}: {error}"))
}

fn program_exists(program: &str) -> bool {
    if program.contains('/') {
        return Path::new(program).is_file();
    }
    env::split_paths(&env::var_os("PATH").unwrap_or_default()).any(|it| it.join(program).is_file())
}
