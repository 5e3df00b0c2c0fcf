//! Handles `/v1/acl/auth-method…`, which configures the external identity providers used for login.

use std::sync::Arc;

use axum::body::Body;
use axum::http::HeaderMap;
use axum::response::Response;
use lictor_base::model::field_size::validate_string;
use lictor_base::model::limits::{TOKEN_NAME_BYTES_MAX, TOKEN_TTL_MIN};
use lictor_base::model::number::Revision;
use lictor_base::model::time::GoDuration;
use lictor_state::acl::BindNameTemplate;
use lictor_state::acl::auth_method::AuthMethod;
use lictor_state::catalog::command::AuthMethodDelete;
use lictor_state::catalog::{Command, Rejection};

use crate::Api;
use crate::endpoint::acl::links::validate_acl_name;
use crate::endpoint::acl::token::secret_visibility_for_caller;
use crate::endpoint::acl::{authorize_and_read_acls, require_acl_write};
use crate::error::ApiError;
use crate::json::acl::SecretVisibility;
use crate::json::acl::login::{AuthMethodInput, AuthMethodJson, read_auth_method};
use crate::login::{LoginError, LoginVerifier, VerifiedIdentity};
use crate::request::call::ApiCall;
use crate::response::{json, not_found_response};

pub(super) async fn list_auth_methods(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    let items: Vec<_> =
        view.auth_methods().map(|method| AuthMethodJson::for_list_response(method)).collect();
    index.json_response(&call, &items)
}

pub(super) async fn get_auth_method(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    let (view, index) = authorize_and_read_acls(&api, &call).await?;
    match view.auth_method(&call.required_path_suffix(MISSING_NAME)?) {
        Some(method) => index.json_response(
            &call,
            &AuthMethodJson::new(method, secret_visibility_for_caller(&call)),
        ),
        None => Ok(not_found_response(HeaderMap::new())),
    }
}

pub(super) async fn create_auth_method(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    store_auth_method(&api, &call, read_auth_method(body).await?).await
}

pub(super) async fn update_auth_method(
    api: Api,
    call: ApiCall,
    body: Body,
) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let name = call.path_suffix()?;
    let mut input = read_auth_method(body).await?;
    if input.name.is_empty() {
        input.name.clone_from(&name);
    }
    if !name.is_empty() && input.name != name {
        let message = "Bad request: AuthMethod Name in URL and payload do not match";
        return Err(ApiError::invalid(message));
    }
    store_auth_method(&api, &call, input).await
}

pub(super) async fn delete_auth_method(api: Api, call: ApiCall) -> Result<Response, ApiError> {
    require_acl_write(&api, &call)?;
    let name = call.required_path_suffix(MISSING_NAME)?;
    api.propose_unconditional(&call, Command::AuthMethodDelete(AuthMethodDelete { name })).await?;
    json(call.pretty, &true)
}

/// Validates and stores an auth method. Validation includes checking that the identity provider's
/// keys are available.
async fn store_auth_method(
    api: &Api,
    call: &ApiCall,
    input: AuthMethodInput,
) -> Result<Response, ApiError> {
    let AuthMethodInput { name, display_name, description, token_ttl, locality, config, .. } =
        input;
    validate_acl_name("Auth Method", &name)?;
    let existing = api.services.reader.load().auth_method(&name).cloned();
    let kind = match existing {
        Some(existing) if input.kind.is_empty() => existing.kind.clone(),
        Some(existing) if existing.kind != input.kind => {
            return Err(ApiError::refused("the Type field of an Auth Method is immutable"));
        }
        _ => input.kind,
    };
    let invalid = |reason: &str| ApiError::Refused(format!("Invalid Auth Method: {reason}"));
    let invalid_config = |error: LoginError| invalid(&error.to_string());
    let verifier = LoginVerifier::new(&kind, &config).map_err(invalid_config)?;
    if !["", "local", "global"].contains(&locality.as_str()) {
        return Err(invalid("TokenLocality should be one of 'local' or 'global'"));
    }
    let ttl = GoDuration(token_ttl);
    if !token_ttl.is_zero() && token_ttl < TOKEN_TTL_MIN {
        let min = GoDuration(TOKEN_TTL_MIN);
        return Err(ApiError::Refused(format!("MaxTokenTTL {ttl} cannot be less than {min}")));
    }
    validate_string("TokenNameFormat", &input.token_name_format, TOKEN_NAME_BYTES_MAX)
        .map_err(|error| invalid(&error.to_string()))?;
    validate_token_name_format(&verifier, &input.token_name_format)
        .map_err(|reason| invalid(&format!("invalid TokenNameFormat: {reason}")))?;
    verifier.check_keys_fetchable(api.services.backend.now()).await.map_err(invalid_config)?;
    let method = AuthMethod {
        name: name.clone(),
        kind,
        display_name,
        description,
        token_life: u64::try_from(token_ttl.as_millis()).unwrap_or(u64::MAX),
        locality,
        token_name_format: input.token_name_format,
        config,
        create_revision: Revision(0),
        modify_revision: Revision(0),
    };
    api.propose_unconditional(call, Command::AuthMethodSet(Box::new(method))).await?;
    let view = api.services.reader.load_full();
    let stored: Option<&Arc<AuthMethod>> = view.auth_method(&name);
    let stored = stored.ok_or(ApiError::Rejected(Rejection::AuthMethodUnknown(name)))?;
    json(call.pretty, &AuthMethodJson::new(stored, SecretVisibility::Visible))
}

fn validate_token_name_format(verifier: &LoginVerifier, format: &str) -> Result<(), String> {
    let template = BindNameTemplate::parse(format).ok_or("a `${` has no `}`")?;
    let unknown = template.variables().find(|variable| {
        ![NAME_VARIABLE, TYPE_VARIABLE].contains(variable)
            && !verifier.provides_identity_field(variable)
    });
    unknown.map_or(Ok(()), |variable| Err(format!("unknown variable accessed: {variable}")))
}

/// Returns the name of the token for a login. It is empty if the method has no `TokenNameFormat`.
/// A name that exceeds the limit is truncated, because a label must not prevent a login.
pub(super) fn format_token_name(method: &AuthMethod, identity: &VerifiedIdentity) -> String {
    let lookup = |variable: &str| match variable {
        NAME_VARIABLE => method.name.clone(),
        TYPE_VARIABLE => method.kind.clone(),
        _ => identity.field_value(variable).to_owned(),
    };
    let template = BindNameTemplate::parse(&method.token_name_format);
    let mut name = template.map_or_default(|template| template.substitute(lookup));
    let end = (0..=TOKEN_NAME_BYTES_MAX).rfind(|end| name.is_char_boundary(*end));
    name.truncate(end.unwrap_or(0));
    name
}

const NAME_VARIABLE: &str = "auth_method_name";

const TYPE_VARIABLE: &str = "auth_method_type";

const MISSING_NAME: &str = "Bad request: Missing auth method name";
