//! Declares the fields that selectors may use on each filterable endpoint, and their types.
//!
//! The fields match Consul's, including the service mesh fields, which are always empty here.
//! `PeerName` is always empty too, because there is no cluster peering.

use lictor_base::model::number::Priority;

/// The filterable fields of an endpoint's items.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterSchema(&'static [FilterField]);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct FilterField {
    /// The field's name in JSON.
    pub name: &'static str,
    pub kind: FieldKind,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum FieldKind {
    Str,
    Number {
        /// The value of the field if an item omits it.
        default: u16,
    },
    Bool,
    StrList,
    StrMap,
    StrListMap,
    Object(&'static [FilterField]),
    /// A list of objects; a comparison matches if any of them does.
    ObjectList(&'static [FilterField]),
    ObjectMap(&'static [FilterField]),
}

impl FilterSchema {
    /// Schema for `/v1/catalog/nodes`.
    pub const NODE: Self = Self(NODE);
    /// Schema for `/v1/catalog/service/:s`, and for `/v1/catalog/services`, which filters instances
    /// before grouping them by service.
    pub const CATALOG_SERVICE: Self = Self(CATALOG_SERVICE);
    /// Schema for the services of a node or an agent.
    pub const SERVICE: Self = Self(SERVICE);
    /// Schema for health checks, in the catalog or on an agent.
    pub const CHECK: Self = Self(CHECK);
    /// Schema for `/v1/health/service/:s`, and for `/v1/internal/ui/services`, which filters
    /// instances before grouping them by service.
    pub const INSTANCE: Self = Self(INSTANCE);
    /// Schema for `/v1/internal/ui/nodes`.
    pub const NODE_DUMP: Self = Self(NODE_DUMP);
    /// Schema for `/v1/agent/members`.
    pub const MEMBER: Self = Self(MEMBER);
    /// Schema for binding rule selectors on JWT claims.
    pub const CLAIMS: Self = Self(CLAIMS);
    /// Schema for binding rule selectors on a Kubernetes service account.
    pub const SERVICE_ACCOUNT: Self = Self(SERVICE_ACCOUNT);

    pub(in crate::request::filter) fn fields(self) -> &'static [FilterField] {
        self.0
    }
}

impl FilterField {
    pub(in crate::request::filter) fn find_by_name(
        fields: &'static [Self],
        name: &str,
    ) -> Option<Self> {
        fields.iter().find(|field| field.name == name).copied()
    }
}

const fn string(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::Str }
}

const fn number(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::Number { default: 0 } }
}

const fn priority(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::Number { default: Priority::DEFAULT.0 } }
}

const fn boolean(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::Bool }
}

const fn string_list(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::StrList }
}

const fn string_map(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::StrMap }
}

const fn object(name: &'static str, fields: &'static [FilterField]) -> FilterField {
    FilterField { name, kind: FieldKind::Object(fields) }
}

const fn object_list(name: &'static str, fields: &'static [FilterField]) -> FilterField {
    FilterField { name, kind: FieldKind::ObjectList(fields) }
}

const fn object_map(name: &'static str, fields: &'static [FilterField]) -> FilterField {
    FilterField { name, kind: FieldKind::ObjectMap(fields) }
}

const NODE: &[FilterField] = &[
    string("ID"),
    string("Node"),
    string("Address"),
    string("Datacenter"),
    string_map("TaggedAddresses"),
    string_map("Meta"),
    object("Locality", LOCALITY),
    string("PeerName"),
];

const CHECK: &[FilterField] = &[
    string("Node"),
    string("CheckID"),
    string("Name"),
    string("Status"),
    string("Notes"),
    string("Output"),
    string("ServiceID"),
    string("ServiceName"),
    string_list("ServiceTags"),
    string("Type"),
    string("Interval"),
    string("Timeout"),
    number("ExposedPort"),
    string("PeerName"),
    object("Definition", CHECK_DEFINITION),
];

const CHECK_DEFINITION: &[FilterField] = &[
    string("Interval"),
    string("Timeout"),
    string("DeregisterCriticalServiceAfter"),
    string("HTTP"),
    boolean("TLSSkipVerify"),
    FilterField { name: "Header", kind: FieldKind::StrListMap },
    string("Method"),
    string("Body"),
    string("TCP"),
    string("TLSServerName"),
    boolean("DisableRedirects"),
    boolean("TCPUseTLS"),
    string("UDP"),
    string("H2PING"),
    boolean("H2PingUseTLS"),
    string("GRPC"),
    boolean("GRPCUseTLS"),
    string("OSService"),
    string_list("ScriptArgs"),
    string("DockerContainerID"),
    string("Shell"),
    string("AliasNode"),
    string("AliasService"),
    string("SessionName"),
    number("TTL"),
    number("OutputMaxSize"),
];

