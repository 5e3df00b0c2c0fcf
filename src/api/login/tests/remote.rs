//! Tests remote keys and Kubernetes accounts against a local fake provider that records its
//! requests.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;
use lictor_base::model::time::Now;
use parking_lot::Mutex;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;

use super::{JwtSigner, NOW, login_outcome};
use crate::login::{LoginVerifier, REQUEST_TIMEOUT};

const HANG: &str = "hang";

type ResponsesByPath = Arc<Mutex<BTreeMap<String, Value>>>;

type ReceivedRequests = Arc<Mutex<Vec<String>>>;

/// A fake identity provider. It serves a fixed response per path and records all requests. `null`
/// means 500, a number is a status, and [`HANG`] delays the response until it is replaced. Like
/// Kubernetes, it offers a key set only as `application/jwk-set+json`.
struct FakeProvider {
    url: String,
    /// The provider's self-signed certificate.
    pem: String,
    responses: ResponsesByPath,
    requests: ReceivedRequests,
    /// Dropping this stops the server.
    _server: JoinSet<()>,
}

impl FakeProvider {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let generated = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(generated.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(lictor_base::tls::ring_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![CertificateDer::from(generated.cert.der().to_vec())], key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let url = format!("https://{}", listener.local_addr().unwrap());
        let responses = ResponsesByPath::default();
        let requests = ReceivedRequests::default();
        let mut server = JoinSet::new();
        let state = (Arc::clone(&responses), Arc::clone(&requests));
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let acceptor = acceptor.clone();
                let state = state.clone();
                connections.spawn(async move {
                    if let Ok(stream) = acceptor.accept(stream).await {
                        serve_connection(stream, &state).await;
                    }
                });
            }
        });
        Self { url, pem: generated.cert.pem(), responses, requests, _server: server }
    }

    fn set_response(&self, path: &str, response: Value) {
        self.responses.lock().insert(path.to_owned(), response);
    }

    fn take_requests(&self) -> Vec<String> {
        std::mem::take(&mut *self.requests.lock())
    }
}

