//! Implements `lictor acl auth-method`.

use clap::{Args, Subcommand};
use serde_json::{Value, json};

use crate::api::Verbatim;
use crate::api::acl::AuthMethod;
use crate::client::{AgentClient, ApiRequest, endpoint};
use crate::cluster::operator::validate_duration;
use crate::error::CliError;
use crate::output::Output;
use crate::security::acl::format::{format_auth_method, format_listed_auth_method};
use crate::security::acl::{
    AclOutputFlags, read_acl_object, read_file_stdin_or_literal, save_acl_object, set_if_given,
};

#[derive(Subcommand)]
pub(crate) enum AuthMethodCommand {
    /// Creates an auth method
    #[command(
        after_help = "lictor acl auth-method create -name sso -type jwt -config @sso.json\nlictor acl auth-method create -name kube -type kubernetes -kubernetes-host https://10.0.0.1:6443 -kubernetes-ca-cert @ca.crt -kubernetes-service-account-jwt @token"
    )]
    Create(AuthMethodFlags),
    /// Deletes an auth method, with its binding rules and its tokens
    #[command(
        after_help = "lictor acl auth-method delete -name sso\nlictor acl auth-method delete -name kube -http-addr 10.0.0.5:8500"
    )]
    Delete(AuthMethodNameFlags),
    /// Lists auth methods
    #[command(after_help = "lictor acl auth-method list\nlictor acl auth-method list -format json")]
    List(AclOutputFlags),
    /// Shows an auth method
    #[command(
        after_help = "lictor acl auth-method read -name sso\nlictor acl auth-method read -name sso -meta"
    )]
    Read(AuthMethodNameFlags),
    /// Updates an auth method; omitted fields are unchanged
    #[command(
        after_help = "lictor acl auth-method update -name sso -max-token-ttl 8h\nlictor acl auth-method update -name sso -config @sso.json"
    )]
    Update(AuthMethodFlags),
}

#[derive(Args)]
pub(crate) struct AuthMethodNameFlags {
    /// Name of the auth method
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct AuthMethodFlags {
    /// Name of the auth method
    #[arg(long)]
    name: Option<String>,
    /// Type of the auth method: `jwt` or `kubernetes`
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// Human-readable name
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// Description of the auth method
    #[arg(long)]
    description: Option<String>,
    /// Lifetime of its tokens, such as `8h`; unlimited by default
    #[arg(long, value_name = "DURATION", value_parser = validate_duration)]
    max_token_ttl: Option<String>,
    /// Scope of its tokens: `local` or `global`
    #[arg(long, value_name = "WHERE")]
    token_locality: Option<String>,
    /// Template for the names of its tokens, such as `sso-${value.name}`
    #[arg(long, value_name = "TEMPLATE")]
    token_name_format: Option<String>,
    /// Configuration as JSON, `@FILE`, or `-` for standard input
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// URL of the Kubernetes API server
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// CA certificate of the Kubernetes API server, or `@FILE`
    #[arg(long, value_name = "PEM")]
    kubernetes_ca_cert: Option<String>,
    /// Service account token for the Kubernetes API, or `@FILE`
    #[arg(long, value_name = "JWT")]
    kubernetes_service_account_jwt: Option<String>,
    /// Replaces the auth method instead of merging the changes
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    listing: AclOutputFlags,
}

pub(super) fn run(command: &AuthMethodCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        AuthMethodCommand::Create(flags) => {
            require_flag(flags.kind.as_ref(), "type")?;
            let name = require_flag(flags.name.as_ref(), "name")?;
            let client = flags.listing.open_client(output)?;
            let context = "Failed to create new auth method";
            flags.apply_save_and_print(&client, context, name, AuthMethod::default(), output)
        }
        AuthMethodCommand::Delete(flags) => {
            let name = require_name_flag(flags.name.as_ref())?;
            let client = flags.listing.open_client(output)?;
            read_auth_method(&client, name)?;
            let context = format!("Error deleting auth method {name:?}");
            client.fetch(&ApiRequest::delete(&context, auth_method_path(name)))?;
            output.print_line(&format!("Auth method {name:?} deleted successfully"))
        }
        AuthMethodCommand::List(flags) => {
            let context = "Failed to retrieve the auth method list";
            let request = ApiRequest::get(context, "/v1/acl/auth-methods");
            flags.fetch_and_print_list(&request, output, format_listed_auth_method, "\n")
        }
        AuthMethodCommand::Read(flags) => {
            let name = require_name_flag(flags.name.as_ref())?;
            let client = flags.listing.open_client(output)?;
            flags.listing.print(&read_auth_method(&client, name)?, output, format_auth_method)
        }
        AuthMethodCommand::Update(flags) => {
            let name = require_name_flag(flags.name.as_ref())?;
            let client = flags.listing.open_client(output)?;
            let existing = read_auth_method(&client, name)?.decoded;
            let method = if flags.no_merge { AuthMethod::default() } else { existing };
            flags.apply_save_and_print(&client, "Error updating auth method", name, method, output)
        }
    }
}

