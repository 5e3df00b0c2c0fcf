//! Canonical Value → the settings of the web page.
//!
//! A bad value is a warning: files that have one were accepted while these keys had no effect.

use std::path::PathBuf;

use crate::build::set;
use crate::read::{self, Notes};
use crate::value::Value;

/// `ui_config`, and the keys that Consul had for it before 1.9.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PageSettings {
    pub is_enabled: bool,
    /// With a slash at both ends.
    pub path: String,
    /// Files to serve in the place of the built-in ones.
    pub folder: Option<PathBuf>,
    /// Template of the link on the page of a service; empty for none.
    pub dashboard: String,
}

impl PageSettings {
    #[must_use]
    pub fn new(is_enabled: bool) -> Self {
        Self { is_enabled, path: "/ui/".to_owned(), folder: None, dashboard: String::new() }
    }
}

pub(crate) fn read(notes: &mut Notes, root: &Value, page: &mut PageSettings) {
    read_keys(notes, root, ["ui", "ui_content_path", "ui_dir"], page);
    if let Some(stanza) = root.entry("ui_config") {
        read_keys(notes, stanza, ["enabled", "content_path", "dir"], page);
        let link = read::map(stanza, DASHBOARDS).remove("service").unwrap_or_default();
        let scheme = link.split("://").next().unwrap_or_default().to_ascii_lowercase();
        if link.is_empty() || ["http", "https"].contains(&scheme.as_str()) {
            page.dashboard = link;
        } else {
            let text =
                "the link to a dashboard is left out: it must begin with http:// or https://";
            notes.warn(read::place(stanza, DASHBOARDS), text);
        }
    }
    page.is_enabled |= page.folder.is_some();
}

fn read_keys(
    notes: &mut Notes,
    object: &Value,
    [enabled, path, folder]: [&str; 3],
    page: &mut PageSettings,
) {
    let stated = |key| Some(read::text(object, key)).filter(|text| !text.is_empty());
    set(&mut page.is_enabled, read::flag(object, enabled));
    set(&mut page.folder, stated(folder).map(|text| Some(text.into())));
    match stated(path).map(|text| text.trim_matches('/')) {
        None => {}
        Some(text) if text.split('/').all(is_path_piece) => page.path = format!("/{text}/"),
        Some(_) => {
            let rule = "takes letters, digits, `-` and `_` between slashes, and no part like `v1`";
            let text = format!("the web page stays at {}: `{path}` {rule}", page.path);
            notes.warn(read::place(object, path), text);
        }
    }
}

/// `v1` and its like belong to the API.
fn is_path_piece(piece: &str) -> bool {
    !matches!(piece.as_bytes(), [] | [b'v', b'0'..=b'9', ..])
        && piece.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

const DASHBOARDS: &str = "dashboard_url_templates";
