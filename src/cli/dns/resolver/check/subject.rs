//! Chooses what `lictor resolver check` traces: the fully qualified name, and the server whose answer
//! counts as correct.

use std::net::SocketAddr;

use hickory_proto::op::ResponseCode;

use crate::dns::resolver::AgentDns;
use crate::dns::resolver::check::hop::ResolutionHop;
use crate::dns::resolver::lookup::{self, AddressLookupResult, RESOLVED_STUB};
use crate::dns::resolver::resolv_conf::ResolvConf;
use crate::error::CliError;

/// The name to trace.
pub(super) struct TracedName {
    /// The name as a program passes it to the C library.
    pub(super) given: String,
    pub(super) qualified: String,
    /// The row about the search list, if the two differ.
    pub(super) search: Option<ResolutionHop>,
}

impl TracedName {
    pub(super) fn exact(name: String) -> Self {
        Self { given: name.clone(), qualified: name, search: None }
    }

    /// Completes `given` with the search list, as the C library would if every hop worked.
    pub(super) fn expand(
        given: &str,
        agent: &AgentDns,
        conf: &ResolvConf,
    ) -> Result<Self, CliError> {
        if agent.has_in_domain(given) {
            return Ok(Self::exact(given.to_owned()));
        }
        let candidates = conf.candidates(given);
        let is_known_to = |server, name: &str| lookup::query_addresses(server, name).has_records();
        let mut servers = vec![agent.address()];
        servers.extend(conf.servers.first().filter(|it| **it != agent.address()));
        if let Some(name) =
            candidates.iter().find(|name| servers.iter().any(|it| is_known_to(*it, name)))
        {
            return Ok(Self::completed(given, name));
        }
        let search_domain = format!("service.{}", agent.domain);
        let service = format!("{given}.{search_domain}");
        if is_known_to(agent.address(), &service) {
            let text = format!("does not list {search_domain}");
            let domains = [std::slice::from_ref(&search_domain), &conf.search].concat().join(" ");
            let remedy = format!(
                "# Replace the `search` line of /etc/resolv.conf:\nsearch {domains}\n\
                 # If a program writes that file, change its settings instead."
            );
            let search = Some(ResolutionHop::broken("search", text, remedy));
            return Ok(Self { given: given.to_owned(), qualified: service, search });
        }
        // No candidate exists. Trace one that the agent is responsible for, to show the reason.
        let is_refused = |name: &str| {
            lookup::query_addresses(agent.address(), name)
                == AddressLookupResult::Empty(ResponseCode::Refused)
        };
        let is_short = !given.contains('.');
        let in_domain = candidates.iter().find(|name| is_short && agent.has_in_domain(name));
        let accepted =
            || candidates.iter().find(|name| (is_short || *name == given) && !is_refused(name));
        match in_domain.or_else(accepted) {
            Some(name) => Ok(Self::completed(given, name)),
            None => Err(CliError::with_hint(
                format!(
                    "`{given}` is neither in the domain `{}` nor forwarded by the agent",
                    agent.domain
                ),
                format!("give a name such as web.{search_domain}, or another `-domain`"),
            )),
        }
    }

    fn completed(given: &str, qualified: &str) -> Self {
        let search = (given != qualified)
            .then(|| ResolutionHop::passed("search", format!("completes {given} to {qualified}")));
        Self { given: given.to_owned(), qualified: qualified.to_owned(), search }
    }
}

/// Returns a name server of this machine that leads to an agent, if the expected agent does not
/// answer. Machines such as laptops have no agent of their own.
pub(super) fn find_substitute_for(agent: &AgentDns, conf: &ResolvConf) -> Option<SocketAddr> {
    let name = agent.probe_name();
    let answer_of = |server| lookup::query_addresses(server, &name);
    if agent.is_explicit || !matches!(answer_of(agent.address()), AddressLookupResult::Failed(_)) {
        return None;
    }
    let mut servers = conf.servers.iter().copied().chain([RESOLVED_STUB]);
    servers.find(|server| answer_of(*server).is_probe_answer())
}
