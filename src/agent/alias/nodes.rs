//! Watches the other nodes that alias checks mirror.

use std::collections::BTreeMap;

use futures_util::stream::{self, AbortHandle, BoxStream, SelectAll};
use futures_util::{FutureExt as _, StreamExt as _};
use lictor_base::model::name::NodeName;
use lictor_state::catalog::reply::Topic;
use lictor_state::publish::ViewReader;

#[derive(Default)]
pub(crate) struct AliasedNodes {
    watches: BTreeMap<NodeName, AbortHandle>,
    changes: SelectAll<BoxStream<'static, NodeName>>,
}

impl AliasedNodes {
    /// Reports every change of `node` after this call.
    pub(crate) fn watch(&mut self, node: NodeName, reader: &ViewReader) {
        self.watches.entry(node.clone()).or_insert_with(|| {
            let waiter = reader.register_waiter(vec![Topic::Node(node.clone())]);
            let changes = stream::unfold((waiter, node), async |(mut waiter, node)| {
                waiter.changed().await;
                Some((node.clone(), (waiter, node)))
            });
            let (changes, abort) = stream::abortable(changes);
            self.changes.push(changes.boxed());
            abort
        });
    }

    pub(crate) fn forget(&mut self, node: &NodeName) {
        if let Some(abort) = self.watches.remove(node) {
            abort.abort();
        }
    }

    /// Waits until a node has changed, and returns all that have. Cancel-safe.
    pub(crate) async fn changed(&mut self) -> Vec<NodeName> {
        let Some(first) = self.changes.next().await else { return std::future::pending().await };
        // The limit ends the batch even if a node changes all the time.
        let limit = self.watches.len();
        let others = std::iter::from_fn(|| self.changes.next().now_or_never().flatten());
        std::iter::once(first).chain(others.take(limit)).collect()
    }
}
