//! Implements `lictor dig -explain`, which fetches the explanation of a DNS answer from the agent's
//! HTTP API.

use lictor_base::model::report::explanation::{DnsExplanation, ZoneKind};
use lictor_base::model::transport::DnsTransport;
use lictor_dns::responder::explain::render_explanation;
use serde_json::Value;

use crate::client::{AgentClient, ApiRequest, decode_json};
use crate::discovery::notices::{fetch_notices, print_notices};
use crate::dns::dig::Flags;
use crate::error::CliError;
use crate::output::Output;
use crate::output::table::OutputFormat;

pub(super) fn run(
    flags: &Flags,
    name: &str,
    rtype: &str,
    output: &mut Output,
) -> Result<(), CliError> {
    if flags.dns_addr.is_some() || flags.p.is_some() {
        return Err(CliError::with_hint(
            "-explain does not query a DNS server",
            "select the agent with `-http-addr` or CONSUL_HTTP_ADDR",
        ));
    }
    let client = AgentClient::new(&flags.http, output)?;
    let transport = if flags.tcp { DnsTransport::Tcp } else { DnsTransport::Udp };
    let size = if flags.noedns { 0 } else { flags.bufsize };
    let mut request = ApiRequest::get(ERROR_CONTEXT, "/v1/dns/explain")
        .with_param("name", Some(name.to_owned()))
        .with_param("type", Some(rtype.to_owned()))
        .with_param("transport", Some(transport.as_str().to_owned()))
        .with_param("size", Some(size.to_string()));
    if let Some(client) = flags.client {
        request = request.with_param("client", Some(client.to_string()));
    }
    if flags.dnssec {
        request = request.with_param("dnssec", None);
    }
    let body = client.fetch(&request)?;
    if flags.format == Some(OutputFormat::Json) {
        return output.print_json(&decode_json::<Value>(ERROR_CONTEXT, &body)?);
    }
    let explanation: DnsExplanation = decode_json(ERROR_CONTEXT, &body)?;
    output.render_and_print_escaped(&explanation, render_explanation)?;
    for service in explanation.names.iter().filter_map(|it| it.service.as_ref()) {
        print_notices(&fetch_notices(&client, service), output);
    }
    if let Some(name) = suggest_service_name(&explanation) {
        output.print_diagnostic(&format!("hint: a service's name has the form `{name}`"));
    }
    Ok(())
}

/// Returns `web.service.consul` for a nonexistent `web.consul`.
fn suggest_service_name(explanation: &DnsExplanation) -> Option<String> {
    let report = explanation.names.last()?;
    let (label, parent) = report.name.split_once('.')?;
    (report.zone.kind == ZoneKind::Domain
        && parent.eq_ignore_ascii_case(&report.zone.apex)
        && explanation.answer.as_ref()?.rcode == "NXDOMAIN")
        .then(|| format!("{label}.service.{}", parent.trim_end_matches('.')))
}

/// Prefix of error messages.
const ERROR_CONTEXT: &str = "Error explaining the answer";