impl AuthMethodFlags {
    /// Applies the flags to `method`, sends it to the agent with a PUT request, and prints the
    /// stored auth method.
    fn apply_save_and_print(
        &self,
        client: &AgentClient,
        context: &str,
        name: &str,
        mut method: AuthMethod,
        output: &mut Output,
    ) -> Result<(), CliError> {
        name.clone_into(&mut method.name);
        set_if_given(&mut method.kind, self.kind.as_ref());
        set_if_given(&mut method.display_name, self.display_name.as_ref());
        set_if_given(&mut method.description, self.description.as_ref());
        set_if_given(&mut method.max_token_ttl, self.max_token_ttl.as_ref());
        set_if_given(&mut method.token_locality, self.token_locality.as_ref());
        set_if_given(&mut method.token_name_format, self.token_name_format.as_ref());
        if let Some(config) = &self.config {
            let config: Value = serde_json::from_str(&read_file_stdin_or_literal(config)?)
                .map_err(|error| CliError::Message(format!("Error parsing JSON: {error}")))?;
            method.config = Some(config);
        }
        let config = method.config.get_or_insert_with(|| json!({}));
        for (key, value) in [
            ("Host", &self.kubernetes_host),
            ("CACert", &self.kubernetes_ca_cert),
            ("ServiceAccountJWT", &self.kubernetes_service_account_jwt),
        ] {
            if let (Some(config), Some(value)) = (config.as_object_mut(), value) {
                config.insert(key.to_owned(), read_file_stdin_or_literal(value)?.trim().into());
            }
        }
        let stored = save_acl_object(client, context, &auth_method_path(name), &method)?;
        self.listing.print(&stored, output, format_auth_method)
    }
}

fn read_auth_method(client: &AgentClient, name: &str) -> Result<Verbatim<AuthMethod>, CliError> {
    let context = format!("Error reading auth method {name:?}");
    let request = ApiRequest::get(&context, auth_method_path(name));
    read_acl_object(client, &request, format!("Auth method not found with name {name:?}"))
}

fn auth_method_path(name: &str) -> String {
    format!("/v1/acl/auth-method/{}", endpoint::percent_encode(name))
}

fn require_name_flag(name: Option<&String>) -> Result<&String, CliError> {
    name.ok_or_else(|| CliError::message("Must specify the -name parameter"))
}

/// Returns the value of a required flag, or an error if it is missing or empty.
pub(crate) fn require_flag<'a>(
    value: Option<&'a String>,
    flag: &str,
) -> Result<&'a String, CliError> {
    let value = value.filter(|text| !text.is_empty());
    value.ok_or_else(|| CliError::Message(format!("Missing required '-{flag}' flag")))
}
