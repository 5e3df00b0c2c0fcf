//! Creates the records of the audit log, and queues them for the task that saves them.
//!
//! The server that receives a request records it, whichever server leads. It alone knows the
//! caller's agent and its own denials, and no other server has to support the audit log.
//!
//! Invariants:
//! - Recording neither waits nor fails. A record that finds its queue full is counted.
//! - A caller cannot avoid its record by disconnecting, because [`PendingAudit`] writes it when it is
//!   dropped.
//! - Each [`AuditCategory`] has its own queue, disk space and log rate, so a flood displaces only
//!   records of its own category.

mod describe;
mod visibility;

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::limits::AUDIT_QUEUED_MAX;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::report::audit::{
    AuditCaller, AuditRecord, AuditResult, AuditedChange, Credential, Requester, StatedAuthor,
};
use lictor_base::model::report::recent_changes::{Author, ChangeSource};
use lictor_base::model::time::{Now, Rfc3339Time};
use lictor_base::supervise::{LogThrottle, Throttle};
use lictor_base::util::rate::TokenBucket;
use parking_lot::Mutex;
use tokio::sync::Notify;

pub use self::describe::describe_token;
use self::describe::{DescribedChange, describe_command, describe_edited_check};
use crate::acl::TokenResolver;
use crate::acl::stored::SecretHash;
use crate::catalog::{Command, Reply};
use crate::cluster::ProposeError;
use crate::publish::ViewReader;

pub struct Auditor {
    server: NodeName,
    reader: ViewReader,
    tokens: Arc<dyn TokenResolver>,
    clock: fn() -> Now,
    queues: [CategoryQueue; AuditCategory::ALL.len()],
    queued: Notify,
    management_changes: Throttle,
}

/// The records that share a queue and a part of the disk space.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AuditCategory {
    Keys,
    /// Registrations, maintenance, queries and zones.
    Catalog,
    Denials,
    /// Tokens without `acl:write`, and the enrolment of client agents.
    Tokens,
    /// Tokens with `acl:write` that expire, or that change too often to be kept for long.
    ShortLivedManagement,
    /// Other tokens with `acl:write`.
    Management,
    /// Policies, roles, auth methods and binding rules.
    Policies,
    /// Servers, the CA, the keyring and snapshots.
    Cluster,
}

#[derive(Default)]
pub struct QueuedRecords {
    pub records: Vec<AuditRecord>,
    /// The records that found the queue full.
    pub overflow: Option<RecordSummary>,
}

/// The number of changes in some records, and the times of the earliest and the latest.
#[derive(Clone, Copy, Default)]
pub struct RecordSummary {
    pub count: u64,
    pub first: Now,
    pub last: Now,
}

impl RecordSummary {
    pub fn add(&mut self, record: &AuditRecord) {
        self.first = if self.count == 0 { record.time.0 } else { self.first.min(record.time.0) };
        self.last = self.last.max(record.end().0);
        self.count = self.count.saturating_add(record.count);
    }
}

/// The records of a command whose result is not known yet.
pub struct PendingAudit<'a> {
    auditor: &'a Auditor,
    requester: Requester,
    principal: &'a Principal,
    /// Resolved beforehand, because the command may delete its own token.
    caller: Option<AuditCaller>,
    stated_author: Option<StatedAuthor>,
    changes: Vec<DescribedChange>,
    result: AuditResult,
}

struct CategoryQueue {
    queued: Mutex<QueuedRecords>,
    log_throttle: LogThrottle,
}

impl Auditor {
    #[must_use]
    pub fn new(
        server: NodeName,
        reader: ViewReader,
        tokens: Arc<dyn TokenResolver>,
        clock: fn() -> Now,
    ) -> Self {
        let queues = AuditCategory::ALL.map(|_| CategoryQueue {
            queued: Mutex::default(),
            log_throttle: LogThrottle::new(LOG_LINE_INTERVAL, LOG_LINES_BURST),
        });
        let management_changes = Throttle::new(MANAGEMENT_CHANGES);
        Self { server, reader, tokens, clock, queues, queued: Notify::new(), management_changes }
    }

