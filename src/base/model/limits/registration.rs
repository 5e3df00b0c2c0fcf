//! Bounds of what a registration states of a node or a service.

/// Tags of one service.
pub const SERVICE_TAGS_MAX: usize = 512;

/// Longest tag, in bytes: what proxies read there are rules, headers and lists of passwords.
pub const TAG_BYTES_MAX: usize = 64 * 1024;

/// All tags of one service, in bytes: each of its checks is told with them.
pub const SERVICE_TAGS_BYTES_MAX: usize = 128 * 1024;

/// Longest text that stands where an address is expected, in bytes; host names have 253 at most.
pub const ADDRESS_BYTES_MAX: usize = 1024;

/// Longest text of what a service states for the mesh, in bytes.
pub const MESH_BYTES_MAX: usize = 64 * 1024;

/// Entries of one metadata map (Consul: 64).
pub const META_ENTRIES_MAX: usize = 64;

/// Longest metadata key, in bytes (Consul: 128).
pub const META_KEY_BYTES_MAX: usize = 128;

/// Longest metadata value, in bytes (Consul: 512).
pub const META_VALUE_BYTES_MAX: usize = 512;
