//! Replaces a database directory atomically.
//!
//! The replacement is written to `NAME.new`. Then the old directory, if any, is renamed to
//! `NAME.old`, and the new one to `NAME`. If startup finds no `NAME`, it completes the second
//! rename. It then removes any leftovers.
//!
//! overlayfs cannot rename a directory of its lower layer. The new directory is then renamed to
//! `NAME.ready`, which commits the replacement, and the old one is deleted in place.

use std::io;
use std::path::{Path, PathBuf};

use fs_err::{self as fs, File};

/// Returns `PATH.new`, the directory in which to build the replacement for `path`, after deleting
/// any directory of that name from an earlier attempt.
pub(in crate::raft) fn prepare_replacement_path(path: &Path) -> io::Result<PathBuf> {
    let new = path_with_suffix(path, "new");
    remove_dir_if_exists(&new)?;
    Ok(new)
}

/// Durably renames `PATH.new` to `path`, and deletes the old directory. The new directory must be
/// fully synced, and no file in either directory may be open.
pub(in crate::raft) fn swap_in_replacement_dir(path: &Path) -> io::Result<()> {
    let old = path_with_suffix(path, "old");
    remove_dir_if_exists(&old)?;
    let new = path_with_suffix(path, "new");
    install_ready_dir(path)?;
    match fs::rename(path, &old) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            rename_durably(&new, &path_with_suffix(path, "ready"))?;
            return install_ready_dir(path);
        }
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        Ok(()) | Err(_) => rename_durably(&new, path)?,
    }
    remove_dir_if_exists(&old)
}

/// Renames a directory, or deletes it atomically if the lower layer of an overlay retains it.
pub(in crate::raft) fn move_dir_aside(path: &Path, to: &Path) -> io::Result<()> {
    remove_dir_if_exists(to)?;
    match fs::rename(path, to) {
        Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
            fs::create_dir(prepare_replacement_path(path)?)?;
            swap_in_replacement_dir(path)?;
            fs::remove_dir(path)
        }
        result => result,
    }
}

/// Deletes a directory, and whatever an interrupted replacement of it has left. This is not atomic.
pub(in crate::raft) fn remove_replaceable_dir(path: &Path) -> io::Result<()> {
    recover_interrupted_swap(path)?;
    remove_dir_if_exists(path)
}

/// Completes or rolls back a replacement that a crash interrupted. Must be called before the
/// directory is opened.
pub(in crate::raft) fn recover_interrupted_swap(path: &Path) -> io::Result<()> {
    let new = path_with_suffix(path, "new");
    let old = path_with_suffix(path, "old");
    install_ready_dir(path)?;
    if !path.exists() && old.exists() {
        fs::rename(if new.exists() { &new } else { &old }, path)?;
    }
    remove_dir_if_exists(&new)?;
    remove_dir_if_exists(&old)
}

fn install_ready_dir(path: &Path) -> io::Result<()> {
    let ready = path_with_suffix(path, "ready");
    if ready.exists() {
        remove_dir_if_exists(path)?;
        rename_durably(&ready, path)?;
    }
    Ok(())
}

fn rename_durably(from: &Path, to: &Path) -> io::Result<()> {
    fs::rename(from, to)?;
    to.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

fn path_with_suffix(path: &Path, suffix: &str) -> PathBuf {
    let mut name = path.as_os_str().to_owned();
    name.push(".");
    name.push(suffix);
    name.into()
}

fn remove_dir_if_exists(path: &Path) -> io::Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        Ok(()) | Err(_) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Creates the `found` directories and runs `recover_interrupted_swap`. `expected` lists each
    /// remaining directory with its original name.
    #[track_caller]
    fn check_recovery(found: &[&str], expected: &[(&str, &str)]) {
        let dir = tempfile::tempdir().unwrap();
        for name in found {
            fs::create_dir(dir.path().join(name)).unwrap();
            fs::write(dir.path().join(name).join("content"), name).unwrap();
        }
        recover_interrupted_swap(&dir.path().join("state")).unwrap();
        let mut remaining: Vec<_> = fs::read_dir(dir.path())
            .unwrap()
            .map(|entry| entry.unwrap().path())
            .map(|path| {
                let name = path.file_name().unwrap().to_str().unwrap().to_owned();
                (name, fs::read_to_string(path.join("content")).unwrap())
            })
            .collect();
        remaining.sort();
        let expected: Vec<_> =
            expected.iter().map(|(name, text)| ((*name).to_owned(), (*text).to_owned())).collect();
        assert_eq!(remaining, expected, "{found:?}");
    }

    #[test]
    fn interrupted_swap_recovers_one_complete_dir() {
        check_recovery(&[], &[]);
        check_recovery(&["state"], &[("state", "state")]);
        check_recovery(&["state", "state.new"], &[("state", "state")]);
        check_recovery(&["state.old", "state.new"], &[("state", "state.new")]);
        check_recovery(&["state", "state.old"], &[("state", "state")]);
        check_recovery(&["state.old"], &[("state", "state.old")]);
        check_recovery(&["state.new"], &[]);
        check_recovery(&["state", "state.ready"], &[("state", "state.ready")]);
        check_recovery(&["state.ready"], &[("state", "state.ready")]);
    }

    #[test]
    fn swap_replaces_old_dir() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("state");
        fs::create_dir(&path).unwrap();
        fs::write(path.join("old"), "").unwrap();
        let new = prepare_replacement_path(&path).unwrap();
        fs::create_dir(&new).unwrap();
        fs::write(new.join("new"), "").unwrap();
        swap_in_replacement_dir(&path).unwrap();
        assert!(path.join("new").exists() && !path.join("old").exists());
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
