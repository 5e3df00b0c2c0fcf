//! Validates the claims of a JWT and maps them to identity fields.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use lictor_base::model::time::Now;
use serde_json::{Map, Value};

use crate::login::settings::AuthMethodSettings;
use crate::login::{LoginError, VerifiedIdentity};

/// Constraints on a token's issuer, audience and validity period.
pub(in crate::login::jwt) struct ClaimRules {
    /// The required issuer. If empty, any issuer is accepted.
    issuer: String,
    /// The token's `aud` claim must contain at least one of these.
    audiences: Vec<String>,
    /// Assumed lifetime of a token without `exp`.
    expiration_leeway: Duration,
    /// For a JWT that has neither `nbf` nor `iat`: how long before its `exp` time it becomes valid.
    not_before_leeway: Duration,
    clock_skew: Duration,
}

/// Maps JWT claim names to the field names under which binding rules see them (`value.NAME` and
/// `list.NAME`).
pub(in crate::login::jwt) struct ClaimMappings {
    values: BTreeMap<String, String>,
    lists: BTreeMap<String, String>,
}

impl ClaimRules {
    pub(in crate::login::jwt) fn from_settings(
        settings: &mut AuthMethodSettings,
    ) -> Result<Self, LoginError> {
        Ok(Self {
            issuer: settings.take_string("BoundIssuer")?,
            audiences: settings.take_string_list("BoundAudiences")?,
            expiration_leeway: settings.take_leeway_duration("ExpirationLeeway", LEEWAY_DEFAULT)?,
            not_before_leeway: settings.take_leeway_duration("NotBeforeLeeway", LEEWAY_DEFAULT)?,
            clock_skew: settings.take_leeway_duration("ClockSkewLeeway", CLOCK_SKEW_DEFAULT)?,
        })
    }

    /// Validates a JWT's issuer, audience and time claims.
    ///
    /// `oidc_issuer` is set if the keys came from OIDC discovery. It then replaces the configured
    /// issuer, `exp` becomes mandatory, and an `aud` claim is accepted even if no audiences are
    /// configured.
    pub(in crate::login::jwt) fn validate_claims(
        &self,
        claims: &Map<String, Value>,
        oidc_issuer: Option<&str>,
        now: Now,
    ) -> Result<(), &'static str> {
        let issuer = claims.get("iss").and_then(Value::as_str).unwrap_or_default();
        let bound = oidc_issuer.unwrap_or(&self.issuer);
        if !bound.is_empty() && bound != issuer {
            return Err("validation failed, invalid issuer claim (iss)");
        }
        let audiences = match claims.get("aud") {
            None | Some(Value::Null) => &[],
            Some(Value::Array(list)) => list.as_slice(),
            Some(audience) => std::slice::from_ref(audience),
        };
        if oidc_issuer.is_none() && self.audiences.is_empty() && !audiences.is_empty() {
            return Err("audience claim found in JWT but no audiences are bound");
        }
        let is_in_audience =
            |bound: &String| audiences.iter().any(|audience| audience.as_str() == Some(bound));
        if !self.audiences.is_empty() && !self.audiences.iter().any(is_in_audience) {
            return Err("aud claim does not match any bound audience");
        }
        self.validate_time_claims(claims, oidc_issuer.is_some(), now)
    }

    fn validate_time_claims(
        &self,
        claims: &Map<String, Value>,
        requires_expiry: bool,
        now: Now,
    ) -> Result<(), &'static str> {
        let [issued_at, not_before, expires_at] =
            ["iat", "nbf", "exp"].map(|key| parse_numeric_date(claims.get(key)));
        let issued_at = issued_at?;
        let not_before = not_before?;
        let expires_at = expires_at?;
        if requires_expiry && expires_at.is_none() {
            return Err(EXPIRED);
        }
        let expires_at = match (issued_at.max(not_before), expires_at) {
            (None, None) => {
                return Err("no issue time, notbefore, or expiration time encoded in token");
            }
            (Some(start), None) => start.after(self.expiration_leeway),
            (_, Some(expires_at)) => expires_at,
        };
        let before = |instant: Now, duration: Duration| {
            Now(instant.0.saturating_sub(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)))
        };
        let not_before =
            not_before.or(issued_at).unwrap_or_else(|| before(expires_at, self.not_before_leeway));
        if now.after(self.clock_skew) < not_before {
            return Err("validation failed, token not valid yet (nbf)");
        }
        if expires_at < before(now, self.clock_skew) {
            return Err(EXPIRED);
        }
        if issued_at.is_some_and(|issued_at| now.after(self.clock_skew) < issued_at) {
            return Err("validation failed, token issued in the future (iat)");
        }
        Ok(())
    }
}

