//! Associates each SRV record with the addresses of its target in the additional section, so that
//! they are sent or omitted together.
//!
//! The additional section is arranged for HAProxy, which does not skip the RDATA of types that it
//! does not expect. It parses that RDATA as the start of the next record, and rejects the whole
//! answer if that fails. Addresses therefore come before any TXT record, CNAMEs are left out, and
//! TXT strings are short enough to be parsed as a label.

use std::collections::BTreeMap;

use hickory_proto::rr::RData;
use lictor_base::model::limits::DNS_GLUE_HOSTS_MAX;
use lictor_base::model::node::Meta;
use lictor_base::model::number::Ttl;

use crate::responder::answer::{Answer, AnswerOrder};
use crate::responder::record::{
    AdditionalSet, AnswerRecord, Glue, OwnerName, RecordData, format_meta_entry, published_meta,
};
use crate::responder::wire::name::WireName;

/// Adds the addresses of an SRV target to the additional section. `lookups` holds the answer
/// records of the target's A and AAAA lookups.
///
/// RFC 2782 forbids a target that is a CNAME, but the host names of cloud services often are. In
/// that case the CNAMEs are left out, and the final addresses are listed under the target's name
/// with the lowest TTL in the chain.
pub(in crate::responder) fn add_srv_target_glue(
    answer: &mut Answer,
    target: &WireName,
    lookups: &[Vec<AnswerRecord>],
) {
    let flatten = |section: &Vec<AnswerRecord>| {
        let ttl = section.iter().map(|record| record.record.ttl).min().unwrap_or(Ttl(0));
        let addresses =
            section.iter().map(|record| &record.record.data).filter(|it| is_address(it));
        addresses.take(DNS_GLUE_HOSTS_MAX).map(|data| (ttl, data.clone())).collect::<Vec<_>>()
    };
    let records = lookups.iter().flat_map(flatten).collect();
    let set = AdditionalSet { owner: OwnerName::Named(target.clone()), records };
    if set.records.is_empty() {
        return;
    }
    let glue = Glue { set_index: answer.additional_sets.len(), is_for_target: true };
    answer.additional_sets.push(set);
    for record in &mut answer.answers {
        if srv_target(record).as_ref() == Some(target) {
            record.address_glue = Some(glue);
        }
    }
}

/// Associates each SRV record in a response from a lictor server with the additional records of its
/// target. If truncation drops an SRV record, its additional records are then dropped too, as in
/// locally built answers. Other answers are left unchanged.
pub(in crate::responder) fn attach_glue_to_srv_records(answer: &mut Answer) {
    let is_srv = |record: &AnswerRecord| {
        record.record.owner == OwnerName::Question && srv_target(record).is_some()
    };
    if answer.answers.is_empty() || !answer.answers.iter().all(is_srv) {
        return;
    }
    // These map a lowercase owner name to the index of its RRset in `sets`.
    let mut addresses = BTreeMap::new();
    let mut txt_sets = BTreeMap::new();
    let mut sets: Vec<AdditionalSet> = Vec::new();
    for set in std::mem::take(&mut answer.additional_sets) {
        let (OwnerName::Named(owner), Some((_, data))) = (&set.owner, set.records.first()) else {
            continue;
        };
        let indexes = match data {
            RecordData::Address(_) => &mut addresses,
            RecordData::Other(data) if matches!(**data, RData::TXT(_)) => &mut txt_sets,
            RecordData::Other(_) | RecordData::Srv { .. } => continue,
        };
        let index = *indexes.entry(owner.folded()).or_insert(sets.len());
        match sets.get_mut(index) {
            Some(earlier) => earlier.records.extend(set.records),
            None => sets.push(set),
        }
    }
    // Keep the TXT records (node metadata) whose owner is not an SRV target. They occur when a
    // service has its own address, so that its SRV target is not the node name.
    let mut unlinked_txt_sets = txt_sets.clone();
    for record in &mut answer.answers {
        let Some(target) = srv_target(record).map(|target| target.folded()) else { continue };
        let glue = |set: &usize| Glue { set_index: *set, is_for_target: true };
        record.address_glue = addresses.get(&target).map(glue);
        record.txt_glue = txt_sets.get(&target).map(glue);
        unlinked_txt_sets.remove(&target);
    }
    answer.additional_sets = sets;
    answer.additionals = unlinked_txt_sets.into_values().collect();
    answer.order = AnswerOrder::Ranked;
}

/// Returns whether a node's metadata is added to SRV answers as TXT records. No entry may exceed
/// `TXT_BYTES_MAX`, because an RRset is sent completely or not at all (RFC 2181 §5).
pub(in crate::responder) fn node_meta_fits_srv_answer(meta: &Meta) -> bool {
    // Escaping the key at most doubles its length. An entry below half the limit therefore always
    // fits, and need not be formatted to measure it.
    let is_short = |(key, value): (&String, &String)| {
        2 * (key.len() + value.len()) < TXT_BYTES_MAX
            || format_meta_entry(key, value).len() <= TXT_BYTES_MAX
    };
    published_meta(meta).next().is_some() && published_meta(meta).all(is_short)
}

fn srv_target(record: &AnswerRecord) -> Option<WireName> {
    match &record.record.data {
        RecordData::Srv { target, .. } => Some(target.clone()),
        RecordData::Other(data) => match &**data {
            RData::SRV(srv) => Some(WireName::from(&srv.target)),
            _ => None,
        },
        RecordData::Address(_) => None,
    }
}

fn is_address(data: &RecordData) -> bool {
    matches!(data, RecordData::Address(_))
}

/// Maximum length of a TXT string in an SRV answer. HAProxy parses TXT data as a name, and would
/// take a larger length byte for a compression pointer (RFC 1035 §4.1.4).
const TXT_BYTES_MAX: usize = 191;
