//! Queries the providers in `retry_join` for addresses, and caches the results.
//!
//! Only the agent's own configuration creates a [`JoinProvider`], so no API request can run a
//! program. Errors reach the log and the API: they never quote a program's output or a response.

mod exec;

mod aws;

mod aws_credentials;

mod aws_http;

mod sigv4;

use std::time::Duration;

use lictor_base::supervise::process::new_rng;
use lictor_base::util::backoff::Backoff;
use lictor_config::{JoinProvider, JoinSettings, SeedAddress};
use tokio::time::{Instant, timeout};

/// The providers of one gossip pool, with their latest results.
pub(crate) struct SeedDiscovery {
    providers: Vec<CachedProvider>,
    /// The limit of the backoff.
    retry_interval: Duration,
}

struct CachedProvider {
    provider: JoinProvider,
    /// When the latest query ended.
    queried_at: Option<Instant>,
    backoff: QueryPacing,
    /// The result of the latest successful query, which stays in use while the provider fails.
    seeds: Vec<SeedAddress>,
    /// Why the latest query yielded no address.
    error: Option<String>,
}

impl SeedDiscovery {
    pub(crate) fn new(settings: &JoinSettings) -> Self {
        let providers = settings.providers.iter().map(|provider| CachedProvider {
            provider: provider.clone(),
            queried_at: None,
            backoff: QueryPacing::default(),
            seeds: Vec::new(),
            error: None,
        });
        Self { providers: providers.collect(), retry_interval: settings.retry_interval }
    }

    /// Returns the addresses of all providers. Queries each at most once per `interval_min`, and
    /// less often while it fails or returns the same addresses.
    pub(crate) async fn discover(&mut self, interval_min: Duration) -> Vec<SeedAddress> {
        let mut seeds = Vec::new();
        for cached in &mut self.providers {
            let interval = cached.backoff.interval(interval_min, self.retry_interval);
            if cached.queried_at.is_none_or(|at| interval <= at.elapsed()) {
                cached.refresh().await;
            }
            seeds.extend_from_slice(&cached.seeds);
        }
        seeds
    }

    /// Returns a message for each provider whose latest query yielded no address.
    pub(crate) fn errors(&self) -> Vec<String> {
        let errors = self.providers.iter().filter_map(|cached| {
            Some(format!("`{}`: {}", cached.provider, cached.error.as_ref()?))
        });
        errors.collect()
    }
}

impl CachedProvider {
    /// Queries the provider, and logs the result if it has changed.
    async fn refresh(&mut self) {
        let mut resets_backoff = self.queried_at.is_none();
        let error = match query_provider(&self.provider, QUERY_TIMEOUT).await {
            Ok(mut seeds) => {
                seeds.sort_by_cached_key(ToString::to_string);
                seeds.dedup();
                seeds.truncate(SEEDS_MAX);
                if seeds != self.seeds {
                    resets_backoff = true;
                    let count = seeds.len();
                    tracing::info!(count, "discovered addresses with `{}`", self.provider);
                }
                self.seeds = seeds;
                self.seeds.is_empty().then(|| "found no address".to_owned())
            }
            Err(reason) => Some(reason),
        };
        if error != self.error
            && let Some(reason) = error.as_deref()
        {
            tracing::warn!(reason, "cannot discover addresses with `{}`", self.provider);
        }
        self.error = error;
        self.queried_at = Some(Instant::now());
        let doublings = if resets_backoff { 0 } else { self.backoff.doublings.saturating_add(1) };
        self.backoff = QueryPacing { doublings, jitter: new_rng().f64() };
    }
}

/// Spaces out the queries of a provider. A cloud account's rate limit is shared by all its agents.
#[derive(Clone, Copy, Default)]
struct QueryPacing {
    /// The number of consecutive queries that failed or returned the previous addresses.
    doublings: u32,
    /// From 0 to 1. Drawn once per query, so that frequent polling does not select a low value.
    jitter: f64,
}

impl QueryPacing {
    /// Returns the time between two queries. `min` takes precedence over `max`.
    fn interval(self, min: Duration, max: Duration) -> Duration {
        let interval = Backoff::new(min, max).peek(self.doublings);
        interval.saturating_sub((interval / JITTER_DIVISOR).mul_f64(self.jitter)).max(min)
    }
}

