//! Reports the services and prepared queries that a DNS query looks up, including through CNAMEs.

use lictor_base::model::name::ServiceName;
use lictor_base::model::report::consumers::{LookupName, LookupRecorder};

use crate::responder::answer::AnswerContext;
use crate::responder::chain::LookupObserver;
use crate::responder::reason::NxDomainReason;
use crate::responder::resolve::LookupOutcome;
use crate::responder::target::{NameKind, ServiceLookup};
use crate::responder::wire::message::ResponseEnvelope;

pub(super) struct ConsumerObserver<'a> {
    pub recorder: Option<&'a mut LookupRecorder>,
    pub envelope: &'a ResponseEnvelope<'a>,
    /// The last name that was looked up, for the answer cache.
    pub name: Option<LookupName>,
}

impl ConsumerObserver<'_> {
    pub(super) fn record(&mut self, name: Option<&LookupName>, is_known: bool) {
        let ResponseEnvelope { edns, incoming, context, .. } = self.envelope;
        if let (Some(recorder), Some(name)) = (&mut self.recorder, name)
            && !edns.is_some_and(|edns| edns.options.is_from_tool)
        {
            recorder.record(name, is_known, incoming.source.ip(), context.now);
        }
    }

    fn is_flooded(&self) -> bool {
        self.recorder.as_ref().is_some_and(|it| it.is_flooded(self.envelope.context.now))
    }
}

impl LookupObserver for ConsumerObserver<'_> {
    fn on_lookup(&mut self, answer_context: &AnswerContext<'_>, outcome: &LookupOutcome<'_>) {
        let (name, is_query) = match &answer_context.target.kind {
            _ if self.recorder.is_none() => return,
            // An empty non-terminal such as `_tcp.service.consul`.
            _ if matches!(outcome, LookupOutcome::NoData) => return,
            NameKind::Service(ServiceLookup { name, .. })
            | NameKind::Instance { service: name, .. } => (name, false),
            NameKind::Query { name } => (name, true),
            _ => return,
        };
        let is_unknown = matches!(
            outcome,
            LookupOutcome::Pending(_)
                | LookupOutcome::NotReady(_)
                | LookupOutcome::NxDomain(
                    NxDomainReason::UnknownService
                        | NxDomainReason::UnknownQuery
                        | NxDomainReason::Hidden
                )
        );
        if is_unknown && self.is_flooded() {
            return;
        }
        let name = ServiceName::new(name).ok().map(|name| LookupName::new(name, is_query));
        self.record(name.as_ref(), !is_unknown);
        if let NameKind::Service(ServiceLookup { tag: Some(tag), .. }) = &answer_context.target.kind
            && let LookupOutcome::NxDomain(reason) = outcome
            && matches!(reason, NxDomainReason::UnknownTag { .. } | NxDomainReason::Unhealthy(_))
            && !self.is_flooded()
        {
            let missing_tag = Some(tag.to_string().into());
            self.record(
                name.clone().map(|name| LookupName { missing_tag, ..name }).as_ref(),
                false,
            );
        }
        self.name = name;
    }
}
