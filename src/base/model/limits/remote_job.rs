//! Defines the limits for jobs that `lictor exec` runs on agents.

/// Maximum number of jobs that an agent runs concurrently. Further jobs are ignored.
pub const REMOTE_JOBS_RUNNING_MAX: usize = 16;

/// Maximum amount of job output that an agent writes to one KV key, as in Consul. Each chunk is a
/// write through the servers, which throttles a job that prints quickly.
pub const REMOTE_JOB_CHUNK_BYTES: usize = 4 * 1024;

/// Maximum output of one job on one node. The output is stored in the KV store, and so in the
/// memory of every server, until `lictor exec` exits.
pub const REMOTE_JOB_OUTPUT_BYTES_MAX: usize = 4 * 1024 * 1024;
