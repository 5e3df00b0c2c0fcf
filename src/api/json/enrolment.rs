//! Defines the JSON formats of join tokens, machines and the cluster CA. No response contains a
//! secret, the complete hash of a secret, or the CA key.

use std::net::SocketAddr;
use std::time::Duration;

use lictor_base::model::cluster::enrolment::{
    Authority, Digest, JoinToken, Machine, join_token_id,
};
use lictor_base::model::limits::{
    JOIN_TOKEN_SERVICES_MAX, JOIN_TOKEN_TTL_DEFAULT, JOIN_TOKEN_TTL_MIN,
};
use lictor_base::model::name::{NodeName, ServiceName};
use lictor_base::model::time::{GoDuration, Now};
use lictor_base::tls::authority::roots_trusted_at;
use serde::Serialize;

use crate::error::ApiError;
use crate::json::object::{JsonObject, parse_json};

/// Parses and validates the body of a request that creates a join token at `now`. Also returns the
/// machine that the token replaces, if any.
///
/// # Errors
/// Returns an error if a field is unknown, has the wrong type or is out of range.
pub(crate) fn read_join_token(
    body: &[u8],
    now: Now,
) -> Result<(JoinToken, Option<NodeName>), ApiError> {
    let invalid = |message: &str| ApiError::Invalid(format!("Bad request: {message}"));
    let value = parse_json(body)?;
    let object = JsonObject::from_value(&value, "JoinToken")?.reject_unknown_fields(&[
        "SecretHash",
        "Server",
        "Uses",
        "TTL",
        "Services",
        "Replace",
    ])?;
    let secret_hash = object.get_str("SecretHash")?.parse::<Digest>().ok();
    let secret_hash = secret_hash
        .ok_or_else(|| invalid("SecretHash must be a SHA-256 hash in lowercase hexadecimal"))?;
    let uses_max = u32::try_from(object.get_i64("Uses")?.unwrap_or(1)).ok();
    let uses_max = uses_max
        .filter(|uses| 0 < *uses)
        .ok_or_else(|| invalid(&format!("Uses must be between 1 and {}", u32::MAX)))?;
    let ttl = match object.get_value("TTL") {
        Some(_) => object.get_duration("TTL")?,
        None => JOIN_TOKEN_TTL_DEFAULT,
    };
    if ttl < JOIN_TOKEN_TTL_MIN {
        return Err(invalid(&format!("TTL must be at least {}", GoDuration(JOIN_TOKEN_TTL_MIN))));
    }
    let is_server = object.get_bool("Server")?;
    let services = object.get_str_list("Services")?;
    if is_server && !services.is_empty() {
        return Err(invalid("Services cannot restrict a server, which holds the whole catalog"));
    }
    if JOIN_TOKEN_SERVICES_MAX < services.len() {
        return Err(invalid(&format!("Services has more than {JOIN_TOKEN_SERVICES_MAX} entries")));
    }
    if let Some(pattern) = services.iter().find(|pattern| !is_service_pattern(pattern)) {
        return Err(invalid(&format!(
            "{pattern:?} in Services is neither a service name nor a prefix followed by `*`"
        )));
    }
    let replaced = object.get_value("Replace").map(|_| object.get_str("Replace")).transpose()?;
    let replaced = replaced.map(NodeName::new).transpose();
    let replaced =
        replaced.map_err(|error| invalid(&format!("Replace is not a node name: {error}")))?;
    if replaced.is_some() && uses_max != 1 {
        return Err(invalid("Uses must be 1 with Replace"));
    }
    let token = JoinToken {
        secret_hash,
        is_server,
        uses_max,
        uses: 0,
        services: services.into_iter().map(str::to_ascii_lowercase).collect(),
        created: now,
        expires: now.after(ttl),
        is_revoked: false,
    };
    Ok((token, replaced))
}

fn is_service_pattern(pattern: &str) -> bool {
    let name = pattern.strip_suffix('*').unwrap_or(pattern);
    pattern == "*" || (!name.contains('*') && ServiceName::new(name).is_ok())
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct JoinTokenJson<'a> {
    #[serde(rename = "ID")]
    id: String,
    status: &'static str,
    server: bool,
    /// The number of machines that the token can enrol in total.
    uses: u32,
    /// The number of machines that the token has enrolled.
    used: u32,
    services: &'a [String],
    create_time: String,
    expiration_time: String,
}

impl<'a> JoinTokenJson<'a> {
    pub(crate) fn new(token: &'a JoinToken, now: Now) -> Self {
        let status = if token.is_revoked {
            "revoked"
        } else if token.expires <= now {
            "expired"
        } else if token.uses_max <= token.uses {
            "used-up"
        } else {
            "valid"
        };
        Self {
            id: token.id(),
            status,
            server: token.is_server,
            uses: token.uses_max,
            used: token.uses,
            services: &token.services,
            create_time: token.created.to_string(),
            expiration_time: token.expires.to_string(),
        }
    }
}

/// A new join token, with the data that the caller needs to compose its text.
#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct CreatedJoinTokenJson<'a> {
    #[serde(flatten)]
    pub token: JoinTokenJson<'a>,
    /// The servers' RPC addresses.
    pub servers: Vec<SocketAddr>,
    #[serde(rename = "CAHash")]
    pub ca_hash: Digest,
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct MachineJson<'a> {
    node: &'a str,
    #[serde(rename = "ID")]
    id: &'a str,
    server: bool,
    services: &'a [String],
    key_hash: Digest,
    /// Empty for the first server, which needs no join token.
    #[serde(rename = "JoinTokenID")]
    join_token_id: String,
    enrol_time: String,
}

impl<'a> MachineJson<'a> {
    pub(crate) fn new(machine: &'a Machine) -> Self {
        let join_token_id = machine.join_token.map_or_default(join_token_id);
        Self {
            node: machine.node.as_str(),
            id: &machine.node_id,
            server: machine.is_server,
            services: &machine.services,
            key_hash: machine.key,
            join_token_id,
            enrol_time: machine.enrolled.to_string(),
        }
    }
}

#[derive(Serialize)]
#[serde(rename_all = "PascalCase")]
pub(crate) struct AuthorityJson<'a> {
    generation: u64,
    #[serde(rename = "CAHash")]
    ca_hash: Digest,
    create_time: String,
    /// The lifetime of the certificates that this server issues.
    #[serde(rename = "CertificateTTL")]
    certificate_ttl: String,
    /// The time at which the last of the earlier CAs stops being trusted. `None` if none is.
    previous_trusted_until: Option<String>,
    /// The CA certificate in PEM format.
    certificate: &'a str,
    /// `certificate`, then those of the earlier CAs that are still trusted.
    trusted_certificates: Vec<String>,
}

impl<'a> AuthorityJson<'a> {
    pub(crate) fn new(authority: &'a Authority, ca_hash: Digest, ttl: Duration, now: Now) -> Self {
        let retired = authority.retired.iter().filter(|retired| retired.certificate.is_some());
        let until = retired.map(|retired| retired.trusted_until).filter(|until| now < *until).max();
        Self {
            generation: authority.generation,
            ca_hash,
            create_time: authority.created.to_string(),
            certificate_ttl: GoDuration(ttl).to_string(),
            previous_trusted_until: until.map(|until| until.to_string()),
            certificate: &authority.certificate,
            trusted_certificates: roots_trusted_at(authority, now),
        }
    }
}
