//! The process's limit of open files → how many connections, checks and questions there may be at one time.
//!
//! Each of them holds files open, and so do the two databases: one that cannot open a file ends all writing until a
//! restart. So what the databases and the program itself need is set aside first, and the others divide the rest. All
//! shares together stay below the limit, unless that is less than [`OPEN_FILES_MIN`].

use lictor_agent::CheckConcurrency;
use lictor_base::model::limits::{
    CONNECTIONS_REFUSED_MAX, DNS_TCP_CONNECTIONS_MAX, DNS_TCP_EVICTING_MAX, FORWARDS_MAX,
    NETWORK_PROBES_RUNNING_MAX, OPEN_FILES_MIN, RPC_CONNECTIONS_MAX, SCRIPTS_RUNNING_MAX,
    STORE_TABLES_OPEN_MAX,
};
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// What each part of the program may have at one time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct OpenFileBudget {
    pub(crate) http_connections: usize,
    /// Connections of DNS over TCP.
    pub(crate) dns_connections: usize,
    /// Connections of other agents to the RPC port.
    pub(crate) rpc_connections: usize,
    /// Questions under way to recursors.
    pub(crate) forwarded_queries: usize,
    pub(crate) checks: CheckConcurrency,
}

impl OpenFileBudget {
    /// Raises the process's limit as far as the system allows, and divides it.
    pub(in crate::server) fn raise_limit_and_divide() -> Self {
        let Ok((soft, hard)) = getrlimit(Resource::RLIMIT_NOFILE) else {
            return Self::from_limit(OPEN_FILES_MIN);
        };
        let is_raised = soft < hard && setrlimit(Resource::RLIMIT_NOFILE, hard, hard).is_ok();
        let limit = if is_raised { hard } else { soft };
        if limit < OPEN_FILES_MIN {
            tracing::warn!(
                "this process may open {limit} files; with fewer than {OPEN_FILES_MIN}, writes may fail while there are \
                 many connections (`ulimit -n`, or `LimitNOFILE=` of the systemd unit)"
            );
        }
        Self::from_limit(limit)
    }

    pub(crate) fn from_limit(limit: u64) -> Self {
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
        Self {
            http_connections: connections_within(CONNECTIONS_REFUSED_MAX, rest - non_http_files),
            dns_connections: connections_within(DNS_TCP_EVICTING_MAX, dns_files),
            rpc_connections: connections_within(CONNECTIONS_REFUSED_MAX, rpc_files),
            forwarded_queries,
            checks: CheckConcurrency { scripts_max: programs, sockets_max: others },
        }
    }
}

/// How many connections there may be where up to `ending` more, and never more than there are others, still hold a
/// file while they end.
fn connections_within(closing: usize, files: usize) -> usize {
    files.saturating_sub(closing).max(files / 2)
}

/// Files of the two databases: their tables, and for each its journals, its lock and what it writes anew.
const DATABASE_FILES: usize = 2 * (STORE_TABLES_OPEN_MAX + 24);

/// Files of the program itself: listeners, logs, timers, and what it reads and writes for a moment.
const PROCESS_FILES: usize = 32;

/// More of them, where there are many: a machine with many processors has as many sockets for DNS.
const PROCESS_EXTRA_FILES_MAX: usize = 512;

/// Files that a check's program holds open: its output, and the process itself.
const FILES_PER_SCRIPT: usize = 2;

/// Files that any other check may hold open: one for each family of addresses that it tries, and a look-up.
const FILES_PER_CHECK: usize = 3;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn shares_fit_the_limit_and_reserve_database_files() {
        // Limit; then HTTP, DNS over TCP, RPC, questions, programs, other checks.
        let cases = [
            (256, [25, 7, 7, 7, 3, 7]),
            (1_024, [300, 52, 52, 52, 26, 52]),
            (4_096, [1_560, 400, 400, 232, 116, 232]),
            (43_000, [27_866, 5_231, 5_231, 512, 128, 1_024]),
            (1_048_576, [1_011_136, 16_384, 16_384, 512, 128, 1_024]),
        ];
        for (limit, expected) in cases {
            let files = OpenFileBudget::from_limit(limit);
            let OpenFileBudget { http_connections: http, dns_connections: dns, .. } = files;
            let (rpc, queries, checks) =
                (files.rpc_connections, files.forwarded_queries, files.checks);
            let shares = [http, dns, rpc, queries, checks.scripts_max, checks.sockets_max];
            assert_eq!(shares, expected, "{limit}");
            assert!(shares.iter().all(|share| 0 < *share), "{limit}: {shares:?}");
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
    fn tiny_and_unlimited_limits_are_clamped() {
        assert_eq!(OpenFileBudget::from_limit(0), OpenFileBudget::from_limit(OPEN_FILES_MIN));
        assert_eq!(OpenFileBudget::from_limit(u64::MAX).dns_connections, DNS_TCP_CONNECTIONS_MAX);
    }
}
