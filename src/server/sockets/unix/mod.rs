//! Path → a listener on a Unix socket, whose file is removed with it.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use lictor_base::accept::Accept;
use lictor_config::UnixSocketPermissions;
use nix::unistd::{Gid, Uid, chown};
use socket2::{Domain, SockAddr, Socket, Type};
use tokio::net::{UnixListener, UnixStream};

use crate::server::sockets::BACKLOG;

/// A listener on a Unix socket. Dropping it removes the socket's file.
pub(in crate::server) struct UnixSocketListener {
    listener: UnixListener,
    path: PathBuf,
    /// Which file that is: device and number.
    file: (u64, u64),
}

/// Binds a Unix socket in place of one that nobody listens on any more.
///
/// # Errors
/// The system's; [`io::ErrorKind::AddrInUse`] where somebody listens there, [`io::ErrorKind::AlreadyExists`] where
/// something else has the name.
pub(super) fn bind(
    path: &Path,
    settings: &UnixSocketPermissions,
) -> io::Result<UnixSocketListener> {
    remove_stale(path)?;
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    socket.set_nonblocking(true)?;
    socket.bind(&SockAddr::unix(path)?)?;
    let prepared = apply_permissions(path, settings).and_then(|file| {
        // Only from here on can anybody connect: nobody gets in before owner and mode say who may.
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
    pub(in crate::server) fn path(&self) -> &Path {
        &self.path
    }
}

impl Accept for UnixSocketListener {
    type Stream = UnixStream;
    type Peer = ();

    async fn accept(&self) -> io::Result<(UnixStream, ())> {
        let (stream, _unnamed) = self.listener.accept().await?;
        Ok((stream, ()))
    }
}

impl Drop for UnixSocketListener {
    fn drop(&mut self) {
        // Somebody else's may stand in its place by now.
        if fs_err::symlink_metadata(&self.path)
            .is_ok_and(|metadata| file_identity(&metadata) == self.file)
        {
            let _ = fs_err::remove_file(&self.path);
        }
    }
}

/// Takes the file of a socket away that nobody listens on.
fn remove_stale(path: &Path) -> io::Result<()> {
    let metadata = match fs_err::symlink_metadata(path) {
        Ok(metadata) => metadata,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(()),
        Err(error) => return Err(error),
    };
    if !metadata.file_type().is_socket() {
        let message = "there is something that is no socket";
        return Err(io::Error::new(io::ErrorKind::AlreadyExists, message));
    }
    let socket = Socket::new(Domain::UNIX, Type::STREAM, None)?;
    // A full queue must not be waited for: it is one of somebody who listens.
    socket.set_nonblocking(true)?;
    match socket.connect(&SockAddr::unix(path)?) {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => fs_err::remove_file(path),
        Err(error) if error.kind() != io::ErrorKind::WouldBlock => Err(error),
        Ok(()) | Err(_) => Err(io::ErrorKind::AddrInUse.into()),
    }
}

/// Gives a socket's file the owner and mode that are stated, and says which file it is.
fn apply_permissions(path: &Path, settings: &UnixSocketPermissions) -> io::Result<(u64, u64)> {
    let (user, group) = (settings.user.map(Uid::from_raw), settings.group.map(Gid::from_raw));
    if user.is_some() || group.is_some() {
        chown(path, user, group)?;
    }
    if let Some(mode) = settings.mode {
        fs_err::set_permissions(path, Permissions::from_mode(mode))?;
    }
    Ok(file_identity(&fs_err::symlink_metadata(path)?))
}

fn file_identity(metadata: &std::fs::Metadata) -> (u64, u64) {
    (metadata.dev(), metadata.ino())
}

#[cfg(test)]
mod tests;
