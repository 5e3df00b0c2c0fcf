//! Caches an identity provider's keys. They are fetched on first use, and again when they have
//! expired or a token refers to an unknown key.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use lictor_base::model::time::Now;
use lictor_base::supervise::in_current_sim_process;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::time::{Instant, timeout_at};

use crate::login::https::{FetchError, HttpsClient, JsonRequest};
use crate::login::jwt::keys::JwtPublicKey;
use crate::login::{KEYS_AGE_MAX, KEYS_REFETCH_INTERVAL, LoginError};

pub(in crate::login::jwt) struct RemoteKeyCache {
    source: Arc<KeySource>,
    cached: Arc<ArcSwapOption<JwtKeySet>>,
    last_fetch: Mutex<Option<KeyFetch>>,
}

/// A request for the keys. It runs in its own task and updates the cache, even if no login waits
/// for it any longer.
#[derive(Clone)]
struct KeyFetch {
    started: Now,
    /// A login that the cached keys can verify waits for the result only until this time.
    refresh_deadline: Instant,
    result: Shared<BoxFuture<'static, Result<Arc<JwtKeySet>, LoginError>>>,
}

struct KeySource {
    /// Whether `url` is an OpenID Connect provider rather than a JWKS document.
    is_discovery: bool,
    url: String,
    client: HttpsClient,
}

/// A key set as fetched from the provider.
pub(in crate::login::jwt) struct JwtKeySet {
    pub(in crate::login::jwt) keys: Vec<JwtPublicKey>,
    /// The issuer from OIDC discovery; `None` for a plain JWKS URL.
    pub(in crate::login::jwt) issuer: Option<String>,
    /// The signature algorithms that the provider advertises.
    algorithms: Vec<String>,
    fetched_at: Now,
}

impl JwtKeySet {
    /// Returns whether the provider advertises `algorithm`. A plain JWKS allows any algorithm.
    pub(in crate::login::jwt) fn allows_algorithm(&self, algorithm: &str) -> bool {
        self.issuer.is_none() || self.algorithms.iter().any(|allowed| allowed == algorithm)
    }
}

impl RemoteKeyCache {
    /// Returns `None` if `ca_pem` is neither blank nor valid.
    pub(in crate::login::jwt) fn new(
        is_discovery: bool,
        url: String,
        ca_pem: &str,
    ) -> Option<Self> {
        let client = HttpsClient::new(ca_pem, REDIRECTS_MAX)?;
        let source = Arc::new(KeySource { is_discovery, url, client });
        Some(Self { source, cached: Arc::default(), last_fetch: Mutex::new(None) })
    }

    /// Returns the provider's key set if it satisfies `is_match`, e.g. by containing a JWT's
    /// signing key. Fetches the keys again if the cached set has expired or does not match.
    pub(in crate::login::jwt) async fn get_or_fetch_matching_key_set(
        &self,
        now: Now,
        is_match: impl Fn(&JwtKeySet) -> bool,
    ) -> Result<Option<Arc<JwtKeySet>>, LoginError> {
        let cached = self.cached.load_full().filter(|set| is_match(set));
        if let Some(set) = cached.as_ref().filter(|set| now.since(set.fetched_at) < KEYS_AGE_MAX) {
            return Ok(Some(Arc::clone(set)));
        }
        let fetch = self.reuse_or_start_key_fetch(now);
        let set = match cached.filter(|set| now.since(set.fetched_at) < KEYS_STALE_MAX) {
            None => fetch.result.await?,
            Some(stale) => match timeout_at(fetch.refresh_deadline, fetch.result).await {
                // Fall back to stale keys, so that a provider outage does not lock users out.
                Err(_) | Ok(Err(LoginError::Unreachable(_))) => return Ok(Some(stale)),
                Ok(result) => result?,
            },
        };
        Ok(Some(set).filter(|set| is_match(set)))
    }

    /// Returns the latest key fetch if it is still running or started recently, and starts a new one
    /// otherwise. This rate-limits requests to the provider.
    fn reuse_or_start_key_fetch(&self, now: Now) -> KeyFetch {
        let mut last = self.last_fetch.lock();
        last.take_if(|fetch| match fetch.result.peek() {
            None => false,
            Some(Ok(_)) => now.since(fetch.started) >= KEYS_REFETCH_INTERVAL,
            Some(Err(_)) => now.since(fetch.started) >= FAILURE_RETRY_INTERVAL,
        });
        last.get_or_insert_with(|| self.start_key_fetch(now)).clone()
    }

