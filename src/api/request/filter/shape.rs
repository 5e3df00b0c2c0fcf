//! What the items of each filterable endpoint have: the names that a selector may use, and their types. Consul's, the
//! mesh's included, which are always empty here.

/// What the items of an endpoint have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FilterSchema(&'static [FilterField]);

/// Something that an item has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct FilterField {
    /// Its name in JSON.
    pub name: &'static str,
    pub kind: FieldKind,
}

/// The type of something that an item has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum FieldKind {
    Str,
    Number,
    Bool,
    /// A list of texts.
    StrList,
    StrMap,
    /// Lists of texts by key.
    StrListMap,
    Object(&'static [FilterField]),
    /// A list of objects, of which any counts.
    ObjectList(&'static [FilterField]),
    ObjectMap(&'static [FilterField]),
}

impl FilterSchema {
    /// Nodes: `/v1/catalog/nodes`.
    pub const NODE: Self = Self(NODE);
    /// Instances with their node: `/v1/catalog/service/:s` and, before they are counted, `/v1/catalog/services`.
    pub const CATALOG_SERVICE: Self = Self(CATALOG_SERVICE);
    /// Services of a node, and of an agent.
    pub const SERVICE: Self = Self(SERVICE);
    /// Checks, of the catalog and of an agent.
    pub const CHECK: Self = Self(CHECK);
    /// Instances with their node and checks: `/v1/health/service/:s` and, before they are summed up,
    /// `/v1/internal/ui/services`.
    pub const INSTANCE: Self = Self(INSTANCE);
    /// Nodes with their services and checks: `/v1/internal/ui/nodes`.
    pub const NODE_DUMP: Self = Self(NODE_DUMP);
    /// Members: `/v1/agent/members`.
    pub const MEMBER: Self = Self(MEMBER);
    /// What a JWT says of its owner: selectors of binding rules.
    pub const CLAIMS: Self = Self(CLAIMS);
    /// What Kubernetes says of a service account: the same.
    pub const SERVICE_ACCOUNT: Self = Self(SERVICE_ACCOUNT);

    pub(in crate::request::filter) fn fields(self) -> &'static [FilterField] {
        self.0
    }
}

impl FilterField {
    /// The field of a name.
    pub(in crate::request::filter) fn find(fields: &'static [Self], name: &str) -> Option<Self> {
        fields.iter().find(|field| field.name == name).copied()
    }
}

const fn string(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::Str }
}

const fn number(name: &'static str) -> FilterField {
    FilterField { name, kind: FieldKind::Number }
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
    object("Weights", WEIGHTS),
    boolean("EnableTagOverride"),
    object("Proxy", PROXY),
    object("Connect", CONNECT),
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
    boolean("ServiceEnableTagOverride"),
    object("ServiceProxy", PROXY),
    object("ServiceConnect", CONNECT),
];

const INSTANCE: &[FilterField] =
    &[object("Node", NODE), object("Service", SERVICE), object_list("Checks", CHECK)];

const NODE_DUMP: &[FilterField] = &[
    string("ID"),
    string("Node"),
    string("Address"),
    string_map("TaggedAddresses"),
    string_map("Meta"),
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
