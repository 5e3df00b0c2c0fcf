//! Builds the request of an HTTP check, and rewrites it for redirects (RFC 9110 §15.4).

use data_encoding::BASE64;
use hyper::header::{self, HeaderMap, HeaderName, HeaderValue};
use hyper::{Method, Request, StatusCode};
use percent_encoding::{CONTROLS, percent_decode_str, percent_encode};
use reqwest::Url;

use crate::probe::http::{HttpProbe, RedirectPolicy};
use crate::probe::url::{NormalizedUrl, decode_zoned_host};

/// The next request that an HTTP check will send. Each redirect modifies it.
pub(super) struct ProbeRequest {
    method: Method,
    url: Url,
    /// The host of the check's own URL.
    first_host: String,
    headers: HeaderMap,
    body: String,
}

impl ProbeRequest {
    pub(super) fn new(probe: &HttpProbe<'_>, method: &str) -> Result<Self, String> {
        let method = Method::from_bytes(method.as_bytes()).map_err(|error| error.to_string())?;
        let target = NormalizedUrl::new(probe.url);
        let url = Url::parse(&target.url).map_err(|error| error.to_string())?;
        let mut headers = build_headers(probe)?;
        if probe.body.is_empty() && [Method::POST, Method::PUT, Method::PATCH].contains(&method) {
            // RFC 9110 §8.6: some servers respond with 411 if `Content-Length` is missing.
            headers.entry(header::CONTENT_LENGTH).or_insert(HeaderValue::from_static("0"));
        }
        if let Some(host) = target.host_header {
            headers.entry(header::HOST).or_insert(parse_header_value(&host)?);
        }
        if !url.username().is_empty() || url.password().is_some() {
            let login = format!("{}:{}", url.username(), url.password().unwrap_or_default());
            let login = BASE64.encode(&percent_decode_str(&login).collect::<Vec<_>>());
            headers
                .entry(header::AUTHORIZATION)
                .or_insert(parse_header_value(&format!("Basic {login}"))?);
        }
        let first_host = url.host_str().unwrap_or_default().to_owned();
        Ok(Self { method, url, first_host, headers, body: probe.body.to_owned() })
    }

    pub(super) fn is_https(&self) -> bool {
        self.url.scheme() == "https"
    }

    /// Returns the `host:port` to connect to.
    pub(super) fn address(&self) -> Result<String, String> {
        match (self.url.scheme(), self.url.host_str(), self.url.port_or_known_default()) {
            ("http" | "https", Some(host), Some(port)) => {
                Ok(format!("{}:{port}", decode_zoned_host(host)))
            }
            (scheme, ..) => Err(format!("unsupported URL scheme `{scheme}`")),
        }
    }

    pub(super) fn to_http_request(&self) -> Result<Request<String>, String> {
        let mut message = Request::builder()
            .method(&self.method)
            .uri(path_and_query(&self.url))
            .body(self.body.clone())
            .map_err(|error| error.to_string())?;
        let port = self.url.port().map_or_default(|port| format!(":{port}"));
        let host =
            parse_header_value(&format!("{}{port}", self.url.host_str().unwrap_or_default()))?;
        message.headers_mut().clone_from(&self.headers);
        message.headers_mut().entry(header::HOST).or_insert(host);
        Ok(message)
    }

