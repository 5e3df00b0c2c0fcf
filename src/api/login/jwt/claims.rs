//! What has to be true of a JWT's claims, and what is taken from them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::time::Now;
use serde_json::{Map, Value};

use crate::login::settings::Settings;
use crate::login::{Applicant, LoginFault};

/// Who must have issued a token, for whom, and when.
pub(in crate::login::jwt) struct Rules {
    /// Anybody, if it is empty.
    issuer: String,
    /// One of them must be among those that the token is for.
    audiences: Vec<String>,
    /// How long a token lives that does not say so.
    expiration: Duration,
    /// How long before its end a token counts that does not say from when on.
    not_before: Duration,
    /// How much clocks may differ.
    skew: Duration,
}

/// Claims → names by which binding rules know them.
pub(in crate::login::jwt) struct Mappings {
    texts: BTreeMap<String, String>,
    lists: BTreeMap<String, String>,
}

impl Rules {
    pub(in crate::login::jwt) fn read(settings: &mut Settings) -> Result<Self, LoginFault> {
        Ok(Self {
            issuer: settings.text("BoundIssuer")?,
            audiences: settings.texts("BoundAudiences")?,
            expiration: settings.leeway("ExpirationLeeway", LIFE)?,
            not_before: settings.leeway("NotBeforeLeeway", LIFE)?,
            skew: settings.leeway("ClockSkewLeeway", SKEW)?,
        })
    }

    /// Checks claims. `provider` is who must have issued them where it says so itself. Such a token has an end, and need
    /// not be meant for us unless the settings say so.
    pub(in crate::login::jwt) fn check(
        &self,
        claims: &Map<String, Value>,
        provider: Option<&str>,
        now: Now,
    ) -> Result<(), &'static str> {
        let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        let bound = provider.unwrap_or(&self.issuer);
        if !bound.is_empty() && bound != issuer {
            return Err("validation failed, invalid issuer claim (iss)");
        }
        let audiences = match claims.get("aud") {
            None | Some(Value::Null) => &[],
            Some(Value::Array(list)) => list.as_slice(),
            Some(one) => std::slice::from_ref(one),
        };
        if provider.is_none() && self.audiences.is_empty() && !audiences.is_empty() {
            return Err("audience claim found in JWT but no audiences are bound");
        }
        let is_meant = |bound: &String| audiences.iter().any(|one| one.as_str() == Some(bound));
        if !self.audiences.is_empty() && !self.audiences.iter().any(is_meant) {
            return Err("aud claim does not match any bound audience");
        }
        self.check_times(claims, provider.is_some(), now)
    }

    fn check_times(
        &self,
        claims: &Map<String, Value>,
        must_end: bool,
        now: Now,
    ) -> Result<(), &'static str> {
        let [issued, begins, ends] = ["iat", "nbf", "exp"].map(|key| moment(claims.get(key)));
        let (issued, begins, ends) = (issued?, begins?, ends?);
        if must_end && ends.is_none() {
            return Err(EXPIRED);
        }
        let ends = match (issued.max(begins), ends) {
            (None, None) => {
                return Err("no issue time, notbefore, or expiration time encoded in token");
            }
            (Some(start), None) => start.after(self.expiration),
            (_, Some(ends)) => ends,
        };
        let before = |moment: Now, span: Duration| {
            Now(moment.0.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX)))
        };
        let begins = begins.or(issued).unwrap_or_else(|| before(ends, self.not_before));
        if now.after(self.skew) < begins {
            return Err("validation failed, token not valid yet (nbf)");
        }
        if ends < before(now, self.skew) {
            return Err(EXPIRED);
        }
        if issued.is_some_and(|issued| now.after(self.skew) < issued) {
            return Err("validation failed, token issued in the future (iat)");
        }
        Ok(())
    }
}

impl Mappings {
    pub(in crate::login::jwt) fn read(settings: &mut Settings) -> Result<Self, LoginFault> {
        let mut read = |key: &str| {
            let mappings = settings.texts_by_name(key)?;
            let mut names = BTreeSet::new();
            if let Some(name) = mappings.values().find(|name| !names.insert(*name)) {
                return Err(LoginFault::Settings(format!(
                    "{key} contains multiple mappings for key {name:?}"
                )));
            }
            Ok(mappings)
        };
        Ok(Self { texts: read("ClaimMappings")?, lists: read("ListClaimMappings")? })
    }

    /// Whether a single text is taken under a name.
    pub(in crate::login::jwt) fn tells(&self, name: &str) -> bool {
        self.texts.values().any(|known| known == name)
    }

    /// What claims say of their owner.
    pub(in crate::login::jwt) fn take(
        &self,
        claims: &Map<String, Value>,
    ) -> Result<Applicant, String> {
        let (mut value, mut list) = (BTreeMap::new(), BTreeMap::new());
        for (claim, name) in &self.texts {
            if let Some(found) = find(claims, claim) {
                let unfit = || format!("error converting claim '{claim}' to string: it is none");
                value.insert(name.clone(), text(found).ok_or_else(unfit)?);
            }
        }
        for (claim, name) in &self.lists {
            let Some(found) = find(claims, claim) else { continue };
            let items = found.as_array().map_or(std::slice::from_ref(found), Vec::as_slice);
            let unfit = || format!("a value in {claim:?} list claim could not be parsed as string");
            let texts = items.iter().map(|item| text(item).ok_or_else(unfit));
            let texts = texts.collect::<Result<Vec<String>, String>>()?;
            list.insert(name.clone(), texts.into_iter().filter(|text| !text.is_empty()).collect());
        }
        Ok(Applicant::Claims { value, list })
    }
}

/// A claim by its name, or by the way to it (RFC 6901) if that begins with `/`.
fn find<'a>(claims: &'a Map<String, Value>, claim: &str) -> Option<&'a Value> {
    let found = match claim.strip_prefix('/') {
        None => claims.get(claim),
        Some(way) => {
            let mut steps = way.split('/').map(|step| step.replace("~1", "/").replace("~0", "~"));
            let first = claims.get(&steps.next()?);
            steps.fold(first, |here, step| match here? {
                Value::Object(fields) => fields.get(&step),
                Value::Array(items) => items.get(step.parse::<usize>().ok()?),
                _ => None,
            })
        }
    };
    found.filter(|value| !value.is_null())
}

/// A single value as text.
fn text(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(truth) => Some(truth.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Seconds, whole or not; zero is as good as nothing.
fn moment(claim: Option<&Value>) -> Result<Option<Now>, &'static str> {
    let Some(claim) = claim.filter(|claim| !claim.is_null()) else { return Ok(None) };
    let seconds = claim.as_f64().filter(|seconds| 0.0 <= *seconds);
    let seconds = seconds.ok_or("a time of the token is no number of seconds")?;
    let span = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
    let moment = Now(u64::try_from(span.as_millis()).unwrap_or(u64::MAX));
    Ok((moment != Now(0)).then_some(moment))
}

const EXPIRED: &str = "validation failed, token is expired (exp)";

/// How long a token lives that says only its beginning or its end; Consul's.
const LIFE: Duration = Duration::from_secs(150);

/// How much clocks may differ where nothing is stated; Consul's.
const SKEW: Duration = Duration::from_secs(60);
