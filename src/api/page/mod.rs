//! A path outside the API → the web page.
//!
//! Every address of the page gets the same small document. Its script, which begins at `web/main.js`, looks at the
//! address and asks the API with its user's token. So the document needs no token, no leader and no server.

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
use crate::answer::{gzip, unread};
use crate::request::params::decode_lossy;
use crate::router::refuse_method;
use crate::serve::refuse;

/// Whether [`serve`] answers at this path, be it to say that the page is off.
pub(crate) fn is_at(api: &Api, path: &str) -> bool {
    let own = &api.options.page.content_path;
    path == "/" || path.starts_with(own) || own.strip_suffix('/') == Some(path)
}

/// `/v1/…` for `/consul/v1/…` where the page is at `/consul/ui/`: it looks for the API beside itself.
pub(crate) fn api_beside(api: &Api, uri: &Uri) -> Option<Uri> {
    let page = &api.options.page;
    let (parent, _) = page.content_path.trim_end_matches('/').rsplit_once('/')?;
    let target = uri.path_and_query()?.as_str().strip_prefix(parent)?;
    (page.is_enabled && target.starts_with("/v1/")).then(|| target.parse().ok())?
}

pub(crate) async fn serve(api: Api, request: Request, client: IpAddr) -> Response {
    let (head, _) = request.into_parts();
    let rules = api.services.rules.load_full();
    let mut response = match refuse(&rules, client, &head) {
        Some(fault) => fault.into_response(),
        None => answer(&api, &head).await,
    };
    response.headers_mut().extend(rules.headers.clone());
    let takes_gzip = gzip::is_asked_for(&head.headers);
    unread::count(client, if takes_gzip { gzip::compress(response).await } else { response })
}

async fn answer(api: &Api, head: &Parts) -> Response {
    let (page, path) = (&api.options.page, head.uri.path());
    match head.method {
        Method::GET | Method::HEAD => {}
        Method::OPTIONS => return [(header::ALLOW, METHODS)].into_response(),
        _ => return refuse_method(&head.method, METHODS),
    }
    match path.strip_prefix(&page.content_path) {
        _ if path == "/" => front(api, head),
        _ if !page.is_enabled => (StatusCode::NOT_FOUND, format!("{IS_OFF}\n")).into_response(),
        None => redirect(&format!("{}/", path.rsplit('/').next().unwrap_or_default())),
        Some(below) => file_or_document(api, below).await.unwrap_or_else(|fault| {
            let text = format!(
                "cannot read this file or index.html in `ui_config.dir`: {}\n",
                fault.kind()
            );
            (StatusCode::INTERNAL_SERVER_ERROR, text).into_response()
        }),
    }
}

/// Sends browsers to the page. Other clients get 200, which the checks of load balancers rely on.
fn front(api: &Api, head: &Parts) -> Response {
    let page = &api.options.page;
    let accepted = head.headers.get(header::ACCEPT).and_then(|value| value.to_str().ok());
    if page.is_enabled && accepted.is_some_and(|types| types.contains("text/html")) {
        return redirect(page.content_path.trim_start_matches('/'));
    }
    let more =
        if page.is_enabled { &format!("the web page is at {}", page.content_path) } else { IS_OFF };
    format!("lictor {}: the HTTP API is below /v1/; {more}\n", env!("CARGO_PKG_VERSION"))
        .into_response()
}

/// The address is relative, so that the prefix of a proxy stays.
fn redirect(address: &str) -> Response {
    let headers = [(header::LOCATION, address), (header::CACHE_CONTROL, ASK_AGAIN)];
    (StatusCode::MOVED_PERMANENTLY, headers).into_response()
}

async fn file_or_document(api: &Api, below: &str) -> io::Result<Response> {
    let path = decode_lossy(below);
    if let Some(folder) = &api.options.page.dir {
        if path != INDEX
            && let Some(bytes) = files::read(folder, &path).await?
        {
            return Ok(file(&path, ASK_AGAIN, bytes.into()));
        }
        let template = files::read(folder, INDEX).await?.ok_or(io::ErrorKind::NotFound)?;
        return Ok(document(api, &String::from_utf8_lossy(&template), below));
    }
    Ok(match files::built_in(&path) {
        Some(text) if path.starts_with(&*files::ASSETS) => file(&path, KEEP, text.into()),
        Some(text) => file(&path, ASK_AGAIN, text.into()),
        None => document(api, include_str!("web/index.html"), below),
    })
}

/// Fills the template. Of the address, only the number of its slashes gets into it.
fn document(api: &Api, template: &str, below: &str) -> Response {
    let agent = serde_json::json!({
        "datacenter": api.options.datacenter.folded(),
        "domain": api.options.domain,
        "acl": api.services.tokens.is_acl_enabled(),
        "dashboard": api.options.page.dashboard_url,
    });
    let scripts = files::BUILT_IN.iter().filter_map(|(name, _)| name.strip_suffix(".js"));
    let preload =
        |name| format!(r#"<link rel="modulepreload" href="{}{name}.js">"#, *files::ASSETS);
    let html = template
        .replace("{{base}}", &format!("./{}", "../".repeat(below.matches('/').count())))
        .replace("{{assets}}", &files::ASSETS)
        .replace("{{preloads}}", &scripts.map(preload).collect::<Vec<_>>().join("\n"))
        .replace(
            "{{agent}}",
            &utf8_percent_encode(&agent.to_string(), NON_ALPHANUMERIC).to_string(),
        );
    let mut response = file(INDEX, ASK_AGAIN, html.into());
    // Somebody else's interface in `ui_config.dir` was not written for this policy.
    if template.contains("{{agent}}") {
        response
            .headers_mut()
            .insert(header::CONTENT_SECURITY_POLICY, HeaderValue::from_static(POLICY));
    }
    response
}

fn file(path: &str, caching: &'static str, body: Body) -> Response {
    let headers = [
        (header::CONTENT_TYPE, files::content_type(path)),
        (header::CACHE_CONTROL, caching),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (header::REFERRER_POLICY, "same-origin"),
    ];
    (headers, body).into_response()
}

const INDEX: &str = "index.html";
const METHODS: &str = "OPTIONS,GET,HEAD";
const ASK_AGAIN: &str = "no-cache";
const KEEP: &str = "max-age=31536000, immutable";
const IS_OFF: &str = "the web page is off: start the agent with `-ui`, or set `ui_config.enabled`";

/// With Trusted Types, a script cannot turn text into HTML even by mistake.
const POLICY: &str = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' data:; \
    connect-src 'self'; base-uri 'self'; form-action 'self'; frame-ancestors 'self'; \
    require-trusted-types-for 'script'";
