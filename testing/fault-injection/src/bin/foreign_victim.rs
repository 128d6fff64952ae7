//! Kills a word count in another language at every failpoint, and judges it like our own victims.
//!
//! The program reads a [`Setup`] as JSON from the environment variable `MILLPOND_VICTIM`, and prints `ready` to stderr when it is live.
//! `addons/python/tests/programs/victim.py` is one.

use std::process::{Command, ExitCode};
use std::time::Duration;

use clap::Parser;
use millpond_chaos::Lineage;
use millpond_chaos::broker::KafkaBroker;
use millpond_fault_injection::files::Files;
use millpond_fault_injection::kafka::Kafka;
use millpond_fault_injection::points::{self, Point};
use millpond_fault_injection::victim::{Pipeline, Setup, VICTIM};
use millpond_fault_injection::{Dice, Result, World, kill_at_random, sweep};

/// Kills a word count at every failpoint and at random, and checks that readers see each count once.
#[derive(Parser)]
struct Arguments {
    /// Count from Kafka to Kafka instead of from files to files.
    #[arg(long)]
    kafka: bool,
    /// Number of further kills at random times.
    #[arg(long, default_value_t = 3)]
    kills: u32,
    /// Seed of the input and the times. Default: a new one each time.
    #[arg(long, env = "MILLPOND_SEED")]
    seed: Option<u64>,
    /// The program and its arguments.
    #[arg(required = true, last = true)]
    command: Vec<String>,
}

fn main() -> ExitCode {
    match run(&Arguments::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(finding) => {
            eprintln!("Error: {finding}");
            ExitCode::FAILURE
        }
    }
}

fn run(arguments: &Arguments) -> Result<()> {
    let seed = arguments.seed.unwrap_or_else(Dice::seed_of_now);
    println!("MILLPOND_SEED={seed}");
    if arguments.kafka {
        let broker = KafkaBroker::builder().start()?;
        let mut world = Kafka::new(&broker, Pipeline::KafkaCount, seed)?;
        kill(arguments, seed, &world.setup(), &mut world, points::KAFKA_SINK)
    } else {
        let mut world = Files::new(Pipeline::Files, seed)?;
        kill(arguments, seed, &world.setup(), &mut world, points::FILE_SINK)
    }
}

fn kill(arguments: &Arguments, seed: u64, setup: &Setup, world: &mut dyn World, of_sink: &[Point]) -> Result<()> {
    let mut command = Command::new(&arguments.command[0]);
    command.args(&arguments.command[1..]).env(VICTIM, setup.to_json());
    let (mut lineage, mut dice) = (Lineage::new(command, &setup.application, &setup.directory), Dice::new(seed));
    for _ in 0..arguments.kills {
        kill_at_random(&mut lineage, world, &mut dice, Duration::from_secs(1))?;
    }
    let points = [points::ENGINE, points::SINK, of_sink].concat();
    sweep(&mut lineage, world, &points, points::RECOVERY)?;
    let points = points.len() + points::RECOVERY.len();
    println!("{points} failpoints, {} starts, {} results, each seen once", lineage.starts(), world.judged());
    Ok(())
}
