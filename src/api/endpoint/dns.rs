//! `/v1/dns/explain`: why DNS answers a question as it does. Consul has no such endpoint.

use std::collections::HashMap;
use std::net::{IpAddr, Ipv4Addr};
use std::time::Duration;

use axum::response::Response;
use lictor_base::model::explanation::{DnsExplanation, ExplainRequest, InstanceVerdict};
use lictor_base::model::transport::DnsTransport;

use crate::Api;
use crate::answer::json;
use crate::endpoint::drain;
use crate::fault::Fault;
use crate::relay::ask_server;
use crate::request::call::Call;
use crate::request::guard::Permission as _;
use crate::router::{Routes, get};

pub(crate) fn routes() -> Routes {
    Routes::default()
        .route("/v1/dns/explain", get(explain))
        .route("/v1/dns/drain", get(drain::report))
}

/// The five stations of a query for `?name=` and `?type=`, A unless stated. `?transport=` is udp or tcp, `?size=`
/// the UDP size that the client offers, 0 for none and no EDNS, `?dnssec` that it
/// wants DNSSEC records, and `?client=` the address that it asks from.
async fn explain(api: Api, call: Call) -> Result<Response, Fault> {
    call.check_datacenter(&api.options)?;
    call.acl.can_read_agent(&api.options.node).or_lack("agent:read", api.options.node.as_str())?;
    let enquiry = enquiry(&call)?;
    let rights = call.agent().and_then(|agent| agent.dns_rights.as_deref().cloned());
    let explanation = api.services.program.explain(&enquiry, &call.acl, rights).await;
    match (explanation.map_err(Fault::Invalid)?, &api.services.relay) {
        (None, Some(servers)) => ask_server(&api, &call, servers).await,
        (mut explanation, _) => {
            if let Some(explanation) = &mut explanation {
                count_failures(&api, explanation).await;
            }
            json(call.pretty, &explanation)
        }
    }
}

/// Says of each critical instance how often its check has failed, if this is not the first time.
async fn count_failures(api: &Api, explanation: &mut DnsExplanation) {
    let instances = explanation.names.iter_mut().flat_map(|name| &mut name.instances);
    let critical: Vec<_> = instances.filter(|it| it.verdict == InstanceVerdict::Critical).collect();
    if critical.is_empty() {
        return;
    }
    let program = &api.services.program;
    let ((chronicle, _), now) = (program.history().await, program.now());
    let mut counts: HashMap<_, usize> = HashMap::new();
    for entry in
        chronicle.entries.into_iter().filter(|it| it.is_failure() && now.since(it.time) < DAY)
    {
        *counts.entry((entry.node.to_string(), Some(entry.id))).or_default() += 1;
    }
    for instance in critical {
        let count = counts.get(&(instance.node.clone(), instance.check.clone())).unwrap_or(&0);
        let times = match count.checked_sub(2).map(|at| ORDINALS.get(at)) {
            None => continue,
            Some(Some(word)) => format!("the {word} time"),
            Some(None) => format!("{count} times"),
        };
        instance.reason = format!("{}, {times} in 24 hours", instance.reason);
    }
}

fn enquiry(call: &Call) -> Result<ExplainRequest, Fault> {
    let params = &call.params;
    let name = params.stated("name").ok_or_else(|| {
        Fault::Invalid("Missing name: `?name=web.service.consul&type=A`".to_owned())
    })?;
    let invalid = |key: &str, value: &str, wanted: &str| {
        Fault::Invalid(format!("Invalid {key} {value:?}: {wanted}"))
    };
    let transport = params.stated("transport").map_or(Ok(DnsTransport::Udp), |word| {
        DnsTransport::parse_plaintext(word)
            .ok_or_else(|| invalid("transport", word, "it is udp or tcp"))
    })?;
    let udp_size = params.stated("size").map_or(Ok(ExplainRequest::UDP_SIZE_DEFAULT), |text| {
        text.parse().map_err(|_| invalid("size", text, "it is a number from 0 to 65535"))
    })?;
    let client = params.stated("client").map_or(Ok(IpAddr::from(Ipv4Addr::LOCALHOST)), |text| {
        text.parse().map_err(|_| invalid("client", text, "it is an IP address"))
    })?;
    Ok(ExplainRequest {
        name: name.to_owned(),
        qtype: params.stated("type").unwrap_or("A").to_owned(),
        transport,
        // RFC 6891 §6.2.3 has no such size: it stands for a query without EDNS.
        udp_size: Some(udp_size).filter(|size| 0 < *size),
        dnssec_ok: call.switch("dnssec")?,
        client,
    })
}

const ORDINALS: [&str; 5] = ["second", "third", "fourth", "fifth", "sixth"];

const DAY: Duration = Duration::from_secs(86_400);
