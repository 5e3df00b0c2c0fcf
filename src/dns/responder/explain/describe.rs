//! Describes targets, lookup outcomes and cache dependencies in human-readable text.

use lictor_base::model::config::forward::Recursor;
use lictor_base::model::limits::DNS_SAMPLE_AGE_MAX;
use lictor_base::model::name::Datacenter;
use lictor_base::model::report::explanation::{InstanceVerdict, ZoneKind, ZoneReport};
use lictor_state::acl::Authorizer;

use crate::responder::answer::Answer;
use crate::responder::cache::CacheDependency;
use crate::responder::explain::instances::InstanceReportDraft;
use crate::responder::explain::prepared;
use crate::responder::reason::{ExtendedErrorKind, NxDomainReason};
use crate::responder::resolve::LookupOutcome;
use crate::responder::target::{MatchedZone, NameKind, ServiceLookup, Target};
use crate::responder::text;
use crate::responder::upstream::{PendingLookup, UpstreamAnswer, UpstreamResult};
use crate::zone::{self, ZoneAnswer, ZoneOutcome};

pub(super) fn zone_report(zone: MatchedZone<'_>) -> ZoneReport {
    let (kind, apex) = match zone {
        MatchedZone::Static(zone) => (ZoneKind::StaticZone, zone::format_name(zone.apex())),
        MatchedZone::Unloaded(apex) => (ZoneKind::StaticZone, zone::format_name(&apex.to_name())),
        MatchedZone::Forwarded(apex) => {
            (ZoneKind::ForwardedZone, zone::format_name(&apex.to_name()))
        }
        MatchedZone::Domain(domain) => (ZoneKind::Domain, format!("{domain}.")),
        MatchedZone::Reverse4 => (ZoneKind::Reverse, "in-addr.arpa.".to_owned()),
        MatchedZone::Reverse6 => (ZoneKind::Reverse, "ip6.arpa.".to_owned()),
        MatchedZone::Outside => (ZoneKind::Outside, ".".to_owned()),
    };
    ZoneReport { kind, apex }
}

/// Describes what a query name refers to.
pub(super) fn describe_query_name_meaning(target: &Target<'_>) -> String {
    match &target.kind {
        NameKind::Apex => "the zone apex".to_owned(),
        NameKind::NameServer => "the name servers of the domain".to_owned(),
        NameKind::Network(network) => format!("the network {network}"),
        NameKind::Supernet => "a parent of reverse zones".to_owned(),
        NameKind::Resolver => "a question about this resolver itself, never forwarded".to_owned(),
        NameKind::Empty => "a name that only has names below it".to_owned(),
        NameKind::Service(ServiceLookup { name, tag, port_name }) => {
            let filters = [("tag", tag), ("port", port_name)].into_iter();
            let filters = filters.filter_map(|(label, value)| Some((label, value.as_ref()?)));
            filters.fold(format!("service `{name}`"), |text, (label, value)| {
                format!("{text}, {label} `{value}`")
            })
        }
        NameKind::Instance { service, label } => format!("service `{service}`, instance `{label}`"),
        NameKind::ServiceTypes => "the list of services".to_owned(),
        NameKind::BrowseDomain => "the domain to browse".to_owned(),
        NameKind::Node { name } => format!("node `{name}`"),
        NameKind::Query { name } => format!("prepared query `{name}`"),
        NameKind::Addresses(ips) => format!("the address {ips}"),
        NameKind::Reverse(ip) => format!("reverse lookup of {ip}"),
        NameKind::InDatacenter { name, .. } => format!("a name in datacenter `{name}`"),
        NameKind::Absent(reason) => NxDomainReason::InvalidName(*reason).to_string(),
        NameKind::Elsewhere => match target.zone {
            MatchedZone::Static(_) => "a name in a zone file".to_owned(),
            MatchedZone::Unloaded(_) => {
                "a name in a zone that this agent has not loaded".to_owned()
            }
            MatchedZone::Forwarded(_)
            | MatchedZone::Domain(_)
            | MatchedZone::Reverse4
            | MatchedZone::Reverse6
            | MatchedZone::Outside => "an external name".to_owned(),
        },
    }
}

/// Describes the result of a lookup, omitting details that `viewer` may not read.
pub(super) fn describe_outcome(
    outcome: &LookupOutcome<'_>,
    zone: MatchedZone<'_>,
    drafts: &[InstanceReportDraft],
    viewer: &Authorizer,
) -> String {
    match outcome {
        LookupOutcome::NotReady(cause) | LookupOutcome::Refused(cause) => cause.to_string(),
        LookupOutcome::NxDomain(reason) => format!("no such name: {reason}"),
        LookupOutcome::NoData => "no data, but names exist below it".to_owned(),
        LookupOutcome::Network => "a reverse zone with only an SOA record".to_owned(),
        LookupOutcome::Apex(servers) | LookupOutcome::NameServers(servers) => {
            format!("{} to choose name servers from", pluralize(servers.len(), "node"))
        }
        LookupOutcome::Instances(_) => describe_instances(drafts),
        LookupOutcome::Prepared(executed) => {
            format!(
                "{}: {}",
                prepared::describe_query(executed, viewer),
                describe_instances(drafts)
            )
        }
        LookupOutcome::Node(node) => format!("node `{}` at {}", node.name.as_str(), node.address),
        LookupOutcome::Addresses(ips) => format!("{ips}, encoded in the name"),
        LookupOutcome::NodeAt(node) => format!("node `{}`", node.name.as_str()),
        LookupOutcome::ServiceAt(name) => format!("service `{}`", name.as_str()),
        LookupOutcome::DnsSdNames(_) => "names for DNS-SD".to_owned(),
        LookupOutcome::InZone(_, found) => describe_zone_answer(found),
        LookupOutcome::FromRecursor(UpstreamResult::Answered(answer)) => {
            let kind =
                if matches!(zone, MatchedZone::Forwarded(_)) { "server" } else { "recursor" };
            let source = match answer.server {
                Some(address) => format!("{kind} {}", Recursor::Address(address)),
                None => format!("a {kind}"),
            };
            describe_upstream_answer(answer, &source)
        }
        LookupOutcome::FromRecursor(UpstreamResult::Failed(failure)) => {
            ExtendedErrorKind::forwarding_failed(*failure, zone).to_string()
        }
        LookupOutcome::FromServer(UpstreamResult::Failed(_)) => {
            ExtendedErrorKind::NoServer.to_string()
        }
        LookupOutcome::FromServer(UpstreamResult::Answered(answer)) => {
            describe_upstream_answer(answer, "a server")
        }
        LookupOutcome::Pending(PendingLookup::Recursor(_)) => {
            "is left to the forwarder of the queried agent".to_owned()
        }
        LookupOutcome::Pending(PendingLookup::Excerpt(_) | PendingLookup::Server(_)) => {
            "needs a server".to_owned()
        }
        LookupOutcome::Pending(PendingLookup::Datacenter(name, _)) => {
            format!("needs datacenter `{name}`")
        }
        LookupOutcome::Pending(PendingLookup::Failover(_, datacenters, _)) => {
            let names: Vec<&str> = datacenters.iter().map(Datacenter::as_str).collect();
            format!("no local instance; fails over to datacenters: {}", names.join(", "))
        }
    }
}

