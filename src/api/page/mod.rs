//! Serves the web UI.
//!
//! Every UI path returns the same small HTML document. Its script (entry point `web/main.js`)
//! inspects the URL and calls the API with the user's token. Serving the document therefore needs
//! no token, leader or server.

mod files;

use std::io;
use std::net::IpAddr;

use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse as _, Response};
use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use crate::Api;
use crate::request::params::decode_percent_lossy;
use crate::request::rate::RequestKind;
use crate::response::{budget, gzip};
use crate::router::method_not_allowed;
use crate::serve::access_restriction_error;

/// Returns whether `serve_web_ui` handles this path, even if only to report that the UI is
/// disabled.
pub(crate) fn is_ui_path(api: &Api, path: &str) -> bool {
    let ui_path = &api.options.ui.content_path;
    path == "/" || path.starts_with(ui_path) || ui_path.strip_suffix('/') == Some(path)
}

/// Rewrites `/consul/v1/…` to `/v1/…` if the UI is at `/consul/ui/`, because the UI expects the API
/// next to its own path.
pub(crate) fn strip_api_path_prefix(api: &Api, uri: &Uri) -> Option<Uri> {
    let ui = &api.options.ui;
    let (parent, _) = ui.content_path.trim_end_matches('/').rsplit_once('/')?;
    let target = uri.path_and_query()?.as_str().strip_prefix(parent)?;
    (ui.is_enabled && target.starts_with("/v1/")).then(|| target.parse().ok())?
}

pub(crate) async fn serve_web_ui(api: Api, request: Request, client: IpAddr) -> Response {
    let (head, _) = request.into_parts();
    let rules = api.services.rules.load_full();
    let mut response = match access_restriction_error(&rules, client, &head, RequestKind::Read) {
        Some(error) => error.into_response(),
        None => route_ui_request(&api, &head).await,
    };
    response.headers_mut().extend(rules.response_headers.clone());
    let accepts_gzip = gzip::client_accepts_gzip(&head.headers);
    budget::reserve_response_memory(
        client,
        if accepts_gzip { gzip::compress_response(response).await } else { response },
    )
}

async fn route_ui_request(api: &Api, head: &Parts) -> Response {
    let ui = &api.options.ui;
    let path = head.uri.path();
    match head.method {
        Method::GET | Method::HEAD => {}
        Method::OPTIONS => return [(header::ALLOW, METHODS)].into_response(),
        _ => return method_not_allowed(&head.method, METHODS),
    }
    match path.strip_prefix(&ui.content_path) {
        _ if path == "/" => respond_to_root_path(api, head),
        _ if !ui.is_enabled => {
            (StatusCode::NOT_FOUND, format!("{UI_DISABLED_MESSAGE}\n")).into_response()
        }
        None => relative_redirect(&format!("{}/", path.rsplit('/').next().unwrap_or_default())),
        Some(subpath) => serve_file_or_index(api, subpath).await.unwrap_or_else(|error| {
            let text = format!(
                "cannot read this file or index.html in `ui_config.dir`: {}\n",
                error.kind()
            );
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }),
    }
}

/// Responds to `/`. Browsers are redirected to the web UI. Other clients get 200, which load
/// balancer health checks rely on.
fn respond_to_root_path(api: &Api, head: &Parts) -> Response {
    let ui = &api.options.ui;
    let accepted = head.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if ui.is_enabled && accepted.is_some_and(|types| types.contains("text/html")) {
        return relative_redirect(ui.content_path.trim_start_matches('/'));
    }
    let hint = if ui.is_enabled {
        &format!("the web UI is at {}", ui.content_path)
    } else {
        UI_DISABLED_MESSAGE
    };
    format!("lictor {}: the HTTP API is below /v1/; {hint}\n", env!("CARGO_PKG_VERSION"))
        .into_response()
}

/// Redirects to a relative location, so that a reverse proxy's path prefix is preserved.
fn relative_redirect(location: &str) -> Response {
    let headers = [(header::LOCATION, location), (header::CACHE_CONTROL, NO_CACHE)];
    (StatusCode::MOVED_PERMANENTLY, headers).into_response()
}

async fn serve_file_or_index(api: &Api, subpath: &str) -> io::Result<Response> {
    let path = decode_percent_lossy(subpath);
    if let Some(dir) = &api.options.ui.dir {
        if path != INDEX
            && let Some(bytes) = files::read_file(dir, &path).await?
        {
            return Ok(file_response(&path, NO_CACHE, bytes.into()));
        }
        let template = files::read_file(dir, INDEX).await?.ok_or(io::ErrorKind::NotFound)?;
        return Ok(render_index(api, &String::from_utf8_lossy(&template), subpath));
    }
    Ok(match files::find_embedded_asset(&path) {
        Some(text) if path.starts_with(&*files::ASSETS_DIR) => {
            file_response(&path, CACHE_FOREVER, text.into())
        }
        Some(text) => file_response(&path, NO_CACHE, text.into()),
        None => render_index(api, include_str!("web/index.html"), subpath),
    })
}

/// Fills in the placeholders of `index.html`. `subpath`, the request path below the UI's root, only
/// determines how many `../` the relative base URL needs. It is never copied into the HTML.
fn render_index(api: &Api, template: &str, subpath: &str) -> Response {
    let agent = serde_json::json!({
        "datacenter": api.options.datacenter.folded(),
        "domain": api.options.domain,
        "acl": api.services.tokens.is_acl_enabled(),
        "dashboard": api.services.rules.load().dashboard_url,
    });
    let scripts = files::EMBEDDED.iter().filter_map(|(name, _)| name.strip_suffix(".js"));
    let preload =
        |name| format!(r#"<link rel="modulepreload" href="{}{name}.js">"#, *files::ASSETS_DIR);
    let html = template
        .replace("{{base}}", &format!("./{}", "../".repeat(subpath.matches('/').count())))
        .replace("{{assets}}", &files::ASSETS_DIR)
        .replace("{{preloads}}", &scripts.map(preload).collect::<Vec<_>>().join("\n"))
        .replace(
            "{{agent}}",
            &utf8_percent_encode(&agent.to_string(), NON_ALPHANUMERIC).to_string(),
        );
    let mut response = file_response(INDEX, NO_CACHE, html.into());
    // Only lictor's own web UI, recognized by its `{{agent}}` placeholder, gets the Content
    // Security Policy. The policy could break a third-party UI in `ui_config.dir`.
    if template.contains("{{agent}}") {
        response.headers_mut().insert(
            header::CONTENT_SECURITY_POLICY,
            HeaderValue::from_static(CONTENT_SECURITY_POLICY),
        );
    }
    response
}

fn file_response(path: &str, cache_control: &'static str, body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, files::content_type_for_path(path)),
        (header::CACHE_CONTROL, cache_control),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, body).into_response()
}

const INDEX: &str = "index.html";
const METHODS: &str = "OPTIONS,GET,HEAD";
const NO_CACHE: &str = "no-cache";
const CACHE_FOREVER: &str = "max-age=31536000, immutable";
const UI_DISABLED_MESSAGE: &str =
    "the web UI is disabled: start the agent with `-ui`, or set `ui_config.enabled`";

/// The web UI's Content Security Policy. It requires Trusted Types, so that a script cannot turn a
/// string into HTML, even by mistake.
const CONTENT_SECURITY_POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
    connect-src 'self'; base-uri 'self'; form-action 'self'; frame-ancestors 'self'; \
    require-trusted-types-for 'script'";
