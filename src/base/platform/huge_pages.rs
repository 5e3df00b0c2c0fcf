//! Turns Linux's transparent huge pages off for this process, but not for the programs that it starts.
//!
//! Where the kernel gives them to all programs, each of the allocator's many partly used regions takes
//! 2 MiB, which doubles the memory of an idle agent.

use parking_lot::Mutex;

/// Whether this process has turned huge pages off, instead of inheriting that setting.
static IS_DISABLED: Mutex<bool> = Mutex::new(false);

/// Affects only memory that has not been used yet, so call it early.
pub fn disable() {
    *IS_DISABLED.lock() |= change_setting(true);
}

/// Runs `spawn` with the setting that this process has inherited, which the new process copies.
///
/// Changing the setting between `fork` and `exec` would need unsafe code, and would prevent the use of
/// `posix_spawn`.
pub(super) fn with_inherited_setting<T>(spawn: impl FnOnce() -> T) -> T {
    let is_disabled = IS_DISABLED.lock();
    let must_restore = *is_disabled && change_setting(false);
    let spawned = spawn();
    if must_restore {
        change_setting(true);
    }
    spawned
}

/// Returns whether the setting has changed.
#[cfg(target_os = "linux")]
fn change_setting(is_disabled: bool) -> bool {
    use nix::sys::prctl::{get_thp_disable, set_thp_disable};
    get_thp_disable() == Ok(!is_disabled) && set_thp_disable(is_disabled).is_ok()
}

#[cfg(not(target_os = "linux"))]
fn change_setting(_: bool) -> bool {
    false
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use std::process::Stdio;

    use nix::sys::prctl::get_thp_disable;
    use tokio::process::Command;

    use crate::platform::spawn::spawn_program;

    #[tokio::test]
    async fn programs_do_not_inherit_the_setting() {
        let read_setting_of_child = async || {
            let mut command = Command::new("grep");
            command.args(["THP_enabled", "/proc/self/status"]).stdout(Stdio::piped());
            spawn_program(&mut command).unwrap().wait_with_output().await.unwrap().stdout
        };
        let inherited = read_setting_of_child().await;
        super::disable();
        assert_eq!(read_setting_of_child().await, inherited);
        // Another test may be starting a program.
        let _guard = super::IS_DISABLED.lock();
        assert_eq!(get_thp_disable(), Ok(true));
    }
}
