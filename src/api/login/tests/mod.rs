//! Tests login verification and its error messages with static keys. Tests with an identity
//! provider are in `remote`.

mod remote;

use std::fmt::Write as _;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD as BASE64;
use expect_test::{Expect, expect};
use lictor_base::model::time::Now;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair as _};
use serde_json::{Value, json};

use crate::login::LoginVerifier;

/// The current time in these tests, in Unix seconds.
const NOW: u64 = 1_800_000_000;

struct JwtSigner {
    pair: EcdsaKeyPair,
    pem: String,
}

impl JwtSigner {
    fn new() -> Self {
        let generated = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
        let der = generated.serialize_der();
        let algorithm = &ECDSA_P256_SHA256_FIXED_SIGNING;
        let pair = EcdsaKeyPair::from_pkcs8(algorithm, &der, &SystemRandom::new()).unwrap();
        Self { pair, pem: generated.public_key_pem() }
    }

    fn sign(&self, header: &Value, claims: &Value) -> String {
        let part = |value: &Value| BASE64.encode(value.to_string());
        let signed = format!("{}.{}", part(header), part(claims));
        let signature = self.pair.sign(&SystemRandom::new(), signed.as_bytes()).unwrap();
        format!("{signed}.{}", BASE64.encode(signature))
    }

    fn to_jwk(&self, id: &str) -> Value {
        let (x, y) = self.pair.public_key().as_ref()[1..].split_at(32);
        let x = BASE64.encode(x);
        let y = BASE64.encode(y);
        json!({ "kty": "EC", "crv": "P-256", "kid": id, "x": x, "y": y })
    }
}

/// Verifies a bearer token and returns the identity as JSON, or the error message.
async fn login_outcome(verifier: &LoginVerifier, bearer: &str, now: u64) -> String {
    match verifier.verify_token(bearer, Now(now * 1_000)).await {
        Ok(identity) => serde_json::to_string(&identity).unwrap(),
        Err(error) => error.to_string(),
    }
}

/// The example tokens of RFC 7515 A.2 and A.3, which expired in 2011.
const HEADERS: [&str; 2] = ["eyJhbGciOiJSUzI1NiJ9", "eyJhbGciOiJFUzI1NiJ9"];

const CLAIMS: &str = "eyJpc3MiOiJqb2UiLA0KICJleHAiOjEzMDA4MTkzODAsDQogImh0dHA6Ly9leGFtcGxlLmNvbS9pc19yb290Ijp0cnVlfQ";

const SIGNATURES: [&str; 2] = [
    "cC4hiUPoj9Eetdgtv3hF80EGrhuB__dzERat0XF9g2VtQgr9PJbu3XOiZj5RZmh7AAuHIm4Bh-0Qc_lF5YKt_O8W2Fp5jujGbds9uJdbF9CUAr7t1dnZcAcQjbKBYNX4BAynRFdiuB--f_nZLgrnbyTyWzO75vRK5h6xBArLIARNPvkSjtQBMHlb1L07Qe7K0GarZRmB_eSN9383LcOLn6_dO--xi12jzDwusC-eOkHWEsqtFZESc6BfI7noOPqvhJ1phCnvWh6IeYI2w9QOYEUipUTI8np6LbgGY9Fs98rqVt5AXLIhWkWywlVmtVrBp0igcN_IoypGlUPQGe77Rw",
    "DtEhU3ljbEg8L38VWAfUAqOyKAM6-Xx-F4GawxaepmXFCgfTjDxw5djxLa8ISlSApmWQxfKTUJqPP3-Kg6NU1Q",
];

const PUBLIC_KEYS: [&str; 2] = [
    "-----BEGIN PUBLIC KEY-----
MIIBIjANBgkqhkiG9w0BAQEFAAOCAQ8AMIIBCgKCAQEAofgWCuLjybRlzo0tZWJj
NiuSfb4p4fAkd/wWJcyQoTbji9k0l8W26mPddxHmfHQp+Vaw+4qPCJrcS2mJPMEz
P1Pt0Bm4d4QlL+yRT+SFd2lZS+pCgNMsD1W/YpRPEwOWvG6b32690r2jZ47soMZo
9wGzjb/7OMg0LOL+bSf63kpaSHSXndS5z5rexMdbBYUsLA9e+KXBdQOS+UTo7WTB
EMa2R2CapHg665xsmtdVMTBQY4uDZlxvb3qCo5ZwKh9kG4LT6/I5IhlJH7aGhyxX
FvUK+DWNmoudF8NAco9/h9iaGNj8q2ethFkMLs91kzk2PAcDTW9gb54h4FRWyuXp
oQIDAQAB
-----END PUBLIC KEY-----",
    "-----BEGIN PUBLIC KEY-----
MFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAEf83OJ3D2xF1Bg8vub9tLe1gHMzV7
6e8Tus9uPHvRVEXH8UTNG72bfocs3+257rn0s2ldbqkLJK2KRiMohYjlrQ==
-----END PUBLIC KEY-----",
];

