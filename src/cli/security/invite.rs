//! Implements `lictor invite`, which creates, lists and revokes join tokens.
//!
//! The command generates the secret itself, and sends only its hash to the agent.

use clap::Args;
use lictor_base::model::cluster::enrolment::join_token_id;
use lictor_base::model::cluster::invitation::{Invitation, JOIN_TOKEN_ID_DIGITS, JoinSecret};
use lictor_base::model::name::NodeName;

use crate::api::enrolment::{CreatedJoinToken, JoinTokenEntry, role_label, services_label};
use crate::client::{AgentClient, ApiRequest, ClientFlags};
use crate::cluster::operator::validate_duration;
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::{OutputFormat, render_with_header, row};

/// Flags of `lictor invite`.
#[derive(Args)]
pub(crate) struct Flags {
    /// Invites servers instead of client agents
    #[arg(long)]
    server: bool,
    /// Number of machines that the token can enrol [default: 1]
    #[arg(long, value_name = "NUMBER")]
    uses: Option<u32>,
    /// Time until the token expires [default: 1h]
    #[arg(long, value_name = "DURATION", value_parser = validate_duration)]
    ttl: Option<String>,
    /// Services that the machines may register, such as `web,api*`; all by default
    #[arg(long, value_name = "NAMES")]
    services: Vec<String>,
    /// Removes this machine, which must be down, and gives its name to the token's machine
    #[arg(long, value_name = "NODE", value_parser = NodeName::new)]
    replace: Option<NodeName>,
    /// Lists the join tokens, without their secrets
    #[arg(long)]
    list: bool,
    /// Output format of `-list`: `pretty` or `json`
    #[arg(long, value_name = "FORMAT", default_value_t)]
    format: OutputFormat,
    /// Revokes a join token, given its ID or the token itself
    #[arg(long, value_name = "ID")]
    revoke: Option<String>,
    /// Connection flags.
    #[command(flatten)]
    client: ClientFlags,
}

pub(crate) fn run(flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    reject_conflicting_flags(flags)?;
    let client = AgentClient::new(&flags.client, output)?;
    match &flags.revoke {
        Some(id_or_token) => revoke(&client, id_or_token, output),
        None if flags.list => list(&client, flags.format, output),
        None => create(&client, flags, output),
    }
}

fn reject_conflicting_flags(flags: &Flags) -> Result<(), CliError> {
    let has_services = !flags.services.is_empty();
    let is_create = flags.server
        || flags.uses.is_some()
        || flags.ttl.is_some()
        || has_services
        || flags.replace.is_some();
    let actions = [is_create, flags.list, flags.revoke.is_some()];
    let message = if 1 < actions.into_iter().filter(|is_set| *is_set).count() {
        "-list and -revoke cannot be combined with each other or with the flags of a new token"
    } else if flags.server && has_services {
        "-services cannot be combined with -server: a server holds the whole catalog"
    } else if flags.format == OutputFormat::Json && !flags.list {
        "-format applies only to -list"
    } else {
        return Ok(());
    };
    Err(CliError::message(message))
}

fn create(client: &AgentClient, flags: &Flags, output: &mut Output) -> Result<(), CliError> {
    // `rand`'s thread-local generator is cryptographically secure and seeded by the OS.
    let secret = JoinSecret(rand::random());
    // Empty names are sent and refused: `-services "$UNSET"` must not allow all services.
    let services: Vec<&str> =
        flags.services.iter().flat_map(|names| names.split(',')).map(str::trim).collect();
    let mut body = serde_json::json!({
        "SecretHash": secret.hash(),
        "Server": flags.server,
        "Uses": flags.uses,
        "TTL": flags.ttl,
        "Services": services,
    });
    if let (Some(node), Some(fields)) = (&flags.replace, body.as_object_mut()) {
        fields.insert("Replace".to_owned(), node.as_str().into());
    }
    let context = "Error creating the join token";
    let body = body.to_string().into_bytes();
    let CreatedJoinToken { entry, servers, ca_hash } =
        client.fetch_json(&ApiRequest::put(context, "/v1/operator/join-token", body))?;
    let is_local_only = servers.iter().all(|server| server.ip().is_loopback());
    let node = flags.replace.clone();
    output.print_text(
        &Invitation { secret, ca_hash, is_server: flags.server, servers, node }.encode(),
    )?;
    // Scripts get no note, so that `2>&1` also captures only the token.
    if output.is_stderr_terminal() {
        let JoinTokenEntry { id, uses, expiration_time, .. } = entry;
        let role = role_label(flags.server);
        let plural = if uses == 1 { "" } else { "s" };
        output.print_diagnostic(&format!(
            "note: join token {id} is valid for {uses} {role}{plural} until {expiration_time}"
        ));
        if let Some(node) = &flags.replace {
            output.print_diagnostic(&format!("note: the previous machine `{node}` was removed"));
        }
        if is_local_only {
            output.print_diagnostic(
                "warning: the servers advertise loopback addresses, so other hosts cannot join",
            );
        }
    }
    Ok(())
}

fn list(client: &AgentClient, format: OutputFormat, output: &mut Output) -> Result<(), CliError> {
    let request = ApiRequest::get("Error listing join tokens", "/v1/operator/join-tokens");
    let tokens: Vec<JoinTokenEntry> = client.fetch_json(&request)?;
    if format == OutputFormat::Json {
        return output.print_json(&serde_json::json!(tokens));
    }
    output.render_and_print_escaped(&tokens, |tokens| {
        let rows = tokens.iter().map(|token| {
            let role = role_label(token.server);
            let services = services_label(&token.services);
            let used = format!("{}/{}", token.used, token.uses);
            row(&[&token.id, &token.status, role, &used, &token.expiration_time, &services])
        });
        render_with_header(&["ID", "Status", "Role", "Used", "Expires", "Services"], rows)
    })
}

fn revoke(client: &AgentClient, id_or_token: &str, output: &mut Output) -> Result<(), CliError> {
    let id = parse_token_id(id_or_token)?;
    let path = format!("/v1/operator/join-token/{id}");
    client.fetch(&ApiRequest::delete("Error revoking the join token", path))?;
    output.print_text(&format!("Revoked join token {id}"))
}

/// Returns the ID of the token that `-revoke` names. Any other string is refused here, because a
/// mistyped token would otherwise put its secret into a URL, and so into logs.
fn parse_token_id(text: &str) -> Result<String, CliError> {
    if text.len() == JOIN_TOKEN_ID_DIGITS && text.bytes().all(|byte| byte.is_ascii_hexdigit()) {
        return Ok(text.to_ascii_lowercase());
    }
    let invitation = text.parse::<Invitation>().map_err(|_| {
        CliError::with_hint(
            "-revoke requires the ID of a join token, or the complete token",
            "`lictor invite -list` shows the IDs",
        )
    })?;
    Ok(join_token_id(invitation.secret.hash()))
}
