//! A long text → the user's pager.

use std::env::{self, VarError};
use std::fs::File;
use std::io::{self, Seek as _, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

use nix::sys::memfd::{MFdFlags, memfd_create};

/// Has `$PAGER`, or `less`, show a text in the place of this process, which thus needs to pass on no signals. Returns
/// where no pager can: the caller prints the text itself.
pub(super) fn exec_pager(text: &str) {
    let is_dumb =
        env::var_os("TERM").is_none_or(|terminal| terminal.is_empty() || terminal == "dumb");
    let mut command = match env::var("PAGER") {
        _ if is_dumb => return,
        // No pager is wanted.
        Ok(pager) if pager.trim().is_empty() => return,
        Ok(pager) => {
            let mut command = Command::new("sh");
            command.args(["-c", &pager]);
            command
        }
        Err(VarError::NotPresent | VarError::NotUnicode(_)) => Command::new("less"),
    };
    if env::var_os("LESS").is_none() {
        // Ends at once where all fits into one screen, and leaves the text there.
        command.env("LESS", "FRX");
    }
    if let Ok(file) = write_to_memfd(text) {
        // It returns only where the program could not be started.
        let _ = command.stdin(file).exec();
    }
}

/// A file without a name that holds a text: a pipe would need somebody who fills it.
fn write_to_memfd(text: &str) -> io::Result<File> {
    let mut file = File::from(memfd_create("manual", MFdFlags::empty())?);
    file.write_all(text.as_bytes())?;
    file.write_all(b"\n")?;
    file.rewind()?;
    Ok(file)
}
