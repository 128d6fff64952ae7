//! Runs simulated applications or clusters with consecutive seeds, or replays a single seed with its log.

use std::process::ExitCode;
use std::time::Instant;

use clap::Parser;
use millpond_fault_injection::Dice;
use millpond_fault_injection::simulation::{Search, Subject, requests_per_second};

#[derive(Parser)]
#[command(about = "Simulates Millpond's engine with faults from seeds")]
struct Arguments {
    /// Simulate several processes that share an application.
    #[arg(long)]
    cluster: bool,
    /// Simulate one process with its log in a store.
    #[arg(long, conflicts_with = "cluster")]
    store: bool,
    /// Only count the requests per second of a cluster of this size.
    #[arg(long, num_args = 2, value_names = ["PROCESSES", "TASKS"], value_parser = clap::value_parser!(u32).range(1..=256))]
    requests: Vec<u32>,
    /// Number of runs, instead of a duration.
    #[arg(long)]
    runs: Option<u64>,
    /// Number of violations at which to stop.
    #[arg(long, default_value_t = 1)]
    violations: usize,
    /// Duration in seconds.
    #[arg(long, default_value_t = 60)]
    seconds: u64,
    /// Number of simulations at a time, each on its own thread. Default: one per core.
    #[arg(long)]
    workers: Option<usize>,
    /// Run only this seed, once, and print its log.
    #[arg(long)]
    seed: Option<u64>,
    /// First seed. Default: from the clock.
    #[arg(long)]
    from: Option<u64>,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if let Err(error) = millpond::failpoints::arm_from_env() {
        println!("{error}");
        return ExitCode::FAILURE;
    }
    if let [processes, tasks] = arguments.requests[..] {
        let counted = requests_per_second(processes as usize, tasks).inspect_err(|what| println!("{what}"));
        counted.iter().flatten().for_each(|(what, rate)| println!("{rate:>10.1}  {what}"));
        return ExitCode::from(u8::from(counted.is_err()));
    }
    let subject = if arguments.cluster {
        Subject::Cluster
    } else if arguments.store {
        Subject::Store
    } else {
        Subject::Application
    };
    if let Some(seed) = arguments.seed {
        let (outcome, log) = subject.replay(seed);
        log.iter().for_each(|line| println!("{line}"));
        return match outcome {
            Ok(outcome) => {
                println!("SEED={seed}: {outcome:?}");
                ExitCode::SUCCESS
            }
            Err(broken) => {
                println!("{broken}");
                ExitCode::FAILURE
            }
        };
    }
    let seed = arguments.from.unwrap_or_else(Dice::seed_of_now);
    println!("starting at seed {seed}");
    let workers = arguments.workers.or(std::thread::available_parallelism().ok().map(usize::from)).unwrap_or(1);
    let since = Instant::now();
    let Search { passed, sum, broken } = subject.search(seed, workers, |begun, violations| {
        violations < arguments.violations
            && arguments.runs.map_or(since.elapsed().as_secs() < arguments.seconds, |runs| begun < runs)
    });
    broken.iter().for_each(|broken| println!("{broken}"));
    println!("{passed} runs passed and {} failed in {:.0?}: {sum:?}", broken.len(), since.elapsed());
    ExitCode::from(u8::from(!broken.is_empty()))
}