const SERVICE: &[FilterField] = &[
    string("Kind"),
    string("ID"),
    string("Service"),
    string_list("Tags"),
    string("Address"),
    object_map("TaggedAddresses", ADDRESS_AND_PORT),
    string_map("Meta"),
    number("Port"),
    object_list("Ports", NAMED_PORT),
    string("SocketPath"),
    priority("Priority"),
    object("Locality", LOCALITY),
    object("Weights", WEIGHTS),
    boolean("EnableTagOverride"),
    object("Proxy", PROXY),
    object("Connect", CONNECT),
    string("PeerName"),
];

const CATALOG_SERVICE: &[FilterField] = &[
    string("ID"),
    string("Node"),
    string("Address"),
    string("Datacenter"),
    string_map("TaggedAddresses"),
    string_map("NodeMeta"),
    string("ServiceKind"),
    string("ServiceID"),
    string("ServiceName"),
    string_list("ServiceTags"),
    string("ServiceAddress"),
    object_map("ServiceTaggedAddresses", ADDRESS_AND_PORT),
    object("ServiceWeights", WEIGHTS),
    string_map("ServiceMeta"),
    number("ServicePort"),
    object_list("ServicePorts", NAMED_PORT),
    string("ServiceSocketPath"),
    priority("ServicePriority"),
    object("ServiceLocality", LOCALITY),
    boolean("ServiceEnableTagOverride"),
    object("ServiceProxy", PROXY),
    object("ServiceConnect", CONNECT),
    string("PeerName"),
];

const INSTANCE: &[FilterField] =
    &[object("Node", NODE), object("Service", SERVICE), object_list("Checks", CHECK)];

const NODE_DUMP: &[FilterField] = &[
    string("ID"),
    string("Node"),
    string("Address"),
    string_map("TaggedAddresses"),
    string_map("Meta"),
    object("Locality", LOCALITY),
    string("PeerName"),
    object_list("Services", SERVICE),
    object_list("Checks", CHECK),
];

const MEMBER: &[FilterField] = &[
    string("Name"),
    string("Addr"),
    number("Port"),
    string_map("Tags"),
    number("Status"),
    number("ProtocolMin"),
    number("ProtocolMax"),
    number("ProtocolCur"),
    number("DelegateMin"),
    number("DelegateMax"),
    number("DelegateCur"),
];

const CLAIMS: &[FilterField] =
    &[string_map("value"), FilterField { name: "list", kind: FieldKind::StrListMap }];

const SERVICE_ACCOUNT: &[FilterField] =
    &[object("serviceaccount", &[string("namespace"), string("name"), string("uid")])];

const ADDRESS_AND_PORT: &[FilterField] = &[string("Address"), number("Port")];

const NAMED_PORT: &[FilterField] = &[string("Name"), number("Port"), boolean("Default")];

const LOCALITY: &[FilterField] = &[string("Region"), string("Zone")];

const WEIGHTS: &[FilterField] = &[number("Passing"), number("Warning")];

const CONNECT: &[FilterField] = &[boolean("Native")];

const PROXY: &[FilterField] = &[
    string("DestinationServiceName"),
    string("DestinationServiceID"),
    string("LocalServiceAddress"),
    number("LocalServicePort"),
    object_list("Upstreams", UPSTREAM),
    object("MeshGateway", MESH_GATEWAY),
    object("Expose", EXPOSE),
];

const UPSTREAM: &[FilterField] = &[
    string("DestinationType"),
    string("DestinationNamespace"),
    string("DestinationName"),
    string("Datacenter"),
    string("LocalBindAddress"),
    number("LocalBindPort"),
    object("MeshGateway", MESH_GATEWAY),
];

const MESH_GATEWAY: &[FilterField] = &[string("Mode")];

const EXPOSE: &[FilterField] = &[boolean("Checks"), object_list("Paths", EXPOSED_PATH)];

const EXPOSED_PATH: &[FilterField] = &[
    string("Path"),
    number("LocalPathPort"),
    number("ListenerPort"),
    string("Protocol"),
    boolean("ParsedFromCheck"),
];
