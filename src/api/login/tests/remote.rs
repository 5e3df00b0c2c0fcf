//! Keys and accounts that another system knows: a server on this machine that counts what it is asked.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use expect_test::expect;
use lictor_base::model::time::Now;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::{Value, json};
use tokio::io::{AsyncRead, AsyncReadExt as _, AsyncWrite, AsyncWriteExt as _};
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use super::{NOW, Signer, outcome};
use crate::login::Verifier;

type Answers = Arc<Mutex<BTreeMap<String, Value>>>;

type Asked = Arc<Mutex<Vec<String>>>;

/// Another system: what it answers by path (`null` is a fault of its own), and what it was asked.
struct System {
    url: String,
    /// The authority of its certificate.
    pem: String,
    answers: Answers,
    asked: Asked,
    /// Ends with this value.
    _server: JoinSet<()>,
}

impl System {
    async fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let made = rcgen::generate_simple_self_signed(vec!["127.0.0.1".to_owned()]).unwrap();
        let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).unwrap();
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let config = rustls::ServerConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![CertificateDer::from(made.cert.der().to_vec())], key)
            .unwrap();
        let acceptor = TlsAcceptor::from(Arc::new(config));
        let url = format!("https://{}", listener.local_addr().unwrap());
        let (answers, asked) = (Answers::default(), Asked::default());
        let mut server = JoinSet::new();
        let known = (Arc::clone(&answers), Arc::clone(&asked));
        server.spawn(async move {
            let mut talks = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                let (acceptor, known) = (acceptor.clone(), known.clone());
                talks.spawn(async move {
                    if let Ok(stream) = acceptor.accept(stream).await {
                        talk(stream, &known).await;
                    }
                });
            }
        });
        Self { url, pem: made.cert.pem(), answers, asked, _server: server }
    }

    fn answer(&self, path: &str, answer: Value) {
        self.answers.lock().unwrap().insert(path.to_owned(), answer);
    }

    fn asked(&self) -> Vec<String> {
        std::mem::take(&mut *self.asked.lock().unwrap())
    }
}

async fn talk(
    mut stream: impl AsyncRead + AsyncWrite + Unpin,
    (answers, asked): &(Answers, Asked),
) {
    let mut heard = String::new();
    loop {
        let mut piece = [0; 4_096];
        let read = stream.read(&mut piece).await.unwrap_or(0);
        heard.push_str(&String::from_utf8_lossy(&piece[..read]));
        let Some((head, body)) = heard.split_once("\r\n\r\n") else {
            assert_ne!(read, 0, "half a request");
            continue;
        };
        let length = head.lines().find_map(|line| line.strip_prefix("content-length: "));
        if read == 0 || length.is_none_or(|length| length.parse() == Ok(body.len())) {
            break;
        }
    }
    let (head, body) = heard.split_once("\r\n\r\n").unwrap();
    let path = head.split(' ').nth(1).unwrap().to_owned();
    let who = head.lines().find_map(|line| line.strip_prefix("authorization: "));
    let who = who.map(|who| format!(" as {who}")).unwrap_or_default();
    asked.lock().unwrap().push(format!("{path}{who} {body}").trim().to_owned());
    let answer = answers.lock().unwrap().get(&path).cloned();
    let status = match answer {
        Some(Value::Null) => "500 Internal Server Error",
        Some(_) => "200 OK",
        None => "404 Not Found",
    };
    let body = answer.unwrap_or_default().to_string();
    let length = body.len();
    let text =
        format!("HTTP/1.1 {status}\r\ncontent-length: {length}\r\nconnection: close\r\n\r\n{body}");
    stream.write_all(text.as_bytes()).await.unwrap();
    stream.shutdown().await.unwrap();
}

#[tokio::test]
async fn new_keys_are_fetched_but_not_for_every_stranger() {
    let (system, old, new) = (System::start().await, Signer::new(), Signer::new());
    let settings = json!({ "JWKSURL": format!("{}/keys", system.url), "JWKSCACert": system.pem });
    let verifier = Verifier::new("jwt", &settings.to_string()).unwrap();
    let by = |signer: &Signer, id: &str, at: u64| {
        signer.sign(&json!({ "alg": "ES256", "kid": id }), &json!({ "iat": at }))
    };
    let nobody = "error verifying token: failed to verify id token signature";
    let owner = r#"{"value":{},"list":{}}"#;

    let absent = "error checking JWKSURL: it answered 404 Not Found";
    assert_eq!(verifier.check(Now(0)).await.unwrap_err().to_string(), absent);
    let unfit = json!({ "kty": "oct", "k": "c2VjcmV0" });
    system.answer("/keys", json!({ "keys": [unfit, old.published("1")] }));
    assert_eq!(outcome(&verifier, &by(&old, "1", NOW), NOW).await, owner);
    assert_eq!(outcome(&verifier, &by(&old, "1", NOW), NOW + 5).await, owner);
    assert_eq!(system.asked(), ["/keys", "/keys"]);

    // The system changes its key. Strangers have it asked once in a second, whatever they show.
    for _ in 0..10 {
        assert_eq!(outcome(&verifier, &by(&new, "2", NOW), NOW).await, nobody);
    }
    assert_eq!(system.asked(), Vec::<String>::new());
    system.answer("/keys", json!({ "keys": [old.published("1"), new.published("2")] }));
    assert_eq!(outcome(&verifier, &by(&new, "2", NOW), NOW + 11).await, owner);
    assert_eq!(outcome(&verifier, &by(&new, "1", NOW), NOW + 11).await, nobody);
    assert_eq!(system.asked(), ["/keys"]);

    // It withdraws the old one: that is noticed without a stranger.
    system.answer("/keys", json!({ "keys": [new.published("2")] }));
    let later = NOW + 11 + 10 * 60;
    assert_eq!(outcome(&verifier, &by(&old, "1", later), later).await, nobody);
    assert_eq!(outcome(&verifier, &by(&new, "2", later), later).await, owner);
    assert_eq!(system.asked(), ["/keys"]);

    // It is down, and what is known of it goes on.
    system.answer("/keys", Value::Null);
    let later = later + 3_600;
    let down = "error checking JWKSURL: it answered 500 Internal Server Error";
    assert_eq!(outcome(&verifier, &by(&new, "2", later), later).await, owner);
    assert_eq!(outcome(&verifier, &by(&old, "1", later), later).await, down);
    let tomorrow = later + 24 * 3_600;
    assert_eq!(outcome(&verifier, &by(&new, "2", tomorrow), tomorrow).await, down);

    // It is there again, without its keys.
    system.answers.lock().unwrap().clear();
    let later = tomorrow + 60;
    assert_eq!(outcome(&verifier, &by(&new, "2", later), later).await, absent);
}

