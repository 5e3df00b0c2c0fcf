//! Serves the reads that list many rows. As blocking queries, they return once their response, or a
//! row that it is derived from, has changed.

use std::hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher, Hash, Hasher as _};
use std::time::Duration;

use axum::response::Response;
use lictor_base::model::number::Revision;
use lictor_state::catalog::View;
use lictor_state::catalog::reply::Topic;
use tokio::time::{Instant, timeout_at};

use crate::Api;
use crate::error::ApiError;
use crate::read::blocking::{revision_for_index_header, wait_until_readable};
use crate::read::scan::{ScanPurpose, SharedCall};
use crate::request::call::ReadOptions;
use crate::response::{JsonBody, QueryMeta};

/// Describes which catalog data a read depends on, so that a blocking query can wait for that data
/// to change.
pub(crate) struct BlockingQuery<R> {
    /// The parts of the catalog to watch, such as one service or one node. A change to any of them
    /// wakes the query.
    pub topics: Vec<Topic>,
    /// Returns the revision at which the queried data last changed.
    pub revision_of: R,
    pub scope: TopicScope,
}

/// Whether every change to the catalog data that a blocking query watches also changes its
/// response. If not, the query renders the response after each wake-up and keeps waiting while it
/// is the same.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum TopicScope {
    /// Every change to the watched data changes the response, so the query returns as soon as the
    /// index advances.
    Full,
    /// The response contains only part of the watched data, so the query keeps waiting until the
    /// rendered response differs.
    Partial,
    /// Like `Partial`, but rendering the response scans the whole catalog, so the query sleeps
    /// between renderings to limit its CPU use.
    Summary,
}

impl TopicScope {
    pub(crate) fn partial_if(is_partial: bool) -> Self {
        if is_partial { Self::Partial } else { Self::Full }
    }
}

type RevisionFn<'a> = dyn Fn(&View) -> Revision + Sync + 'a;

type FingerprintFn<'a> = dyn Fn(&View) -> u64 + Sync + 'a;

type RenderFn<'a> = dyn Fn(&View) -> Result<Vec<u8>, ApiError> + Sync + 'a;

/// Runs a possibly blocking read and responds with the JSON that `render_body` produces.
///
/// # Errors
/// Returns an error if the requested consistency cannot be met, the read pool's queue is full, or
/// rendering fails.
pub(crate) async fn respond_json(
    api: &Api,
    call: &SharedCall,
    options: ReadOptions,
    query: BlockingQuery<impl Fn(&View) -> Revision + Sync>,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError> + Sync,
) -> Result<Response, ApiError> {
    ListRead::new(api, call, &query, &render_body).respond(options).await
}

/// Hashes the versions of rows, for [`ListRead::with_source`].
pub(crate) fn fingerprint(versions: impl Iterator<Item = impl Hash>) -> u64 {
    let mut hasher = DefaultHasher::new();
    for version in versions {
        version.hash(&mut hasher);
    }
    hasher.finish()
}

/// Like [`respond_json`], for the endpoints at which Consul omits `X-Consul-Effective-Consistency`
/// and `X-Cache`.
pub(crate) async fn respond_json_without_consistency(
    api: &Api,
    call: &SharedCall,
    query: BlockingQuery<impl Fn(&View) -> Revision + Sync>,
    render_body: impl Fn(&View) -> Result<Vec<u8>, ApiError> + Sync,
) -> Result<Response, ApiError> {
    let options = call.parse_read_options(&api.options)?;
    let (body, meta) = ListRead::new(api, call, &query, &render_body).render(options).await?;
    Ok(body.into_response(meta.index_and_leader_headers(&call.0)))
}

/// One request's read of a list.
pub(crate) struct ListRead<'a> {
    api: &'a Api,
    call: &'a SharedCall,
    topics: &'a [Topic],
    scope: TopicScope,
    revision_of: &'a RevisionFn<'a>,
    render_body: &'a RenderFn<'a>,
    source: Option<&'a FingerprintFn<'a>>,
}

/// The state of a blocking query's data in one `View`. A waiting query holds no `View`, which would
/// keep an old version of the catalog in memory.
#[derive(Clone, Copy)]
struct Observation {
    revision: Revision,
    catalog_revision: Revision,
    /// The hash of the response, if it was rendered.
    digest: Option<u64>,
    /// The fingerprint of the source rows, if the response was rendered.
    source: Option<u64>,
    cost: Duration,
}

impl<'a> ListRead<'a> {
    pub(crate) fn new(
        api: &'a Api,
        call: &'a SharedCall,
        query: &'a BlockingQuery<impl Fn(&View) -> Revision + Sync>,
        render_body: &'a RenderFn<'a>,
    ) -> Self {
        let BlockingQuery { topics, revision_of, scope } = query;
        Self { api, call, topics, scope: *scope, revision_of, render_body, source: None }
    }

    /// Makes a blocking query also return when the fingerprint of its source rows changes, even if
    /// its response does not. Gateways take that as the signal to read other routes.
    ///
    /// With [`TopicScope::Full`], the fingerprint must cover the whole response, and alone decides.
    pub(crate) fn with_source(self, fingerprint: &'a FingerprintFn<'a>) -> Self {
        Self { source: Some(fingerprint), ..self }
    }

    pub(crate) async fn respond(&self, options: ReadOptions) -> Result<Response, ApiError> {
        let (body, meta) = self.render(options).await?;
        // Build the headers last: only rendering reveals whether ACLs filtered any results.
        Ok(body.into_response(meta.headers_with_consistency(&self.call.0)))
    }

