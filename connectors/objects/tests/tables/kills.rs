//! Kills pipelines that write to tables. `make chaos ONLY=tables` is the long run.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use millpond::prelude::*;
use millpond::sink::Encoded;
use millpond::{Cluster, Graph};
use millpond_chaos::broker::{KafkaBroker, unique_name};
use millpond_chaos::{Dice, Finding, LIMIT, Lineage, Point, Result, World, kill_at, kill_at_random};
use serde::{Deserialize, Serialize};
use tempfile::TempDir;

use crate::support::{Table, assert_says, ids_in, order, sink};

const SETUP: &str = "MILLPOND_TABLE_VICTIM";
/// Kills for one table. A judge reads all of it after each.
const ROUND: u64 = 50;
const POINTS: [&str; 7] = [
    "table-files-written",
    "object-written",
    "shipment-noted",
    "before-commit",
    "after-commit",
    "table-compacted",
    "table-checkpoint-written",
];

#[derive(Serialize, Deserialize)]
struct Setup {
    application: String,
    table: Table,
    directory: PathBuf,
    brokers: Option<String>,
}

/// Not a test: the program of the processes that the tests kill.
#[test]
#[ignore = "the program of a process that other tests start"]
fn victim() -> millpond::Result<()> {
    let Ok(setup) = std::env::var(SETUP) else { return Ok(()) };
    let Setup { application, table, directory, brokers } = serde_json::from_str(&setup).unwrap();
    millpond::failpoints::arm_from_env()?;
    let builder = StreamingContext::builder(&application).directory(&directory);
    let builder = builder.batch_interval(Duration::from_millis(100)).checkpoint_interval(Duration::from_millis(500));
    // Some processes wait for the table, and others commit in the background.
    let (input, interval) = (directory.with_file_name("in"), Duration::from_millis(u64::from(std::process::id() % 2)));
    let describe = move |graph: &Graph<'_>| {
        let (sink, encoder) = sink!(
            table,
            partition_by(["shop"]),
            commit_interval(interval),
            property("delta.checkpointInterval", "4"),
            property("commit.manifest.min-count-to-merge", "4")
        );
        let ids = graph.source("ids", FileSource::directory(&input).existing_files(true));
        ids.map(|id: String| order(id.parse().unwrap())).sink("out", Encoded(sink, encoder));
        Ok(())
    };
    let Some(brokers) = brokers else { return builder.open(describe)?.run_until_signal_with(|_| eprintln!("ready")) };
    let cluster =
        Cluster::on(brokers).tasks(2).only(0..2).checkpoints(directory.with_file_name("state").display().to_string());
    // Otherwise kills in the first batch park a task.
    let cluster = cluster.program_version(std::process::id().to_string());
    builder.cluster(cluster).open(describe)?.run_until_signal_with(|_| eprintln!("ready"))
}

/// Files of 20 ids each, and the table that must have each id once.
struct Orders {
    table: Table,
    place: TempDir,
    fed: u64,
    seen: Vec<u64>,
}

impl Orders {
    fn start(table: Table, brokers: Option<String>) -> (Orders, Lineage) {
        let (place, application) = (TempDir::new().unwrap(), unique_name("shop"));
        fs::create_dir(place.path().join("in")).unwrap();
        let setup = Setup { application, table: table.clone(), directory: place.path().join("pond"), brokers };
        let mut command = Command::new(std::env::current_exe().unwrap());
        command
            .args(["--ignored", "--exact", "kills::victim", "--nocapture"])
            .env(SETUP, serde_json::to_string(&setup).unwrap());
        let lineage = Lineage::new(command, setup.application, setup.directory);
        (Orders { table, place, fed: 0, seen: Vec::new() }, lineage)
    }
}

impl World for Orders {
    fn feed(&mut self) -> Result<()> {
        let new = self.place.path().join("new");
        fs::write(&new, (self.fed..self.fed + 20).map(|id| format!("{id}\n")).collect::<String>())?;
        self.fed += 20;
        Ok(fs::rename(new, self.place.path().join(format!("in/{}", self.fed)))?)
    }

    fn look(&mut self) -> Result<()> {
        let ids = self.table.ids();
        let doubled = ids.windows(2).filter(|pair| pair[0] == pair[1]).count();
        let lost = self.seen.iter().filter(|id| ids.binary_search(id).is_err()).count();
        let torn = ids.chunk_by(|one, two| one / 20 == two / 20).filter(|file| file.len() < 20).count();
        self.seen = ids;
        match doubled + lost + torn {
            0 => Ok(()),
            _ => Err(Finding::new(format!("{doubled} rows doubled, {lost} lost, {torn} batches partly visible"))),
        }
    }

    fn is_complete(&mut self) -> Result<bool> {
        std::thread::sleep(Duration::from_millis(300)); // a look is expensive
        self.look().map(|()| self.seen.len() as u64 >= self.fed)
    }

    fn judge(&mut self) -> Result<()> {
        assert_eq!(self.seen, Vec::from_iter(0..self.fed));
        Ok(())
    }
}

fn number(variable: &str) -> Option<u64> {
    std::env::var(variable).ok().map(|number| number.parse().unwrap())
}

