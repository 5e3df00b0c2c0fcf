//! Services and their instances → the records by which DNS-SD lists them (RFC 6763).
//!
//! ```text
//! _services._dns-sd._udp ─PTR─► _web._tcp ─PTR─► ID@NODE._web._tcp ─► SRV, TXT
//! ```
//! Every name that is pointed at ends as the question does, so browsing works below each spelling of the domain.

use std::collections::HashMap;
use std::hash::Hasher as _;
use std::sync::Arc;

use hickory_proto::rr::rdata::{PTR, TXT};
use hickory_proto::rr::{RData, RecordType};
use lictor_base::model::dns_config::DnsConfig;
use lictor_base::model::limits::TCP_ANSWER_RECORDS_MAX;
use lictor_base::model::number::Ttl;
use lictor_state::catalog::Instance;
use siphasher::sip::SipHasher13;

use crate::responder::Known;
use crate::responder::answer::{Answer, AnswerOrder, Scene};
use crate::responder::instances::InstanceFate;
use crate::responder::qname::{LABEL_BYTES_MAX, QName};
use crate::responder::record::{Help, Offer, Owner, STRING_BYTES_MAX, Set};
use crate::responder::target::Meaning;
use crate::responder::verdict::{Verdict, judge};
use crate::responder::wire::WireName;

/// The domain of `b._dns-sd._udp.DOMAIN` and its like (§11).
pub(super) fn domain(name: &QName<'_>) -> Option<WireName> {
    WireName::root().below(name.labels().skip(3))
}

/// The types of all services that have an instance to tell (§9).
pub(super) fn service_types(name: &QName<'_>, known: &Known<'_>) -> Vec<WireName> {
    let Some(domain) = domain(name) else { return Vec::new() };
    // §7.2: Apple's programs refuse longer ones.
    let services = known.view.services().filter(|it| it.name.folded().len() <= TYPE_BYTES_MAX);
    let types =
        services.flat_map(|service| [(service, "_tcp", None), (service, "_udp", Some("udp"))]);
    let is_told = |it: &Instance, tag| judge(it, tag, known.config, known.acl) == Verdict::Kept;
    types
        .filter(|(service, _, tag)| service.instances.values().any(|it| is_told(it, *tag)))
        .filter_map(|(service, transport, _)| {
            domain.below(
                [format!("_{}", service.name.folded()).as_bytes(), transport.as_bytes()]
                    .into_iter(),
            )
        })
        .take(TCP_ANSWER_RECORDS_MAX)
        .collect()
}

/// Whether this is the label of an instance.
pub(super) fn is_called(instance: &Instance, folded_label: &str) -> bool {
    // Spares most instances the allocation: a label that was not cut ends with the node.
    let may_be =
        folded_label.ends_with(instance.node.name.folded()) || CUT_BYTES < folded_label.len();
    may_be && label(instance) == folded_label
}

/// `ID@NODE`, since an id is unique only on its node. Where that is too long, a hash stands for its end.
fn label(instance: &Instance) -> String {
    let whole =
        format!("{}@{}", instance.service.id.as_str().to_lowercase(), instance.node.name.folded());
    if whole.len() <= LABEL_BYTES_MAX {
        return whole;
    }
    let mut hasher = SipHasher13::new();
    hasher.write(whole.as_bytes());
    let start = whole.char_indices().take_while(|(at, letter)| at + letter.len_utf8() <= CUT_BYTES);
    format!("{}@{:016x}", start.map(|(_, letter)| letter).collect::<String>(), hasher.finish())
}

