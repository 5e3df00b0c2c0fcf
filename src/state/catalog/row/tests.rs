//! How many bytes rows have, about and exactly.

use lictor_base::model::number::Revision;
use lictor_base::model::time::Now;

use crate::catalog::Catalog;
use crate::catalog::apply::apply;
use crate::catalog::fixture::random_command;

#[test]
fn the_estimate_of_all_rows_is_near_their_size() {
    for seed in 0..20 {
        let mut rng = fastrand::Rng::with_seed(seed);
        let mut catalog = Catalog::default();
        for revision in 1..400 {
            apply(&mut catalog, Revision(revision), Now(0), &random_command(&mut rng));
        }
        let rows = catalog.rows().map(|(key, value)| key.to_bytes().len() + value.len());
        let (exact, about) = (rows.sum::<usize>() as u64, catalog.stored_bytes());
        assert!(exact / 3 < about && about < exact * 3, "seed {seed}: {about} for {exact}");
    }
}
