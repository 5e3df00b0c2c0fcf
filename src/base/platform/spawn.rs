//! Starts a user's program, optionally in its own process group, and explains why it cannot run.

use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::{env, io};

use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::{AccessFlags, Pid, access};
use tokio::process::{Child, Command};

use crate::platform::huge_pages;

/// Spawns `command`.
///
/// # Errors
/// Returns the system's error, preceded by its likely cause if that is a common mistake.
pub fn spawn_program(command: &mut Command) -> io::Result<Child> {
    huge_pages::with_inherited_setting(|| command.spawn())
        .map_err(|error| explain_spawn_error(command, error))
}

/// A program and its descendants. Dropping it kills all of them, unless the program has been reaped.
#[derive(Debug)]
pub struct ProcessGroup {
    /// The program, whose process ID is also the ID of the group.
    pub leader: Child,
}

impl ProcessGroup {
    /// Spawns `command` as the leader of a new process group.
    ///
    /// # Errors
    /// Returns the error of [`spawn_program`].
    pub fn spawn(command: &mut Command) -> io::Result<Self> {
        spawn_program(command.process_group(0)).map(|leader| Self { leader })
    }

    /// Sends SIGKILL to the group. Does nothing once the leader has been reaped, because its ID may
    /// then be reused.
    pub fn kill(&self) {
        if let Some(id) = self.leader.id().and_then(|id| i32::try_from(id).ok()) {
            // `killpg` fails only if the whole group has already exited.
            let _ = killpg(Pid::from_raw(id), Signal::SIGKILL);
        }
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Adds the likely cause, because the kernel reports a missing interpreter like a missing program.
fn explain_spawn_error(command: &Command, error: io::Error) -> io::Error {
    let program = command.as_std().get_program().to_string_lossy();
    let cause = match error.raw_os_error().map(Errno::from_raw) {
        Some(Errno::ENOENT) if find_program(&program).is_some() => {
            "it has CRLF line endings, or its interpreter is missing"
        }
        Some(Errno::ENOENT) if program.split(' ').next().and_then(find_program).is_some() => {
            "give each argument as a separate string"
        }
        Some(Errno::ENOEXEC) => "a script must begin with `#!`, without a byte order mark",
        _ => return error,
    };
    io::Error::new(error.kind(), format!("{cause}: {error}"))
}

/// Returns why a script that has started and failed cannot work, if its `#!` line shows that.
///
/// The kernel passes the CR of a CRLF to the interpreter as part of its argument. Shells and `env`
/// then fail with obscure messages, whereas others, such as Perl, ignore it.
#[must_use]
pub fn explain_failed_script(program: &str) -> Option<&'static str> {
    let head = read_head(&find_program(program)?)?;
    let head = String::from_utf8_lossy(&head);
    let (line, _) = head.strip_prefix("#!")?.split_once('\n')?;
    let interpreter = line.strip_suffix('\r')?.split_whitespace().next()?;
    (interpreter.ends_with("sh") || interpreter.ends_with("/env"))
        .then_some("the script has CRLF line endings")
}

/// Returns the file of an executable script that has no `#!` line. A shell runs such a script,
/// whereas the kernel refuses it.
#[must_use]
pub fn find_script_without_interpreter(program: &str) -> Option<PathBuf> {
    let path = find_program(program).filter(|path| access(path, AccessFlags::X_OK).is_ok())?;
    let head = read_head(&path)?;
    (!head.starts_with(b"#!") && !head.contains(&0)).then_some(path)
}

/// Reads the part of a file from which the kernel decides how to run it.
fn read_head(path: &Path) -> Option<Vec<u8>> {
    let mut head = Vec::new();
    fs_err::File::open(path).ok()?.take(256).read_to_end(&mut head).ok()?;
    Some(head)
}

/// Returns the file that a command of this name would run.
#[must_use]
pub fn find_program(program: &str) -> Option<PathBuf> {
    if program.contains('/') {
        return Some(PathBuf::from(program)).filter(|it| it.is_file());
    }
    env::split_paths(&env::var_os("PATH")?).map(|it| it.join(program)).find(|it| it.is_file())
}
