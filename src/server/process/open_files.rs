//! Divides the process's open file limit into limits on concurrent connections, checks and upstream
//! queries.
//!
//! All of these use file descriptors, as do the two databases. If a database cannot open a file,
//! all writes fail until a restart. Descriptors for the databases and the process itself are
//! therefore reserved first, and the rest is divided. The shares never add up to more than the
//! limit, unless it is below [`OPEN_FILES_MIN`].

use lictor_agent::CheckConcurrency;
use lictor_base::model::limits::{
    CONNECTIONS_REFUSED_MAX, DNS_TCP_CONNECTIONS_MAX, DNS_TCP_EVICTING_MAX, FORWARDS_MAX,
    NETWORK_PROBES_RUNNING_MAX, OPEN_FILES_MIN, RPC_CONNECTIONS_MAX, SCRIPTS_RUNNING_MAX,
    STORE_TABLES_OPEN_MAX,
};
use lictor_base::platform::files::raise_open_file_limit;

/// Concurrency limits for each component, derived from the open file limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenFileBudget {
    pub http_connections: usize,
    /// DNS-over-TCP connections.
    pub dns_connections: usize,
    /// Inbound connections to the RPC port.
    pub rpc_connections: usize,
    /// The connections that the numbers for HTTP and RPC both include, and that either protocol may
    /// use. A large site needs them for its agents, and a site with many watches for HTTP.
    pub shared_connections: usize,
    /// In-flight queries to recursors.
    pub forwarded_queries: usize,
    pub checks: CheckConcurrency,
}

impl OpenFileBudget {
    /// Raises the soft open file limit and divides it among the components.
    pub(crate) fn raise_and_divide_open_file_limit() -> Self {
        let limit = raise_open_file_limit().unwrap_or(OPEN_FILES_MIN);
        if limit < OPEN_FILES_MIN {
            tracing::warn!(
                "the open file limit is {limit}; below {OPEN_FILES_MIN}, writes may fail when \
                 there are many connections (raise it with `ulimit -n`, or `LimitNOFILE=` in the \
                 systemd unit)"
            );
        }
        Self::from_limit(limit)
    }

    #[must_use]
    pub fn from_limit(limit: u64) -> Self {
        let limit = usize::try_from(limit.max(OPEN_FILES_MIN)).unwrap_or(usize::MAX);
        let process_files = PROCESS_FILES + (limit / 16).min(PROCESS_EXTRA_FILES_MAX);
        let rest = limit - DATABASE_FILES - process_files;
        let forwarded_queries = (rest / 16).min(FORWARDS_MAX);
        let programs = (rest / 16 / FILES_PER_SCRIPT).min(SCRIPTS_RUNNING_MAX);
        let others = (rest / 16 * 3 / FILES_PER_CHECK).min(NETWORK_PROBES_RUNNING_MAX);
        let dns_files = (rest / 8).min(DNS_TCP_CONNECTIONS_MAX + DNS_TCP_EVICTING_MAX);
        let rpc_files = (rest / 8).min(RPC_CONNECTIONS_MAX + CONNECTIONS_REFUSED_MAX);
        let checks_files = programs * FILES_PER_SCRIPT + others * FILES_PER_CHECK;
        let non_http_files = forwarded_queries + checks_files + dns_files + rpc_files;
        let http_connections =
            max_connections_for_descriptors(CONNECTIONS_REFUSED_MAX, rest - non_http_files);
        let rpc_reserved = max_connections_for_descriptors(CONNECTIONS_REFUSED_MAX, rpc_files);
        let shared_connections =
            http_connections.saturating_sub(HTTP_RESERVED).min(RPC_CONNECTIONS_MAX - rpc_reserved);
        Self {
            http_connections,
            dns_connections: max_connections_for_descriptors(DNS_TCP_EVICTING_MAX, dns_files),
            rpc_connections: rpc_reserved + shared_connections,
            shared_connections,
            forwarded_queries,
            checks: CheckConcurrency { scripts_max: programs, sockets_max: others },
        }
    }
}

/// Returns how many open connections fit into `files` descriptors, leaving descriptors for
/// connections that are still closing. Those need `closing` descriptors or one per open connection,
/// whichever is fewer.
fn max_connections_for_descriptors(closing: usize, files: usize) -> usize {
    files.saturating_sub(closing).max(files / 2)
}

/// The HTTP connections that agents cannot take, so that an operator can still reach the server.
const HTTP_RESERVED: usize = 256;

/// Descriptors reserved for the two on-disk databases: their table files, journals and lock files,
/// and the files being rewritten.
const DATABASE_FILES: usize = 2 * (STORE_TABLES_OPEN_MAX + 24);

/// Descriptors reserved for the process itself: listeners, logs, timers and briefly opened files.
const PROCESS_FILES: usize = 32;

/// Maximum number of descriptors reserved in addition to `PROCESS_FILES` when the open file limit
/// is high. A host with many CPUs needs them, because it has one DNS socket per CPU.
const PROCESS_EXTRA_FILES_MAX: usize = 512;

/// Descriptors per running script check: one for its output and one for the child process.
const FILES_PER_SCRIPT: usize = 2;

/// Descriptors per running network check: one per address family, and one for name resolution.
const FILES_PER_CHECK: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fit_the_limit_and_reserve_database_files() {
        // Each case is a limit and the expected shares: HTTP, DNS over TCP, RPC, forwarded queries,
        // scripts, network checks.
        let cases = [
            (256, [25, 7, 7, 7, 3, 7]),
            (1_024, [300, 52, 96, 52, 26, 52]),
            (4_096, [1_560, 400, 1_704, 232, 116, 232]),
            (43_000, [27_866, 5_231, 16_384, 512, 128, 1_024]),
            (1_048_576, [1_011_136, 16_384, 16_384, 512, 128, 1_024]),
        ];
        for (limit, expected) in cases {
            let files = OpenFileBudget::from_limit(limit);
            let OpenFileBudget { http_connections: http, dns_connections: dns, .. } = files;
            let rpc = files.rpc_connections;
            let queries = files.forwarded_queries;
            let checks = files.checks;
            let shares = [http, dns, rpc, queries, checks.scripts_max, checks.sockets_max];
            assert_eq!(shares, expected, "{limit}");
            assert!(shares.iter().all(|share| 0 < *share), "{limit}: {shares:?}");
            let rpc = rpc - files.shared_connections;
            let closing = http.min(CONNECTIONS_REFUSED_MAX)
                + dns.min(DNS_TCP_EVICTING_MAX)
                + rpc.min(CONNECTIONS_REFUSED_MAX);
            let checks =
                checks.scripts_max * FILES_PER_SCRIPT + checks.sockets_max * FILES_PER_CHECK;
            let all =
                DATABASE_FILES + PROCESS_FILES + http + dns + rpc + closing + queries + checks;
            assert!(u64::try_from(all).unwrap() <= limit, "{limit}: {all}");
        }
    }

    #[test]
    fn ten_thousand_files_suffice_for_five_thousand_agents() {
        assert!(5_100 < OpenFileBudget::from_limit(10_000).rpc_connections);
    }

    #[test]
    fn tiny_and_unlimited_limits_are_clamped() {
        assert_eq!(OpenFileBudget::from_limit(0), OpenFileBudget::from_limit(OPEN_FILES_MIN));
        assert_eq!(OpenFileBudget::from_limit(u64::MAX).dns_connections, DNS_TCP_CONNECTIONS_MAX);
    }
}
