//! Keys that another system publishes: fetched when somebody needs them, and again when a token names one that is new.

use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use arc_swap::ArcSwapOption;
use futures_util::future::{BoxFuture, FutureExt as _, Shared};
use lictor_base::model::time::Now;
use serde_json::Value;

use crate::login::https::{AskFault, HttpsClient, Request};
use crate::login::jwt::keys::PublicKey;
use crate::login::{KEYS_AGE_MAX, KEYS_INTERVAL, LoginFault};

pub(in crate::login::jwt) struct RemoteKeys {
    source: Arc<KeySource>,
    known: ArcSwapOption<KeySet>,
    /// When they were last asked for, and what comes of it. Whoever waits for that drives it on, so that one who hangs up
    /// stops nothing, and all wait for the same.
    last: Mutex<Option<(Now, Fetching)>>,
}

type Fetching = Shared<BoxFuture<'static, Result<Arc<KeySet>, LoginFault>>>;

struct KeySource {
    /// Whether the URL is a provider of OpenID Connect, rather than its keys.
    is_discovery: bool,
    url: String,
    client: HttpsClient,
}

/// Keys as they were published.
pub(in crate::login::jwt) struct KeySet {
    pub(in crate::login::jwt) keys: Vec<PublicKey>,
    /// Who issues the tokens that they sign, where that is known.
    pub(in crate::login::jwt) issuer: Option<String>,
    /// The algorithms that it says it uses.
    algorithms: Vec<String>,
    read: Now,
}

impl KeySet {
    /// Whether a token may be signed so.
    pub(in crate::login::jwt) fn allows(&self, algorithm: &str) -> bool {
        self.issuer.is_none() || self.algorithms.iter().any(|allowed| allowed == algorithm)
    }
}

impl RemoteKeys {
    /// Nothing where the authorities hold no certificate.
    pub(in crate::login::jwt) fn new(
        is_discovery: bool,
        url: String,
        authorities: &str,
    ) -> Option<Self> {
        let client = HttpsClient::new(authorities, REDIRECTS_MAX)?;
        let source = Arc::new(KeySource { is_discovery, url, client });
        Some(Self { source, known: ArcSwapOption::empty(), last: Mutex::new(None) })
    }

    /// The keys, if they fit.
    pub(in crate::login::jwt) async fn find(
        &self,
        now: Now,
        fits: impl Fn(&KeySet) -> bool,
    ) -> Result<Option<Arc<KeySet>>, LoginFault> {
        let known = self.known.load_full().filter(|set| fits(set));
        if let Some(set) = known.as_ref().filter(|set| now.since(set.read) < KEYS_AGE_MAX) {
            return Ok(Some(Arc::clone(set)));
        }
        let set = match (self.fetching(now).await, known) {
            (Ok(set), _) => set,
            // Nobody is locked out because the other system is down.
            (Err(LoginFault::Unreachable(_)), Some(known))
                if now.since(known.read) < KEYS_KEPT_MAX =>
            {
                return Ok(Some(known));
            }
            (Err(fault), _) => return Err(fault),
        };
        self.known.store(Some(Arc::clone(&set)));
        Ok(Some(set).filter(|set| fits(set)))
    }

    /// What comes of the last time that they were asked for, or of another one if that is long ago.
    fn fetching(&self, now: Now) -> Fetching {
        let mut last = self.last.lock().unwrap_or_else(PoisonError::into_inner);
        let is_recent = |(asked, fetching): &&(Now, Fetching)| {
            let has_failed = fetching.peek().is_some_and(Result::is_err);
            now.since(*asked) < if has_failed { FAILURE_INTERVAL } else { KEYS_INTERVAL }
        };
        match last.as_ref().filter(is_recent) {
            Some((_, fetching)) => fetching.clone(),
            None => {
                let source = Arc::clone(&self.source);
                let fetching = async move {
                    let fetched = source.fetch(now).await.map(Arc::new);
                    fetched.inspect_err(|fault| tracing::warn!("no keys for logins: {fault}"))
                };
                let fetching = fetching.boxed().shared();
                *last = Some((now, fetching.clone()));
                fetching
            }
        }
    }
}

impl KeySource {
    async fn fetch(&self, now: Now) -> Result<KeySet, LoginFault> {
        let url = self.url.trim_end_matches('/');
        if !self.is_discovery {
            let fetched = self.keys(&self.url).await;
            let keys = fetched.map_err(|fault| no_keys("JWKSURL", &fault))?;
            return Ok(KeySet { keys, issuer: None, algorithms: Vec::new(), read: now });
        }
        let no_keys = |fault: AskFault| no_keys("OIDCDiscoveryURL", &fault);
        let provider = self.ask(&format!("{url}/.well-known/openid-configuration")).await;
        let provider = provider.map_err(no_keys)?;
        let text = |key: &str| provider.get(key).and_then(Value::as_str).unwrap_or_default();
        let issuer = text("issuer");
        if issuer.trim_end_matches('/') != url {
            let why = format!("it is the provider {issuer:?}, not {:?}", self.url);
            return Err(no_keys(why.as_str().into()));
        }
        let algorithms = provider.get("id_token_signing_alg_values_supported");
        let algorithms = algorithms.and_then(Value::as_array).into_iter().flatten();
        let mut algorithms: Vec<String> =
            algorithms.filter_map(Value::as_str).map(str::to_owned).collect();
        if algorithms.is_empty() {
            algorithms.push("RS256".to_owned());
        }
        let keys = self.keys(text("jwks_uri")).await.map_err(no_keys)?;
        Ok(KeySet { keys, issuer: Some(issuer.to_owned()), algorithms, read: now })
    }

    async fn keys(&self, url: &str) -> Result<Vec<PublicKey>, AskFault> {
        let set = self.ask(url).await?;
        let keys = set.get("keys").and_then(Value::as_array).ok_or("it has no `keys`")?;
        let keys: Vec<PublicKey> = keys.iter().filter_map(PublicKey::of_json).collect();
        if keys.is_empty() {
            return Err("none of its keys is for signatures that count here".into());
        }
        Ok(keys)
    }

    async fn ask(&self, url: &str) -> Result<Value, AskFault> {
        self.client.ask(&Request { url, bearer: "", body: None }).await
    }
}

/// That keys are not to be had from where a setting says.
fn no_keys(setting: &str, AskFault { why, is_down }: &AskFault) -> LoginFault {
    let text = format!("error checking {setting}: {why}");
    if *is_down { LoginFault::Unreachable(text) } else { LoginFault::Settings(text) }
}

/// How long keys count while the system that published them is down.
const KEYS_KEPT_MAX: Duration = Duration::from_secs(24 * 3_600);

/// How long after keys were asked for in vain they are not asked for again.
const FAILURE_INTERVAL: Duration = Duration::from_secs(10);

/// How often a provider may send on.
const REDIRECTS_MAX: usize = 3;