async fn serve_connection(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (responses, requests): &(ResponsesByPath, ReceivedRequests),
) {
    let mut received = String::new();
    loop {
        let mut buffer = [0; 4_096];
        let read = stream.read(&mut buffer).await.unwrap_or(0);
        received.push_str(&String::from_utf8_lossy(&buffer[..read]));
        let Some((head, body)) = received.split_once("\r\n\r\n") else {
            assert_ne!(read, 0, "half a request");
            continue;
        };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if read == 0 || length.is_none_or(|length| length.parse() == Ok(body.len())) {
            break;
        }
    }
    let (head, body) = received.split_once("\r\n\r\n").unwrap();
    let path = head.split(' ').nth(1).unwrap().to_owned();
    let authorization = head.lines().find_map(|line| line.strip_prefix("authorization: "));
    let authorization =
        authorization.map_or_default(|authorization| format!(" as {authorization}"));
    requests.lock().push(format!("{path}{authorization} {body}").trim().to_owned());
    let find_response = || responses.lock().get(&path).cloned();
    while find_response() == Some(json!(HANG)) {
        sleep(Duration::from_millis(10)).await;
    }
    let response = find_response();
    let status = match &response {
        Some(Value::Null) => 500,
        Some(Value::Number(status)) => status.as_u64().unwrap(),
        Some(set) if set.get("keys").is_some() && !head.contains("application/jwk-set+json") => 406,
        Some(_) => 200,
        None => 404,
    };
    let body = response.unwrap_or_default().to_string();
    let length = body.len();
    let text = format!(
        "HTTP/1.1 {status} \r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}"
    );
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

#[tokio::test]
async fn key_refetch_is_rate_limited() {
    let idp = FakeProvider::start().await;
    let old = JwtSigner::new();
    let new = JwtSigner::new();
    let settings = json!({ "JWKSURL": format!("{}/keys", idp.url), "JWKSCACert": idp.pem });
    let verifier = LoginVerifier::new("jwt", &settings.to_string()).unwrap();
    let sign_with = |signer: &JwtSigner, id: &str, at: u64| {
        signer.sign(&json!({ "alg": "ES256", "kid": id }), &json!({ "iat": at }))
    };
    let bad_signature = "error verifying token: failed to verify id token signature";
    let identity = r#"{"value":{},"list":{}}"#;

    let absent = "error checking JWKSURL: the server returned 404 Not Found";
    assert_eq!(verifier.check_keys_fetchable(Now(0)).await.unwrap_err().to_string(), absent);
    let symmetric_key = json!({ "kty": "oct", "k": "c2VjcmV0" });
    idp.set_response("/keys", json!({ "keys": [symmetric_key, old.to_jwk("1")] }));
    assert_eq!(login_outcome(&verifier, &sign_with(&old, "1", NOW), NOW).await, identity);
    assert_eq!(login_outcome(&verifier, &sign_with(&old, "1", NOW), NOW + 5).await, identity);
    assert_eq!(idp.take_requests(), ["/keys", "/keys"]);

    // The provider rotates its key. Unknown keys trigger at most one fetch per second.
    for _ in 0..10 {
        assert_eq!(login_outcome(&verifier, &sign_with(&new, "2", NOW), NOW).await, bad_signature);
    }
    assert_eq!(idp.take_requests(), Vec::<String>::new());
    idp.set_response("/keys", json!({ "keys": [old.to_jwk("1"), new.to_jwk("2")] }));
    assert_eq!(login_outcome(&verifier, &sign_with(&new, "2", NOW), NOW + 11).await, identity);
    assert_eq!(login_outcome(&verifier, &sign_with(&new, "1", NOW), NOW + 11).await, bad_signature);
    assert_eq!(idp.take_requests(), ["/keys"]);

    // The provider revokes the old key, which is noticed when the cache expires.
    idp.set_response("/keys", json!({ "keys": [new.to_jwk("2")] }));
    let later = NOW + 11 + 10 * 60;
    assert_eq!(login_outcome(&verifier, &sign_with(&old, "1", later), later).await, bad_signature);
    assert_eq!(login_outcome(&verifier, &sign_with(&new, "2", later), later).await, identity);
    assert_eq!(idp.take_requests(), ["/keys"]);

    // The provider is down, so the cached keys stay in use.
    idp.set_response("/keys", Value::Null);
    let later = later + 3_600;
    let down = "error checking JWKSURL: the server returned 500 Internal Server Error";
    assert_eq!(login_outcome(&verifier, &sign_with(&new, "2", later), later).await, identity);
    assert_eq!(login_outcome(&verifier, &sign_with(&old, "1", later), later).await, down);
    let tomorrow = later + 24 * 3_600;
    assert_eq!(login_outcome(&verifier, &sign_with(&new, "2", tomorrow), tomorrow).await, down);

    // The provider is back, but no longer serves its keys.
    idp.responses.lock().clear();
    let later = tomorrow + 60;
    assert_eq!(login_outcome(&verifier, &sign_with(&new, "2", later), later).await, absent);
}

#[tokio::test]
async fn cached_keys_outlast_a_rate_limit_and_a_hanging_provider() {
    let idp = FakeProvider::start().await;
    let signer = JwtSigner::new();
    let settings = json!({ "JWKSURL": format!("{}/keys", idp.url), "JWKSCACert": idp.pem });
    let verifier = LoginVerifier::new("jwt", &settings.to_string()).unwrap();
    let log_in = async |at: u64| {
        let token = signer.sign(&json!({ "alg": "ES256" }), &json!({ "iat": at }));
        let outcome = timeout(REQUEST_TIMEOUT / 2, login_outcome(&verifier, &token, at)).await;
        outcome.expect("the login must not wait for the provider's timeout")
    };
    let identity = r#"{"value":{},"list":{}}"#;
    idp.set_response("/keys", json!({ "keys": [signer.to_jwk("1")] }));
    assert_eq!(log_in(NOW).await, identity);

    idp.set_response("/keys", json!(429));
    assert_eq!(log_in(NOW + 1_000).await, identity);

    // The logins share one request, however long it takes.
    idp.set_response("/keys", json!(HANG));
    for second in 2_000..2_020 {
        assert_eq!(log_in(NOW + second).await, identity);
    }

    // The late response still revokes the key.
    idp.set_response("/keys", json!({ "keys": [] }));
    let revocation = async {
        while log_in(NOW + 2_000).await == identity {
            sleep(Duration::from_millis(10)).await;
        }
    };
    timeout(REQUEST_TIMEOUT, revocation).await.expect("the key must be revoked");
    assert_eq!(idp.take_requests(), ["/keys"; 3]);
}

#[tokio::test]
async fn oidc_discovery_supplies_keys_and_issuer() {
    let idp = FakeProvider::start().await;
    let signer = JwtSigner::new();
    let url = idp.url.clone();
    let settings = json!({ "OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": idp.pem });
    let provider = |issuer: &str, algorithm: &str| {
        let keys = format!("{url}/k");
        let algorithms = [algorithm];
        json!({ "issuer": issuer, "jwks_uri": keys, "id_token_signing_alg_values_supported": algorithms })
    };
    let path = "/.well-known/openid-configuration";
    idp.set_response("/k", json!({ "keys": [signer.to_jwk("1")] }));
    let token = |claims: &Value| signer.sign(&json!({ "alg": "ES256" }), claims);
    let good = json!({ "iss": url, "exp": NOW + 60, "iat": NOW, "aud": "anybody" });
    let mut output = String::new();
    for (provider, claims) in [
        (provider(&url, "ES256"), good.clone()),
        (provider("https://other", "ES256"), good.clone()),
        (provider(&url, "RS256"), good.clone()),
        (provider(&url, "ES256"), json!({ "iss": "x", "exp": NOW + 60, "iat": NOW })),
        (provider(&url, "ES256"), json!({ "iss": url, "iat": NOW })),
    ] {
        idp.set_response(path, provider);
        let verifier = LoginVerifier::new("jwt", &settings.to_string()).unwrap();
        output.push_str(&login_outcome(&verifier, &token(&claims), NOW).await.replace(&url, "URL"));
        output.push('\n');
    }
    expect![[r#"
        {"value":{},"list":{}}
        error checking OIDCDiscoveryURL: the provider's issuer is "https://other", not "URL"
        error verifying token: failed to verify id token signature
        error validating claims: validation failed, invalid issuer claim (iss)
        error validating claims: validation failed, token is expired (exp)
    "#]]
    .assert_eq(&output);
}

#[tokio::test]
async fn kubernetes_token_review_identifies_the_account() {
    let idp = FakeProvider::start().await;
    let reviewer_jwt = "e30.e30.b3du";
    let settings = json!({ "Host": idp.url, "CACert": idp.pem, "ServiceAccountJWT": reviewer_jwt })
        .to_string();
    let verifier = LoginVerifier::new("kubernetes", &settings).unwrap();
    let review = "/apis/authentication.k8s.io/v1/tokenreviews";
    let user = |name: &str| json!({ "status": { "authenticated": true, "user": { "username": name, "uid": "u1" } } });
    let account = |namespace: &str, name: &str| {
        format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}")
    };
    let annotations = json!({ "consul.hashicorp.com/service-name": "db" });
    idp.set_response(&account("prod", "web"), json!({ "metadata": {} }));
    idp.set_response(&account("prod", "pg"), json!({ "metadata": { "annotations": annotations } }));
    let mut output = String::new();
    for response in [
        user("system:serviceaccount:prod:web"),
        user("system:serviceaccount:prod:pg"),
        user("system:serviceaccount:prod:gone"),
        user("system:serviceaccount:prod:../../x"),
        user("alice"),
        json!({ "status": { "authenticated": false } }),
        json!({ "status": { "error": "token expired" } }),
        json!({}),
    ] {
        idp.set_response(review, response);
        output.push_str(&login_outcome(&verifier, "e30.e30.eA", NOW).await);
        output.push('\n');
    }
    output.push_str(&idp.take_requests()[..2].join("\n"));
    expect![[r#"
        {"serviceaccount":{"namespace":"prod","name":"web","uid":"u1"}}
        {"serviceaccount":{"namespace":"prod","name":"db","uid":"u1"}}
        cannot query Kubernetes: the server returned 404 Not Found
        lookup failed: unexpected username format
        lookup failed: unexpected username format
        lookup failed: service account jwt not valid
        lookup failed: token expired
        lookup failed: service account jwt not valid
        /apis/authentication.k8s.io/v1/tokenreviews as Bearer e30.e30.b3du {"apiVersion":"authentication.k8s.io/v1","kind":"TokenReview","spec":{"token":"e30.e30.eA"}}
        /api/v1/namespaces/prod/serviceaccounts/web as Bearer e30.e30.b3du"#]].assert_eq(&output);

    let settings = json!({ "Host": "https://127.0.0.1:1", "CACert": idp.pem, "ServiceAccountJWT": reviewer_jwt });
    let verifier = LoginVerifier::new("kubernetes", &settings.to_string()).unwrap();
    let result = login_outcome(&verifier, "e30.e30.eA", NOW).await;
    assert!(result.starts_with("cannot query Kubernetes: "), "{result}");
    assert_eq!(
        login_outcome(&verifier, "x", NOW).await,
        "failed to parse and validate JWT: compact JWS format must have three parts"
    );
}

#[tokio::test]
async fn key_set_may_be_empty_at_first_but_not_unusable() {
    let idp = FakeProvider::start().await;
    let signer = JwtSigner::new();
    let settings = json!({ "JWKSURL": format!("{}/k", idp.url), "JWKSCACert": idp.pem });
    let token = signer.sign(&json!({ "alg": "ES256" }), &json!({ "exp": NOW + 60, "iat": NOW }));
    for (keys, expected) in [
        (json!([]), "error verifying token"),
        (Value::Null, "error verifying token"),
        (json!([{ "kty": "oct" }]), "error checking JWKSURL"),
    ] {
        let verifier = LoginVerifier::new("jwt", &settings.to_string()).unwrap();
        idp.set_response("/k", json!({ "keys": keys }));
        assert!(login_outcome(&verifier, &token, NOW).await.starts_with(expected), "{keys}");
        idp.set_response("/k", json!({ "keys": [signer.to_jwk("1")] }));
        assert_eq!(login_outcome(&verifier, &token, NOW + 10).await, r#"{"value":{},"list":{}}"#);
    }
}
