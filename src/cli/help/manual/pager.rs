//! Shows text in the user's pager.

use std::env::{self, VarError};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use lictor_base::platform::files::create_anonymous_file;

/// Shows `text` in `$PAGER` or `less`. The pager replaces this process (`exec`), so it receives
/// signals directly.
///
/// Returns only if no pager can be used; the caller then prints the text itself.
pub(super) fn exec_pager(text: &str) {
    let is_dumb =
        env::var_os("TERM").is_none_or(|terminal| terminal.is_empty() || terminal == "dumb");
    let mut command = match env::var("PAGER") {
        _ if is_dumb => return,
        // An empty `PAGER` disables paging.
        Ok(pager) if pager.trim().is_empty() => return,
        Ok(pager) => {
            let mut command = Command::new("sh");
            command.args(["-c", &pager]);
            command
        }
        Err(VarError::NotPresent | VarError::NotUnicode(_)) => Command::new("less"),
    };
    if env::var_os("LESS").is_none() {
        // Make `less` exit if the text fits on one screen, and leave the text visible.
        command.env("LESS", "FRX");
    }
    if let Ok(file) = write_to_anonymous_file(text) {
        // `exec` returns only if the pager could not be started.
        let _ = command.stdin(file).exec();
    }
}

/// Writes text to an anonymous file, which becomes the pager's stdin. A pipe would not work,
/// because no process is left to write to it after `exec`.
fn write_to_anonymous_file(text: &str) -> io::Result<File> {
    let mut file = create_anonymous_file()?;
    file.write_all(text.as_bytes())?;
    file.write_all(b"\n")?;
    file.rewind()?;
    Ok(file)
}