    /// Waits as `options` require, then renders the body.
    pub(crate) async fn render(
        &self,
        options: ReadOptions,
    ) -> Result<(JsonBody, QueryMeta), ApiError> {
        self.collect(options, |view, is_large| self.render_view(view, is_large)).await
    }

    /// Compresses a large body, so that the requests that share it also share that work.
    pub(crate) fn render_view(&self, view: &View, is_large: bool) -> Result<JsonBody, ApiError> {
        Ok(JsonBody::new((self.render_body)(view)?, is_large && self.call.accepts_gzip))
    }

    /// Waits as `options` require, then calls `read` as [`SharedCall::run_shared`] does.
    pub(crate) async fn collect<T: Clone + Send + Sync + 'static>(
        &self,
        options: ReadOptions,
        read: impl Fn(&View, bool) -> Result<T, ApiError> + Sync,
    ) -> Result<(T, QueryMeta), ApiError> {
        let meta =
            wait_until_readable(self.api, options, |index| self.wait_for_newer(index)).await?;
        let read = |view: &View, is_large| {
            Ok((read(view, is_large)?, revision_for_index_header(self.revision_of, view)))
        };
        let (result, revision) =
            self.call.run_shared(self.api, self.topics, ScanPurpose::Response, read).await?;
        Ok((result, QueryMeta { revision: revision.max(meta.revision), ..meta }))
    }

    async fn wait_for_newer(&self, index: Revision) -> Result<(), ApiError> {
        // Register before loading the View, so that no change between the two is missed.
        let mut waiter = self.api.services.reader.register_waiter(self.topics.to_vec());
        let compares = self.scope != TopicScope::Full || self.source.is_some();
        let mut detector = ChangeDetector { index, compares, digest: None };
        let mut source = None;
        let mut deadline = None;
        loop {
            let mut seen = self.observe(ScanPurpose::Revision).await?;
            if detector.needs_digest(seen) {
                seen = self.observe(ScanPurpose::Digest).await?;
            }
            if detector.has_changed(seen) {
                return Ok(());
            }
            if self.scope == TopicScope::Summary {
                tokio::time::sleep(seen.cost * SUMMARY_BACKOFF_FACTOR).await;
            }
            if seen.source.is_some_and(|it| *source.get_or_insert(it) != it) {
                deadline.get_or_insert(Instant::now() + UNCHANGED_RESPONSE_DELAY);
            }
            let Some(deadline) = deadline else {
                waiter.changed().await;
                continue;
            };
            if deadline <= Instant::now() || timeout_at(deadline, waiter.changed()).await.is_err() {
                return Ok(());
            }
        }
    }

    async fn observe(&self, purpose: ScanPurpose) -> Result<Observation, ApiError> {
        let renders = purpose == ScanPurpose::Digest;
        // Only the revision of a key prefix is computed from its rows.
        let visits_rows = renders || matches!(self.topics, [Topic::KeyPrefix(_)]);
        let topics = if visits_rows { self.topics } else { &[] };
        self.call
            .run_shared(self.api, topics, purpose, |view, _| {
                let started = Instant::now();
                let source = self.source.filter(|_| renders).map(|fingerprint| fingerprint(view));
                let needs_body = renders && self.scope != TopicScope::Full;
                let body = needs_body.then(|| (self.render_body)(view)).transpose()?;
                Ok(Observation {
                    revision: revision_for_index_header(self.revision_of, view),
                    catalog_revision: view.revision(),
                    digest: body
                        .map(|body| BuildHasherDefault::<DefaultHasher>::new().hash_one(body))
                        .or(source),
                    source,
                    cost: started.elapsed(),
                })
            })
            .await
    }
}

/// Decides whether a blocking query's result has changed since the client's index.
struct ChangeDetector {
    index: Revision,
    /// Whether a newer revision may be irrelevant.
    compares: bool,
    /// The hash of the response that the client has. Without it, any newer revision is a change.
    digest: Option<u64>,
}

impl ChangeDetector {
    fn needs_digest(&self, seen: Observation) -> bool {
        match self.digest {
            _ if !self.compares => false,
            Some(_) => self.index < seen.revision,
            // A server that has not reached the client's index, as after a restart, may not have
            // the client's response.
            None => (seen.revision..=seen.catalog_revision).contains(&self.index),
        }
    }

    fn has_changed(&mut self, seen: Observation) -> bool {
        if seen.revision <= self.index {
            self.digest = self.digest.or(seen.digest);
            return false;
        }
        self.digest.is_none() || self.digest != seen.digest
    }
}

/// After rendering its response, a blocking query that scans the whole catalog
/// (`TopicScope::Summary`) sleeps this many times as long as the rendering took. That limits it to
/// 5% of a core.
const SUMMARY_BACKOFF_FACTOR: u32 = 20;

/// Lets one wake-up with an unchanged response cover a burst of changes, such as a deploy.
const UNCHANGED_RESPONSE_DELAY: Duration = Duration::from_millis(500);

#[test]
fn response_from_before_the_clients_index_does_not_hide_a_change() {
    // The client has the value of revision 2, which this server skips after a restart.
    let mut detector = ChangeDetector { index: Revision(2), compares: true, digest: None };
    let results = [1, 3].map(Revision).map(|revision| {
        let seen = Observation {
            revision,
            catalog_revision: revision,
            digest: None,
            source: None,
            cost: Duration::ZERO,
        };
        detector
            .has_changed(Observation { digest: detector.needs_digest(seen).then_some(7), ..seen })
    });
    assert_eq!(results, [false, true]);
}
