//! Kills pipelines that write to an object store and to HDFS.

use std::time::Duration;

use millpond_fault_injection::objects::Objects;
use millpond_fault_injection::victim::Pipeline;
use millpond_fault_injection::{Dice, Lineage, kill_at_random, points, sweep};

fn killed_at_random_and_at(points: &[points::Point], pipeline: Pipeline) {
    let seed = crate::seed();
    let mut dice = Dice::new(seed);
    let mut world = Objects::new(pipeline, seed).unwrap();
    let mut lineage = Lineage::new(world.setup());
    for _ in 0..crate::repetitions(5) {
        kill_at_random(&mut lineage, &mut world, &mut dice, Duration::from_millis(500)).unwrap();
    }
    sweep(&mut lineage, &mut world, points, &[]).unwrap();
}

#[test]
fn killed_at_the_points_of_commits_and_at_random_files_to_s3_is_exactly_once() {
    let points = [points::SINK, points::FILE_SINK, points::OBJECT_SINK].concat();
    killed_at_random_and_at(&points, Pipeline::S3);
}

#[test]
fn killed_at_the_points_of_objects_and_at_random_files_to_hdfs_is_exactly_once() {
    killed_at_random_and_at(points::OBJECT_SINK, Pipeline::Hdfs);
}
