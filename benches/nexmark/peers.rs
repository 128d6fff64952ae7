//! Runs a query in Flink or in `dbsp`, and checks its rows.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Child, Command, Stdio};

use crate::{Failure, Input, model};

/// One JVM for all queries, so that its code is compiled when a measurement begins. It ends with its standard input.
pub(crate) struct Flink(Child);

impl Flink {
    pub(crate) fn start(program: &Path, brokers: &str) -> Result<Self, Failure> {
        Ok(Flink(
            Command::new(program).args(["nexmark", brokers]).stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?,
        ))
    }

    /// Returns the CPU seconds of the job, without those for planning it.
    pub(crate) fn run(&mut self, query: u8, backend: &str, input: &Input, within: &Path) -> Result<f64, Failure> {
        let (place, mut answer) = (tempfile::tempdir_in(within)?, String::new());
        let (requests, answers) = self.0.stdin.as_mut().zip(self.0.stdout.as_mut()).ok_or("Flink has no pipes")?;
        writeln!(requests, "{query} {backend} {} {} {}", input.topic, input.is_checked, place.path().display())?;
        BufReader::new(answers).read_line(&mut answer)?;
        // Flink drops the open windows by its clock at the end of the input.
        finish("Flink", query, &answer, (query != 12).then_some(input), place.path())
    }
}

pub(crate) fn dbsp(program: &Path, query: u8, input: &Input, within: &Path) -> Result<f64, Failure> {
    let mut command = Command::new(program);
    command.args([query.to_string(), (input.events.len() - crate::events::PARTITIONS).to_string()]);
    let output = command.args(input.is_checked.then(|| within.join("rows"))).stderr(Stdio::inherit()).output()?;
    finish("dbsp", query, &String::from_utf8(output.stdout)?, Some(input), within)
}

fn finish(system: &str, query: u8, answer: &str, input: Option<&Input>, place: &Path) -> Result<f64, Failure> {
    let cpu_seconds =
        answer.trim().parse().map_err(|_| format!("{system} failed in query {query}: see its message above"))?;
    if let Some(input) = input.filter(|input| input.is_checked) {
        let rows = std::fs::read_to_string(place.join("rows"))?;
        model::check(system, query, &input.events, rows.lines().map(serde_json::from_str).collect::<Result<_, _>>()?)?;
    }
    Ok(cpu_seconds)
}
