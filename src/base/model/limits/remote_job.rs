//! Bounds of the jobs that `exec` has agents run.

/// Jobs that one agent runs at one time. A further one is ignored.
pub const REMOTE_JOBS_RUNNING_MAX: usize = 16;

/// Bytes of output that make a piece. Consul's agents write as many under one key; a job that prints fast is slowed down
/// by the servers, which store each piece.
pub const REMOTE_JOB_CHUNK_BYTES: usize = 4 * 1024;

/// Output of one job on one node, in bytes: until the caller has ended, it is in the memory of all servers.
pub const REMOTE_JOB_OUTPUT_BYTES_MAX: usize = 4 * 1024 * 1024;
