//! What the items of each filterable endpoint have: the names that a selector may use, and their types. Consul's, the
//! mesh's included, which are always empty here.

/// What the items of an endpoint have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Shape(&'static [ItemField]);

/// Something that an item has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) struct ItemField {
    /// Its name in JSON.
    pub name: &'static str,
    pub kind: FieldKind,
}

/// The type of something that an item has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::request::filter) enum FieldKind {
    Text,
    Number,
    Truth,
    /// A list of texts.
    Texts,
    TextMap,
    /// Lists of texts by key.
    TextsMap,
    Object(&'static [ItemField]),
    /// A list of objects, of which any counts.
    Objects(&'static [ItemField]),
    ObjectMap(&'static [ItemField]),
}

impl Shape {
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

    pub(in crate::request::filter) fn fields(self) -> &'static [ItemField] {
        self.0
    }
}

impl ItemField {
    /// The field of a name.
    pub(in crate::request::filter) fn find(fields: &'static [Self], name: &str) -> Option<Self> {
        fields.iter().find(|field| field.name == name).copied()
    }
}

const fn text(name: &'static str) -> ItemField {
    ItemField { name, kind: FieldKind::Text }
}

const fn number(name: &'static str) -> ItemField {
    ItemField { name, kind: FieldKind::Number }
}

const fn truth(name: &'static str) -> ItemField {
    ItemField { name, kind: FieldKind::Truth }
}

const fn texts(name: &'static str) -> ItemField {
    ItemField { name, kind: FieldKind::Texts }
}

const fn text_map(name: &'static str) -> ItemField {
    ItemField { name, kind: FieldKind::TextMap }
}

const fn object(name: &'static str, fields: &'static [ItemField]) -> ItemField {
    ItemField { name, kind: FieldKind::Object(fields) }
}

const fn objects(name: &'static str, fields: &'static [ItemField]) -> ItemField {
    ItemField { name, kind: FieldKind::Objects(fields) }
}

const fn object_map(name: &'static str, fields: &'static [ItemField]) -> ItemField {
    ItemField { name, kind: FieldKind::ObjectMap(fields) }
}

const NODE: &[ItemField] = &[
    text("ID"),
    text("Node"),
    text("Address"),
    text("Datacenter"),
    text_map("TaggedAddresses"),
    text_map("Meta"),
];

const CHECK: &[ItemField] = &[
    text("Node"),
    text("CheckID"),
    text("Name"),
    text("Status"),
    text("Notes"),
    text("Output"),
    text("ServiceID"),
    text("ServiceName"),
    texts("ServiceTags"),
    text("Type"),
];

const SERVICE: &[ItemField] = &[
    text("Kind"),
    text("ID"),
    text("Service"),
    texts("Tags"),
    text("Address"),
    object_map("TaggedAddresses", ADDRESS_AND_PORT),
    text_map("Meta"),
    number("Port"),
    object("Weights", WEIGHTS),
    truth("EnableTagOverride"),
    object("Proxy", PROXY),
    object("Connect", CONNECT),
];

const CATALOG_SERVICE: &[ItemField] = &[
    text("ID"),
    text("Node"),
    text("Address"),
    text("Datacenter"),
    text_map("TaggedAddresses"),
    text_map("NodeMeta"),
    text("ServiceKind"),
    text("ServiceID"),
    text("ServiceName"),
    texts("ServiceTags"),
    text("ServiceAddress"),
    object_map("ServiceTaggedAddresses", ADDRESS_AND_PORT),
    object("ServiceWeights", WEIGHTS),
    text_map("ServiceMeta"),
    number("ServicePort"),
    truth("ServiceEnableTagOverride"),
    object("ServiceProxy", PROXY),
    object("ServiceConnect", CONNECT),
];

const INSTANCE: &[ItemField] =
    &[object("Node", NODE), object("Service", SERVICE), objects("Checks", CHECK)];

const NODE_DUMP: &[ItemField] = &[
    text("ID"),
    text("Node"),
    text("Address"),
    text_map("TaggedAddresses"),
    text_map("Meta"),
    objects("Services", SERVICE),
    objects("Checks", CHECK),
];

const MEMBER: &[ItemField] = &[
    text("Name"),
    text("Addr"),
    number("Port"),
    text_map("Tags"),
    number("Status"),
    number("ProtocolMin"),
    number("ProtocolMax"),
    number("ProtocolCur"),
    number("DelegateMin"),
    number("DelegateMax"),
    number("DelegateCur"),
];

const CLAIMS: &[ItemField] =
    &[text_map("value"), ItemField { name: "list", kind: FieldKind::TextsMap }];

const SERVICE_ACCOUNT: &[ItemField] =
    &[object("serviceaccount", &[text("namespace"), text("name"), text("uid")])];

const ADDRESS_AND_PORT: &[ItemField] = &[text("Address"), number("Port")];

const WEIGHTS: &[ItemField] = &[number("Passing"), number("Warning")];

const CONNECT: &[ItemField] = &[truth("Native")];

const PROXY: &[ItemField] = &[
    text("DestinationServiceName"),
    text("DestinationServiceID"),
    text("LocalServiceAddress"),
    number("LocalServicePort"),
    objects("Upstreams", UPSTREAM),
    object("MeshGateway", MESH_GATEWAY),
    object("Expose", EXPOSE),
];

const UPSTREAM: &[ItemField] = &[
    text("DestinationType"),
    text("DestinationNamespace"),
    text("DestinationName"),
    text("Datacenter"),
    text("LocalBindAddress"),
    number("LocalBindPort"),
    object("MeshGateway", MESH_GATEWAY),
];

const MESH_GATEWAY: &[ItemField] = &[text("Mode")];

const EXPOSE: &[ItemField] = &[truth("Checks"), objects("Paths", EXPOSED_PATH)];

const EXPOSED_PATH: &[ItemField] = &[
    text("Path"),
    number("LocalPathPort"),
    number("ListenerPort"),
    text("Protocol"),
    truth("ParsedFromCheck"),
];