    /// Describes a command that is about to be proposed. Returns `None` if it is not recorded.
    #[must_use]
    pub fn begin<'a>(
        &'a self,
        author: &Author,
        principal: &'a Principal,
        command: &Command,
    ) -> Option<Box<PendingAudit<'a>>> {
        let requester = match (&author.requester, author.source) {
            (Some(requester), _) => Requester::clone(requester),
            (None, ChangeSource::Leader | ChangeSource::Kubernetes) => return None,
            (None, _) => {
                let agent = Some(self.server.clone());
                Requester { agent, address: None, credential: Credential::AgentToken }
            }
        };
        let view = self.reader.load();
        let mut changes = describe_command(&view, command);
        let is_sync = requester.credential == Credential::AgentToken;
        changes.retain(|it| !(is_sync && it.is_follow_up));
        if changes.is_empty() && author.has_edited_check {
            changes.extend(describe_edited_check(&view, command));
        }
        if changes.is_empty() {
            return None;
        }
        let stated_author = is_sync.then(|| self.describe_stated_author(author));
        let caller = self.identify_caller(&requester, principal);
        let auditor = self;
        let result = AuditResult::Unknown;
        Some(Box::new(PendingAudit {
            auditor,
            requester,
            principal,
            caller,
            stated_author,
            changes,
            result,
        }))
    }

    /// Records a request that has proposed no command.
    pub fn record_request(
        &self,
        requester: Requester,
        principal: &Principal,
        change: AuditedChange,
        result: AuditResult,
    ) {
        let caller = self.identify_caller(&requester, principal);
        // Anyone can present an unverified credential, and must not displace the cluster's records.
        let is_unverified =
            matches!(requester.credential, Credential::Other(_)) && result != AuditResult::Ok;
        let category = if is_unverified { AuditCategory::Denials } else { AuditCategory::Cluster };
        let changes = vec![DescribedChange::new(category, change)];
        let auditor = self;
        let stated_author = None;
        drop(PendingAudit {
            auditor,
            requester,
            principal,
            caller,
            stated_author,
            changes,
            result,
        });
    }

    /// Records a change of the cluster that was made before this auditor existed.
    pub fn record_earlier_change(&self, record: AuditRecord) {
        self.enqueue(AuditCategory::Cluster, record);
    }

    pub async fn wait_for_records(&self) {
        self.queued.notified().await;
    }

    /// Exchanges a category's queue for the empty `batch`. Two buffers thus take turns, because the
    /// page faults of a new one would cost more than its records.
    pub fn swap_queue(&self, category: AuditCategory, batch: &mut QueuedRecords) {
        if let Some(queue) = self.queue(category) {
            std::mem::swap(&mut *queue.queued.lock(), batch);
        }
    }

    /// Returns the author that an agent has reported for its write. The token cannot identify the
    /// author, because the agent also uses the registering token for its own later writes.
    fn describe_stated_author(&self, author: &Author) -> StatedAuthor {
        match &author.caller {
            Some(_) if author.is_already_synced => {
                StatedAuthor { source: ChangeSource::Agent, caller: None }
            }
            Some(caller) => {
                StatedAuthor { source: ChangeSource::Api, caller: self.identify(&caller.into()) }
            }
            None => StatedAuthor { source: author.source, caller: None },
        }
    }

    fn identify_caller(&self, requester: &Requester, principal: &Principal) -> Option<AuditCaller> {
        match &requester.credential {
            Credential::Other(name) => Some(name_caller(name)),
            Credential::CallerToken | Credential::AgentToken => self.identify(principal),
        }
    }

    /// Returns `None` if no token has the principal's secret.
    fn identify(&self, principal: &Principal) -> Option<AuditCaller> {
        let Some(secret) = self.tokens.token_secret_for_principal(principal) else {
            return Some(name_caller(match principal {
                Principal::Agent => "server",
                Principal::Token(_) | Principal::Anonymous | Principal::Dns => "anonymous",
            }));
        };
        let view = self.reader.load();
        match view.acl_token_by_secret(SecretHash::from_secret(secret.as_str())) {
            Some(token) => Some(describe_token(&view, &token)),
            // A secondary datacenter knows only the accessor ID of a global token.
            None => self
                .tokens
                .token_accessor(principal)
                .map(|accessor| AuditCaller { name: String::new(), accessor: Some(accessor) }),
        }
    }

    fn enqueue(&self, mut category: AuditCategory, record: AuditRecord) {
        // A program such as Vault deletes its tokens itself, so they have no expiry.
        if category == AuditCategory::Management && !self.management_changes.try_take() {
            category = AuditCategory::ShortLivedManagement;
        }
        let Some(queue) = self.queue(category) else { return };
        if category.is_logged() {
            queue.log(&record);
        }
        let mut queued = queue.queued.lock();
        if queued.records.is_empty() {
            self.queued.notify_one();
        }
        if queued.records.len() < AUDIT_QUEUED_MAX {
            queued.records.push(record);
        } else {
            queued.overflow.get_or_insert_default().add(&record);
        }
    }

    fn queue(&self, category: AuditCategory) -> Option<&CategoryQueue> {
        self.queues.get(category as usize)
    }
}

