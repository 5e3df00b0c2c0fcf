//! Verifies a bearer token with the Kubernetes `TokenReview` API and reads the annotations of its
//! service account.

use serde_json::{Value, json};

use crate::login::https::{FetchError, HttpsClient, JsonRequest};
use crate::login::jwt::parse_jwt;
use crate::login::settings::AuthMethodSettings;
use crate::login::{LoginError, ServiceAccount, VerifiedIdentity};

pub(in crate::login) struct KubernetesVerifier {
    /// Base URL of the Kubernetes API server.
    host: String,
    /// Authenticates lictor to the API server.
    reviewer_jwt: String,
    client: HttpsClient,
}

impl KubernetesVerifier {
    pub(in crate::login) fn new(mut settings: AuthMethodSettings) -> Result<Self, LoginError> {
        let host = settings.take_string("Host")?;
        let ca_cert = settings.take_string("CACert")?;
        let reviewer_jwt = settings.take_string("ServiceAccountJWT")?.trim().to_owned();
        settings.reject_unknown_keys()?;
        let required =
            [("Host", &host), ("CACert", &ca_cert), ("ServiceAccountJWT", &reviewer_jwt)];
        if let Some((key, _)) = required.iter().find(|(_, text)| text.is_empty()) {
            return Err(LoginError::InvalidConfig(format!("Config.{key} is required")));
        }
        let invalid_ca = || {
            let text = "error parsing kubernetes ca cert: data does not contain any valid RSA or ECDSA certificates";
            LoginError::InvalidConfig(text.to_owned())
        };
        let client = HttpsClient::new(&ca_cert, 0).ok_or_else(invalid_ca)?;
        parse_jwt(&reviewer_jwt).map_err(|error| {
            LoginError::InvalidConfig(format!(
                "Config.ServiceAccountJWT is not a valid JWT: {error}"
            ))
        })?;
        // Consul also accepts a host without a scheme, such as `10.0.0.1:6443`.
        let scheme = if host.contains("://") { "" } else { "https://" };
        Ok(Self { host: format!("{scheme}{}", host.trim_end_matches('/')), reviewer_jwt, client })
    }

    pub(in crate::login) async fn verify_token(
        &self,
        bearer: &str,
    ) -> Result<VerifiedIdentity, LoginError> {
        parse_jwt(bearer).map_err(|fault| {
            LoginError::Rejected(format!("failed to parse and validate JWT: {fault}"))
        })?;
        let rejected = |reason: &str| LoginError::Rejected(format!("lookup failed: {reason}"));
        let review = json!({
            "apiVersion": "authentication.k8s.io/v1",
            "kind": "TokenReview",
            "spec": { "token": bearer },
        });
        let path = "/apis/authentication.k8s.io/v1/tokenreviews";
        let review = self.call_kubernetes_api(path, Some(&review)).await?;
        let text = |pointer| review.pointer(pointer).and_then(Value::as_str).unwrap_or_default();
        let error = text("/status/error");
        if !error.is_empty() {
            return Err(rejected(error));
        }
        if review.pointer("/status/authenticated") != Some(&Value::Bool(true)) {
            return Err(rejected("service account jwt not valid"));
        }
        let name = text("/status/user/username");
        let name =
            name.strip_prefix("system:serviceaccount:").and_then(|rest| rest.split_once(':'));
        let Some((namespace, name)) =
            name.filter(|(a, b)| is_valid_kubernetes_name(a) && is_valid_kubernetes_name(b))
        else {
            return Err(rejected("unexpected username format"));
        };
        let path = format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}");
        let account = self.call_kubernetes_api(&path, None).await?;
        let annotations = account.pointer("/metadata/annotations");
        let alias =
            annotations.and_then(|all| all.get(SERVICE_NAME_ANNOTATION)).and_then(Value::as_str);
        let serviceaccount = ServiceAccount {
            namespace: namespace.to_owned(),
            name: alias.filter(|alias| !alias.is_empty()).unwrap_or(name).to_owned(),
            uid: text("/status/user/uid").to_owned(),
        };
        Ok(VerifiedIdentity::ServiceAccount { serviceaccount })
    }

    async fn call_kubernetes_api(
        &self,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, LoginError> {
        let url = format!("{}{path}", self.host);
        let response = self
            .client
            .fetch_json(&JsonRequest { url: &url, bearer: &self.reviewer_jwt, body })
            .await;
        response.map_err(|FetchError { reason, status, .. }| {
            let hint =
                if status == Some(reqwest::StatusCode::FORBIDDEN) { FORBIDDEN_HINT } else { "" };
            LoginError::Unreachable(format!("cannot query Kubernetes: {reason}{hint}"))
        })
    }
}

/// Returns whether `name` looks like a Kubernetes name, and so is safe to put in a URL path.
fn is_valid_kubernetes_name(name: &str) -> bool {
    let is_allowed = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'.');
    name.starts_with(|first: char| first.is_ascii_alphanumeric()) && name.bytes().all(is_allowed)
}

/// Consul's annotation that maps a service account to a different service name.
const SERVICE_NAME_ANNOTATION: &str = "consul.hashicorp.com/service-name";

/// Advice that is appended to the login error if the Kubernetes API server responds with 403.
const FORBIDDEN_HINT: &str = ": check that the account of `ServiceAccountJWT` can create token reviews and read service accounts";
