//! Links the addresses in the additional section of an SRV answer to the records whose targets they belong to.
//!
//! Linked addresses are sent before any TXT record, and only together with their SRV record. HAProxy does not skip the
//! data of other types, but parses it as the start of the next record, and rejects the whole answer if that fails. The
//! section therefore has no CNAME, and only TXT records that can be read as a label.

use std::collections::BTreeMap;

use hickory_proto::rr::RData;
use lictor_base::model::limits::DNS_GLUE_HOSTS_MAX;
use lictor_base::model::node::Meta;
use lictor_base::model::number::Ttl;

use crate::responder::answer::{Answer, AnswerOrder};
use crate::responder::record::{Data, Help, Offer, Owner, Set, meta_text};
use crate::responder::wire::WireName;

/// Adds the addresses of a target. `lookups` are the answer sections for its A and AAAA records.
///
/// If the target is a CNAME, which RFC 2782 forbids but cloud providers require, the addresses at the end of the chain
/// get the target's name, and the lowest TTL of the chain.
pub(super) fn add_target(answer: &mut Answer, target: &WireName, lookups: &[Vec<Offer>]) {
    let flatten = |offers: &Vec<Offer>| {
        let ttl = offers.iter().map(|offer| offer.record.ttl).min().unwrap_or(Ttl(0));
        let addresses = offers.iter().map(|offer| &offer.record.data).filter(|it| is_address(it));
        addresses.take(DNS_GLUE_HOSTS_MAX).map(|data| (ttl, data.clone())).collect::<Vec<_>>()
    };
    let records = lookups.iter().flat_map(flatten).collect();
    let set = Set { owner: Owner::Named(target.clone()), records };
    if set.records.is_empty() {
        return;
    }
    let help = Help { set: answer.sets.len(), is_about_target: true };
    answer.sets.push(set);
    for offer in &mut answer.answers {
        if target_of(offer).as_ref() == Some(target) {
            offer.addresses = Some(help);
        }
    }
}

/// Restores the links in an SRV answer that a server sent, so that it is truncated like one from the local catalog.
/// Any other answer is left as it is.
pub(super) fn relink(answer: &mut Answer) {
    let is_srv =
        |offer: &Offer| offer.record.owner == Owner::Question && target_of(offer).is_some();
    if answer.answers.is_empty() || !answer.answers.iter().all(is_srv) {
        return;
    }
    // RRset numbers by folded owner.
    let (mut addresses, mut texts) = (BTreeMap::new(), BTreeMap::new());
    let mut sets: Vec<Set> = Vec::new();
    for set in std::mem::take(&mut answer.sets) {
        let (Owner::Named(owner), Some((_, data))) = (&set.owner, set.records.first()) else {
            continue;
        };
        let numbers = match data {
            Data::Address(_) => &mut addresses,
            Data::Other(data) if matches!(**data, RData::TXT(_)) => &mut texts,
            Data::Other(_) | Data::Location { .. } => continue,
        };
        let number = *numbers.entry(owner.folded()).or_insert(sets.len());
        match sets.get_mut(number) {
            Some(earlier) => earlier.records.extend(set.records),
            None => sets.push(set),
        }
    }
    // The metadata of a node is also sent if the instance has an address of its own, and so another target.
    let mut unlinked_texts = texts.clone();
    for offer in &mut answer.answers {
        let Some(target) = target_of(offer).map(|target| target.folded()) else { continue };
        let help = |set: &usize| Help { set: *set, is_about_target: true };
        offer.addresses = addresses.get(&target).map(help);
        offer.texts = texts.get(&target).map(help);
        unlinked_texts.remove(&target);
    }
    answer.sets = sets;
    answer.additionals = unlinked_texts.into_values().collect();
    answer.order = AnswerOrder::Ranked;
}

/// Whether a node's metadata is added to SRV answers. An RRset is sent whole or not at all (RFC 2181 §5).
pub(super) fn has_texts(meta: &Meta) -> bool {
    // Quoting at most doubles the length, so that most entries need not be formatted.
    let is_short = |(key, value): (&String, &String)| {
        2 * (key.len() + value.len()) < TEXT_BYTES_MAX
            || meta_text(key, value).len() <= TEXT_BYTES_MAX
    };
    !meta.is_empty() && meta.iter().all(is_short)
}

fn target_of(offer: &Offer) -> Option<WireName> {
    match &offer.record.data {
        Data::Location { target, .. } => Some(target.clone()),
        Data::Other(data) => match &**data {
            RData::SRV(srv) => Some(WireName::from(&srv.target)),
            _ => None,
        },
        Data::Address(_) => None,
    }
}

fn is_address(data: &Data) -> bool {
    matches!(data, Data::Address(_))
}

/// The length byte of a longer TXT string has the two bits that mark a compression pointer (RFC 1035 §4.1.4).
const TEXT_BYTES_MAX: usize = 191;
