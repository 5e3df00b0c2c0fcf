//! Records when each agent last called this server, which the leader accepts as a sign of life.
//!
//! An idle client agent makes no calls, because its subscription waits for minutes. A query about
//! an agent therefore ends that wait. Agents of every version then subscribe again at once.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::{MEMBERS_MAX, SUBSCRIPTION_WAIT_MAX};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;

/// The latest calls, by the address that the caller has sent. Clones share the same state.
#[derive(Clone, Default)]
pub(crate) struct AgentContacts(Arc<Mutex<BTreeMap<SocketAddr, Contact>>>);

/// The response to `RpcMethod::Contacts`: the time since the latest call from each address.
pub(crate) type ContactAges = BTreeMap<SocketAddr, Duration>;

struct Contact {
    called_at: Instant,
    prompt: Arc<Notify>,
}

impl AgentContacts {
    /// Records a call, and returns the signal that ends the wait of the caller's subscription.
    pub(super) fn record_call(&self, caller: SocketAddr) -> Arc<Notify> {
        let mut contacts = self.0.lock();
        let called_at = Instant::now();
        if let Some(contact) = contacts.get_mut(&caller) {
            contact.called_at = called_at;
            return Arc::clone(&contact.prompt);
        }
        if contacts.len().is_power_of_two() {
            contacts.retain(|_, contact| called_at - contact.called_at < 2 * SUBSCRIPTION_WAIT_MAX);
        }
        let prompt = Arc::default();
        if contacts.len() < MEMBERS_MAX {
            contacts.insert(caller, Contact { called_at, prompt: Arc::clone(&prompt) });
        }
        prompt
    }

    /// Returns the ages of the latest calls from `callers`, and prompts each to call again.
    pub(crate) fn query_and_prompt(&self, callers: &[SocketAddr]) -> ContactAges {
        let contacts = self.0.lock();
        let query = |caller: &SocketAddr| {
            let contact = contacts.get(caller)?;
            contact.prompt.notify_waiters();
            Some((*caller, contact.called_at.elapsed()))
        };
        callers.iter().filter_map(query).collect()
    }
}
