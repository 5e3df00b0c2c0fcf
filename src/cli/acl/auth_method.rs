//! `lictor acl auth-method`

use clap::{Args, Subcommand};
use serde_json::{Map, Value, json};

use crate::cli::acl::show::{auth_method_text, auth_methods_text};
use crate::cli::acl::{ObjectFlags, kept, set, stated, store};
use crate::cli::client::{AgentClient, Request, decode, endpoint};
use crate::cli::fault::Fault;
use crate::cli::operator::duration;
use crate::cli::output::Output;

#[derive(Subcommand)]
pub(in crate::cli) enum Verb {
    /// Creates an auth method
    #[command(
        after_help = "lictor acl auth-method create -name sso -type jwt -config @sso.json\nlictor acl auth-method create -name kube -type kubernetes -kubernetes-host https://10.0.0.1:6443 -kubernetes-ca-cert @ca.crt -kubernetes-service-account-jwt @token"
    )]
    Create(Stated),
    /// Deletes an auth method, with its rules and the tokens of who logged in by it
    #[command(
        after_help = "lictor acl auth-method delete -name sso\nlictor acl auth-method delete -name kube -http-addr 10.0.0.5:8500"
    )]
    Delete(Chosen),
    /// Lists auth methods
    #[command(after_help = "lictor acl auth-method list\nlictor acl auth-method list -format json")]
    List(ObjectFlags),
    /// Shows an auth method
    #[command(
        after_help = "lictor acl auth-method read -name sso\nlictor acl auth-method read -name sso -meta"
    )]
    Read(Chosen),
    /// Changes an auth method; what is not named stays
    #[command(
        after_help = "lictor acl auth-method update -name sso -max-token-ttl 8h\nlictor acl auth-method update -name sso -config @sso.json"
    )]
    Update(Stated),
}

#[derive(Args)]
pub(in crate::cli) struct Chosen {
    /// Its name
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    listing: ObjectFlags,
}

#[derive(Args)]
pub(in crate::cli) struct Stated {
    /// Its name
    #[arg(long)]
    name: Option<String>,
    /// `jwt` or `kubernetes`
    #[arg(long = "type", value_name = "TYPE")]
    kind: Option<String>,
    /// The name for people
    #[arg(long, value_name = "NAME")]
    display_name: Option<String>,
    /// For people
    #[arg(long)]
    description: Option<String>,
    /// How long its tokens live, if not for ever: `8h`
    #[arg(long, value_name = "DURATION", value_parser = duration)]
    max_token_ttl: Option<String>,
    /// `local` or `global`
    #[arg(long, value_name = "WHERE")]
    token_locality: Option<String>,
    /// Its settings as JSON, `@CLUSTER_ID_FILE`, or `-` for standard input
    #[arg(long, value_name = "JSON")]
    config: Option<String>,
    /// Where the API of Kubernetes is
    #[arg(long, value_name = "URL")]
    kubernetes_host: Option<String>,
    /// The authority of its certificate, or `@CLUSTER_ID_FILE`
    #[arg(long, value_name = "PEM")]
    kubernetes_ca_cert: Option<String>,
    /// The token that proves to it who asks, or `@CLUSTER_ID_FILE`
    #[arg(long, value_name = "JWT")]
    kubernetes_service_account_jwt: Option<String>,
    /// Replaces the whole auth method
    #[arg(long)]
    no_merge: bool,
    #[command(flatten)]
    listing: ObjectFlags,
}

pub(super) fn run(verb: &Verb, output: &mut Output) -> Result<(), Fault> {
    match verb {
        Verb::Create(flags) => {
            required(flags.kind.as_ref(), "type")?;
            let name = required(flags.name.as_ref(), "name")?;
            let client = flags.listing.open(output)?;
            flags.store(&client, "Failed to create new auth method", name, Map::new(), output)
        }
        Verb::Delete(flags) => {
            let name = chosen(flags.name.as_ref())?;
            let client = flags.listing.open(output)?;
            let doing = format!("Error deleting auth method {name:?}");
            client.ask(&Request::delete(&doing, path(name)))?;
            output.line(&format!("Auth method {name:?} deleted successfully"))
        }
        Verb::List(flags) => {
            let client = flags.open(output)?;
            let doing = "Failed to retrieve the auth method list";
            let request = Request::get(doing, "/v1/acl/auth-methods");
            flags.print(&client.ask_json(&request)?, output, auth_methods_text)
        }
        Verb::Read(flags) => {
            let name = chosen(flags.name.as_ref())?;
            let client = flags.listing.open(output)?;
            flags.listing.print(&find(&client, name)?, output, auth_method_text)
        }
        Verb::Update(flags) => {
            let name = chosen(flags.name.as_ref())?;
            let client = flags.listing.open(output)?;
            let kept = kept(find(&client, name)?, flags.no_merge);
            flags.store(&client, "Error updating auth method", name, kept, output)
        }
    }
}

impl Stated {
    /// Stores an auth method with what the flags name.
    fn store(
        &self,
        client: &AgentClient,
        doing: &str,
        name: &str,
        mut method: Map<String, Value>,
        output: &mut Output,
    ) -> Result<(), Fault> {
        set(&mut method, "Name", Some(name));
        set(&mut method, "Type", self.kind.clone());
        set(&mut method, "DisplayName", self.display_name.clone());
        set(&mut method, "Description", self.description.clone());
        set(&mut method, "MaxTokenTTL", self.max_token_ttl.clone());
        set(&mut method, "TokenLocality", self.token_locality.clone());
        if let Some(config) = &self.config {
            let config: Value = serde_json::from_str(&stated(config)?)
                .map_err(|fault| Fault::Refused(format!("Error parsing JSON: {fault}")))?;
            set(&mut method, "Config", Some(config));
        }
        let config = method.entry("Config").or_insert_with(|| json!({}));
        for (key, value) in [
            ("Host", &self.kubernetes_host),
            ("CACert", &self.kubernetes_ca_cert),
            ("ServiceAccountJWT", &self.kubernetes_service_account_jwt),
        ] {
            if let (Some(config), Some(value)) = (config.as_object_mut(), value) {
                config.insert(key.to_owned(), stated(value)?.trim().into());
            }
        }
        let stored = store(client, doing, &path(name), method)?;
        self.listing.print(&stored, output, auth_method_text)
    }
}

fn find(client: &AgentClient, name: &str) -> Result<Value, Fault> {
    let doing = format!("Error reading auth method {name:?}");
    let found = client.ask_maybe(&Request::get(&doing, path(name)))?;
    let absent = || Fault::Refused(format!("Auth method not found with name {name:?}"));
    decode(&doing, &found.ok_or_else(absent)?)
}

fn path(name: &str) -> String {
    format!("/v1/acl/auth-method/{}", endpoint::encode(name))
}

fn chosen(name: Option<&String>) -> Result<&String, Fault> {
    name.ok_or_else(|| Fault::Refused("Must specify the -name parameter".to_owned()))
}

/// A flag without which nothing can be created.
pub(in crate::cli) fn required<'a>(
    stated: Option<&'a String>,
    flag: &str,
) -> Result<&'a String, Fault> {
    let stated = stated.filter(|text| !text.is_empty());
    stated.ok_or_else(|| Fault::Refused(format!("Missing required '-{flag}' flag")))
}
