//! The `millpond` command. `demo` demonstrates exactly-once processing; `top` shows what a
//! running application does; `inspect`, `verify`, `savepoint` and `state` work on the
//! directory of an application that is running or has stopped; `unpark` works on a cluster; `skip`, `seek` and `forget` leave orders for either.

mod cluster;
mod demo;
mod human;
mod inspect;
mod orders;
mod output;
mod peek;
mod savepoint;
mod state;
mod top;
mod verify;

use std::ffi::OsString;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

#[derive(Parser)]
#[command(
    name = "millpond",
    version,
    about = "Stateful stream processing, exactly once even after kill -9",
    max_term_width = 100
)]
struct Arguments {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
    /// Count words in a process that is repeatedly killed with SIGKILL, and compare the result with a plain count
    Demo(demo::Options),
    /// Show the contents of an application's directory, and the positions of its checkpoint, sinks and log
    #[command(
        long_about = "Show the contents of an application's directory, and the positions of its checkpoint, sinks and log.\n\nChanges \
                      nothing; the application may be running. Exit status 0 if the directory could be read, healthy or not; otherwise 1."
    )]
    Inspect {
        /// The directory that the program passes to .directory(path); or HOST:PORT/APPLICATION for the processes and tasks of a cluster
        directory: PathBuf,
        /// A property of the Kafka client, for example for TLS
        #[arg(long, value_name = "KEY=VALUE")]
        setting: Vec<String>,
        /// Print one JSON object, with times in milliseconds since the epoch
        #[arg(long)]
        json: bool,
    },
    /// Read an application's complete directory and verify every checksum
    #[command(
        long_about = "Read an application's complete directory and verify every checksum.\n\nChanges nothing; the application \
                      may be running. Exit status 0 if everything is intact, 1 if something is corrupt or cannot be read."
    )]
    Verify {
        /// The directory that the program passes to .directory(path)
        directory: PathBuf,
    },
    /// Copy the newest checkpoint of an application's directory, to start another application from it
    #[command(
        long_about = "Copy the newest checkpoint of an application's directory, to start another application from it.\n\nVerifies \
                      every checksum. Changes nothing in the directory; the application may be running. The copy does not contain \
                      what was committed after the checkpoint. To include everything, stop the application gracefully first. \
                      Waits for up to an hour until sinks for objects and tables have uploaded the output before the checkpoint."
    )]
    Savepoint {
        /// The directory that the program passes to .directory(path)
        directory: PathBuf,
        /// Where to write the savepoint: a directory that is empty or does not exist
        target: PathBuf,
    },
    /// Print the keys and values that an application keeps, from its newest checkpoint
    #[command(
        long_about = "Print the keys and values that an application keeps, from its newest checkpoint, one JSON object per line.\n\n\
                      Without an operator, list the operators. Changes nothing; the application may be running. What was \
                      committed after the checkpoint is not included. Exit status 0, or 1 if the key does not exist or something \
                      cannot be read."
    )]
    State(state::Options),
    /// Show how a file of CSV or JSON is read, with its settings and a matching struct and dataclass
    Peek(peek::Options),
    /// Show in the terminal what a running application does, and whether it keeps up
    Top(top::Options),
    /// Let the processes of a cluster try a parked task again
    Unpark {
        /// The Kafka brokers and the application's id
        #[arg(value_name = "HOST:PORT/APPLICATION")]
        cluster: String,
        /// The number of the task
        task: u32,
        /// A property of the Kafka client, for example for TLS
        #[arg(long, value_name = "KEY=VALUE")]
        setting: Vec<String>,
    },
    #[command(flatten)]
    Order(orders::Command),
    /// The process that the demo kills
    #[command(hide = true)]
    DemoWorker(demo::WorkerOptions),
}

/// Runs the command, for this crate's program and for the Python package. It may end the process.
///
/// `launcher` has the words that start the command again, unless the current executable does.
pub fn run(launcher: Vec<OsString>, arguments: impl IntoIterator<Item = OsString>) -> ExitCode {
    demo::LAUNCHER.get_or_init(|| launcher);
    let done = match Arguments::parse_from(arguments).command {
        Command::Demo(options) => demo::run(options),
        Command::Inspect { directory, json, setting } => inspect::run(&directory, json, &setting),
        Command::Verify { directory } => verify::run(&directory),
        Command::Savepoint { directory, target } => savepoint::run(&directory, &target),
        Command::State(options) => state::run(&options),
        Command::Peek(options) => peek::run(&options),
        Command::Top(options) => top::run(options),
        Command::Unpark { cluster, task, setting } => cluster::unpark(&cluster, task, &setting),
        Command::Order(command) => orders::run(command),
        Command::DemoWorker(options) => demo::work(options),
    };
    done.unwrap_or_else(|error| {
        eprintln!("Error: {}", millpond_connector::printable::lines(&error));
        ExitCode::FAILURE
    })
}
