//! Encodes a server's excerpts. Subscribers that know the same revision of a large service share one
//! encoding.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use lictor_base::model::limits::{EXCERPT_INSTANCES_MAX, EXCERPTS_BYTES_MAX};
use lictor_base::model::number::Revision;
use lictor_state::catalog::delta::LARGE_SERVICE_MIN;
use lictor_state::catalog::state::ServiceEntry;
use lictor_state::catalog::{Excerpt, ExcerptKey, View};
use parking_lot::Mutex;

use crate::remote::message::encode_message;
use crate::remote::pack::{PackCache, PackKind};

#[derive(Default)]
pub(super) struct ExcerptEncoder {
    shared: Mutex<SharedExcerpts>,
    packs: PackCache,
}

#[derive(Default)]
struct SharedExcerpts {
    /// The revisions are those of the service and of the subscriber. The oldest excerpt comes first.
    excerpts: BTreeMap<([Revision; 2], ExcerptKey), Bytes>,
    bytes: usize,
}

impl ExcerptEncoder {
    /// Returns the data of `key` for an agent that has the revision `known`.
    pub(super) fn encode(&self, view: &View, key: &ExcerptKey, known: Revision) -> Bytes {
        let revision = view.revision_for_cache_key(key);
        let add_digest = |it| Excerpt { digest: view.digest_for_cache_key(key), ..it };
        let service = find_service(view, key);
        if let Some(service) = service.filter(|it| view.is_service_current(it, known)) {
            let delta = view.delta_since(service, known, 0);
            return encode_message(&add_digest(Excerpt { revision, delta, ..Excerpt::default() }));
        }
        let Some(service) = service.filter(|it| LARGE_SERVICE_MIN <= it.instances.len()) else {
            let excerpt = add_digest(view.collect_for_client_cache(key, known));
            return encode_or_refuse(Some(excerpt), revision);
        };
        let id = ([revision, known], key.clone());
        if let Some(encoded) = self.shared.lock().excerpts.get(&id) {
            return encoded.clone();
        }
        let excerpt = self.build(view, service, known).map(add_digest);
        let encoded = encode_or_refuse(excerpt, revision);
        let SharedExcerpts { excerpts, bytes } = &mut *self.shared.lock();
        while (SHARED_BYTES_MAX < *bytes || SHARED_EXCERPTS_MAX <= excerpts.len())
            && let Some((_, oldest)) = excerpts.pop_first()
        {
            *bytes -= oldest.len();
        }
        *bytes += encoded.len();
        *bytes -= excerpts.insert(id, encoded.clone()).map_or(0, |it| it.len());
        encoded
    }

    /// Returns `None` if the service is too large.
    fn build(&self, view: &View, service: &ServiceEntry, known: Revision) -> Option<Excerpt> {
        let key = &ExcerptKey::Service(service.name.clone());
        let revision = view.revision_for_cache_key(key);
        if service.instances.len() < PACKED_INSTANCES_MIN {
            return Some(match view.delta_since(service, known, usize::MAX) {
                None => view.collect_for_client_cache(key, known),
                delta => Excerpt { revision, delta, ..Excerpt::default() },
            });
        }
        let service = Some(service).filter(|it| it.instances.len() <= EXCERPT_INSTANCES_MAX)?;
        let (packed, delta) =
            self.packs.build_update(view, service, known, PackKind::Subscription)?;
        Some(Excerpt { revision, packed, delta, ..Excerpt::default() })
    }
}

fn encode_or_refuse(excerpt: Option<Excerpt>, revision: Revision) -> Bytes {
    let refuse = || encode_message(&Excerpt { revision, is_too_large: true, ..Excerpt::default() });
    let encoded = excerpt.map(|it| encode_message(&it));
    encoded.filter(|it| it.len() <= EXCERPTS_BYTES_MAX).unwrap_or_else(refuse)
}

fn find_service<'v>(view: &'v View, key: &ExcerptKey) -> Option<&'v Arc<ServiceEntry>> {
    let ExcerptKey::Service(name) = key else { return None };
    view.service(name.folded())
}

/// Another datacenter sees only the permissions of global tokens.
pub(super) fn encode_global_token(view: &View, key: &ExcerptKey) -> Bytes {
    let revision = view.revision_for_cache_key(key);
    let ExcerptKey::Token(secret) = key else {
        return encode_message(&Excerpt { revision, ..Excerpt::default() });
    };
    let token =
        view.acl_token_by_secret(*secret).filter(|token| !token.is_local && !token.is_anonymous());
    let grants = token.map(|token| Arc::new(view.grants_for_token(&token)));
    encode_message(&Excerpt { revision, grants, ..Excerpt::default() })
}

const SHARED_EXCERPTS_MAX: usize = 256;

const SHARED_BYTES_MAX: usize = 4 * 1024 * 1024;

/// A smaller service is sent faster than it is compressed.
const PACKED_INSTANCES_MIN: usize = 256;
