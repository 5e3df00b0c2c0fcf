//! Listens on a Unix socket, and removes the socket file when the listener is dropped.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use lictor_base::accept::Accept;
use lictor_config::UnixSocketPermissions;
use nix::unistd::{Gid, Uid, chown};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{UnixListener, UnixStream};

use crate::sockets::BACKLOG;

/// A Unix socket listener. Dropping it removes the socket file.
pub(crate) struct UnixSocketListener {
    listener: UnixListener,
    path: PathBuf,
    /// The device and inode numbers of the socket file.
    file: (u64, u64),
}

/// Binds a Unix socket, replacing a stale socket file that has no listener.
/// # Errors
/// Returns [`io::ErrorKind::AddrInUse`] if another process is listening on the path,
/// [`io::ErrorKind::AlreadyExists`] if the path is not a socket, or any other OS error.
pub(super) fn bind(
    path: &Path,
    settings: &UnixSocketPermissions,
) -> io::Result<UnixSocketListener> {
    remove_stale_socket_file(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::unix(path)?)?;
    let prepared = apply_permissions(path, settings).and_then(|file| {
        // Listen only now, so that no client can connect before the owner and mode are set.
        socket.listen(BACKLOG)?;
        Ok((UnixListener::from_std(socket.into())?, file))
    });
    match prepared {
        Ok((listener, file)) => Ok(UnixSocketListener { listener, path: path.to_owned(), file }),
        Err(error) => {
            let _ = fs_err::remove_file(path);
            Err(error)
        }
    }
}

impl UnixSocketListener {
    pub(crate) fn path(&self) -> &Path {
        &self.path
    }
}

impl Accept for UnixSocketListener {
    type Stream = UnixStream;
    type Peer = ();

    async fn accept_connection(&self) -> io::Result<(UnixStream, ())> {
        let (stream, _unnamed) = self.listener.accept().await?;
        Ok((stream, ()))
    }
}

impl Drop for UnixSocketListener {
    fn drop(&mut self) {
        // Another process may have replaced the file with its own socket by now.
        if fs_err::symlink_metadata(&self.path)
            .is_ok_and(|metadata| device_and_inode(&metadata) == self.file)
        {
            let _ = fs_err::remove_file(&self.path);
        }
    }
}

/// Removes the socket file at `path` if no process is listening on it.
fn remove_stale_socket_file(path: &Path) -> io::Result<()> {
    let metadata = match fs_err::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if !metadata.file_type().is_socket() {
        let message = "the path exists and is not a socket";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // Connect without blocking. If the listener's backlog is full, a blocking connect would hang,
    // although that already proves that a process is listening.
    socket.set_nonblocking(true)?;
    match socket.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs_err::remove_file(path),
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        Ok(()) | Err(_) => Err(io::ErrorKind::AddrInUse.into()),
    }
}

/// Applies the configured owner and mode to the socket file, and returns its device and inode
/// numbers.
fn apply_permissions(path: &Path, settings: &UnixSocketPermissions) -> io::Result<(u64, u64)> {
    let user = settings.user.map(Uid::from_raw);
    let group = settings.group.map(Gid::from_raw);
    if user.is_some() || group.is_some() {
        chown(path, user, group)?;
    }
    if let Some(mode) = settings.mode {
        fs_err::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(device_and_inode(&fs_err::symlink_metadata(path)?))
}

fn device_and_inode(metadata: &std::fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

#[cfg(test)]
mod tests;
