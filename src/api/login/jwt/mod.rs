//! JWT (RFC 7519): whose signature it has to have, what has to be true of it, and what is taken from it.

mod claims;

mod keys;

mod remote;

use base64::Engine as _;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use lictor_base::model::time::Now;
use serde_json::{Map, Value};

use self::claims::{Mappings, Rules};
use self::keys::PublicKey;
use self::remote::{KeySet, RemoteKeys};
use crate::login::settings::Settings;
use crate::login::{Applicant, LoginFault};

/// Knows who may sign, and what is taken from what they sign.
pub(in crate::login) struct Jwt {
    keys: VerifierKeys,
    /// The only algorithms that count; if there are none, any that fits a key.
    algorithms: Vec<String>,
    rules: Rules,
    mappings: Mappings,
}

enum VerifierKeys {
    Stated(Vec<PublicKey>),
    Remote(RemoteKeys),
}

/// A JWT whose signature nobody has checked yet.
pub(in crate::login) struct Unverified<'a> {
    /// `alg`: how it is signed.
    algorithm: String,
    /// `kid`: with which key; empty where it does not say.
    key_id: String,
    signed: &'a str,
    signature: Vec<u8>,
    claims: Map<String, Value>,
}

impl Jwt {
    pub(in crate::login) fn new(mut settings: Settings) -> Result<Self, LoginFault> {
        let stated = settings.texts("JWTValidationPubKeys")?;
        let remote = REMOTE
            .map(|source| (source, settings.text(source.url), settings.text(source.authority)));
        let algorithms = settings.texts("JWTSupportedAlgs")?;
        let rules = Rules::read(&mut settings)?;
        let mappings = Mappings::read(&mut settings)?;
        settings.end()?;
        if let Some(unknown) =
            algorithms.iter().find(|name| !keys::ALGORITHMS.contains(&name.as_str()))
        {
            return wrong(format!("Invalid supported algorithm: {unknown}"));
        }
        if !algorithms.is_empty() && algorithms.iter().all(|name| name == UNSUPPORTED) {
            return wrong(format!("{UNSUPPORTED} is not supported"));
        }
        let mut sources = Vec::new();
        for (source, url, authority) in remote {
            let (url, authority) = (url?, authority?);
            if !url.is_empty() {
                let keys = RemoteKeys::new(source.is_discovery, url, &authority);
                let unfit = || {
                    let text = "could not parse CA PEM value successfully";
                    LoginFault::Settings(format!("error checking {}: {text}", source.authority))
                };
                sources.push(VerifierKeys::Remote(keys.ok_or_else(unfit)?));
            } else if !authority.is_empty() {
                let (url, authority) = (source.url, source.authority);
                return wrong(format!("'{authority}' should not be set unless '{url}' is set"));
            }
        }
        if !stated.is_empty() {
            sources.push(VerifierKeys::Stated(keys::read_all(&stated)?));
        }
        let (Some(keys), true) = (sources.pop(), sources.is_empty()) else {
            let text = "exactly one of 'JWTValidationPubKeys', 'JWKSURL', or 'OIDCDiscoveryURL' must be set for type \"jwt\"";
            return wrong(text.to_owned());
        };
        Ok(Self { keys, algorithms, rules, mappings })
    }

    /// Finds out whether keys are to be had.
    pub(in crate::login) async fn check(&self, now: Now) -> Result<(), LoginFault> {
        match &self.keys {
            VerifierKeys::Stated(_) => Ok(()),
            VerifierKeys::Remote(remote) => remote.find(now, |_| true).await.map(|_| ()),
        }
    }

    /// Whether a claim is taken under a name.
    pub(in crate::login) fn tells(&self, name: &str) -> bool {
        self.mappings.tells(name)
    }

    pub(in crate::login) async fn identify(
        &self,
        bearer: &str,
        now: Now,
    ) -> Result<Applicant, LoginFault> {
        if bearer.is_empty() {
            return refuse("missing jwt");
        }
        let parsed = parse(bearer);
        let token =
            parsed.map_err(|why| LoginFault::Refused(format!("error parsing token: {why}")))?;
        if !self.algorithms.is_empty() && !self.algorithms.contains(&token.algorithm) {
            return refuse(
                "error verifying token: it is signed with an algorithm that is not in 'JWTSupportedAlgs'",
            );
        }
        let issuer = match &self.keys {
            VerifierKeys::Stated(keys) if keys.iter().any(|key| key.has_signed(&token)) => None,
            VerifierKeys::Stated(_) => {
                return refuse("no known key successfully validated the token signature");
            }
            VerifierKeys::Remote(remote) => {
                let fits = |set: &KeySet| {
                    let is_allowed = !self.algorithms.is_empty() || set.allows(&token.algorithm);
                    is_allowed && set.keys.iter().any(|key| key.has_signed(&token))
                };
                let Some(set) = remote.find(now, fits).await? else {
                    return refuse("error verifying token: failed to verify id token signature");
                };
                set.issuer.clone()
            }
        };
        self.rules
            .check(&token.claims, issuer.as_deref(), now)
            .map_err(|why| LoginFault::Refused(format!("error validating claims: {why}")))?;
        self.mappings.take(&token.claims).map_err(LoginFault::Refused)
    }
}

/// Takes a JWT apart.
///
/// # Errors
/// What is wrong with it, for people.
pub(in crate::login) fn parse(text: &str) -> Result<Unverified<'_>, &'static str> {
    let mut parts = text.split('.');
    let (Some(head), Some(body), Some(signature), None) =
        (parts.next(), parts.next(), parts.next(), parts.next())
    else {
        return Err("compact JWS format must have three parts");
    };
    let decode = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part.trim_end_matches('=')).ok();
    let object = |part| {
        decode(part).and_then(|bytes| serde_json::from_slice::<Map<String, Value>>(&bytes).ok())
    };
    let (Some(head), Some(claims), Some(signature)) =
        (object(head), object(body), decode(signature))
    else {
        return Err("its parts are no JSON objects in base 64");
    };
    // RFC 7515 §4.1.11: what must be understood, and is not, makes it invalid.
    if head.contains_key("crit") {
        return Err("it has critical headers, which are not understood");
    }
    let text_of = |key: &str| head.get(key).and_then(Value::as_str).unwrap_or_default().to_owned();
    let signed = text.rsplit_once('.').map_or("", |(signed, _)| signed);
    Ok(Unverified { algorithm: text_of("alg"), key_id: text_of("kid"), signed, signature, claims })
}

fn wrong<T>(text: String) -> Result<T, LoginFault> {
    Err(LoginFault::Settings(text))
}

fn refuse<T>(text: &str) -> Result<T, LoginFault> {
    Err(LoginFault::Refused(text.to_owned()))
}

/// An algorithm that settings may name beside others, but that no signature here is checked with.
const UNSUPPORTED: &str = "ES512";

/// A way to keys that another system publishes.
#[derive(Clone, Copy)]
struct Source {
    /// The setting that says where.
    url: &'static str,
    /// The setting with the authorities of its certificate.
    authority: &'static str,
    /// Whether it is a provider of OpenID Connect, which says where its keys are.
    is_discovery: bool,
}

const REMOTE: [Source; 2] = [
    Source { url: "JWKSURL", authority: "JWKSCACert", is_discovery: false },
    Source { url: "OIDCDiscoveryURL", authority: "OIDCDiscoveryCACert", is_discovery: true },
];
