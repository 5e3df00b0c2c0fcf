//! Tests the estimate of the catalog's serialized size.

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::catalog::Catalog;
use crate::catalog::apply::apply;
use crate::catalog::fixture::random_command;

#[test]
fn size_estimate_is_close_to_actual() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut catalog = Catalog::default();
        for revision in 1..400 {
            apply(&mut catalog, Revision(revision), Now(0), &random_command(&mut rng));
        }
        let rows = catalog.rows().map(|(key, value)| key.to_bytes().len() + value.len());
        let exact = rows.sum::<usize>() as u64;
        let estimate = catalog.estimated_bytes();
        assert!(
            exact / 3 < estimate && estimate < exact * 3,
            "seed {seed}: {estimate} for {exact}"
        );
    }
}
