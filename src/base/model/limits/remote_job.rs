//! Defines the limits for jobs that `lictor exec` runs on agents.

/// Maximum number of jobs that an agent runs concurrently. Further jobs are ignored.
pub const REMOTE_JOBS_RUNNING_MAX: usize = 16;

/// Size of each output chunk, matching what Consul's agents write per key. The servers store every
/// chunk, which throttles a job that prints quickly.
pub const REMOTE_JOB_CHUNK_BYTES: usize = 4 * 1024;

/// Maximum output of one job on one node. All servers hold it in memory until the caller exits.
pub const REMOTE_JOB_OUTPUT_BYTES_MAX: usize = 4 * 1024 * 1024;