impl PendingAudit<'_> {
    pub fn finish(mut self: Box<Self>, result: &Result<Reply, ProposeError>) {
        self.result = match result {
            Ok(Reply::Done(_) | Reply::Transacted(_)) => AuditResult::Ok,
            Ok(reply) if reply.clone().into_result() == Ok(true) => AuditResult::Ok,
            Ok(_) => AuditResult::Failed,
            Err(ProposeError::Denied | ProposeError::Unauthorized(_)) => AuditResult::Denied,
            Err(ProposeError::Unknown | ProposeError::Unconfirmed(_)) => AuditResult::Unknown,
            // No leader has judged the command, and the caller may repeat it at another server.
            Err(
                ProposeError::NoLeader
                | ProposeError::Storage(_)
                | ProposeError::TooLarge { .. }
                | ProposeError::Peers(_)
                | ProposeError::Stopping
                | ProposeError::RateLimited,
            ) => return self.changes.clear(),
        };
    }
}

impl Drop for PendingAudit<'_> {
    fn drop(&mut self) {
        let auditor = self.auditor;
        let result = self.result;
        // A follower may have received a new token only while it waited for the leader.
        let caller = self.caller.take().or_else(|| auditor.identify(self.principal));
        let is_denial =
            result == AuditResult::Denied || (caller.is_none() && result != AuditResult::Ok);
        let caller = caller.unwrap_or_else(|| name_caller("unknown token"));
        let time = Rfc3339Time((auditor.clock)());
        for DescribedChange { category, mut change, is_id_new, .. } in self.changes.drain(..) {
            if is_id_new && matches!(result, AuditResult::Denied | AuditResult::Failed) {
                change.id = None;
            }
            let record = AuditRecord {
                time,
                server: auditor.server.clone(),
                caller: caller.clone(),
                agent: self.requester.agent.clone(),
                address: self.requester.address,
                stated_author: self.stated_author.clone(),
                change,
                result,
                count: 1,
                last_time: None,
            };
            auditor.enqueue(if is_denial { AuditCategory::Denials } else { category }, record);
        }
    }
}

impl CategoryQueue {
    fn log(&self, record: &AuditRecord) {
        let Some(omitted) = self.log_throttle.admit() else { return };
        let AuditRecord { caller, change, .. } = record;
        let node = change.node.as_ref().map(NodeName::as_str);
        tracing::info!(
            action = &*change.action,
            name = Some(change.target.as_str()).filter(|it| !it.is_empty()).or(node),
            id = change.id.as_ref().map(tracing::field::display),
            result = record.result.as_str(),
            caller = caller.name,
            accessor = caller.accessor.as_ref().map(tracing::field::display),
            agent = record.agent.as_ref().map(NodeName::as_str),
            omitted_before = (0 < omitted).then_some(omitted),
            "Audited change"
        );
    }
}

impl AuditCategory {
    pub const ALL: [Self; 8] = [
        Self::Keys,
        Self::Catalog,
        Self::Denials,
        Self::Tokens,
        Self::ShortLivedManagement,
        Self::Management,
        Self::Policies,
        Self::Cluster,
    ];

    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Keys => "keys",
            Self::Catalog => "catalog",
            Self::Denials => "denials",
            Self::Tokens => "tokens",
            Self::ShortLivedManagement => "short-lived-management",
            Self::Management => "management",
            Self::Policies => "policies",
            Self::Cluster => "cluster",
        }
    }

    /// Returns this category's part of the total disk space.
    #[must_use]
    pub fn share_of(self, bytes: u64) -> u64 {
        let parts = match self {
            Self::Keys => 12,
            Self::Catalog => 7,
            Self::Tokens => 4,
            Self::Denials | Self::Management | Self::Policies | Self::Cluster => 2,
            Self::ShortLivedManagement => 1,
        };
        bytes / 32 * parts
    }

    fn is_logged(self) -> bool {
        !matches!(self, Self::Keys | Self::Catalog | Self::Denials)
    }
}

fn name_caller(name: &str) -> AuditCaller {
    AuditCaller { name: name.to_owned(), accessor: None }
}

/// At this rate, the default share of their category lasts longer than the default retention.
const MANAGEMENT_CHANGES: TokenBucket = TokenBucket::new(Duration::from_secs(3_600), 500);

const LOG_LINE_INTERVAL: Duration = Duration::from_secs(1);

/// After this many log lines, a category gets at most one per `LOG_LINE_INTERVAL`.
const LOG_LINES_BURST: u32 = 100;
