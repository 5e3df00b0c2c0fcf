//! A path below the page's → a file of the binary or of `ui_config.dir`.

use std::io;
use std::path::Path;
use std::sync::LazyLock;

use data_encoding::HEXLOWER;
use lictor_base::model::limits::UI_FILE_BYTES_MAX;
use sha2::{Digest as _, Sha256};

macro_rules! embed {
    ($($name:literal)+) => { &[$(($name, include_str!(concat!("web/", $name)))),+] };
}

/// What the document loads, by name.
pub(super) const BUILT_IN: &[(&str, &str)] = embed! {
    "access.js" "address.js" "api.js" "cluster.js" "dig.js" "dom.js" "editor.js" "health.js"
    "keys.js" "list.js" "main.js" "nodes.js" "overview.js" "page.css" "parts.js" "services.js"
    "token.js"
};

/// The folder of those files. Its name changes with their content, so browsers may keep them for ever.
pub(super) static ASSETS: LazyLock<String> = LazyLock::new(|| {
    let hasher = BUILT_IN.iter().fold(Sha256::new(), |hasher, (_, text)| hasher.chain_update(text));
    format!("assets/{:.16}/", HEXLOWER.encode(&hasher.finalize()))
});

/// `main.js` of `assets/HASH/main.js`. Any hash will do: during an update, a proxy asks old and new agents.
fn asset_name(path: &str) -> Option<&str> {
    Some(path.strip_prefix("assets/")?.split_once('/')?.1)
}

pub(super) fn built_in(path: &str) -> Option<&'static str> {
    let wanted = asset_name(path)?;
    BUILT_IN.iter().find(|(name, _)| *name == wanted).map(|(_, text)| *text)
}

/// Reads a file of the operator's folder; never a hidden one, nor by `..`.
pub(super) async fn read(folder: &Path, path: &str) -> io::Result<Option<Vec<u8>>> {
    let (folder, path) = (folder.to_owned(), path.to_owned());
    tokio::task::spawn_blocking(move || read_blocking(&folder, &path)).await?
}

fn read_blocking(folder: &Path, path: &str) -> io::Result<Option<Vec<u8>>> {
    if path.split('/').any(|piece| piece.is_empty() || piece.starts_with('.')) {
        return Ok(None);
    }
    for file in [Some(path), asset_name(path)].into_iter().flatten().map(|name| folder.join(name)) {
        match fs_err::metadata(&file) {
            Ok(found) if UI_FILE_BYTES_MAX < found.len() => {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
            Ok(found) if found.is_file() => return fs_err::read(file).map(Some),
            _ => {}
        }
    }
    Ok(None)
}

/// Browsers recognise fonts and most pictures by their content.
pub(super) fn content_type(path: &str) -> &'static str {
    match path.rsplit('.').next().unwrap_or_default().to_ascii_lowercase().as_str() {
        "html" => "text/html; charset=utf-8",
        "js" | "mjs" => "text/javascript; charset=utf-8",
        "css" => "text/css; charset=utf-8",
        "json" => "application/json",
        "svg" => "image/svg+xml",
        _ => "application/octet-stream",
    }
}
