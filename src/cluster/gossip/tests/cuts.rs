//! Links that are off for a while: seconds after they are back, everybody sees everybody alive.

use std::time::Duration;

use lictor_base::model::name::NodeName;

use crate::gossip::tests::{failures, pool};

/// Who is cut off from whom.
#[derive(Clone, Copy, Debug)]
enum Cut {
    /// Everybody from everybody: the switch is off.
    All,
    One,
    Halves,
}

impl Cut {
    /// Agents with the same number still reach each other.
    fn side(self, agent: usize) -> u8 {
        let side = match self {
            Self::All => agent,
            Self::One => usize::from(agent == 1),
            Self::Halves => agent % 2,
        };
        u8::try_from(side).unwrap()
    }
}

/// How long a pool needs after its links were off for so long.
fn time_to_heal(seed: u64, count: usize, cut: Cut, secs: u64) -> Duration {
    let mut network = pool(seed, count);
    network.run(Duration::from_millis(seed * 371 % 5_000));
    (0..count).for_each(|agent| network.agents[agent].side = cut.side(agent));
    network.run(Duration::from_secs(secs));
    (0..count).for_each(|agent| network.agents[agent].side = 0);
    let back = network.now;
    while !network.is_whole() {
        let time = network.now.since(back);
        assert!(time < Duration::from_secs(60), "{count} agents, {cut:?}, {secs} s, seed {seed}");
        network.run(Duration::from_millis(50));
    }
    // Those that were not cut off from each other did not notice. What half of a pool said of the other one in the last
    // moment of a short cut may still be under way.
    let number = |name: &NodeName| name.as_str()[1..].parse().unwrap();
    for (observer, member) in failures(&network) {
        let is_cut = cut.side(number(&observer)) != cut.side(number(&member));
        assert!(
            is_cut || secs < 10,
            "{observer} missed {member}: {count} agents, {cut:?}, {secs} s, seed {seed}"
        );
    }
    network.now.since(back)
}

#[test]
fn all_are_back_seconds_after_the_links() {
    for (count, secs, seeds) in
        [(2, 5, 3), (2, 30, 2), (3, 5, 3), (3, 30, 2), (5, 5, 3), (5, 30, 2)]
    {
        for cut in [Cut::All, Cut::One, Cut::Halves] {
            for seed in 0..seeds {
                let time = time_to_heal(seed, count, cut, secs);
                assert!(
                    time <= Duration::from_secs(5),
                    "{count} agents, {cut:?}, {secs} s, seed {seed}: {time:?}"
                );
            }
        }
    }
}

/// A suspicion lasts a little longer. Whoever comes back just before its end gets all of that time again.
#[test]
fn nobody_counts_as_failed_whose_links_were_off_for_less_than_three_seconds() {
    for seed in 0..20 {
        let mut network = pool(seed, 5);
        network.run(Duration::from_millis(seed * 371));
        (0..5).for_each(|agent| network.agents[agent].side = Cut::All.side(agent));
        network.run(Duration::from_millis(2_800));
        (0..5).for_each(|agent| network.agents[agent].side = 0);
        network.run(Duration::from_secs(10));
        assert_eq!(failures(&network), [], "seed {seed}");
    }
}