fn killed(new_table: fn() -> Table, points: &[&'static str]) -> Result<()> {
    let seed = number("MILLPOND_SEED").unwrap_or_else(Dice::seed_of_now);
    println!("MILLPOND_SEED={seed}");
    let (mut dice, kills) = (Dice::new(seed), number("MILLPOND_KILLS").unwrap_or(points.len() as u64 + 3));
    for done in (0..kills).step_by(ROUND as usize) {
        let (mut world, mut lineage) = Orders::start(new_table(), None);
        for kill in 0..ROUND.min(kills - done) as usize {
            match points.get(kill % (2 * points.len())) {
                Some(name) => kill_at(&mut lineage, &mut world, Point::new(name, 1 + dice.below(2) as u32), "")?,
                None => kill_at_random(&mut lineage, &mut world, &mut dice, Duration::from_millis(1200))?,
            }
        }
        lineage.finish(&mut world)?;
        if matches!(world.table, Table::Delta { .. }) {
            assert_eq!(ids_in(&world.table.python("orders(duck)")), world.seen, "DuckDB");
            assert_eq!(ids_in(&world.table.java()), world.seen, "Delta's kernel");
        } else {
            assert_eq!(world.table.java(), format!("{0}\n{0}\n", world.fed / 2), "Iceberg's library");
        }
        // It continues after what the Java program has written.
        world.feed()?;
        lineage.finish(&mut world)?;
        println!("{} kills, {} rows", lineage.starts() - 2, world.fed);
    }
    Ok(())
}

#[test]
fn a_killed_pipeline_writes_each_row_once_to_delta() -> Result<()> {
    killed(Table::delta_on_s3, &POINTS)
}

#[test]
fn a_killed_pipeline_writes_each_row_once_to_iceberg() -> Result<()> {
    killed(Table::iceberg, &POINTS[..5])
}

#[test]
#[ignore = "Kafka would add a third to the time of this suite; `make chaos ONLY=tables` runs it"]
fn a_cluster_that_loses_its_disks_writes_each_row_once() -> Result<()> {
    for table in [Table::delta_on_s3(), Table::iceberg()] {
        let (mut world, mut lineage) = Orders::start(table, Some(KafkaBroker::shared().bootstrap_servers().into()));
        for name in
            POINTS[..3].iter().cycle().take(number("MILLPOND_KILLS").map_or(3, |kills| kills.div_ceil(20)) as usize)
        {
            kill_at(&mut lineage, &mut world, Point::new(name, 2), "")?;
            fs::remove_dir_all(lineage.directory())?;
        }
        lineage.finish(&mut world)?;
    }
    Ok(())
}

#[test]
fn a_compaction_that_loses_against_a_delete_brings_no_rows_back() -> Result<()> {
    let (mut world, mut lineage) = Orders::start(Table::delta(), None);
    let mut process = lineage.start("table-compacted=stop@1")?;
    for commits in 1..=3 {
        world.feed()?;
        world.table.wait_for(&format!("len(actions('add')) == 2 * {commits}"));
    }
    process.wait_frozen(LIMIT)?;
    world.table.python("table().delete('id = 0')");
    process.thaw()?;
    // The other partition is compacted.
    world.table.wait_for("any(not remove['dataChange'] for remove in actions('remove'))");
    assert_eq!(world.table.ids(), Vec::from_iter(1..60));
    Ok(())
}

#[test]
fn a_process_that_is_replaced_just_before_its_commit_adds_nothing() -> Result<()> {
    for table in Table::both() {
        let (mut world, mut lineage) = Orders::start(table, None);
        world.feed()?;
        let mut paused = lineage.start("table-files-written=stop@1")?;
        paused.wait_frozen(LIMIT)?;
        let copy = world.place.path().join("copy");
        assert!(Command::new("cp").arg("-r").arg(lineage.directory()).arg(&copy).status()?.success());
        Lineage::new(lineage.launch().replaced(lineage.directory(), &copy), "copy", copy).finish(&mut world)?;
        paused.thaw()?;
        paused.wait(LIMIT)?;
        assert_says(paused.said(), "another process has taken over");
        world.look()?;
    }
    Ok(())
}

#[test]
fn files_that_a_full_vacuum_deletes_before_their_commit_are_written_again() -> Result<()> {
    for (point, commits) in [("table-files-written=stop@3", 2), ("table-compacted=stop@1", 3)] {
        let (mut world, mut lineage) = Orders::start(Table::delta(), None);
        let mut process = lineage.start(point)?;
        for fed in 1..=3 {
            world.feed()?;
            world.table.wait_for(&format!("len(actions('add')) == 2 * {}", commits.min(fed)));
        }
        process.wait_frozen(LIMIT)?;
        let vacuum = "age(data_files(), 1)
print(len(table().vacuum(0, dry_run=False, enforce_retention_duration=False, full=True)))";
        assert_eq!(world.table.python(vacuum), "2");
        process.thaw()?;
        world.table.wait_for("actions('remove')");
        assert_eq!(world.table.ids(), Vec::from_iter(0..60));
    }
    Ok(())
}
