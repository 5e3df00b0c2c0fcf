//! Reads this server's history of keys, once it has caught up with the leader.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use lictor_base::model::report::key_history::{
    KeyHistoryError, KeyHistoryGap, KeyHistoryQuery, KeyHistoryReport, KeyScope,
};
use lictor_base::supervise::spawn_blocking;
use lictor_state::acl::Authorizer;
use lictor_state::catalog::Catalog;

use crate::raft::key_history::KeyHistory;
use crate::raft::node::RaftNode;

impl RaftNode {
    /// Returns the gaps that concern `scope`. The longest comes first.
    pub fn list_key_history_gaps(
        &self,
        scope: KeyScope,
    ) -> BoxFuture<'_, Result<Vec<KeyHistoryGap>, KeyHistoryError>> {
        Box::pin(self.read_key_history(move |history, _| history.list_gaps(&scope)))
    }

    pub fn query_key_history(
        &self,
        query: KeyHistoryQuery,
        acl: Authorizer,
    ) -> BoxFuture<'_, Result<KeyHistoryReport, KeyHistoryError>> {
        Box::pin(
            self.read_key_history(move |history, catalog| history.answer(&query, catalog, &acl)),
        )
    }

    async fn read_key_history<T: Send + 'static>(
        &self,
        read: impl FnOnce(&KeyHistory, &Catalog) -> io::Result<T> + Send + 'static,
    ) -> Result<T, KeyHistoryError> {
        let history = self.consensus().mirror_writer.key_history.clone();
        let history = history.ok_or(KeyHistoryError::Disabled)?;
        self.wait_for_read_barrier(false).await.map_err(unavailable_error)?;
        let view = Arc::clone(&self.inner.publisher.load());
        let result = spawn_blocking(move || read(&history, &view)).await;
        result.map_err(unavailable_error)?.map_err(unavailable_error)
    }
}

fn unavailable_error(error: impl std::fmt::Display) -> KeyHistoryError {
    KeyHistoryError::Unavailable(error.to_string())
}
