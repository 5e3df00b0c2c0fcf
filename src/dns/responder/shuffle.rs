//! Implements an incremental Fisher-Yates shuffle of record indexes, with optional weights.

/// Picks a random element of `order[position..]`, swaps it to `position` and returns it. The choice
/// is uniform if `weights` is empty.
#[inline]
pub(super) fn pick_next_shuffled_index(
    order: &mut [u32],
    position: usize,
    weights: &[u32],
    rng: &mut fastrand::Rng,
) -> usize {
    let Some(remaining) = order.get_mut(position..) else { return 0 };
    if 1 < remaining.len() {
        let weighted =
            if weights.is_empty() { None } else { pick_weighted(remaining, weights, rng) };
        remaining.swap(0, weighted.unwrap_or_else(|| rng.usize(..remaining.len())));
    }
    remaining.first().map_or(0, |chosen| *chosen as usize)
}

/// Picks a position in `remaining` with a probability proportional to its weight. Returns `None` if
/// all remaining weights are 0.
fn pick_weighted(remaining: &[u32], weights: &[u32], rng: &mut fastrand::Rng) -> Option<usize> {
    let weight = |index: &u32| u64::from(weights.get(*index as usize).copied().unwrap_or(0));
    let total: u64 = remaining.iter().map(weight).sum();
    let threshold = (0 < total).then(|| rng.u64(..total))?;
    let mut sum = 0;
    remaining.iter().position(|index| {
        sum += weight(index);
        threshold < sum
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample_orders(weights: [u32; 3]) -> Vec<[usize; 3]> {
        let mut rng = fastrand::Rng::with_seed(1);
        let draw = |_| {
            let mut order = [0, 1, 2];
            [0, 1, 2]
                .map(|position| pick_next_shuffled_index(&mut order, position, &weights, &mut rng))
        };
        (0..10_000).map(draw).collect()
    }

    #[test]
    fn frequency_is_proportional_to_weight() {
        let orders = sample_orders([1, 2, 7]);
        for (index, expected) in [1_000, 2_000, 7_000].into_iter().enumerate() {
            let count = orders.iter().filter(|order| order[0] == index).count();
            assert!(count.abs_diff(expected) < 200, "{index}: {count}");
        }
    }

    #[test]
    fn weights_of_zero_come_last_in_any_order() {
        let mut orders = sample_orders([0, 0, 1]);
        orders.sort_unstable();
        orders.dedup();
        assert_eq!(orders, [[2, 0, 1], [2, 1, 0]]);
    }
}
