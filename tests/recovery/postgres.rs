//! Kills a pipeline that writes to two tables of a real Postgres database.

use std::time::Duration;

use millpond_fault_injection::postgres::Postgres;
use millpond_fault_injection::{Dice, Lineage, kill_at_random, points, sweep};

#[test]
fn killed_at_every_point_and_at_random_files_to_postgres_is_exactly_once() {
    let seed = crate::seed();
    let mut dice = Dice::new(seed);
    let mut world = Postgres::new(seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    for _ in 0..crate::repetitions(5) {
        kill_at_random(&mut lineage, &mut world, &mut dice, Duration::from_millis(300)).unwrap();
    }
    let points = [points::ENGINE, points::SINK, points::POSTGRES_SINK].concat();
    sweep(&mut lineage, &mut world, &points, points::RECOVERY).unwrap();
}