    #[expect(clippy::disallowed_methods, reason = "the requests' timeouts end the task")]
    fn start_key_fetch(&self, now: Now) -> KeyFetch {
        let source = Arc::clone(&self.source);
        let cached = Arc::clone(&self.cached);
        let fetch = async move {
            let fetched = source.fetch_key_set(now).await.map(Arc::new);
            match &fetched {
                Ok(set) => cached.store(Some(Arc::clone(set))),
                Err(error) => tracing::warn!("cannot fetch keys for logins: {error}"),
            }
            fetched
        };
        let result = fetch.boxed().shared();
        tokio::spawn(in_current_sim_process(result.clone()));
        KeyFetch { started: now, refresh_deadline: Instant::now() + REFRESH_WAIT_MAX, result }
    }
}

impl KeySource {
    async fn fetch_key_set(&self, now: Now) -> Result<JwtKeySet, LoginError> {
        let url = self.url.trim_end_matches('/');
        if !self.is_discovery {
            let fetched = self.fetch_jwks(&self.url).await;
            let keys = fetched.map_err(|error| key_fetch_error("JWKSURL", &error))?;
            return Ok(JwtKeySet { keys, issuer: None, algorithms: Vec::new(), fetched_at: now });
        }
        let discovery_error = |error: FetchError| key_fetch_error("OIDCDiscoveryURL", &error);
        let provider = self.fetch_json(&format!("{url}/.well-known/openid-configuration")).await;
        let provider = provider.map_err(discovery_error)?;
        let text = |key: &str| provider.get(key).and_then(Value::as_str).unwrap_or_default();
        let issuer = text("issuer");
        if issuer.trim_end_matches('/') != url {
            let reason = format!("the provider's issuer is {issuer:?}, not {:?}", self.url);
            return Err(discovery_error(reason.as_str().into()));
        }
        let algorithms = provider.get("id_token_signing_alg_values_supported");
        let algorithms = algorithms.and_then(Value::as_array).into_iter().flatten();
        let mut algorithms: Vec<String> =
            algorithms.filter_map(Value::as_str).map(str::to_owned).collect();
        if algorithms.is_empty() {
            algorithms.push("RS256".to_owned());
        }
        let keys = self.fetch_jwks(text("jwks_uri")).await.map_err(discovery_error)?;
        Ok(JwtKeySet { keys, issuer: Some(issuer.to_owned()), algorithms, fetched_at: now })
    }

    async fn fetch_jwks(&self, url: &str) -> Result<Vec<JwtPublicKey>, FetchError> {
        let set = self.fetch_json(url).await?;
        let listed = match set.get("keys") {
            Some(Value::Array(listed)) => listed.as_slice(),
            // Go serializes an empty list like this.
            Some(Value::Null) => &[],
            _ => return Err("it has no `keys`".into()),
        };
        let keys: Vec<JwtPublicKey> = listed.iter().filter_map(JwtPublicKey::from_jwk).collect();
        // A provider may have no keys yet, as Nomad has none just after its first election.
        if keys.is_empty() && !listed.is_empty() {
            return Err("the key set contains no supported signing key".into());
        }
        Ok(keys)
    }

    async fn fetch_json(&self, url: &str) -> Result<Value, FetchError> {
        self.client.fetch_json(&JsonRequest { url, bearer: "", body: None }).await
    }
}

/// Converts a failed key fetch into a login error whose message names `setting`, the auth method
/// setting that holds the URL.
fn key_fetch_error(
    setting: &str,
    FetchError { reason, is_unavailable, .. }: &FetchError,
) -> LoginError {
    let text = format!("error checking {setting}: {reason}");
    if *is_unavailable { LoginError::Unreachable(text) } else { LoginError::InvalidConfig(text) }
}

/// How long cached keys remain usable while the provider is down.
const KEYS_STALE_MAX: Duration = Duration::from_hours(24);

/// How long after the start of a refresh the expired keys are used again. A responsive provider
/// answers sooner, so that no login succeeds with a key that it has revoked.
const REFRESH_WAIT_MAX: Duration = Duration::from_secs(1);

/// Minimum delay before a failed key fetch is retried.
const FAILURE_RETRY_INTERVAL: Duration = Duration::from_secs(10);

const REDIRECTS_MAX: usize = 3;