#[tokio::test]
async fn rfc7515_examples_verify_only_with_the_right_key() {
    for key_index in [0, 1] {
        let settings = json!({
            "JWTValidationPubKeys": [PUBLIC_KEYS[key_index]],
            "ClaimMappings": { "iss": "name", "/http:~1~1example.com~1is_root": "root" },
        });
        let verifier = LoginVerifier::new("jwt", &settings.to_string()).unwrap();
        let build_token =
            |header: usize, signature: &str| format!("{}.{CLAIMS}.{signature}", HEADERS[header]);
        let login = async |bearer: String| login_outcome(&verifier, &bearer, 1_300_819_300).await;
        let joe = r#"{"value":{"name":"joe","root":"true"},"list":{}}"#;
        assert_eq!(login(build_token(key_index, SIGNATURES[key_index])).await, joe);
        let unknown_key = "no known key successfully validated the token signature";
        assert_eq!(login(build_token(1 - key_index, SIGNATURES[1 - key_index])).await, unknown_key);
        assert_eq!(login(build_token(1 - key_index, SIGNATURES[key_index])).await, unknown_key);
        assert_eq!(
            login(build_token(
                key_index,
                &SIGNATURES[key_index].replace("cC4", "cC5").replace("DtE", "DtF")
            ))
            .await,
            unknown_key
        );
        // A token that uses the public key as an HMAC secret must be rejected.
        let secret =
            ring::hmac::Key::new(ring::hmac::HMAC_SHA256, PUBLIC_KEYS[key_index].as_bytes());
        let signed = format!("{}.{CLAIMS}", BASE64.encode(r#"{"alg":"HS256"}"#));
        let forged = BASE64.encode(ring::hmac::sign(&secret, signed.as_bytes()));
        assert_eq!(login(format!("{signed}.{forged}")).await, unknown_key);
        assert_eq!(
            login(format!("{}.{CLAIMS}.", BASE64.encode(r#"{"alg":"none"}"#))).await,
            unknown_key
        );
    }
}

/// Verifies a token for each pair of settings and claims, and compares the outcomes with
/// `expected`.
async fn check_claims(cases: &[(Value, Value)], expected: &Expect) {
    let signer = JwtSigner::new();
    let mut output = String::new();
    for (settings, claims) in cases {
        let mut settings = settings.clone();
        settings["JWTValidationPubKeys"] = json!(signer.pem);
        let verifier = LoginVerifier::new("jwt", &settings.to_string()).unwrap();
        let bearer = signer.sign(&json!({ "alg": "ES256" }), claims);
        let result = login_outcome(&verifier, &bearer, NOW).await;
        writeln!(output, "{claims}\n    {result}").unwrap();
    }
    expected.assert_eq(&output);
}

#[tokio::test]
async fn time_claims_are_validated() {
    check_claims(
        &[
            (json!({}), json!({ "iat": NOW, "exp": NOW + 10 })),
            (json!({}), json!({ "exp": NOW - 50 })),
            (json!({}), json!({ "exp": NOW - 70 })),
            (json!({ "ClockSkewLeeway": "2m" }), json!({ "exp": NOW - 70 })),
            (json!({ "ClockSkewLeeway": -1 }), json!({ "exp": NOW - 1 })),
            (json!({}), json!({ "nbf": NOW + 50, "exp": NOW + 90 })),
            (json!({}), json!({ "nbf": NOW + 70, "exp": NOW + 90 })),
            (json!({}), json!({ "iat": NOW + 70, "nbf": NOW, "exp": NOW + 90 })),
            (json!({}), json!({ "exp": NOW + 600 })),
            (json!({ "NotBeforeLeeway": "10m" }), json!({ "exp": NOW + 600 })),
            (json!({}), json!({ "iat": NOW - 200 })),
            (json!({}), json!({ "iat": NOW - 220 })),
            (json!({ "ExpirationLeeway": "400000000000" }), json!({ "iat": NOW - 220 })),
            (json!({}), json!({})),
            (json!({}), json!({ "exp": "tomorrow" })),
        ],
        &expect![[r#"
            {"iat":1800000000,"exp":1800000010}
                {"value":{},"list":{}}
            {"exp":1799999950}
                {"value":{},"list":{}}
            {"exp":1799999930}
                error validating claims: validation failed, token is expired (exp)
            {"exp":1799999930}
                {"value":{},"list":{}}
            {"exp":1799999999}
                error validating claims: validation failed, token is expired (exp)
            {"nbf":1800000050,"exp":1800000090}
                {"value":{},"list":{}}
            {"nbf":1800000070,"exp":1800000090}
                error validating claims: validation failed, token not valid yet (nbf)
            {"iat":1800000070,"nbf":1800000000,"exp":1800000090}
                error validating claims: validation failed, token issued in the future (iat)
            {"exp":1800000600}
                error validating claims: validation failed, token not valid yet (nbf)
            {"exp":1800000600}
                {"value":{},"list":{}}
            {"iat":1799999800}
                {"value":{},"list":{}}
            {"iat":1799999780}
                error validating claims: validation failed, token is expired (exp)
            {"iat":1799999780}
                {"value":{},"list":{}}
            {}
                error validating claims: no issue time, notbefore, or expiration time encoded in token
            {"exp":"tomorrow"}
                error validating claims: a time claim is not a number of seconds
        "#]],
    )
    .await;
}

#[tokio::test]
async fn issuer_and_audience_are_validated() {
    let bound = json!({ "BoundIssuer": "sso", "BoundAudiences": ["lictor", "dns"] });
    check_claims(
        &[
            (bound.clone(), json!({ "iss": "sso", "aud": "dns", "iat": NOW })),
            (bound.clone(), json!({ "iss": "sso", "aud": ["web", "lictor"], "iat": NOW })),
            (bound.clone(), json!({ "iss": "SSO", "aud": "dns", "iat": NOW })),
            (bound.clone(), json!({ "aud": "dns", "iat": NOW })),
            (bound.clone(), json!({ "iss": "sso", "aud": "web", "iat": NOW })),
            (bound.clone(), json!({ "iss": "sso", "iat": NOW })),
            (json!({}), json!({ "iss": "anybody", "aud": "web", "iat": NOW })),
            (json!({ "JWTSupportedAlgs": "RS256" }), json!({ "iat": NOW })),
        ],
        &expect![[r#"
            {"iss":"sso","aud":"dns","iat":1800000000}
                {"value":{},"list":{}}
            {"iss":"sso","aud":["web","lictor"],"iat":1800000000}
                {"value":{},"list":{}}
            {"iss":"SSO","aud":"dns","iat":1800000000}
                error validating claims: validation failed, invalid issuer claim (iss)
            {"aud":"dns","iat":1800000000}
                error validating claims: validation failed, invalid issuer claim (iss)
            {"iss":"sso","aud":"web","iat":1800000000}
                error validating claims: aud claim does not match any bound audience
            {"iss":"sso","iat":1800000000}
                error validating claims: aud claim does not match any bound audience
            {"iss":"anybody","aud":"web","iat":1800000000}
                error validating claims: audience claim found in JWT but no audiences are bound
            {"iat":1800000000}
                error verifying token: it is signed with an algorithm that is not in 'JWTSupportedAlgs'
        "#]],
    )
    .await;
}

#[tokio::test]
async fn claims_are_mapped_to_configured_names() {
    let mapped = json!({
        "ClaimMappings": { "sub": "name", "/org/teams/0": "team", "admin": "admin" },
        "ListClaimMappings": { "groups": "groups" }
    });
    check_claims(
        &[
            (mapped.clone(), json!({ "iat": NOW, "sub": "web", "org": { "teams": ["red"] }, "admin": true, "groups": ["a", 7, ""] })),
            (mapped.clone(), json!({ "iat": NOW, "sub": 5, "groups": "one" })),
            (mapped.clone(), json!({ "iat": NOW, "org": [], "groups": null })),
            (mapped.clone(), json!({ "iat": NOW, "sub": ["web"] })),
            (mapped.clone(), json!({ "iat": NOW, "groups": [{}] })),
        ],
        &expect![[r#"
            {"iat":1800000000,"sub":"web","org":{"teams":["red"]},"admin":true,"groups":["a",7,""]}
                {"value":{"admin":"true","name":"web","team":"red"},"list":{"groups":["a","7"]}}
            {"iat":1800000000,"sub":5,"groups":"one"}
                {"value":{"name":"5"},"list":{"groups":["one"]}}
            {"iat":1800000000,"org":[],"groups":null}
                {"value":{},"list":{}}
            {"iat":1800000000,"sub":["web"]}
                error converting claim 'sub' to string: not a scalar value
            {"iat":1800000000,"groups":[{}]}
                a value in "groups" list claim could not be parsed as string
        "#]],
    )
    .await;
}

#[tokio::test]
async fn malformed_token_is_rejected() {
    let signer = JwtSigner::new();
    let settings = json!({ "jwtvalidationpubkeys": [signer.pem] }).to_string();
    let verifier = LoginVerifier::new("jwt", &settings).unwrap();
    let critical = signer.sign(&json!({ "alg": "ES256", "crit": ["b64"] }), &json!({ "iat": NOW }));
    let mut output = String::new();
    for bearer in ["", "x", "a.b.c", "e30.e30", "e30.e30.e30.e30", "e30.W10.e30", &critical] {
        let result = login_outcome(&verifier, bearer, NOW).await;
        writeln!(output, "{}: {result}", bearer.get(..15).unwrap_or(bearer)).unwrap();
    }
    expect![[r#"
        : missing jwt
        x: error parsing token: compact JWS format must have three parts
        a.b.c: error parsing token: its parts are not base64-encoded JSON objects
        e30.e30: error parsing token: compact JWS format must have three parts
        e30.e30.e30.e30: error parsing token: compact JWS format must have three parts
        e30.W10.e30: error parsing token: its parts are not base64-encoded JSON objects
        eyJhbGciOiJFUzI: error parsing token: critical headers are not supported
    "#]]
    .assert_eq(&output);
}

#[test]
fn invalid_settings_report_the_cause() {
    let key = PUBLIC_KEYS[1];
    let jwt = [
        json!(null),
        json!({}),
        json!([]),
        json!({ "JWTValidationPubKeys": [key], "BoundIsuer": "x" }),
        json!({ "JWTValidationPubKeys": [key, "-----BEGIN PUBLIC KEY-----"] }),
        json!({ "JWTValidationPubKeys": [key], "JWKSURL": "https://sso/keys" }),
        json!({ "JWTValidationPubKeys": [key], "JWKSCACert": "x" }),
        json!({ "JWKSURL": "https://sso/keys", "JWKSCACert": "x" }),
        json!({ "JWTValidationPubKeys": [key], "JWTSupportedAlgs": ["RS256", "HS256"] }),
        json!({ "JWTValidationPubKeys": [key], "ClaimMappings": { "a": "n", "b": "n" } }),
        json!({ "JWTValidationPubKeys": [key], "ClaimMappings": ["a"] }),
        json!({ "JWTValidationPubKeys": [key], "ExpirationLeeway": "soon" }),
        json!({ "JWTValidationPubKeys": [key], "BoundAudiences": [5] }),
        json!({ "JWTValidationPubKeys": [key], "BoundAudiences": [""] }),
        json!({ "JWTValidationPubKeys": [key], "JWTSupportedAlgs": "ES512" }),
    ];
    let kubernetes = [
        json!({ "Host": "https://kube" }),
        json!({ "Host": "https://kube", "CACert": "x", "ServiceAccountJWT": "x" }),
    ];
    let mut output = String::new();
    let all =
        jwt.iter().map(|one| ("jwt", one)).chain(kubernetes.iter().map(|one| ("kubernetes", one)));
    for (kind, settings) in all.chain([("ldap", &json!({}))]) {
        let error = LoginVerifier::new(kind, &settings.to_string()).err().unwrap();
        writeln!(output, "{error}").unwrap();
    }
    expect![[r#"
        exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type "jwt"
        exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type "jwt"
        error decoding config: it is not a JSON object
        error decoding config: 1 error(s) decoding:

        * '' has invalid keys: BoundIsuer
        error parsing public key JWTValidationPubKeys[1]: data does not contain any valid RSA, ECDSA, or ED25519 public keys (RSA needs at least 2048 bits, ECDSA needs P-256 or P-384)
        exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type "jwt"
        'JWKSCACert' should not be set unless 'JWKSURL' is set
        error checking JWKSCACert: could not parse CA PEM value successfully
        Invalid supported algorithm: HS256
        ClaimMappings contains multiple mappings for key "n"
        error decoding config: 'ClaimMappings' is not a map of strings
        error decoding config: 'ExpirationLeeway' is not a duration
        error decoding config: 'BoundAudiences' is not a list of strings
        error decoding config: 'BoundAudiences' contains an empty string
        ES512 is not supported
        Config.CACert is required
        error parsing kubernetes ca cert: data does not contain any valid RSA or ECDSA certificates
        Type should be one of: [jwt kubernetes]
    "#]].assert_eq(&output);
}
