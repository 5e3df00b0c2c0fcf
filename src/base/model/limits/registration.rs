//! Defines the limits for node and service registrations.

use std::time::Duration;

pub const SERVICE_TAGS_MAX: usize = 512;

/// Maximum number of named ports of a service instance.
pub const SERVICE_PORTS_MAX: usize = 64;

/// Maximum length of a service tag. It is large because reverse proxies such as Traefik are
/// configured through tags, which then hold routing rules, headers and password lists.
pub const TAG_BYTES_MAX: usize = 64 * 1024;

/// Maximum total size of a service instance's tags. Each of the instance's checks also contains all
/// of these tags.
pub const SERVICE_TAGS_BYTES_MAX: usize = 128 * 1024;

/// Maximum length of any string registered as an address. Valid host names have at most 253 bytes.
pub const ADDRESS_BYTES_MAX: usize = 1024;

/// Maximum number of tagged addresses of a node or service.
pub const TAGGED_ADDRESSES_MAX: usize = 256;

/// Maximum length of a service's `SocketPath`. It is `PATH_MAX` on Linux.
pub const SERVICE_SOCKET_PATH_BYTES_MAX: usize = 4 * 1024;

/// Maximum size of a string in a check definition, or of all strings of one list. It is large
/// because a field can hold a request body or an inline script.
pub const CHECK_FIELD_BYTES_MAX: usize = 256 * 1024;

/// Maximum number of strings in a list of a check definition: arguments, or the names and values of
/// headers.
pub const CHECK_FIELD_STRINGS_MAX: usize = 1_024;

/// Maximum size of a service's mesh configuration.
pub const MESH_BYTES_MAX: usize = 64 * 1024;

/// Maximum number of entries in a metadata map, as in Consul.
pub const META_ENTRIES_MAX: usize = 64;

/// Maximum length of a metadata key, as in Consul.
pub const META_KEY_BYTES_MAX: usize = 128;

/// Maximum length of a metadata value, as in Consul.
pub const META_VALUE_BYTES_MAX: usize = 512;

/// Maximum number of services of one container. A published port range would define one per port.
pub const CONTAINER_SERVICES_MAX: usize = 128;

/// Maximum timeout of a check from a container's labels, which are untrusted. It bounds how long
/// one container can delay the checks of the others.
pub const CONTAINER_CHECK_TIMEOUT_MAX: Duration = Duration::from_secs(60);

/// Maximum size of a container engine's response. The list includes every container's labels.
pub const ENGINE_RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum number of maintenance records that operators can store in the cluster.
pub const MAINTENANCE_RECORDS_MAX: usize = 10_000;

/// Maximum length of the reason in such a record. Each affected instance has a copy.
pub const MAINTENANCE_REASON_BYTES_MAX: usize = 1_024;

/// Maximum number of pairs of a service and a consumer that an agent retains.
pub const CONSUMER_RECORDS_MAX: usize = 100_000;

/// The share of `CONSUMER_RECORDS_MAX` that one service may use, and the most that one agent sends
/// to another at a time.
pub const SERVICE_CONSUMERS_MAX: usize = 5_000;

/// Maximum number of such pairs for names that do not exist.
pub const UNKNOWN_NAME_RECORDS_MAX: usize = 1_000;

/// Maximum total of the Nodes, Services, endpoint slices and endpoints of a Kubernetes cluster.
pub const KUBERNETES_OBJECTS_MAX: usize = 250_000;

/// Maximum size of one page of a list, or of one watch event, from a Kubernetes API server.
pub const KUBERNETES_RESPONSE_BYTES_MAX: usize = 64 * 1024 * 1024;

/// Maximum size of a Service's `consul.hashicorp.com/service-*` annotations. Each instance has a copy.
pub const KUBERNETES_ANNOTATION_BYTES_MAX: usize = 8 * 1024;

/// The node of a primary with `failback = false` fails only after this long without a sign of life,
/// because the failover is permanent.
pub const PRIMARY_FAILURE_TIME: Duration = Duration::from_secs(15);

/// How long such a primary may take to return after its whole service was down.
pub const PRIMARY_RETURN_TIME: Duration = Duration::from_secs(30);

/// How long the cluster remembers the failovers of a service that has no instances.
pub const FAILOVER_RETENTION: Duration = Duration::from_hours(7 * 24);

/// How long the catalog retains the old result of a check after a reboot or a change of address. A
/// healthy target usually responds sooner, and then loses neither its DNS records nor its sessions.
pub const OLD_RESULT_TIME: Duration = Duration::from_secs(1);

/// How long a request that ends maintenance waits for the checks. Consul's clients expect a quick
/// response, so the whole request must fit into 3 s.
pub const RERUN_WAIT_DEFAULT: Duration = Duration::from_millis(2_900);

/// How long a request that starts a check waits for its result, so that the caller's next read
/// usually shows the change.
pub const RESULT_WAIT_MAX: Duration = Duration::from_millis(500);

/// The longest wait that `?rerun-wait` can request. It exceeds the default timeouts of checks.
pub const RERUN_WAIT_MAX: Duration = Duration::from_secs(45);
const _: () = assert!(crate::model::check::FIRST_RUN_MAX.as_millis() < RERUN_WAIT_MAX.as_millis());
