//! Maps a service or node name from a request path to its lowercase lookup key, and to the change
//! notifications (topics) that wake a blocking query on it.

use lictor_base::model::name::{NodeName, ServiceName};
use lictor_state::catalog::reply::Topic;

/// Returns a service's lowercase lookup key, and the topics that wake a blocking query when the
/// service changes. An invalid name has no topics, so its query waits until the timeout.
pub(crate) fn service_key_and_topics(name: &str) -> (String, Vec<Topic>) {
    match ServiceName::new(name) {
        Ok(name) => (name.folded().to_owned(), vec![Topic::Service(name)]),
        Err(_) => (name.to_owned(), Vec::new()),
    }
}

/// Returns a node's lowercase lookup key, and the topics that wake a blocking query when the node
/// changes.
pub(crate) fn node_key_and_topics(name: &str) -> (String, Vec<Topic>) {
    match NodeName::new(name) {
        Ok(name) => (name.folded().to_owned(), vec![Topic::Node(name)]),
        Err(_) => (name.to_owned(), Vec::new()),
    }
}