impl ClaimMappings {
    pub(in crate::login::jwt) fn from_settings(
        settings: &mut AuthMethodSettings,
    ) -> Result<Self, LoginError> {
        let mut read = |key: &str| {
            let mappings = settings.take_string_map(key)?;
            let mut names = BTreeSet::new();
            if let Some(name) = mappings.values().find(|name| !names.insert(*name)) {
                return Err(LoginError::InvalidConfig(format!(
                    "{key} contains multiple mappings for key {name:?}"
                )));
            }
            Ok(mappings)
        };
        Ok(Self { values: read("ClaimMappings")?, lists: read("ListClaimMappings")? })
    }

    /// Returns whether the auth method's `ClaimMappings` setting maps some JWT claim to the field
    /// `name`.
    pub(in crate::login::jwt) fn maps_claim_to_field(&self, name: &str) -> bool {
        self.values.values().any(|mapped| mapped == name)
    }

    /// Builds an identity from the mapped claims.
    pub(in crate::login::jwt) fn claims_to_identity(
        &self,
        claims: &Map<String, Value>,
    ) -> Result<VerifiedIdentity, String> {
        let mut value = BTreeMap::new();
        let mut list = BTreeMap::new();
        for (claim, name) in &self.values {
            if let Some(found) = find_claim(claims, claim) {
                let invalid =
                    || format!("error converting claim '{claim}' to string: not a scalar value");
                value.insert(name.clone(), scalar_to_string(found).ok_or_else(invalid)?);
            }
        }
        for (claim, name) in &self.lists {
            let Some(found) = find_claim(claims, claim) else { continue };
            let items = found.as_array().map_or(std::slice::from_ref(found), Vec::as_slice);
            let invalid =
                || format!("a value in {claim:?} list claim could not be parsed as string");
            let strings = items.iter().map(|item| scalar_to_string(item).ok_or_else(invalid));
            let strings = strings.collect::<Result<Vec<String>, String>>()?;
            list.insert(
                name.clone(),
                strings.into_iter().filter(|text| !text.is_empty()).collect(),
            );
        }
        Ok(VerifiedIdentity::Claims { value, list })
    }
}

/// Looks up a claim by name, or by JSON Pointer (RFC 6901) if `claim` starts with `/`.
fn find_claim<'a>(claims: &'a Map<String, Value>, claim: &str) -> Option<&'a Value> {
    let found = match claim.strip_prefix('/') {
        None => claims.get(claim),
        Some(pointer) => {
            let mut steps =
                pointer.split('/').map(|step| step.replace("~1", "/").replace("~0", "~"));
            let first = claims.get(&steps.next()?);
            steps.fold(first, |current, step| match current? {
                Value::Object(fields) => fields.get(&step),
                Value::Array(items) => items.get(step.parse::<usize>().ok()?),
                _ => None,
            })
        }
    };
    found.filter(|value| !value.is_null())
}

fn scalar_to_string(value: &Value) -> Option<String> {
    match value {
        Value::String(text) => Some(text.clone()),
        Value::Bool(flag) => Some(flag.to_string()),
        Value::Number(number) => Some(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => None,
    }
}

/// Parses a time in seconds, which may be fractional. Zero is treated as absent.
fn parse_numeric_date(claim: Option<&Value>) -> Result<Option<Now>, &'static str> {
    let Some(claim) = claim.filter(|claim| !claim.is_null()) else { return Ok(None) };
    let seconds = claim.as_f64().filter(|seconds| 0.0 <= *seconds);
    let seconds = seconds.ok_or("a time claim is not a number of seconds")?;
    let duration = Duration::try_from_secs_f64(seconds).unwrap_or(Duration::MAX);
    let instant = Now(u64::try_from(duration.as_millis()).unwrap_or(u64::MAX));
    Ok((instant != Now(0)).then_some(instant))
}

const EXPIRED: &str = "validation failed, token is expired (exp)";

/// Default for `ExpirationLeeway` and `NotBeforeLeeway`: the assumed lifetime of a JWT that has
/// only a start time or only an expiry time. Same as in Consul.
const LEEWAY_DEFAULT: Duration = Duration::from_secs(150);

/// Default tolerance for clock differences between lictor and the token's issuer. Same as in
/// Consul.
const CLOCK_SKEW_DEFAULT: Duration = Duration::from_secs(60);
