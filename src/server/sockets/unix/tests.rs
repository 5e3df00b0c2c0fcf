use lictor_base::platform::fixture::run_unprivileged;

use super::*;

fn bind_at(path: &Path) -> io::Result<UnixSocketListener> {
    bind(path, &UnixSocketPermissions::default())
}

/// Returns a socket path in a temporary directory.
fn temp_socket_path() -> (tempfile::TempDir, PathBuf) {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("http.sock");
    (dir, path)
}

#[tokio::test]
async fn drop_removes_socket_file() {
    let (_dir, path) = temp_socket_path();
    let listener = bind_at(&path).unwrap();
    assert!(path.exists());
    drop(listener);
    assert!(!path.exists());
}

#[tokio::test]
async fn a_stale_socket_is_replaced_and_a_live_one_is_not() {
    let (_dir, path) = temp_socket_path();
    // Leave a stale socket file behind, as a killed process would.
    drop(std::os::unix::net::UnixListener::bind(&path).unwrap());
    let _listener = bind_at(&path).unwrap();
    let error = bind_at(&path).err().unwrap();
    assert_eq!(error.kind(), io::ErrorKind::AddrInUse);
    assert!(path.exists());
}

#[tokio::test]
async fn non_socket_file_is_not_removed() {
    let (_dir, path) = temp_socket_path();
    fs_err::write(&path, "a letter").unwrap();
    assert_eq!(bind_at(&path).err().unwrap().kind(), io::ErrorKind::AlreadyExists);
    assert_eq!(fs_err::read_to_string(&path).unwrap(), "a letter");
}

#[tokio::test]
async fn configured_mode_is_applied() {
    let (_dir, path) = temp_socket_path();
    let settings = UnixSocketPermissions { mode: Some(0o640), ..UnixSocketPermissions::default() };
    let _listener = bind(&path, &settings).unwrap();
    assert_eq!(fs_err::metadata(&path).unwrap().permissions().mode() & 0o777, 0o640);
}

#[tokio::test]
async fn failed_chown_removes_socket_file() {
    let (_dir, path) = temp_socket_path();
    let user = Some(Uid::effective().as_raw() + 1);
    let settings = UnixSocketPermissions { user, ..UnixSocketPermissions::default() };
    assert!(run_unprivileged(|| bind(&path, &settings)).unwrap().is_err());
    assert!(!path.exists());
}

#[tokio::test]
async fn drop_keeps_socket_of_another_process() {
    let (_dir, path) = temp_socket_path();
    let listener = bind_at(&path).unwrap();
    fs_err::remove_file(&path).unwrap();
    let _other = std::os::unix::net::UnixListener::bind(&path).unwrap();
    drop(listener);
    assert!(path.exists());
}
