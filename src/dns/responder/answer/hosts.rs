//! Merges the addresses of instances with host names into an answer (`resolve_host_names`).

use std::net::IpAddr;

use hickory_proto::rr::RData;
use lictor_base::model::number::Ttl;

use crate::responder::answer::Answer;
use crate::responder::record::{AnswerRecord, OwnerName, RecordData};

#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::responder) struct HostInstance {
    pub(in crate::responder) cname: RData,
    pub(in crate::responder) ttl: Ttl,
    /// `None` if the answer ignores weights.
    pub(in crate::responder) weight: Option<u32>,
    /// Empty until the name is resolved.
    pub(in crate::responder) addresses: Vec<IpAddr>,
}

impl Answer {
    /// Adds the addresses of `hosts` to the answer records. Those of one host share its weight.
    pub(in crate::responder) fn merge_host_addresses(&mut self) {
        self.weights.iter_mut().for_each(|it| *it = it.saturating_mul(WEIGHT_SCALE));
        for HostInstance { ttl, weight, addresses, .. } in &self.hosts {
            let count = u32::try_from(addresses.len()).unwrap_or(u32::MAX);
            for ip in addresses {
                let share = weight.map(|it| (it * WEIGHT_SCALE).div_ceil(count));
                match self.answers.iter().position(|it| it.record.data.ip() == Some(*ip)) {
                    Some(index) => {
                        if let Some((weight, share)) = self.weights.get_mut(index).zip(share) {
                            *weight = weight.saturating_add(share);
                        }
                    }
                    None => {
                        self.answers.push(AnswerRecord::new(
                            OwnerName::Question,
                            *ttl,
                            RecordData::Address(*ip),
                        ));
                        self.weights.extend(share);
                    }
                }
            }
        }
        // RFC 2181 §5.2: the records of a set have one TTL.
        let ttl = self.hosts.iter().map(|it| it.ttl).min().unwrap_or(Ttl(0));
        self.answers.iter_mut().for_each(|it| it.record.ttl = ttl);
        if !self.answers.is_empty() {
            self.authorities.clear();
        }
    }
}

/// Divisible by the usual numbers of addresses.
const WEIGHT_SCALE: u32 = 120;
