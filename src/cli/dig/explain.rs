//! A name → why the agent's DNS answers as it does, from its HTTP API.

use lictor_base::model::explanation::DnsExplanation;
use lictor_base::model::transport::DnsTransport;
use lictor_dns::responder::explain::render;
use serde_json::Value;

use crate::cli::client::{AgentClient, Request, decode};
use crate::cli::dig::Flags;
use crate::cli::fault::Fault;
use crate::cli::output::Output;
use crate::cli::table::Layout;

pub(super) fn run(
    flags: &Flags,
    name: &str,
    rtype: &str,
    output: &mut Output,
) -> Result<(), Fault> {
    if flags.dns_addr.is_some() || flags.p.is_some() {
        return Err(Fault::Advised {
            text: "-explain asks no DNS server".to_owned(),
            hint: "say which agent explains itself with `-http-addr` or CONSUL_HTTP_ADDR"
                .to_owned(),
        });
    }
    let client = AgentClient::open(&flags.http, output)?;
    let transport = if flags.tcp { DnsTransport::Tcp } else { DnsTransport::Udp };
    let size = if flags.noedns { 0 } else { flags.bufsize };
    let mut request = Request::get(DOING, "/v1/dns/explain")
        .with("name", Some(name.to_owned()))
        .with("type", Some(rtype.to_owned()))
        .with("transport", Some(transport.as_str().to_owned()))
        .with("size", Some(size.to_string()));
    if let Some(client) = flags.client {
        request = request.with("client", Some(client.to_string()));
    }
    if flags.dnssec {
        request = request.with("dnssec", None);
    }
    let body = client.ask(&request)?;
    let found: Value = decode(DOING, &body)?;
    if flags.format == Some(Layout::Json) {
        return output.json(&found);
    }
    let explanation: DnsExplanation = serde_json::from_value(found)
        .map_err(|fault| Fault::Garbled { doing: DOING.to_owned(), reason: fault.to_string() })?;
    output.people(&explanation, render)
}

/// What an error begins with.
const DOING: &str = "Error explaining the answer";