    /// Rewrites this request to follow a redirect. Returns `false` if the response is not a valid
    /// redirect, or `policy` forbids it.
    pub(super) fn try_rewrite_for_redirect(
        &mut self,
        status: StatusCode,
        response: &HeaderMap,
        policy: RedirectPolicy,
    ) -> bool {
        let becomes_get = match status {
            StatusCode::MOVED_PERMANENTLY | StatusCode::FOUND | StatusCode::SEE_OTHER => {
                self.method != Method::HEAD
            }
            StatusCode::TEMPORARY_REDIRECT | StatusCode::PERMANENT_REDIRECT => false,
            _ => return false,
        };
        let location = response.get(header::LOCATION).map(HeaderValue::as_bytes);
        let next =
            location.and_then(|it| self.url.join(&percent_encode(it, CONTROLS).to_string()).ok());
        let is_allowed = |next: &Url| match policy {
            RedirectPolicy::Never => false,
            RedirectPolicy::SameOrigin => next.origin() == self.url.origin(),
            RedirectPolicy::Anywhere | RedirectPolicy::AnywhereWithoutCredentials => true,
        };
        let Some(next) = next.filter(is_allowed) else { return false };
        if becomes_get {
            self.method = Method::GET;
            self.body = String::new();
            self.remove_headers(&BODY_HEADERS);
        }
        if !self.keeps_credentials(&next, policy) {
            self.remove_headers(&CREDENTIAL_HEADERS);
        }
        if next.host() != self.url.host() {
            self.remove_headers(&["host"]);
        }
        let previous = std::mem::replace(&mut self.url, next);
        self.remove_headers(&["referer"]);
        // RFC 9110 §10.1.3: `Referer` omits credentials and the fragment, and is not sent from
        // HTTPS to HTTP.
        if (self.is_https() || previous.scheme() == "http")
            && let Ok(referer) = parse_header_value(
                &(previous.origin().ascii_serialization() + &path_and_query(&previous)),
            )
        {
            self.headers.insert(header::REFERER, referer);
        }
        true
    }

    fn keeps_credentials(&self, next: &Url, policy: RedirectPolicy) -> bool {
        let labels = next.host_str().and_then(|host| host.strip_suffix(&self.first_host));
        let is_within_host = labels.is_some_and(|it| it.is_empty() || it.ends_with('.'));
        let is_downgrade = self.is_https() && next.scheme() != "https";
        next.origin() == self.url.origin()
            || (policy == RedirectPolicy::Anywhere && is_within_host && !is_downgrade)
    }

    fn remove_headers(&mut self, names: &[&str]) {
        for name in names {
            self.headers.remove(*name);
        }
    }
}

/// Returns the default request headers, overridden by those of the check.
fn build_headers(probe: &HttpProbe<'_>) -> Result<HeaderMap, String> {
    let mut headers = HeaderMap::new();
    headers.insert(header::USER_AGENT, HeaderValue::from_static("Consul Health Check"));
    headers.insert(header::ACCEPT, HeaderValue::from_static("text/plain, text/*, */*"));
    // Disable keep-alive, because each run must verify that a new connection can be established.
    headers.insert(header::CONNECTION, HeaderValue::from_static("close"));
    for (name, values) in probe.header {
        let header = HeaderName::from_bytes(name.as_bytes())
            .map_err(|_| format!("`{name}` is not a valid header name"))?;
        headers.remove(&header);
        for value in values {
            let value = HeaderValue::from_str(value)
                .map_err(|_| format!("a value of the header `{name}` has illegal characters"))?;
            headers.append(header.clone(), value);
        }
    }
    Ok(headers)
}

fn path_and_query(url: &Url) -> String {
    let query = url.query().map_or_default(|query| format!("?{query}"));
    format!("{}{query}", url.path())
}

fn parse_header_value(text: &str) -> Result<HeaderValue, String> {
    HeaderValue::from_str(text).map_err(|error| error.to_string())
}

const BODY_HEADERS: [&str; 4] =
    ["content-type", "content-length", "content-encoding", "transfer-encoding"];

/// Headers that are removed when a redirect leads to a less trusted target.
const CREDENTIAL_HEADERS: [&str; 5] =
    ["authorization", "proxy-authorization", "www-authenticate", "cookie", "cookie2"];

#[test]
fn credentials_stay_within_the_host_and_its_subdomains() {
    let url = "https://a.web.test".parse().unwrap();
    let first_host = "web.test".to_owned();
    let (method, headers, body) = Default::default();
    let request = ProbeRequest { method, url, first_host, headers, body };
    for (next, expected) in [
        ("https://a.web.test/x", [true, true]),
        ("https://web.test:8443", [true, false]),
        ("https://B.web.test", [true, false]),
        ("https://cobweb.test", [false, false]),
        ("https://test", [false, false]),
        ("http://a.web.test", [false, false]),
    ] {
        let policies = [RedirectPolicy::Anywhere, RedirectPolicy::AnywhereWithoutCredentials];
        assert_eq!(
            policies.map(|it| request.keeps_credentials(&next.parse().unwrap(), it)),
            expected,
            "{next}"
        );
    }
}
