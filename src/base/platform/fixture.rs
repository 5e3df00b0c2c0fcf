//! Lets a test provoke permission errors even if it runs as root.

/// Runs `action` without this thread's Linux capabilities, so that file modes and owners apply to
/// root as they do to other users. Other threads are not affected.
///
/// # Errors
/// Returns an error if the capabilities cannot be changed.
pub fn run_unprivileged<T>(action: impl FnOnce() -> T) -> std::io::Result<T> {
    #[cfg(target_os = "linux")]
    {
        use rustix::thread::{CapabilitySet, CapabilitySets, capabilities, set_capabilities};

        let original = capabilities(None)?;
        set_capabilities(None, CapabilitySets { effective: CapabilitySet::empty(), ..original })?;
        let result = action();
        set_capabilities(None, original)?;
        Ok(result)
    }
    #[cfg(not(target_os = "linux"))]
    Ok(action())
}