fn describe_instances(drafts: &[InstanceReportDraft]) -> String {
    let count =
        |verdict: InstanceVerdict| drafts.iter().filter(|d| d.report.verdict == verdict).count();
    let dropped = [
        (count(InstanceVerdict::Hidden), "hidden"),
        (count(InstanceVerdict::OtherTag), "with another tag"),
        (count(InstanceVerdict::OtherPort), "without the port"),
        (count(InstanceVerdict::OtherMeta), "with other metadata"),
        (count(InstanceVerdict::Critical), "critical"),
        (count(InstanceVerdict::Warning), "warning"),
        (count(InstanceVerdict::Standby), "standby"),
        (count(InstanceVerdict::Distant), "distant"),
    ];
    let eligible = drafts.len() - dropped.iter().map(|(count, _)| count).sum::<usize>();
    let text = format!("{eligible} of {} eligible", pluralize(drafts.len(), "instance"));
    let dropped = dropped.into_iter().filter(|(count, _)| 0 < *count);
    dropped.fold(text, |text, (count, cause)| format!("{text}, {count} {cause}"))
}

fn describe_zone_answer(found: &ZoneAnswer<'_>) -> String {
    let name = zone::format_name(&found.name);
    let end = match &found.outcome {
        ZoneOutcome::Data(set) => {
            let records = pluralize(set.data().len(), "record");
            format!("{records} of type {} at {name}", text::type_mnemonic(set.record_type()))
        }
        ZoneOutcome::NoData => format!("no data of this type at {name}"),
        ZoneOutcome::NxDomain => format!("no such name: {name}"),
        ZoneOutcome::Referral(referral) => {
            format!("delegated to other name servers at {}", zone::format_name(&referral.cut))
        }
        ZoneOutcome::OutOfZone => format!("a CNAME to {name}, which is not in this zone"),
        ZoneOutcome::NameTooLong => "a DNAME yields a name longer than 255 bytes".to_owned(),
        ZoneOutcome::ChainOnly => "the answer has only the CNAME chain".to_owned(),
    };
    match found.cname_chain.len() {
        0 => end,
        1 => format!("after 1 alias: {end}"),
        count => format!("after {count} aliases: {end}"),
    }
}

fn describe_upstream_answer(answer: &UpstreamAnswer, source: &str) -> String {
    let stale = answer.stale_for.map(|age| format!(", stale for {} s", age.as_secs()));
    let rcode = text::rcode_mnemonic(answer.rcode.into());
    let answers = pluralize(answer.answers.len(), "answer");
    format!("{source} returned {rcode}, {answers}{}", stale.unwrap_or_default())
}

/// Describes how long an answer stays cached.
pub(super) fn describe_caching(answer: &Answer, dependency: Option<&CacheDependency>) -> String {
    let is_unknown = answer.answers.is_empty()
        && answer.ede == Some(ExtendedErrorKind::NxDomain(NxDomainReason::UnknownService));
    let time_max =
        answer.is_sampled.then(|| format!(", for {} s at most", DNS_SAMPLE_AGE_MAX.as_secs()));
    let time_max = time_max.unwrap_or_default();
    match dependency {
        Some(CacheDependency::Service(name, revision)) => {
            let name = name.as_str();
            format!("cached while service `{name}` stays at revision {revision}{time_max}")
        }
        Some(CacheDependency::Prepared(queries, name, revision)) => format!(
            "cached while prepared queries stay at revision {queries} and service `{}` at revision {revision}{time_max}",
            name.as_str()
        ),
        Some(CacheDependency::Node(name, revision)) => {
            format!("cached while node `{}` stays at revision {revision}", name.as_str())
        }
        Some(CacheDependency::Discovery(revision) | CacheDependency::View(revision)) => {
            format!("cached while the catalog stays at revision {revision}")
        }
        None if is_unknown => {
            "cached only on servers, and only if the query is repeated".to_owned()
        }
        Some(CacheDependency::Recursor(_)) | None => {
            "not cached: rebuilt for each query".to_owned()
        }
    }
}

fn pluralize(count: usize, noun: &str) -> String {
    if count == 1 { format!("1 {noun}") } else { format!("{count} {noun}s") }
}
