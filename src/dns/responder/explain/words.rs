//! Targets, outcomes and what they rest on → words.

use lictor_base::model::explanation::{InstanceVerdict, ZoneKind, ZoneReport};
use lictor_base::model::limits::DNS_SAMPLE_AGE_MAX;
use lictor_base::model::name::Datacenter;
use lictor_state::acl::Authorizer;

use crate::responder::cache::Basis;
use crate::responder::explain::instances::ReportDraft;
use crate::responder::explain::prepared;
use crate::responder::outside::{Fetched, Lack};
use crate::responder::reason::{Reason, Why};
use crate::responder::resolve::Outcome;
use crate::responder::target::{Meaning, Target, Zone};
use crate::responder::text;
use crate::zone::{self, End, ZoneAnswer};

/// The suffix that a name stands below.
pub(super) fn zone_report(zone: Zone<'_>) -> ZoneReport {
    let (kind, apex) = match zone {
        Zone::Static(zone) => (ZoneKind::StaticZone, zone::spell_name(zone.apex())),
        Zone::Unloaded(apex) => (ZoneKind::StaticZone, zone::spell_name(&apex.to_name())),
        Zone::Domain(domain) => (ZoneKind::Domain, format!("{domain}.")),
        Zone::Reverse4 => (ZoneKind::Reverse, "in-addr.arpa.".to_owned()),
        Zone::Reverse6 => (ZoneKind::Reverse, "ip6.arpa.".to_owned()),
        Zone::Outside => (ZoneKind::Outside, ".".to_owned()),
    };
    ZoneReport { kind, apex }
}

/// What a name means.
pub(super) fn of_meaning(target: &Target<'_>) -> String {
    match &target.meaning {
        Meaning::Apex => "the suffix itself".to_owned(),
        Meaning::NameServer => "the servers of the suffix".to_owned(),
        Meaning::Network(network) => format!("the network {network}"),
        Meaning::Supernet => "what networks are part of".to_owned(),
        Meaning::Resolver => "a question about this resolver itself, never forwarded".to_owned(),
        Meaning::Empty => "a name that only has names below it".to_owned(),
        Meaning::Service { name, tag: None } => format!("service `{name}`"),
        Meaning::Service { name, tag: Some(tag) } => format!("service `{name}`, tag `{tag}`"),
        Meaning::Instance { service, label } => format!("service `{service}`, instance `{label}`"),
        Meaning::ServiceTypes => "the list of services".to_owned(),
        Meaning::BrowseDomain => "the domain to browse".to_owned(),
        Meaning::Node { name } => format!("node `{name}`"),
        Meaning::Query { name } => format!("prepared query `{name}`"),
        Meaning::Addresses(ips) => format!("the address {ips}"),
        Meaning::Reverse(ip) => format!("who has the address {ip}"),
        Meaning::InDatacenter { name, .. } => format!("a name of datacenter `{name}`"),
        Meaning::Absent(absence) => Reason::Absent(*absence).to_string(),
        Meaning::Elsewhere => match target.zone {
            Zone::Static(_) => "a name of a zone file".to_owned(),
            Zone::Unloaded(_) => "a name of a zone that the servers keep".to_owned(),
            Zone::Domain(_) | Zone::Reverse4 | Zone::Reverse6 | Zone::Outside => {
                "a name of somebody else's".to_owned()
            }
        },
    }
}

/// What is known of a name, as far as the viewer may see it.
pub(super) fn of_outcome(
    outcome: &Outcome<'_>,
    drafts: &[ReportDraft],
    viewer: &Authorizer,
) -> String {
    match outcome {
        Outcome::NotReady(why) | Outcome::Refused(why) => why.to_string(),
        Outcome::NoName(reason) => format!("no such name: {reason}"),
        Outcome::NoData => "no data, but names below it".to_owned(),
        Outcome::Network => "a zone of its own, with an SOA and no more".to_owned(),
        Outcome::Apex(servers) | Outcome::NameServers(servers) => {
            format!("{} to choose name servers from", counted(servers.len(), "node"))
        }
        Outcome::Instances(_) => of_instances(drafts),
        Outcome::Prepared(executed) => {
            format!("{}: {}", prepared::show(executed, viewer), of_instances(drafts))
        }
        Outcome::Node(node) => format!("node `{}` at {}", node.name.as_str(), node.address),
        Outcome::Addresses(ips) => format!("{ips}, as the name spells it"),
        Outcome::NodeAt(node) => format!("node `{}`", node.name.as_str()),
        Outcome::ServiceAt(name) => format!("service `{}`", name.as_str()),
        Outcome::Listed(_) => "names for DNS-SD".to_owned(),
        Outcome::InZone(_, found) => of_zone(found),
        Outcome::Told(fetched) => of_fetched(fetched, "a recursor"),
        Outcome::Served(Fetched::Failed(_)) => Why::NoServer.to_string(),
        Outcome::Served(fetched) => of_fetched(fetched, "a server"),
        Outcome::Missing(Lack::Ask(_)) => "asks recursors".to_owned(),
        Outcome::Missing(Lack::Excerpt(_) | Lack::Server(_)) => "asks a server".to_owned(),
        Outcome::Missing(Lack::Datacenter(name, _)) => format!("asks datacenter `{name}`"),
        Outcome::Missing(Lack::Failover(_, datacenters, _)) => {
            let names: Vec<&str> = datacenters.iter().map(Datacenter::as_str).collect();
            format!("no instance here; asks other datacenters: {}", names.join(", "))
        }
    }
}