async fn query_provider(
    provider: &JoinProvider,
    limit: Duration,
) -> Result<Vec<SeedAddress>, String> {
    let result = match provider {
        JoinProvider::Exec { program, args } => timeout(limit, exec::run(program, args)).await,
        JoinProvider::Aws(aws) => timeout(limit, Box::pin(aws::find_instances(aws))).await,
    };
    result.map_err(|_| format!("timed out after {limit:?}"))?
}

/// Jitter shortens an interval by at most the interval divided by this value.
const JITTER_DIVISOR: u32 = 4;

/// The time limit for one query, including all its requests.
const QUERY_TIMEOUT: Duration = Duration::from_secs(30);

/// The limit on the addresses used from one provider. One reachable agent is enough to join.
const SEEDS_MAX: usize = 256;

#[cfg(test)]
mod tests {
    use fs_err as fs;

    use super::*;

    fn shell(script: &str) -> JoinProvider {
        let args = vec!["-c".to_owned(), script.to_owned()];
        JoinProvider::Exec { program: "sh".to_owned(), args }
    }

    fn discovery_with(script: &str, retry_interval: Duration) -> SeedDiscovery {
        let providers = vec![shell(script)];
        SeedDiscovery::new(&JoinSettings { providers, retry_interval, ..JoinSettings::default() })
    }

    #[tokio::test]
    async fn result_is_cached_and_survives_a_failure() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses");
        let script = format!("echo progress >&2; cat '{}'", file.display());
        let mut discovery = discovery_with(&script, Duration::ZERO);
        fs::write(&file, "b:2 a\nb:2\n").unwrap();
        let first = ["a", "b:2"].map(|text| SeedAddress::parse(text).unwrap());
        assert_eq!(discovery.discover(Duration::MAX).await, first);
        fs::write(&file, "c").unwrap();
        assert_eq!(discovery.discover(Duration::MAX).await, first);
        let second = [SeedAddress::parse("c").unwrap()];
        assert_eq!(discovery.discover(Duration::ZERO).await, second);
        fs::remove_file(&file).unwrap();
        assert_eq!(discovery.discover(Duration::ZERO).await, second);
        assert_eq!(discovery.errors(), ["`exec=sh`: the program failed (exit status: 1)"]);
    }

    #[tokio::test]
    async fn a_script_with_crlf_line_endings_names_the_cause() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("seeds").display().to_string();
        // If this process wrote the file, another test's child could inherit it and cause ETXTBSY.
        let write = format!(r"printf '#!/usr/bin/env sh\r\n' >'{path}'; chmod +x '{path}'");
        exec::run("sh", &["-c".to_owned(), write]).await.unwrap();
        let error = exec::run(&path, &[]).await.unwrap_err();
        assert_eq!(error, "the script has CRLF line endings (exit status: 127)");
    }

    #[test]
    fn interval_doubles_up_to_the_retry_interval() {
        let intervals = |min, jitter| {
            let min = Duration::from_secs(min);
            let max = Duration::from_secs(30);
            [0, 1, 2, 3, 4, u32::MAX]
                .map(|doublings| QueryPacing { doublings, jitter }.interval(min, max).as_millis())
        };
        assert_eq!(intervals(3, 0.0), [3_000, 6_000, 12_000, 24_000, 30_000, 30_000]);
        assert_eq!(intervals(3, 1.0), [3_000, 4_500, 9_000, 18_000, 22_500, 22_500]);
        assert_eq!(intervals(60, 1.0), [60_000; 6]);
    }

    #[tokio::test]
    async fn only_changed_addresses_reset_the_backoff() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("addresses");
        let mut discovery = discovery_with(&format!("cat '{}'", file.display()), Duration::MAX);
        for (output, doublings) in [("a", 0), ("a", 1), ("exec=invalid", 2), ("a", 3), ("b", 0)] {
            fs::write(&file, output).unwrap();
            discovery.discover(Duration::ZERO).await;
            assert_eq!(discovery.providers[0].backoff.doublings, doublings, "{output}");
        }
    }

    #[tokio::test]
    async fn invalid_or_endless_output_is_rejected() {
        for (script, expected) in [
            ("echo a exec=b", "word 2 of the output is neither `host` nor `host:port`"),
            ("yes", "the program printed more than 65536 bytes"),
        ] {
            let result = query_provider(&shell(script), QUERY_TIMEOUT).await;
            assert_eq!(result.unwrap_err(), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn hung_program_times_out() {
        let result = query_provider(&shell("sleep 600"), QUERY_TIMEOUT).await;
        assert_eq!(result.unwrap_err(), "timed out after 30s");
    }
}
