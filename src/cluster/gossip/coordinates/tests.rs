use std::time::Duration;

use lictor_base::model::cluster::coordinate::{Coordinate, CoordinateValues};
use lictor_base::model::name::NodeName;

use crate::gossip::coordinates::vivaldi::Vivaldi;

/// Simulates `count` agents whose round-trip times are given by `rtt`, in seconds. Returns the
/// median relative error of the final estimates.
fn median_relative_error(count: u8, rtt: impl Fn(u8, u8) -> f64, noise: f64) -> f64 {
    let mut rng = fastrand::Rng::with_seed(1);
    let mut agents: Vec<_> = (0..count).map(|agent| Vivaldi::new(agent.into())).collect();
    let name = |agent: u8| NodeName::new(&format!("n{agent}")).unwrap();
    for _ in 0..1_000 {
        for agent in 0..count {
            let other = (agent + rng.u8(1..count)) % count;
            let secs = rtt(agent, other) * (1.0 + noise * rng.f64());
            // Simulate occasional latency spikes from a busy host.
            let secs = if 0.0 < noise && rng.u8(..50) == 0 { secs * 20.0 } else { secs };
            let remote = agents[usize::from(other)].coordinate();
            let round_trip = Duration::from_secs_f64(secs);
            assert!(agents[usize::from(agent)].try_apply_rtt_sample(
                &name(other),
                &remote,
                round_trip
            ));
        }
    }
    let mut errors = Vec::new();
    for one in 0..count {
        for other in 0..one {
            let [from, to] = [one, other].map(|agent| agents[usize::from(agent)].coordinate());
            let rtt = rtt(one, other);
            errors.push((from.estimate_rtt(&to).as_secs_f64() - rtt).abs() / rtt);
        }
    }
    errors.sort_by(f64::total_cmp);
    errors[errors.len() / 2]
}

fn check_convergence(rtt: impl Fn(u8, u8) -> f64 + Copy) {
    let errors = [median_relative_error(20, rtt, 0.0), median_relative_error(20, rtt, 0.2)];
    // The noise adds 10 % to round-trip times on average, plus occasional spikes.
    assert!(errors[0] <= 0.05 && errors[1] <= 0.25, "{errors:?}");
}

#[test]
fn estimates_converge_to_measured_rtt() {
    // Agents arranged in a line.
    check_convergence(|a, b| f64::from(a.abs_diff(b)) * 0.01);
    // Two sites, 80 ms apart.
    check_convergence(|a, b| if a % 2 == b % 2 { 0.000_5 } else { 0.08 });
    // Hosts attached to one network by slow links.
    check_convergence(|a, b| f64::from(a + b + 2) * 0.002);
    // All hosts in one rack.
    check_convergence(|_, _| 0.000_2);
}

#[test]
fn implausible_samples_are_rejected() {
    let origin = Coordinate::origin().values();
    let far = |secs: f64| [secs, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
    let mut agent = Vivaldi::new(1);
    let name = NodeName::new("n2").unwrap();
    let mut measure = |values: CoordinateValues, millis| {
        let other = Coordinate::new(&values).unwrap();
        let before = agent.coordinate();
        let is_accepted = agent.try_apply_rtt_sample(&name, &other, Duration::from_millis(millis));
        assert_eq!(is_accepted, agent.coordinate() != before, "{values:?}");
        is_accepted
    };
    for values in [
        CoordinateValues { vec: far(1e9), ..origin },
        CoordinateValues { vec: far(f64::MAX), ..origin },
        CoordinateValues { error: -1.0, ..origin },
        CoordinateValues { error: 1e9, ..origin },
        CoordinateValues { adjustment: -1e9, ..origin },
        CoordinateValues { height: -1.0, ..origin },
        CoordinateValues { height: 1e9, ..origin },
    ] {
        assert!(!measure(values, 10));
    }
    assert!(!measure(origin, 10_001), "a round trip above 10 s is rejected");
    assert!(measure(origin, 0));
    assert!(measure(origin, 10));
}
