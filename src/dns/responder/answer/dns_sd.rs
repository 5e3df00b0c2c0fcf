//! Builds the DNS-SD records that list services and their instances (RFC 6763).
//!
//! ```text
//! _services._dns-sd._udp ─PTR─► _web._tcp ─PTR─► ID@NODE._web._tcp ─► SRV, TXT
//! ```
//!
//! Every PTR target uses the suffix of the query name, so browsing works under each form of the
//! domain.

use std::collections::HashMap;
use std::hash::Hasher as _;
use std::sync::Arc;

use hickory_proto::rr::rdata::{PTR, TXT};
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::config::dns::DnsConfig;
use lictor_base::model::limits::TCP_ANSWER_RECORDS_MAX;
use lictor_base::model::number::Ttl;
use lictor_state::catalog::Instance;
use lictor_state::catalog::selection::InstanceCriteria;
use siphasher::sip::SipHasher13;

use crate::responder::QueryContext;
use crate::responder::answer::instances::{InstanceOutcome, ServiceDnsSettings};
use crate::responder::answer::{Answer, AnswerContext, AnswerOrder};
use crate::responder::record::{
    AdditionalSet, AnswerRecord, Glue, OwnerName, TXT_STRING_BYTES_MAX,
};
use crate::responder::target::NameKind;
use crate::responder::wire::name::WireName;
use crate::responder::wire::qname::{LABEL_BYTES_MAX, QName};

/// Returns the `DOMAIN` part of a name such as `b._dns-sd._udp.DOMAIN` (RFC 6763 §11).
pub(in crate::responder) fn domain_after_dns_sd_labels(name: &QName<'_>) -> Option<WireName> {
    WireName::root().prepend_labels(name.labels().skip(3))
}

/// Returns the DNS-SD service type of each service that has an eligible instance (RFC 6763 §9).
pub(in crate::responder) fn list_dns_sd_service_types(
    name: &QName<'_>,
    context: &QueryContext<'_>,
) -> Vec<WireName> {
    let Some(domain) = domain_after_dns_sd_labels(name) else { return Vec::new() };
    // RFC 6763 §7.2 limits the length of service names, and Apple's clients reject longer ones.
    let services =
        context.view.services().filter(|it| it.name.folded().len() <= SERVICE_TYPE_BYTES_MAX);
    let types =
        services.flat_map(|service| [(service, "_tcp", None), (service, "_udp", Some("udp"))]);
    let is_included = |it: &Instance, tag| {
        InstanceCriteria { tag, ..context.instance_criteria() }.makes_name_resolve(it)
    };
    types
        .filter(|(service, _, tag)| service.instances.values().any(|it| is_included(it, *tag)))
        .filter_map(|(service, transport, _)| {
            domain.prepend_labels(
                [format!("_{}", service.name.folded()).as_bytes(), transport.as_bytes()]
                    .into_iter(),
            )
        })
        .take(TCP_ANSWER_RECORDS_MAX)
        .collect()
}

/// Returns whether `folded_label` is the DNS-SD label of `instance`.
pub(in crate::responder) fn has_instance_label(instance: &Instance, folded_label: &str) -> bool {
    // Building the instance's `ID@NODE` label allocates, so rule out most instances first.
    // `folded_label` can only match if it ends with the node name, or is long enough to have been
    // shortened with a hash.
    let may_match = folded_label.ends_with(instance.node.name.folded())
        || LABEL_PREFIX_BYTES < folded_label.len();
    may_match && instance_label(instance) == folded_label
}

/// Returns the DNS-SD label `ID@NODE`, since a service id is only unique per node. The end of an
/// overlong label is replaced by a hash.
fn instance_label(instance: &Instance) -> String {
    let full =
        format!("{}@{}", instance.service.id.as_str().to_lowercase(), instance.node.name.folded());
    if full.len() <= LABEL_BYTES_MAX {
        return full;
    }
    let mut hasher = SipHasher13::new();
    hasher.write(full.as_bytes());
    let start = full
        .char_indices()
        .take_while(|(at, character)| at + character.len_utf8() <= LABEL_PREFIX_BYTES);
    format!(
        "{}@{:016x}",
        start.map(|(_, character)| character).collect::<String>(),
        hasher.finish()
    )
}

