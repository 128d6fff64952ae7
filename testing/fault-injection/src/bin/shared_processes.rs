//! Kills, pauses and replaces several processes that share an application, for a number of events.

use std::process::ExitCode;

use clap::Parser;
use millpond_chaos::S3Server;
use millpond_chaos::broker::{KafkaBroker, KafkaCluster};
use millpond_fault_injection::Dice;
use millpond_fault_injection::processes::Processes;
use millpond_fault_injection::victim::run_if_asked;

#[derive(Parser)]
#[command(about = "Kills, pauses and replaces processes that share an application")]
struct Arguments {
    /// Number of processes.
    #[arg(long, default_value_t = 4)]
    processes: usize,
    /// Number of tasks.
    #[arg(long, default_value_t = 8)]
    tasks: u32,
    /// Number of followers of each task.
    #[arg(long, default_value_t = 0)]
    followers: usize,
    /// Number of standbys of each task.
    #[arg(long, default_value_t = 0)]
    standbys: usize,
    /// Upload checkpoints to an S3 server, and also interrupt the network to it and to Kafka.
    #[arg(long)]
    network: bool,
    /// Also inflict the faults of machines and of the broker: disks, power, clocks, memory, named points, lost and repeated requests.
    /// Also change the graph of the program, and add and remove members.
    #[arg(long)]
    all_faults: bool,
    /// Run three brokers, and also kill and freeze their coordinator and their controller.
    #[arg(long, conflicts_with_all = ["network", "all_faults"])]
    three_brokers: bool,
    /// Delete the directory at every kill, except after a loss of power.
    #[arg(long)]
    lose_directories: bool,
    /// Before the events, measure this often how long tasks pause after a kill and after a graceful stop.
    #[arg(long, default_value_t = 0)]
    pauses: u32,
    /// Number of events. About half of them are kills.
    #[arg(long, default_value_t = 100)]
    events: u64,
    /// Default: from the clock.
    #[arg(long)]
    seed: Option<u64>,
}

fn main() -> ExitCode {
    run_if_asked();
    let Arguments {
        processes,
        tasks,
        followers,
        standbys,
        network,
        all_faults,
        three_brokers,
        lose_directories,
        pauses,
        events,
        seed,
    } = Arguments::parse();
    let seed = seed.unwrap_or_else(Dice::seed_of_now);
    println!("seed {seed}");
    let mut broker_log = None;
    let mut run = || {
        let store = network.then(S3Server::shared);
        let brokers = three_brokers.then(KafkaCluster::start).transpose()?.map(|three| &*Box::leak(Box::new(three)));
        let broker = match brokers {
            Some(three) => three.broker(1),
            None if all_faults => Box::leak(Box::new(KafkaBroker::builder().with_proxy().start()?)),
            None => KafkaBroker::shared(),
        };
        let mut processes = match brokers {
            Some(three) => Processes::start_on_three(three, processes, tasks, (followers, standbys), seed)?,
            None => Processes::start_with(broker, store, processes, tasks, (followers, standbys), seed)?,
        };
        if lose_directories {
            processes.lose_directories();
        }
        processes.allow_long_events();
        broker_log = Some((broker, processes.directory().join("broker.log")));
        for _ in 0..pauses {
            println!(
                "longest pause: {:?} after SIGKILL, {:?} after SIGTERM",
                processes.measure_pause(true)?,
                processes.measure_pause(false)?
            );
        }
        processes.trouble(events)?;
        processes.finish()
    };
    match run() {
        Ok(report) => {
            println!("{report}");
            ExitCode::SUCCESS
        }
        Err(finding) => {
            println!("{finding}");
            if let Some((broker, path)) = broker_log {
                match std::fs::write(&path, broker.log().unwrap_or_else(|error| error.to_string())) {
                    Ok(()) => println!("the broker's log is in {}", path.display()),
                    Err(error) => println!("cannot write {}: {error}", path.display()),
                }
            }
            ExitCode::FAILURE
        }
    }
}
