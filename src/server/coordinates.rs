//! Where this node is in the network, as the pool measures it → the catalog.
//!
//! All agents send their updates at the same moments, so that those of a large pool reach the leader's disk as one write.

use std::sync::Arc;
use std::time::Duration;

use lictor_base::model::coordinate::Coordinate;
use lictor_base::model::name::NodeName;
use lictor_base::model::principal::Principal;
use lictor_base::model::time::Now;
use lictor_state::catalog::Command;
use lictor_state::catalog::command::CoordinateUpdate;
use lictor_state::catalog::reply::Topic;
use lictor_state::cluster::Proposer;
use lictor_state::publish::ViewReader;
use tokio::time::{Instant, sleep_until};
use tokio_util::sync::CancellationToken;

use crate::server::clock;
use crate::server::cluster::members::Members;

/// This node's place in the network, and who is told of it.
#[derive(Clone)]
pub(in crate::server) struct NetworkPosition {
    pub(in crate::server) node: NodeName,
    pub(in crate::server) members: Members,
    pub(in crate::server) reader: ViewReader,
    pub(in crate::server) propose: Arc<dyn Proposer>,
    /// Whether the reader has coordinates: an agent that is no server holds none.
    pub(in crate::server) shows_coordinates: bool,
}

impl NetworkPosition {
    /// Tells the catalog at once where it has the node and no coordinate, and later whenever the node has moved. The first
    /// measurements change most, so that the first updates follow each other quickly.
    pub(in crate::server) async fn tell(self, stop: CancellationToken) {
        let mut rng =
            fastrand::Rng::with_seed(crc32fast::hash(self.node.folded().as_bytes()).into());
        let topics =
            vec![Topic::Node(self.node.clone()), Topic::NodeCoordinates(self.node.clone())];
        let mut changed = self.reader.register_waiter(topics);
        // What an earlier run of this agent measured is better than what this one knows at first.
        let mut pause = if self.told().is_some() { PERIOD_MIN } else { PAUSE_FIRST };
        let mut next = Instant::now() + pause;
        // What was told last, where that cannot be read.
        let mut last = None;
        loop {
            let here = self.members.coordinate();
            let is_time = next <= Instant::now();
            let has_node = self.reader.load().node(self.node.folded()).is_some();
            last = last.filter(|_| has_node);
            let told = self.told().or(last);
            let is_news = told.is_none_or(|told| is_time && has_moved(&told, &here));
            if is_time {
                pause = (pause * 2).min(period(self.members.load().len()));
                next = Instant::now() + shared_moment(clock::now(), pause.mul_f32(1.0 + rng.f32()));
            }
            if is_news && has_node {
                // One that waits for a leader must not hold up a stop.
                let is_told = stop.run_until_cancelled(self.update(here)).await == Some(true);
                last = (is_told && !self.shows_coordinates).then_some(here);
            }
            tokio::select! {
                // A stop goes first. A leader that was missing is tried again in time.
                biased;
                () = stop.cancelled() => return,
                () = changed.changed() => {}
                () = sleep_until(next) => {}
            }
        }
    }

    /// The coordinate that the catalog has of the node.
    fn told(&self) -> Option<Coordinate> {
        self.reader.load().node_coordinates(self.node.folded())?.segments.get("").copied()
    }

    /// Tells the catalog; whether that worked.
    async fn update(&self, coordinate: Coordinate) -> bool {
        let update =
            CoordinateUpdate { node: self.node.clone(), segment: String::new(), coordinate };
        let command = Command::UpdateCoordinate(Box::new(update));
        let told = self.propose.propose(&Principal::Agent, command).await;
        if let Err(fault) = &told {
            tracing::debug!(error = %fault, "the catalog was not told where this node is");
        }
        told.is_ok()
    }
}

/// Whether estimates with one coordinate differ from those with the other so much that somebody may notice.
fn has_moved(before: &Coordinate, after: &Coordinate) -> bool {
    let (before, after) = (before.values(), after.values());
    let parts = before.vec.iter().zip(&after.vec).map(|(before, after)| before - after);
    let shift = parts.map(|part| part * part).sum::<f64>().sqrt()
        + (before.height - after.height).abs()
        + (before.adjustment - after.adjustment).abs();
    SHIFT_MIN < shift
}

/// The time until the first moment after a pause that all agents share, as far as their clocks agree. Short pauses stay as
/// they are: few agents start at one time.
fn shared_moment(now: Now, pause: Duration) -> Duration {
    if pause < PERIOD_MIN {
        return pause;
    }
    let moment = now.after(pause);
    let period = Now::default().after(BATCH_PERIOD).0;
    pause + Now(moment.0.next_multiple_of(period)).since(moment)
}

/// Time between two updates of a node, at least: all agents together send 64 a second at most, as those of Consul.
fn period(agents: usize) -> Duration {
    PERIOD_MIN.max(Duration::from_millis(1_000 / 64) * u32::try_from(agents).unwrap_or(u32::MAX))
}

/// Time from the start to the first update of a node that has told where it is; each pause is twice as long as the one
/// before.
const PAUSE_FIRST: Duration = Duration::from_secs(1);

/// The shortest time between two updates of a node that has run for a while.
const PERIOD_MIN: Duration = Duration::from_secs(15);

/// Time between two moments at which agents send updates (Consul: servers write those of 5 s together).
const BATCH_PERIOD: Duration = Duration::from_secs(5);

/// In seconds. A round trip within one rack takes ten times as long.
const SHIFT_MIN: f64 = 1e-5;

#[cfg(test)]
mod tests {
    use lictor_base::model::coordinate::CoordinateValues;

    use super::*;

    #[test]
    fn a_node_has_moved_that_others_reach_sooner_or_later() {
        let origin = Coordinate::origin();
        let check = |change: fn(&mut CoordinateValues), expected| {
            let mut numbers = origin.values();
            change(&mut numbers);
            assert_eq!(has_moved(&origin, &Coordinate::new(&numbers).unwrap()), expected);
        };
        check(|numbers| numbers.error = 0.1, false);
        check(|numbers| numbers.height += 5e-6, false);
        check(|numbers| numbers.height += 2e-5, true);
        check(|numbers| numbers.adjustment -= 2e-5, true);
        check(|numbers| numbers.vec[7] = 2e-5, true);
    }

    #[test]
    fn updates_of_all_agents_come_at_one_time() {
        for (now, pause) in [(0, 15_000), (1, 15_000), (4_999, 29_999), (1_234_567_890, 17_001)] {
            let wait = shared_moment(Now(now), Duration::from_millis(pause));
            let moment = Now(now).after(wait);
            assert_eq!(moment.0 % 5_000, 0);
            assert!((pause..=pause + 5_000).contains(&(moment.0 - now)), "{moment:?}");
        }
        let short = Duration::from_secs(2);
        assert_eq!(shared_moment(Now(1), short), short);
    }

    #[test]
    fn many_agents_send_seldom() {
        assert_eq!([1, 960].map(period), [PERIOD_MIN; 2]);
        assert_eq!(period(64_000), Duration::from_secs(960));
    }
}
