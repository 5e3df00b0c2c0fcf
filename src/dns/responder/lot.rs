//! Numbers of records → a random order, as far as it is looked at: Fisher and Yates' shuffle, with weights or without.

/// Draws one of the numbers from `place` on, moves it there, and returns it. Without `weights`, all have the same chance.
#[inline]
pub(super) fn next(
    order: &mut [u32],
    place: usize,
    weights: &[u32],
    rng: &mut fastrand::Rng,
) -> usize {
    let Some(left) = order.get_mut(place..) else { return 0 };
    if 1 < left.len() {
        let weighted = if weights.is_empty() { None } else { by_weight(left, weights, rng) };
        left.swap(0, weighted.unwrap_or_else(|| rng.usize(..left.len())));
    }
    left.first().map_or(0, |chosen| *chosen as usize)
}

/// A position in `left`, each as likely as its weight says; nothing where only weights of 0 are left.
fn by_weight(left: &[u32], weights: &[u32], rng: &mut fastrand::Rng) -> Option<usize> {
    let weight = |number: &u32| u64::from(weights.get(*number as usize).copied().unwrap_or(0));
    let total: u64 = left.iter().map(weight).sum();
    let (lot, mut sum) = ((0 < total).then(|| rng.u64(..total))?, 0);
    left.iter().position(|number| {
        sum += weight(number);
        lot < sum
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn orders(weights: [u32; 3]) -> Vec<[usize; 3]> {
        let mut rng = fastrand::Rng::with_seed(1);
        let draw = |_| {
            let mut order = [0, 1, 2];
            [0, 1, 2].map(|place| next(&mut order, place, &weights, &mut rng))
        };
        (0..10_000).map(draw).collect()
    }

    #[test]
    fn shares_follow_the_weights() {
        let orders = orders([1, 2, 7]);
        for (number, expected) in [1_000, 2_000, 7_000].into_iter().enumerate() {
            let count = orders.iter().filter(|order| order[0] == number).count();
            assert!(count.abs_diff(expected) < 200, "{number}: {count}");
        }
    }

    #[test]
    fn weights_of_zero_come_last_in_any_order() {
        let mut orders = orders([0, 0, 1]);
        orders.sort_unstable();
        orders.dedup();
        assert_eq!(orders, [[2, 0, 1], [2, 1, 0]]);
    }
}
