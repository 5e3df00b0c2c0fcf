//! Reports the problems and notices of the forwarder's routes.

use lictor_base::model::config::forward::DNS_PORT;
use lictor_base::problems::{ProblemList, ProblemSource};

use crate::forward::forwarder::{Forwarder, ForwarderInner};
use crate::forward::health::RouteFindings;
use crate::forward::routes::Route;
use crate::forward::system;
use crate::forward::upstreams::Upstreams;

impl Forwarder {
    /// Returns a message that names the servers that keep failing while another one works, or says
    /// that the machine needs recursors.
    #[must_use]
    pub fn notice(&self) -> Option<String> {
        let routes = self.shared.routes.load();
        let mut notices =
            routes.iter().filter_map(|it| it.load().route.findings.lock().notice.clone());
        let mut listed: Vec<_> = notices.by_ref().take(NOTICES_LISTED_MAX).collect();
        let omitted = notices.count();
        if omitted > 0 {
            listed.push(format!("The log names {omitted} more zones with failing servers"));
        }
        (!listed.is_empty()).then(|| listed.join(". "))
    }
}

impl ForwarderInner {
    /// Raises or ends the problem that a route has no usable server, and updates its notice. The
    /// caller must not hold the lock of the selector.
    pub(in crate::forward) fn update_findings(&self, route: &Route) {
        let mut reported = route.findings.lock();
        // A route that has been removed has no findings.
        let current = self.routes.load().find(route).map_or_default(|it| self.examine(&it.load()));
        if current.problem != reported.problem {
            replace_problem(&self.problems, &reported, &current);
        }
        if let Some(notice) = current.notice.as_ref().filter(|_| current.notice != reported.notice)
        {
            tracing::warn!("{notice}");
        }
        *reported = current;
    }

    fn examine(&self, upstreams: &Upstreams) -> RouteFindings {
        if self.may_need_recursors(upstreams)
            && system::is_only_name_server(&self.listeners, &self.options)
        {
            return RouteFindings {
                problem: None,
                notice: Some(MISSING_RECURSORS_NOTICE.to_owned()),
            };
        }
        let defects = upstreams.selector.lock().defects(self.clock.now());
        RouteFindings::new(upstreams.route.apex.as_ref(), &upstreams.config.servers, &defects)
    }

    /// Returns whether the route has no servers, which only that of the recursors can lack, and the
    /// agent listens where `resolv.conf` can name it.
    pub(super) fn may_need_recursors(&self, upstreams: &Upstreams) -> bool {
        upstreams.config.servers.is_empty() && self.listeners.iter().any(|it| it.port() == DNS_PORT)
    }
}

fn replace_problem(problems: &ProblemList, reported: &RouteFindings, current: &RouteFindings) {
    match (&reported.problem, &current.problem) {
        (_, Some(problem)) => problems.raise(ProblemSource::Recursors, problem.clone()),
        (Some(ended), None) => problems.clear(ProblemSource::Recursors, &ended.subject),
        (None, None) => {}
    }
}

const NOTICES_LISTED_MAX: usize = 3;

const MISSING_RECURSORS_NOTICE: &str = "This agent is the machine's only name server and has no \
    `recursors`, so no other name resolves; set `recursors` and run `lictor reload`";
