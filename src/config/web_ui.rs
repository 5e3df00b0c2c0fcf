//! Reads the web UI settings.
//!
//! An invalid value causes only a warning, because the UI is no reason to keep DNS from
//! starting.

use std::path::PathBuf;

use crate::build::set_if_some;
use crate::read::{self, Diagnostics};
use crate::syntax::value::ConfigValue;

/// The settings from `ui_config` and from its legacy top-level keys (before Consul 1.9).
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UiSettings {
    pub is_enabled: bool,
    /// The URL path of the UI, with a leading and a trailing slash.
    pub content_path: String,
    /// A directory to serve instead of the built-in files.
    pub dir: Option<PathBuf>,
    /// URL template for the dashboard link on a service's page. Empty means no link.
    pub dashboard_url: String,
}

impl UiSettings {
    #[must_use]
    pub fn new(is_enabled: bool) -> Self {
        Self {
            is_enabled,
            content_path: "/ui/".to_owned(),
            dir: None,
            dashboard_url: String::new(),
        }
    }
}

pub(crate) fn read_ui_settings(
    diagnostics: &mut Diagnostics,
    root: &ConfigValue,
    ui: &mut UiSettings,
) {
    read_ui_keys(diagnostics, root, ["ui", "ui_content_path", "ui_dir"], ui);
    if let Some(stanza) = root.get("ui_config") {
        read_ui_keys(diagnostics, stanza, ["enabled", "content_path", "dir"], ui);
        let link =
            read::get_string_map(stanza, DASHBOARDS_KEY).remove("service").unwrap_or_default();
        let scheme = link.split("://").next().unwrap_or_default().to_ascii_lowercase();
        if link.is_empty() || ["http", "https"].contains(&scheme.as_str()) {
            ui.dashboard_url = without_credentials(&link);
            if ui.dashboard_url != link {
                let text = "credentials are removed from the dashboard link, because the web UI shows it without a token";
                diagnostics.warn(read::key_location(stanza, DASHBOARDS_KEY), text);
            }
        } else {
            let text = "the dashboard link is ignored: it must start with http:// or https://";
            diagnostics.warn(read::key_location(stanza, DASHBOARDS_KEY), text);
        }
    }
    ui.is_enabled |= ui.dir.is_some();
}

fn read_ui_keys(
    diagnostics: &mut Diagnostics,
    object: &ConfigValue,
    [enabled, path, dir]: [&str; 3],
    ui: &mut UiSettings,
) {
    let configured = |key| Some(read::get_str(object, key)).filter(|text| !text.is_empty());
    set_if_some(&mut ui.is_enabled, read::get_bool(object, enabled));
    set_if_some(&mut ui.dir, configured(dir).map(|text| Some(text.into())));
    match configured(path).map(|text| text.trim_matches('/')) {
        None => {}
        Some(text) if text.split('/').all(is_valid_path_segment) => {
            ui.content_path = format!("/{text}/");
        }
        Some(_) => {
            let rule = "may contain only letters, digits, `-` and `_` between slashes, and no segment like `v1`";
            let text = format!("the web UI stays at {}: `{path}` {rule}", ui.content_path);
            diagnostics.warn(read::key_location(object, path), text);
        }
    }
}

/// Removes the user info (RFC 3986 §3.2.1) and any query parameters with secret-like names from a
/// URL template.
fn without_credentials(link: &str) -> String {
    let Some((scheme, rest)) = link.split_once("://") else { return link.to_owned() };
    let (authority, rest) = rest.split_at(rest.find(['/', '?', '#']).unwrap_or(rest.len()));
    let host = authority.rsplit('@').next().unwrap_or_default();
    let (rest, fragment) = rest.split_at(rest.find('#').unwrap_or(rest.len()));
    let Some((path, query)) = rest.split_once('?') else {
        return format!("{scheme}://{host}{rest}{fragment}");
    };
    let public: Vec<&str> = query.split('&').filter(|it| !is_secret_parameter(it)).collect();
    let separator = if public.is_empty() { "" } else { "?" };
    format!("{scheme}://{host}{path}{separator}{}{fragment}", public.join("&"))
}

fn is_secret_parameter(parameter: &str) -> bool {
    let Some((name, value)) = parameter.split_once('=') else { return false };
    let name = name.to_ascii_lowercase().replace(['-', '_'], "");
    // A value such as `{{Service.Name}}` is a placeholder and not a secret: it is filled in with
    // catalog data that the web UI's user may read.
    !value.starts_with("{{") && SECRET_SUFFIXES.iter().any(|suffix| name.ends_with(suffix))
}

/// Validates a segment of the UI path. Segments such as `v1` are reserved for the API.
fn is_valid_path_segment(segment: &str) -> bool {
    !matches!(segment.as_bytes(), [] | [b'v', b'0'..=b'9', ..])
        && segment.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_".contains(&byte))
}

const DASHBOARDS_KEY: &str = "dashboard_url_templates";

const SECRET_SUFFIXES: [&str; 6] = ["password", "passwd", "pwd", "secret", "token", "apikey"];

#[cfg(test)]
mod tests {
    use super::without_credentials;

    #[test]
    fn credentials_are_removed_from_a_dashboard_link() {
        for (link, public) in [
            ("https://ann:p@ss@g.test/d/{{Service.Name}}", "https://g.test/d/{{Service.Name}}"),
            ("https://key@g.test", "https://g.test"),
            ("https://g.test/?a=1&auth_token=x&b=2#top", "https://g.test/?a=1&b=2#top"),
            ("https://g.test?Password=x&api-key=y", "https://g.test"),
        ] {
            assert_eq!(without_credentials(link), public);
        }
        for link in
            ["", "https://g.test/a@b?to=c@d&token={{Service.Meta.t}}#e?f", "http://g.test/?"]
        {
            assert_eq!(without_credentials(link), link);
        }
    }
}
