//! Resolves a web UI path to an embedded asset or to a file in `ui_config.dir`.

use std::io;
use std::path::Path;
use std::sync::LazyLock;

use data_encoding::HEXLOWER;
use lictor_base::model::limits::UI_FILE_BYTES_MAX;
use sha2::{Digest as _, Sha256};

macro_rules! embed {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("web/", $name)))),+] };
}

/// The name and content of each asset that the web UI loads.
pub(super) const EMBEDDED: &[(&str, &str)] = embed! {
    "access.js" "actions.js" "address.js" "api.js" "catalog.js" "cluster.js" "dig.js" "dom.js"
    "editor.js" "health.js" "icons.css" "keys.js" "list.js" "main.js" "nodes.js" "overview.js"
    "page.css" "parts.js" "problems.js" "service.js" "services.js" "sessions.js" "timeline.js"
    "token.js" "traffic.js" "consumers.js" "availability.js" "diff.js" "versions.js"
};

/// URL directory of the embedded assets. It contains a content hash, so browsers can cache them
/// forever.
pub(super) static ASSETS_DIR: LazyLock<String> = LazyLock::new(|| {
    let hasher = EMBEDDED.iter().fold(Sha256::new(), |hasher, (_, text)| hasher.chain_update(text));
    format!("assets/{:.16}/", HEXLOWER.encode(&hasher.finalize()))
});

/// Extracts `main.js` from `assets/HASH/main.js`. The hash is not checked: during a rolling upgrade
/// behind a load balancer, the HTML and its assets may be served by agents of different versions.
fn asset_name_from_path(path: &str) -> Option<&str> {
    Some(path.strip_prefix("assets/")?.split_once('/')?.1)
}

pub(super) fn find_embedded_asset(path: &str) -> Option<&'static str> {
    let wanted = asset_name_from_path(path)?;
    EMBEDDED.iter().find(|(name, _)| *name == wanted).map(|(_, text)| *text)
}

/// Reads a file from `dir`. Returns `None` for missing or hidden files, and for paths that contain
/// `..`.
pub(super) async fn read_file(dir: &Path, path: &str) -> io::Result<Option<Vec<u8>>> {
    let dir = dir.to_owned();
    let path = path.to_owned();
    tokio::task::spawn_blocking(move || read_file_blocking(&dir, &path)).await?
}

fn read_file_blocking(dir: &Path, path: &str) -> io::Result<Option<Vec<u8>>> {
    if path.split('/').any(|segment| segment.is_empty() || segment.starts_with('.')) {
        return Ok(None);
    }
    for file in
        [Some(path), asset_name_from_path(path)].into_iter().flatten().map(|name| dir.join(name))
    {
        match fs_err::metadata(&file) {
            Ok(metadata) if UI_FILE_BYTES_MAX < metadata.len() => {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            Ok(metadata) if metadata.is_file() => return fs_err::read(file).map(Some),
            _ => {}
        }
    }
    Ok(None)
}

/// Returns the MIME type for a file extension. Browsers detect fonts and most images by their
/// content.
pub(super) fn content_type_for_path(path: &str) -> &'static str {
    match path.rsplit('.').next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "html" => "text/html; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        _ => "application/octet-stream",
    }
}
