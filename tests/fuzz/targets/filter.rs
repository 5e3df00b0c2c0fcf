//! Fuzzes filter expressions: a parsed filter must round-trip through `Display` and evaluate
//! without errors.

use std::sync::LazyLock;

use lictor_api::request::filter::{Filter, FilterSchema};
use serde_json::{Value, json};

/// Parses `bytes` as a filter for each schema, and evaluates it against a sample item.
pub(crate) fn filter(bytes: &[u8]) {
    let Ok(text) = std::str::from_utf8(bytes) else { return };
    for (shape, item) in ITEMS.iter() {
        match Filter::parse(text, *shape) {
            Ok(filter) => {
                let shown = filter.to_string();
                // Escaping can make the formatted filter too long to parse.
                if shown.len() <= SHOWN_BYTES_MAX {
                    let again = Filter::parse(&shown, *shape).expect("a formatted filter parses");
                    assert_eq!(again.to_string(), shown, "{text:?}");
                    assert_eq!(again.matches(item), filter.matches(item), "{text:?}");
                }
                filter.matches(item).expect("the item matches the schema");
            }
            Err(error) => assert!(!error.to_string().is_empty()),
        }
    }
}

/// A sample item for each filter schema, as the API serializes it.
static ITEMS: LazyLock<Vec<(FilterSchema, Value)>> = LazyLock::new(|| {
    let node = json!({"ID": "", "Node": "n1", "Address": "10.0.0.1", "Datacenter": "dc1",
        "TaggedAddresses": null, "Meta": {"rack": "r1", "odd-key": "é"}});
    let service = json!({"ID": "web1", "Service": "web", "Tags": ["v1", "primary"], "Address": "",
        "TaggedAddresses": {"lan": {"Address": "10.0.0.2", "Port": 80}}, "Meta": {}, "Port": 80,
        "Weights": {"Passing": 1, "Warning": 1}, "EnableTagOverride": false,
        "Proxy": {"MeshGateway": {}, "Expose": {}}, "Connect": {}});
    let check = json!({"Node": "n1", "CheckID": "c", "Name": "alive", "Status": "passing",
        "Notes": "", "Output": "fine\n", "ServiceID": "", "ServiceName": "", "ServiceTags": [],
        "Type": "ttl"});
    let instance = json!({"Node": node, "Service": service, "Checks": [check]});
    vec![
        (FilterSchema::NODE, node),
        (FilterSchema::SERVICE, service),
        (FilterSchema::CHECK, check),
        (FilterSchema::INSTANCE, instance),
    ]
});

/// Maximum length of a formatted filter for the round-trip check.
const SHOWN_BYTES_MAX: usize = 16 * 1024;
