//! Maps a name from a request path to its case-folded form and to the topics that a blocking query
//! waits for.

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_state::catalog::reply::Topic;

/// Returns the lookup key and topics for a service. An invalid name matches nothing and has no
/// topics, so its query waits until the timeout.
pub(crate) fn service_key_and_topics(name: &str) -> (String, Vec<Topic>) {
    match ServiceName::new(name) {
        Ok(name) => (name.folded().to_owned(), vec![Topic::Service(name)]),
        Err(_) => (name.to_owned(), Vec::new()),
    }
}

/// Returns the lookup key and topics for a node.
pub(crate) fn node_key_and_topics(name: &str) -> (String, Vec<Topic>) {
    match NodeName::new(name) {
        Ok(name) => (name.folded().to_owned(), vec![Topic::Node(name)]),
        Err(_) => (name.to_owned(), Vec::new()),
    }
}