#[tokio::test]
async fn a_provider_says_where_its_keys_are_and_who_it_is() {
    let (system, signer) = (System::start().await, Signer::new());
    let url = system.url.clone();
    let settings = json!({ "OIDCDiscoveryURL": url, "OIDCDiscoveryCACert": system.pem });
    let provider = |issuer: &str, algorithm: &str| {
        let keys = format!("{url}/k");
        let algorithms = [algorithm];
        json!({ "issuer": issuer, "jwks_uri": keys, "id_token_signing_alg_values_supported": algorithms })
    };
    let path = "/.well-known/openid-configuration";
    system.answer("/k", json!({ "keys": [signer.published("1")] }));
    let token = |claims: &Value| signer.sign(&json!({ "alg": "ES256" }), claims);
    let good = json!({ "iss": url, "exp": NOW + 60, "iat": NOW, "aud": "anybody" });
    let mut shown = String::new();
    for (provider, claims) in [
        (provider(&url, "ES256"), good.clone()),
        (provider("https://other", "ES256"), good.clone()),
        (provider(&url, "RS256"), good.clone()),
        (provider(&url, "ES256"), json!({ "iss": "x", "exp": NOW + 60, "iat": NOW })),
        (provider(&url, "ES256"), json!({ "iss": url, "iat": NOW })),
    ] {
        system.answer(path, provider);
        let verifier = Verifier::new("jwt", &settings.to_string()).unwrap();
        shown.push_str(&outcome(&verifier, &token(&claims), NOW).await.replace(&url, "URL"));
        shown.push('\n');
    }
    expect![[r#"
        {"value":{},"list":{}}
        error checking OIDCDiscoveryURL: it is the provider "https://other", not "URL"
        error verifying token: failed to verify id token signature
        error validating claims: validation failed, invalid issuer claim (iss)
        error validating claims: validation failed, token is expired (exp)
    "#]]
    .assert_eq(&shown);
}

#[tokio::test]
async fn kubernetes_says_whose_a_token_is() {
    let system = System::start().await;
    let own = "e30.e30.b3du";
    let settings =
        json!({ "Host": system.url, "CACert": system.pem, "ServiceAccountJWT": own }).to_string();
    let verifier = Verifier::new("kubernetes", &settings).unwrap();
    let review = "/apis/authentication.k8s.io/v1/tokenreviews";
    let user = |name: &str| json!({ "status": { "authenticated": true, "user": { "username": name, "uid": "u1" } } });
    let account = |namespace: &str, name: &str| {
        format!("/api/v1/namespaces/{namespace}/serviceaccounts/{name}")
    };
    let annotations = json!({ "consul.hashicorp.com/service-name": "db" });
    system.answer(&account("prod", "web"), json!({ "metadata": {} }));
    system.answer(&account("prod", "pg"), json!({ "metadata": { "annotations": annotations } }));
    let mut shown = String::new();
    for answer in [
        user("system:serviceaccount:prod:web"),
        user("system:serviceaccount:prod:pg"),
        user("system:serviceaccount:prod:gone"),
        user("system:serviceaccount:prod:../../x"),
        user("alice"),
        json!({ "status": { "authenticated": false } }),
        json!({ "status": { "error": "token expired" } }),
        json!({}),
    ] {
        system.answer(review, answer);
        shown.push_str(&outcome(&verifier, "e30.e30.eA", NOW).await);
        shown.push('\n');
    }
    shown.push_str(&system.asked()[..2].join("\n"));
    expect![[r#"
        {"serviceaccount":{"namespace":"prod","name":"web","uid":"u1"}}
        {"serviceaccount":{"namespace":"prod","name":"db","uid":"u1"}}
        cannot ask Kubernetes: it answered 404 Not Found
        lookup failed: unexpected username format
        lookup failed: unexpected username format
        lookup failed: service account jwt not valid
        lookup failed: token expired
        lookup failed: service account jwt not valid
        /apis/authentication.k8s.io/v1/tokenreviews as Bearer e30.e30.b3du {"apiVersion":"authentication.k8s.io/v1","kind":"TokenReview","spec":{"token":"e30.e30.eA"}}
        /api/v1/namespaces/prod/serviceaccounts/web as Bearer e30.e30.b3du"#]].assert_eq(&shown);

    let settings =
        json!({ "Host": "https://127.0.0.1:1", "CACert": system.pem, "ServiceAccountJWT": own });
    let verifier = Verifier::new("kubernetes", &settings.to_string()).unwrap();
    let came = outcome(&verifier, "e30.e30.eA", NOW).await;
    assert!(came.starts_with("cannot ask Kubernetes: "), "{came}");
    assert_eq!(
        outcome(&verifier, "x", NOW).await,
        "failed to parse and validate JWT: compact JWS format must have three parts"
    );
}