impl AnswerContext<'_> {
    /// Returns whether the query name selects `instance`. A DNS-SD instance name selects only the
    /// instance with that label; any other name selects every instance.
    pub(in crate::responder) fn matches_instance_label(&self, instance: &Instance) -> bool {
        !matches!(&self.target.kind, NameKind::Instance { label, .. } if !has_instance_label(instance, label))
    }

    /// Returns the service type, such as `_web._tcp.service.consul`, whose instances a DNS-SD PTR
    /// query lists. A leading `TAG._sub` is removed. Returns `None` for any other query, or if
    /// browsing is disabled.
    pub(in crate::responder) fn browsed_service_type(&self) -> Option<WireName> {
        let is_service =
            matches!(&self.target.kind, NameKind::Service(it) if it.port_name.is_none());
        if self.qtype() != RecordType::PTR || !is_service || !self.config().settings.enable_browsing
        {
            return None;
        }
        let labels: Vec<_> = self.question.name.labels().collect();
        let ([_, b"_sub", service_type @ ..] | service_type) = labels.as_slice();
        let is_type = matches!(service_type, [[b'_', ..], b"_tcp" | b"_udp", ..]);
        if is_type { WireName::root().prepend_labels(service_type.iter().copied()) } else { None }
    }

    /// Builds a PTR record for each instance, with its SRV and TXT records as additional data (RFC
    /// 6763 §4.1, §12.1).
    pub(in crate::responder) fn instance_ptr_answer<'i>(
        &self,
        service_type: &WireName,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        settings: ServiceDnsSettings,
        observe: &mut impl FnMut(&Arc<Instance>, InstanceOutcome),
    ) -> Answer {
        let ttl = settings.ttl;
        let mut answer =
            Answer { order: AnswerOrder::Shuffled, ..Answer::authoritative(Vec::new()) };
        let mut index_by_label = HashMap::new();
        for instance in instances {
            answer.is_sampled = answer.answers.len() == TCP_ANSWER_RECORDS_MAX;
            if answer.is_sampled {
                break;
            }
            let label = instance_label(instance);
            let index = answer.answers.len();
            let Some(name) = service_type.prepend_labels([label.as_bytes()].into_iter()) else {
                observe(instance, InstanceOutcome::Unrepresentable);
                continue;
            };
            // Instance labels are lowercase, so two service ids on one node that differ only in
            // case get the same label. Only the first instance gets a PTR record.
            let first = *index_by_label.entry(label).or_insert(index);
            if first != index {
                observe(instance, InstanceOutcome::Duplicate(first));
                continue;
            }
            observe(instance, InstanceOutcome::Included(index));
            let txt = Some(Glue { set_index: index, is_for_target: true });
            answer.answers.push(AnswerRecord { txt_glue: txt, ..ptr_record(&name, ttl) });
            let srv = self.srv_answer([instance].into_iter(), settings, usize::MAX, &mut |_, _| {});
            let srv = srv.answers.into_iter().map(|record| record.record.data);
            let records = srv
                .chain([build_instance_txt_rdata(instance, self.config()).into()])
                .map(|data| (ttl, data));
            answer
                .additional_sets
                .push(AdditionalSet { owner: OwnerName::Named(name), records: records.collect() });
        }
        answer
    }
}

pub(in crate::responder) fn ptr_record(name: &WireName, ttl: Ttl) -> AnswerRecord {
    AnswerRecord::new(OwnerName::Question, ttl, RData::PTR(PTR(name.to_name())))
}

/// Builds the DNS-SD TXT record of an instance (RFC 6763 §6). It has a `KEY=VALUE` string for each
/// service metadata entry that `browsing_meta` lists, as far as the size limits allow.
pub(in crate::responder) fn build_instance_txt_rdata(
    instance: &Instance,
    config: &DnsConfig,
) -> RData {
    let is_published = |key: &str| {
        config.settings.browsing_meta.iter().any(|it| it == "*" || it.eq_ignore_ascii_case(key))
    };
    let mut strings = Vec::new();
    let mut bytes = 0;
    for (key, value) in instance.service.meta.iter().filter(|(key, _)| is_published(key)) {
        let string = format!("{key}={value}");
        let is_key =
            !key.is_empty() && key.bytes().all(|it| it != b'=' && (b' '..=b'~').contains(&it));
        if is_key && string.len() <= TXT_STRING_BYTES_MAX && bytes + string.len() < TXT_BYTES_MAX {
            bytes += 1 + string.len();
            strings.push(string);
        }
    }
    // RFC 6763 §6.1: a TXT record without data must contain one empty string.
    strings.extend(strings.is_empty().then(String::new));
    match TXT::try_new(strings.into_iter().map(String::into_bytes)) {
        Ok(text) => RData::TXT(text),
        Err(error) => unreachable!("the strings were limited above: {error}"),
    }
}

const SERVICE_TYPE_BYTES_MAX: usize = 15;

/// Length to which an overlong instance label is truncated, leaving space for `@` and a 16-digit
/// hash.
const LABEL_PREFIX_BYTES: usize = LABEL_BYTES_MAX - 17;

/// Size of the largest TXT record that fits into one Ethernet frame (RFC 6763 §6.2).
const TXT_BYTES_MAX: usize = 1_300;
