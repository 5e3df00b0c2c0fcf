//! Implements `lictor acl templated-policy`.

use std::collections::BTreeMap;
use std::fmt::Write as _;

use clap::{Args, Subcommand};
use serde_json::json;

use crate::api::acl::Template;
use crate::client::{ApiRequest, endpoint};
use crate::error::CliError;
use crate::output::Output;
use crate::security::acl::AclOutputFlags;
use crate::security::acl::format::format_policy;
use crate::security::acl::grants::{TemplateSource, parse_template_variable};

#[derive(Subcommand)]
pub(crate) enum TemplatedPolicyCommand {
    /// Lists the policy templates
    #[command(
        after_help = "lictor acl templated-policy list\nlictor acl templated-policy list -format json"
    )]
    List(AclOutputFlags),
    /// Shows the policy that a template generates
    #[command(
        after_help = "lictor acl templated-policy preview -name builtin/service -var name:web\nlictor acl templated-policy preview -file web.hcl"
    )]
    Preview(TemplatePreviewFlags),
    /// Shows a template's variables; `-meta` adds its schema and rules
    #[command(
        after_help = "lictor acl templated-policy read -name builtin/service\nlictor acl templated-policy read -name builtin/dns -meta"
    )]
    Read(TemplateReadFlags),
}

#[derive(Args)]
pub(crate) struct TemplatePreviewFlags {
    /// Name of the template, such as `builtin/service`
    #[arg(long)]
    name: Option<String>,
    /// Variable for the template, such as `name:web`
    #[arg(long, value_name = "VARIABLE:VALUE", requires = "name", value_parser = parse_template_variable)]
    var: Vec<(String, String)>,
    /// HCL or JSON file with one templated policy
    #[arg(long, value_name = "FILE")]
    file: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

#[derive(Args)]
pub(crate) struct TemplateReadFlags {
    /// Name of the template, such as `builtin/service`
    #[arg(long)]
    name: Option<String>,
    #[command(flatten)]
    listing: AclOutputFlags,
}

pub(super) fn run(command: &TemplatedPolicyCommand, output: &mut Output) -> Result<(), CliError> {
    match command {
        TemplatedPolicyCommand::List(flags) => {
            let client = flags.open_client(output)?;
            let context = "Failed to retrieve the templated policies list";
            let request = ApiRequest::get(context, "/v1/acl/templated-policies");
            flags.print(&client.fetch_json(&request)?, output, |templates, _| {
                format_template_names(templates)
            })
        }
        TemplatedPolicyCommand::Preview(flags) => preview(flags, output),
        TemplatedPolicyCommand::Read(flags) => read(flags, output),
    }
}

fn preview(flags: &TemplatePreviewFlags, output: &mut Output) -> Result<(), CliError> {
    let source = TemplateSource {
        name: flags.name.as_deref(),
        file: flags.file.as_deref(),
        variables: &flags.var,
    };
    let Some(policies) = source.read()? else {
        let text = "Cannot preview a templated policy without specifying -name or -file";
        return Err(CliError::message(text));
    };
    let [policy] = policies.as_slice() else {
        return Err(CliError::message("Can only preview a single templated policy at a time."));
    };
    let client = flags.listing.open_client(output)?;
    let name = endpoint::percent_encode(&policy.template_name);
    let variables = json!(policy.template_variables).to_string();
    let mut request = ApiRequest::put(
        "Failed to generate the templated policy preview",
        format!("/v1/acl/templated-policy/preview/{name}"),
        variables.into_bytes(),
    );
    request.method = reqwest::Method::POST;
    flags.listing.print(&client.fetch_json(&request)?, output, format_policy)
}

fn read(flags: &TemplateReadFlags, output: &mut Output) -> Result<(), CliError> {
    let Some(name) = flags.name.as_deref().filter(|name| !name.is_empty()) else {
        return Err(CliError::message("Must specify the -name parameter"));
    };
    let client = flags.listing.open_client(output)?;
    let context = format!("Error reading templated policy {name:?}");
    let path = format!("/v1/acl/templated-policy/name/{}", endpoint::percent_encode(name));
    let template = client.fetch_json(&ApiRequest::get(&context, path))?;
    flags.listing.print(&template, output, format_template)
}

fn format_template_names(templates: &BTreeMap<String, Template>) -> String {
    templates.keys().map(String::as_str).collect::<Vec<_>>().join("\n")
}

fn format_template(template: &Template, includes_source: bool) -> String {
    let Template { name, description, schema, source } = template;
    let mut text = format!("Name:            {name}\n");
    if !description.is_empty() {
        let _ = writeln!(text, "Description:     {description}");
    }
    let usage = format!("Example usage:\n\tlictor acl token create -templated-policy {name}");
    // `Name` is the only variable of any template, and a template without it has no schema.
    if schema.is_empty() {
        let _ = write!(text, "Input variables: None\n{usage}");
    } else {
        let (meaning, example) = match name.as_str() {
            "builtin/service" => ("The name of the service", "api"),
            "builtin/api-gateway" => ("The api gateway service name", "api-gateway"),
            _ => ("The node name", "node-1"),
        };
        let _ = writeln!(text, "Input variables:\n\tName: String - Required - {meaning}.");
        let _ = write!(text, "{usage} -var name:{example}");
    }
    if includes_source {
        if !schema.is_empty() {
            let _ = writeln!(text, "\nSchema:\n{schema}");
        }
        let _ = write!(text, "\nRaw Template:\n{source}");
    }
    text
}
