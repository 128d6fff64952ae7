//! Follows a page as a reader does: runs its commands in one shell, and compares their output with the page.

use std::fs;
use std::io::Write;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;

use super::{Block, blocks_of, free_address, millpond, root};
use crate::program::{path, until};

const CONSOLE: &str = "127.0.0.1:4040";
/// Commands that change nothing. A block of these is repeated until it shows what the page says.
const READ_ONLY: [&str; 5] = ["cat ", "tail ", "curl ", "millpond top ", "millpond state "];
const REPEAT_LIMIT: Duration = Duration::from_secs(60);

macro_rules! recipes {
    ($($test:ident: $page:literal,)*) => {
        pub(super) const PAGES: &[&str] = &[$($page),*];
        $(#[test]
        fn $test() {
            follow(&blocks_of($page));
        })*
    };
}

recipes! {
    each_step_of_the_tutorial_shows_what_it_says: "start/tutorial.md",
    a_deployed_service_gets_ready_and_refuses_a_second_process: "run/deploy.md",
    a_watched_service_serves_its_metrics: "run/watch.md",
    tuning_finds_the_slow_operator: "run/tune.md",
    a_changed_program_keeps_its_state: "run/change-a-program.md",
    a_savepoint_replaces_a_lost_directory: "run/back-up.md",
    malformed_records_become_dead_letters: "write/bad-records.md",
    personal_data_is_removed_and_erased: "run/personal-data.md",
}

/// Bash in a temporary directory. Dropping it kills everything that it has started.
struct Shell {
    bash: Child,
    place: TempDir,
    console: String,
}

impl Shell {
    fn start() -> Shell {
        let (place, console) = (TempDir::new().unwrap(), free_address());
        let bash = Command::new("bash")
            .current_dir(place.path())
            .envs([("BOOK", path("book")), ("MILLPOND", millpond()), ("PLACE", place.path().to_owned())])
            .env("BOOK_REPLACEMENTS", format!("{CONSOLE}={console}"))
            .stdin(Stdio::piped())
            .process_group(0)
            .spawn();
        let mut shell = Shell { bash: bash.expect("bash"), place, console };
        shell.send(include_str!("shell.sh"));
        shell
    }

    fn send(&mut self, commands: &str) {
        writeln!(self.bash.stdin.as_mut().expect("piped"), "{commands}").expect("bash is running");
    }

    fn read(&self, name: &str) -> String {
        fs::read_to_string(self.place.path().join(name)).unwrap_or_default()
    }

    fn run(&mut self, Block { place, code, .. }: &Block, expected: &str) {
        let is_read_only = code.lines().all(|line| READ_ONLY.iter().any(|command| line.starts_with(command)));
        fs::write(self.place.path().join("block"), code.replace(CONSOLE, &self.console)).unwrap();
        let since = Instant::now();
        loop {
            fs::write(self.place.path().join("status"), "").unwrap();
            self.send("run_block");
            let status = until(place, || self.read("status").trim().parse::<u8>().ok());
            let output = self.read("output");
            if status == 0 && shows(&output, expected) {
                return;
            }
            assert!(
                is_read_only && since.elapsed() < REPEAT_LIMIT,
                "{place}: exit status {status}\n{code}-- expected\n{expected}-- output\n{output}-- log\n{}",
                self.read("word-count/log")
            );
            std::thread::sleep(Duration::from_millis(200));
        }
    }
}

impl Drop for Shell {
    fn drop(&mut self) {
        let _ = Command::new("bash").args(["-c", &format!("kill -KILL -- -{}", self.bash.id())]).status();
        let _ = self.bash.wait();
    }
}

fn follow(blocks: &[Block]) {
    let mut shell = Shell::start();
    for block in blocks_of("start/install.md").iter().filter(|block| block.kind == "sh") {
        shell.run(block, "");
    }
    for (at, block) in blocks.iter().enumerate() {
        if block.is_program() {
            shell.send(&format!("PROGRAM={}", block.place));
        } else if let Some(file) = block.code.strip_prefix("{{#include ../../") {
            // The reader saves the file that the page shows.
            shell.send(&format!("cp '{}' .", root().join(file.trim_end_matches(['}', '\n'])).display()));
        } else if block.kind == "sh" {
            shell.run(block, blocks.get(at + 1).filter(|next| next.kind == "text").map_or("", |next| &next.code));
        }
    }
}

/// Returns whether each expected line is a line of the output. Order and the width of spaces do not matter.
fn shows(output: &str, expected: &str) -> bool {
    let squeezed = |line: &str| line.split_whitespace().collect::<Vec<_>>().join(" ");
    let mut patterns = expected.lines().map(squeezed).filter(|pattern| !pattern.is_empty());
    patterns.all(|pattern| output.lines().any(|line| matches(&squeezed(line), &pattern)))
}

/// `…` matches any text.
fn matches(line: &str, pattern: &str) -> bool {
    let Some((start, pattern)) = pattern.split_once('…') else { return line == pattern };
    let Some(rest) = line.strip_prefix(start) else { return false };
    (0..=rest.len()).filter_map(|at| rest.get(at..)).any(|rest| matches(rest, pattern))
}

#[test]
#[should_panic(expected = "page:1: exit status 2")]
fn a_command_that_fails_in_the_middle_of_a_block_is_reported() {
    follow(&super::blocks("page", "```sh\nmillpond inspekt\ntrue\n```"));
}

#[test]
#[should_panic(expected = "-- output\ntick 900")]
fn other_output_than_the_page_shows_is_reported() {
    follow(&super::blocks("page", "```sh\necho tick 900\n```\n```text\nt… 90\n```"));
}