impl Scene<'_> {
    /// Whether the name that was asked for is not that of another instance.
    pub(super) fn is_meant(&self, instance: &Instance) -> bool {
        !matches!(&self.target.meaning, Meaning::Instance { label, .. } if !is_called(instance, label))
    }

    /// The type that a question for PTR browses: its name, without a subtype.
    pub(super) fn browsed_type(&self) -> Option<WireName> {
        let is_service = matches!(self.target.meaning, Meaning::Service { .. });
        if self.kind() != RecordType::PTR || !is_service || !self.config().settings.enable_browsing
        {
            return None;
        }
        let labels: Vec<_> = self.asked.name.labels().collect();
        let ([_, b"_sub", kind @ ..] | kind) = labels.as_slice();
        let is_type = matches!(kind, [[b'_', ..], b"_tcp" | b"_udp", ..]);
        WireName::root().below(kind.iter().copied()).filter(|_| is_type)
    }

    /// A PTR record for each instance, with its SRV and TXT records as help (§4.1, §12.1).
    pub(super) fn instance_pointers<'i>(
        &self,
        kind: &WireName,
        instances: impl Iterator<Item = &'i Arc<Instance>>,
        ttl: Ttl,
        saw: &mut impl FnMut(&Arc<Instance>, InstanceFate),
    ) -> Answer {
        let mut answer = Answer { order: AnswerOrder::Shuffled, ..Answer::positive(Vec::new()) };
        let mut numbers = HashMap::new();
        for instance in instances {
            answer.is_drawn = answer.answers.len() == TCP_ANSWER_RECORDS_MAX;
            if answer.is_drawn {
                break;
            }
            let (label, number) = (label(instance), answer.answers.len());
            let Some(name) = kind.below([label.as_bytes()].into_iter()) else {
                saw(instance, InstanceFate::Unspellable);
                continue;
            };
            // Ids may differ in nothing but the case of letters.
            let first = *numbers.entry(label).or_insert(number);
            if first != number {
                saw(instance, InstanceFate::Duplicate(first));
                continue;
            }
            saw(instance, InstanceFate::Offered(number));
            let texts = Some(Help { set: number, is_about_target: true });
            answer.answers.push(Offer { texts, ..pointer(&name, ttl) });
            let places = self.locations([instance].into_iter(), ttl, usize::MAX, &mut |_, _| {});
            let places = places.answers.into_iter().map(|place| place.record.data);
            let records =
                places.chain([text(instance, self.config()).into()]).map(|data| (ttl, data));
            answer.sets.push(Set { owner: Owner::Named(name), records: records.collect() });
        }
        answer
    }
}

pub(super) fn pointer(name: &WireName, ttl: Ttl) -> Offer {
    Offer::alone(Owner::Question, ttl, RData::PTR(PTR(name.to_name())))
}

/// An instance's one TXT record: a string `KEY=VALUE` for each entry that may be shown and has room (§6).
pub(super) fn text(instance: &Instance, config: &DnsConfig) -> RData {
    let is_shown = |key: &str| {
        config.settings.browsing_meta.iter().any(|it| it == "*" || it.eq_ignore_ascii_case(key))
    };
    let (mut strings, mut bytes) = (Vec::new(), 0);
    for (key, value) in instance.service.meta.iter().filter(|(key, _)| is_shown(key)) {
        let string = format!("{key}={value}");
        let is_key =
            !key.is_empty() && key.bytes().all(|it| it != b'=' && (b' '..=b'~').contains(&it));
        if is_key && string.len() <= STRING_BYTES_MAX && bytes + string.len() < TEXT_BYTES_MAX {
            bytes += 1 + string.len();
            strings.push(string);
        }
    }
    // §6.1: it is there even where it says nothing.
    strings.extend(strings.is_empty().then(String::new));
    match TXT::try_new(strings.into_iter().map(String::into_bytes)) {
        Ok(text) => RData::TXT(text),
        Err(error) => unreachable!("the strings were limited above: {error}"),
    }
}

const TYPE_BYTES_MAX: usize = 15;

/// What stays of a label that is too long; `@` and 16 digits follow.
const CUT_BYTES: usize = LABEL_BYTES_MAX - 17;

/// The longest TXT record that fits into one Ethernet frame (§6.2).
const TEXT_BYTES_MAX: usize = 1_300;