fn of_instances(drafts: &[ReportDraft]) -> String {
    let count =
        |verdict: InstanceVerdict| drafts.iter().filter(|d| d.report.verdict == verdict).count();
    let dropped = [
        (count(InstanceVerdict::Hidden), "hidden"),
        (count(InstanceVerdict::OtherTag), "with another tag"),
        (count(InstanceVerdict::OtherMeta), "with other metadata"),
        (count(InstanceVerdict::Critical), "critical"),
        (count(InstanceVerdict::Warning), "warning"),
    ];
    let kept = drafts.len() - dropped.iter().map(|(count, _)| count).sum::<usize>();
    let text = format!("{kept} of {} may be told", counted(drafts.len(), "instance"));
    let dropped = dropped.into_iter().filter(|(count, _)| 0 < *count);
    dropped.fold(text, |text, (count, why)| format!("{text}, {count} {why}"))
}

fn of_zone(found: &ZoneAnswer<'_>) -> String {
    let name = zone::spell_name(&found.name);
    let end = match &found.end {
        End::Data(set) => {
            let records = counted(set.data().len(), "record");
            format!("{records} of type {} at {name}", text::type_word(set.kind()))
        }
        End::NoData => format!("no data of the type at {name}"),
        End::NoName => format!("no such name: {name}"),
        End::Referral(referral) => {
            format!("delegated to others at {}", zone::spell_name(&referral.cut))
        }
        End::Leaves => format!("an alias of {name}, which is not in this zone"),
        End::TooLong => "a DNAME makes a name of more than 255 bytes".to_owned(),
        End::Steps => "aliases and no end of them".to_owned(),
    };
    match found.steps.len() {
        0 => end,
        1 => format!("after 1 alias {end}"),
        count => format!("after {count} aliases {end}"),
    }
}

fn of_fetched(fetched: &Fetched, who: &str) -> String {
    match fetched {
        Fetched::Told(told) => {
            let stale = told
                .stale
                .map(|age| format!(", which should not be told since {} s", age.as_secs()));
            let (rcode, answers) = (text::rcode_word(told.rcode.into()), told.answers.len());
            let answers = counted(answers, "answer");
            format!("{who} said {rcode}, {answers}{}", stale.unwrap_or_default())
        }
        Fetched::Failed(failure) => failure.to_string(),
    }
}

/// Until when an answer is kept.
pub(super) fn of_basis(basis: Option<&Basis>, is_drawn: bool) -> String {
    let time_max = is_drawn.then(|| format!(", for {} s at most", DNS_SAMPLE_AGE_MAX.as_secs()));
    let time_max = time_max.unwrap_or_default();
    match basis {
        Some(Basis::Service(name, revision)) => {
            let name = name.as_str();
            format!("kept while service `{name}` stays at revision {revision}{time_max}")
        }
        Some(Basis::Prepared(queries, name, revision)) => format!(
            "kept while prepared queries stay at revision {queries} and service `{}` at revision {revision}{time_max}",
            name.as_str()
        ),
        Some(Basis::Node(name, revision)) => {
            format!("kept while node `{}` stays at revision {revision}", name.as_str())
        }
        Some(Basis::View(revision)) => {
            format!("kept while the catalog stays at revision {revision}")
        }
        None => "not kept: made anew for each query".to_owned(),
    }
}

fn counted(count: usize, what: &str) -> String {
    if count == 1 { format!("1 {what}") } else { format!("{count} {what}s") }
}
