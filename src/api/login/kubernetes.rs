//! Kubernetes: its API says whose a bearer token is, and what the annotation of that service account says.

use serde_json::{Value, json};

use crate::login::https::{AskFault, HttpsClient, Request};
use crate::login::jwt::parse;
use crate::login::settings::Settings;
use crate::login::{Applicant, LoginFault, ServiceAccount};

pub(in crate::login) struct Kubernetes {
    /// Where the API is.
    host: String,
    /// Proves to it who we are.
    own: String,
    client: HttpsClient,
}

impl Kubernetes {
    pub(in crate::login) fn new(mut settings: Settings) -> Result<Self, LoginFault> {
        let (host, authority) = (settings.text("Host")?, settings.text("CACert")?);
        let own = settings.text("ServiceAccountJWT")?.trim().to_owned();
        settings.end()?;
        let stated = [("Host", &host), ("CACert", &authority), ("ServiceAccountJWT", &own)];
        if let Some((key, _)) = stated.iter().find(|(_, text)| text.is_empty()) {
            return Err(LoginFault::Settings(format!("Config.{key} is required")));
        }
        let no_authority = || {
            let text = "error parsing kubernetes ca cert: data does not contain any valid RSA or ECDSA certificates";
            LoginFault::Settings(text.to_owned())
        };
        let client = HttpsClient::new(&authority, 0).ok_or_else(no_authority)?;
        parse(&own).map_err(|fault| {
            LoginFault::Settings(format!("Config.ServiceAccountJWT is not a valid JWT: {fault}"))
        })?;
        // Consul's users write `10.0.0.1:6443` too.
        let scheme = if host.contains("://") { "" } else { "https://" };
        Ok(Self { host: format!("{scheme}{}", host.trim_end_matches('/')), own, client })
    }

    pub(in crate::login) async fn identify(&self, bearer: &str) -> Result<Applicant, LoginFault> {
        parse(bearer).map_err(|fault| {
            LoginFault::Refused(format!("failed to parse and validate JWT: {fault}"))
        })?;
        let refused = |why: &str| LoginFault::Refused(format!("lookup failed: {why}"));
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": { "token": bearer },
        });
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let review = self.ask(path, Some(&review)).await?;
        let text = |pointer| review.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let error = text("/status/error");
        if !error.is_empty() {
            return Err(refused(error));
        }
        if review.pointer("/status/authenticated") != Some(&Value::Bool(true)) {
            return Err(refused("service account jwt not valid"));
        }
        let name = text("/status/user/username");
        let name =
            name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
        let Some((namespace, name)) = name.filter(|(a, b)| is_plain(a) && is_plain(b)) else {
            return Err(refused("unexpected username format"));
        };
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}");
        let account = self.ask(&path, None).await?;
        let annotations = account.pointer("/metadata/annotations");
        let alias = annotations.and_then(|all| all.get(ALIAS)).and_then(Value::as_str);
        let serviceaccount = ServiceAccount {
            namespace: namespace.to_owned(),
            name: alias.filter(|alias| !alias.is_empty()).unwrap_or(name).to_owned(),
            uid: text("/status/user/uid").to_owned(),
        };
        Ok(Applicant::ServiceAccount { serviceaccount })
    }

    async fn ask(&self, path: &str, body: Option<&Value>) -> Result<Value, LoginFault> {
        let url = format!("{}{path}", self.host);
        let answer = self.client.ask(&Request { url: &url, bearer: &self.own, body }).await;
        answer.map_err(|AskFault { why, .. }| {
            let hint = if why.contains("403") { FORBIDDEN } else { "" };
            LoginFault::Unreachable(format!("cannot ask Kubernetes: {why}{hint}"))
        })
    }
}

/// Whether a text is a name as Kubernetes gives them: it goes into a path.
fn is_plain(name: &str) -> bool {
    let is_letter = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.bytes().all(is_letter)
}

/// The annotation by which an account stands for a service of another name; Consul's.
const ALIAS: &str = "consul.hashicorp.com/service-name";

/// What our service account lacks where the API refuses it.
const FORBIDDEN: &str =
    ": may the account of `ServiceAccountJWT` create token reviews and read service accounts?";
