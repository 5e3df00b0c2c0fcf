//! Remembers the domains in which a server has resolved a name in mixed case.
//!
//! Some servers, such as Podman's, match their own names only in lowercase, and deny other spellings
//! without any sign of an error. A denial is therefore confirmed in lowercase and without EDNS,
//! unless the server is known to ignore case in that domain. A name's domain is its direct parent:
//! a server that ignores case in `example.com`, because it only forwards those names, may still own
//! `pods.example.com`.

use std::hash::{BuildHasher as _, Hash as _, Hasher as _};
use std::net::SocketAddr;
use std::time::Duration;

use foldhash::quality::RandomState;
use hickory_proto::rr::Name;
use lictor_base::model::time::Now;
use quick_cache::sync::Cache;

/// A bounded set of pairs of a server and a domain.
pub(in crate::forward) struct MixedCaseDomains {
    /// The time of the last such answer, by the hash of the pair.
    resolved_at: Cache<u64, Now>,
    hasher: RandomState,
}

impl MixedCaseDomains {
    pub(in crate::forward) fn new() -> Self {
        Self { resolved_at: Cache::new(DOMAINS_MAX), hasher: RandomState::default() }
    }

    /// Records that `server` has returned records for `sent_name`, which has the case that was sent.
    pub(in crate::forward) fn record_answer(&self, server: SocketAddr, sent_name: &Name, now: Now) {
        let mut labels = sent_name.iter();
        // A server may ignore case in only one of the two parts. Single labels prove nothing about
        // each other, because `localhost` and the top-level domains are special.
        let is_proof = labels.next().is_some_and(|host| {
            host.iter().any(u8::is_ascii_uppercase) || !host.iter().any(u8::is_ascii_alphabetic)
        }) && labels.flatten().any(u8::is_ascii_uppercase);
        if is_proof {
            self.resolved_at.insert(self.key(server, sent_name), now);
        }
    }

    /// Returns whether `server` is known to ignore case in the domain of `name`.
    pub(in crate::forward) fn contains(&self, server: SocketAddr, name: &Name, now: Now) -> bool {
        self.resolved_at.get(&self.key(server, name)).is_some_and(|it| now.since(it) < LIFETIME)
    }

    fn key(&self, server: SocketAddr, name: &Name) -> u64 {
        let mut hasher = self.hasher.build_hasher();
        server.hash(&mut hasher);
        for label in name.iter().skip(1) {
            for octet in label {
                hasher.write_u8(octet.to_ascii_lowercase());
            }
            hasher.write_u8(b'.');
        }
        hasher.finish()
    }
}

const DOMAINS_MAX: usize = 4_096;

/// Another program may take over the server's address.
const LIFETIME: Duration = Duration::from_hours(1);

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answer_proves_only_the_parent_domain_at_the_same_server() {
        let name = |text| Name::from_ascii(text).unwrap();
        let server = SocketAddr::from(([192, 0, 2, 1], 53));
        for (resolved, denied, expected) in [
            ("wWw.eXample.com.", "mail.example.com.", true),
            ("5.2.0.192.in-aDdr.arpa.", "6.2.0.192.in-addr.arpa.", true),
            ("wWw.eXample.com.", "db.pods.example.com.", false),
            ("wWw.eXample.com.", "example.com.", false),
            ("www.eXample.com.", "mail.example.com.", false),
            ("wWw.example.com.", "mail.example.com.", false),
            ("LocalHost.", "postgres.", false),
        ] {
            let domains = MixedCaseDomains::new();
            domains.record_answer(server, &name(resolved), Now(0));
            assert_eq!(domains.contains(server, &name(denied), Now(0)), expected, "{denied}");
            assert!(!domains.contains(server, &name(denied), Now(0).after(LIFETIME)));
            assert!(!domains.contains(([192, 0, 2, 2], 53).into(), &name(denied), Now(0)));
        }
    }
}
