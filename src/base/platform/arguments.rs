//! Replaces the arguments that the process list shows for this process.
//!
//! Overwriting the arguments in place needs unsafe code, so the program executes itself again with
//! the visible arguments, and passes the real ones in an anonymous file. Unlike an environment
//! variable, that file is gone before the program starts any other. The PID, the environment and
//! the inherited file descriptors do not change.

use std::convert::Infallible;
use std::ffi::{CStr, CString, OsStr, OsString};
use std::io::{self, Read as _, Seek as _, Write as _};
use std::os::fd::{AsRawFd as _, RawFd};
use std::os::unix::ffi::OsStrExt as _;

use nix::fcntl::{FcntlArg, FdFlag, fcntl};

use crate::platform::IS_LINUX;
use crate::platform::files::create_anonymous_file;

/// Executes this program again, with the arguments `visible` and a flag for [`restore_hidden`].
/// Both lists start with the program's name. Call this before starting any thread.
///
/// # Errors
/// Returns only if the file cannot be written, or the program cannot be executed.
pub fn hide(real: &[OsString], visible: &[OsString]) -> io::Result<Infallible> {
    let mut file = create_anonymous_file()?;
    file.write_all(process_name().as_bytes_with_nul())?;
    for argument in real {
        file.write_all(CString::new(argument.as_bytes())?.as_bytes_with_nul())?;
    }
    fcntl(&file, FcntlArg::F_SETFD(FdFlag::empty()))?;
    let mut arguments = Vec::new();
    for argument in loader_arguments(real).iter().chain(visible) {
        arguments.push(CString::new(argument.as_bytes())?);
    }
    arguments.push(CString::new(format!("{DESCRIPTOR_FLAG}{}", file.as_raw_fd()))?);
    let program = CString::new(std::env::current_exe()?.as_os_str().as_bytes())?;
    nix::unistd::execv(&program, &arguments).map_err(io::Error::from)
}

/// Returns the real arguments and closes their file, or `None` if [`hide`] has not created the
/// arguments `visible`.
///
/// # Errors
/// Returns an error if the file is missing, as it is in a command that was copied from the process
/// list.
pub fn restore_hidden(visible: &[OsString]) -> io::Result<Option<Vec<OsString>>> {
    let Some(descriptor) = visible.last().and_then(|flag| parse_descriptor_flag(flag)) else {
        return Ok(None);
    };
    // Taking ownership of a raw descriptor needs unsafe code, so open the file by its path.
    let directory = if IS_LINUX { "/proc/self/fd" } else { "/dev/fd" };
    let mut file = fs_err::File::open(format!("{directory}/{descriptor}"))?;
    file.rewind()?;
    let mut contents = Vec::new();
    file.read_to_end(&mut contents)?;
    nix::unistd::close(descriptor)?;
    let contents = contents.strip_suffix(b"\0").ok_or(io::ErrorKind::InvalidData)?;
    let mut fields = contents.split(|byte| *byte == 0);
    set_process_name(&CString::new(fields.next().unwrap_or_default())?);
    Ok(Some(fields.map(|field| OsStr::from_bytes(field).to_owned()).collect()))
}

/// Returns the dynamic loader and its options, if the program was started as `ld.so PROGRAM`. The
/// loader is then the executable, and has removed them from the `real` arguments.
fn loader_arguments(real: &[OsString]) -> Vec<OsString> {
    let command_line = fs_err::read("/proc/self/cmdline").unwrap_or_default();
    let all = command_line.split_inclusive(|byte| *byte == 0);
    let count = all.clone().count().saturating_sub(real.len());
    let without_terminator = all.take(count).filter_map(|field| field.strip_suffix(b"\0"));
    without_terminator.map(|field| OsStr::from_bytes(field).to_owned()).collect()
}

fn parse_descriptor_flag(flag: &OsStr) -> Option<RawFd> {
    flag.to_str()?.strip_prefix(DESCRIPTOR_FLAG)?.parse().ok()
}

/// Returns the name that `pgrep` matches. It differs from the name of the program's file if the
/// program was started through a symbolic link, such as `consul`.
#[cfg(target_os = "linux")]
fn process_name() -> CString {
    nix::sys::prctl::get_name().unwrap_or_default()
}

#[cfg(target_os = "linux")]
fn set_process_name(name: &CStr) {
    if !name.is_empty() {
        // The name of the program's file is an acceptable fallback.
        let _ = nix::sys::prctl::set_name(name);
    }
}

#[cfg(not(target_os = "linux"))]
fn process_name() -> CString {
    CString::default()
}

#[cfg(not(target_os = "linux"))]
fn set_process_name(_: &CStr) {}

const DESCRIPTOR_FLAG: &str = "-hidden-arguments-fd=";
