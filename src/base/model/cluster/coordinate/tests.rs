use std::time::Duration;

use crate::model::cluster::coordinate::{Coordinate, CoordinateError, CoordinateValues};

/// Creates a coordinate at position `x` on the first axis.
fn coordinate_at(x: f64, adjustment: f64, height: f64) -> Result<Coordinate, CoordinateError> {
    let vec = [x, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0, 0.0];
    Coordinate::new(&CoordinateValues { vec, error: 1.5, adjustment, height })
}

fn check(one: (f64, f64, f64), other: (f64, f64, f64), expected: Duration) {
    let make = |(x, adjustment, height)| coordinate_at(x, adjustment, height).unwrap();
    let one = make(one);
    let other = make(other);
    assert_eq!(one.estimate_rtt(&other), expected);
    assert_eq!(other.estimate_rtt(&one), expected, "reverse direction");
}

#[test]
fn origin_rtt_is_twice_the_height() {
    let origin = Coordinate::origin();
    assert_eq!(origin.estimate_rtt(&origin), Duration::from_micros(20));
}

#[test]
fn heights_and_adjustments_are_added() {
    check((0.0, 0.0, 0.0), (0.25, 0.0, 0.0), Duration::from_millis(250));
    check((0.0, 0.0, 0.125), (0.25, 0.0, 0.25), Duration::from_millis(625));
    check((0.0, 0.125, 0.0), (0.25, 0.25, 0.0), Duration::from_millis(625));
}

#[test]
fn adjustments_are_ignored_if_rtt_turns_negative() {
    check((0.0, -0.25, 0.0), (0.25, -0.25, 0.0), Duration::from_millis(250));
}

#[test]
fn extreme_values_saturate() {
    check((-1e308, 0.0, 0.0), (1e308, 0.0, 0.0), Duration::MAX);
    check((0.0, 0.0, -1.0), (0.0, 0.0, 0.0), Duration::ZERO);
    check((1e308, -1e308, 1e308), (-1e308, -1e308, 1e308), Duration::MAX);
}

#[test]
fn non_finite_values_are_rejected() {
    for number in [f64::NAN, f64::INFINITY, f64::NEG_INFINITY] {
        assert_eq!(coordinate_at(number, 0.0, 0.0), Err(CoordinateError));
        assert_eq!(coordinate_at(0.0, number, 0.0), Err(CoordinateError));
        assert_eq!(coordinate_at(0.0, 0.0, number), Err(CoordinateError));
    }
}

#[test]
fn values_round_trip_bit_exactly() {
    let values = coordinate_at(0.1 + 0.2, -0.0, 5e-324).unwrap().values();
    assert_eq!(Coordinate::new(&values).unwrap(), coordinate_at(0.1 + 0.2, -0.0, 5e-324).unwrap());
    assert_ne!(coordinate_at(0.0, -0.0, 0.0), coordinate_at(0.0, 0.0, 0.0));
}
