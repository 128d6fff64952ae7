//! [`Network`]: rows of features in, rows of numbers out.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use millpond::{Error, ErrorKind, Result};
use millpond_ml::{Deployable, Features, Input};
use ort::session::Session;
use ort::value::TensorElementType;

use crate::tensors::{self, Column};

/// Maximum number of values in a row, and in the input of one run.
const MAX_VALUES: usize = 1 << 22;

/// An ONNX model whose inputs have the rows as their first dimension: any number, or exactly 1.
///
/// The other dimensions must be fixed, and a row fills them in row-major order. The result is the first output of
/// `float`, or else of `double`, of a `ZipMap` or of `int64`.
/// Its last bits can differ between CPUs (ML8).
pub struct Network {
    file: Vec<u8>,
    /// A session serves one task at a time, so there are at most as many as the context has threads.
    idle: Mutex<Vec<Session>>,
    inputs: Vec<Column>,
    feature_count: usize,
    rows_per_run: usize,
    output: usize,
    label: Option<usize>,
    /// `None` if it shows only when a row is scored.
    output_count: Option<usize>,
}

/// What a [`Network`] says about a row.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct Prediction {
    /// The probabilities of a classifier, or the values of a regressor.
    pub values: Vec<f64>,
    /// The class, if the network has an output for it. A number is written in digits.
    pub label: Option<String>,
}

impl Network {
    /// Returns the output for each row. Its features fill the inputs in order, and are rounded to their type.
    ///
    /// # Errors
    /// A row has another length than the input, or the runtime fails.
    pub fn predict(&self, rows: &[impl Features]) -> Result<Vec<Vec<f32>>> {
        let rows: Vec<&[f64]> = rows.iter().map(Features::features).collect();
        if let Some(row) = rows.iter().find(|row| row.len() != self.feature_count) {
            return Err(failed(format!("a row has {} features instead of {}", row.len(), self.feature_count)));
        }
        let predictions = self.run(&rows, None, |row, at| Input::Number(row[at]))?;
        Ok(predictions.into_iter().map(|one| one.values.into_iter().map(|value| value as f32).collect()).collect())
    }

    /// Takes rows whose values have the names of the inputs, like the columns of a data frame. Other names are ignored. An input with
    /// several values is named once for each.
    ///
    /// # Errors
    /// A row lacks a value or has one of the wrong type, or the runtime fails.
    pub fn predict_named<'a>(&self, rows: &[impl AsRef<[(&'a str, Input<'a>)]>]) -> Result<Vec<Prediction>> {
        let mut values = Vec::with_capacity(rows.len() * self.feature_count);
        for (row, input) in rows.iter().flat_map(|row| self.inputs.iter().map(move |input| (row.as_ref(), input))) {
            // skl2onnx replaces other characters than these.
            let is_it = |name: &str| {
                name == input.name
                    || name.chars().map(|one| if one.is_alphanumeric() { one } else { '_' }).eq(input.name.chars())
            };
            let before = values.len();
            values.extend(row.iter().filter(|(name, _)| is_it(name)).map(|(_, value)| *value));
            if values.len() - before != input.width() {
                return Err(failed(format!(
                    "a row has {} values for `{}` instead of {}",
                    values.len() - before,
                    input.name,
                    input.width()
                )));
            }
        }
        self.run(&Vec::from_iter(values.chunks(self.feature_count)), self.label, |row, at| row[at])
    }

    fn run<'a, R>(
        &self,
        rows: &[R],
        label: Option<usize>,
        value: fn(&R, usize) -> Input<'a>,
    ) -> Result<Vec<Prediction>> {
        let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let session = idle().pop();
        let (mut session, mut all) = (session.map_or_else(|| open(&self.file), Ok)?, Vec::with_capacity(rows.len()));
        let outcome = rows.chunks(self.rows_per_run).try_for_each(|rows| {
            let (mut inputs, mut end) = (Vec::new(), 0);
            for input in &self.inputs {
                let places = end..end + input.width();
                end = places.end;
                inputs.push((
                    &*input.name,
                    input
                        .tensor(rows.len(), rows.iter().flat_map(|row| places.clone().map(move |at| value(row, at))))?,
                ));
            }
            let outputs = session.run(inputs)?;
            let labels = label.map(|at| tensors::labels(&outputs[at])).transpose()?;
            let mut labels = labels.filter(|labels| labels.len() == rows.len()).into_iter().flatten();
            all.extend(
                tensors::numbers(&outputs[self.output], rows.len())?
                    .into_iter()
                    .map(|values| Prediction { values, label: labels.next() }),
            );
            Ok::<_, millpond::BoxError>(())
        });
        idle().push(session);
        outcome.map(|()| all).map_err(failed)
    }

    /// Returns the name and the width of each input, and whether it is text. A single input may have any name.
    fn meaning(&self) -> Vec<(&str, usize, bool)> {
        let is_single = self.inputs.len() == 1;
        self.inputs
            .iter()
            .map(|one| (if is_single { "" } else { &*one.name }, one.width(), one.of == TensorElementType::String))
            .collect()
    }
}

impl Deployable for Network {
    fn parse(file: &[u8]) -> Result<Self> {
        crate::runtime::environment()?;
        let session = open(file)?;
        let inputs: Vec<Column> =
            session.inputs().iter().map(Column::of).collect::<Result<_, _>>().map_err(unreadable)?;
        let [output, label] = tensors::outputs(session.outputs());
        let output = output.ok_or_else(|| unreadable("no output has numbers"))?;
        let feature_count = inputs.iter().map(Column::width).fold(0, usize::saturating_add);
        if feature_count > MAX_VALUES
            || inputs.is_empty()
            || inputs.iter().any(|one| one.width() == 0 || !matches!(one.shape[..], [1 | -1, ..]))
        {
            let shapes = Vec::from_iter(inputs.iter().map(|one| &one.shape));
            return Err(unreadable(format!(
                "its inputs have the shapes {shapes:?}. The first dimension must be dynamic or 1, and the others fixed, with up to {MAX_VALUES} values"
            )));
        }
        let rows_per_run = if inputs.iter().any(|one| one.shape[0] == 1) { 1 } else { MAX_VALUES / feature_count };
        let declared =
            Column::of(&session.outputs()[output]).ok().map(|output| output.width()).filter(|width| *width > 0);
        let blank = |one: &Column| {
            vec![if one.of == TensorElementType::String { Input::Text("") } else { Input::Number(0.0) }; one.width()]
        };
        let row = Vec::from_iter(inputs.iter().flat_map(blank));
        let network = Network {
            file: file.to_vec(),
            idle: Mutex::new(vec![session]),
            inputs,
            feature_count,
            rows_per_run,
            output,
            label,
            output_count: declared,
        };
        // A network that fails must be refused before it is in a plan, unless it only lacks the category 0.
        let with_ones = |error| network.run(&[(); 2], None, |(), _| Input::Number(1.0)).or(Err(error));
        let lacks_zero = |error: &Error| error.to_string().contains("Unknown Category");
        match network
            .run(&[&row; 2], None, |row, at| row[at])
            .or_else(|error| if lacks_zero(&error) { with_ones(error) } else { Err(error) })
        {
            Ok(tried) => Ok(Network { output_count: Some(tried[0].values.len()), ..network }),
            Err(error) if lacks_zero(&error) => Ok(network),
            Err(error) => Err(unreadable(format!("a trial with two rows of zeros has failed: {error}"))),
        }
    }

    fn check_replaces(&self, initial: &Self) -> Result<()> {
        if self.meaning() == initial.meaning()
            && self.output_count.zip(initial.output_count).is_none_or(|(new, old)| new == old)
        {
            return Ok(());
        }
        Err(Error::configuration(format!("it is {self:?}, but the program was written for {initial:?}")))
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let names = if self.inputs.len() > 1 {
            format!(" {:?}", Vec::from_iter(self.inputs.iter().map(|one| &one.name)))
        } else {
            String::new()
        };
        let outputs = self.output_count.map(|count| format!(", {count} outputs")).unwrap_or_default();
        write!(f, "Network({} features{names}{outputs})", self.feature_count)
    }
}

/// Opens a session with one thread: tasks run in parallel already, and more threads would regroup sums (ML8).
fn open(file: &[u8]) -> Result<Session> {
    let builder = Session::builder(crate::runtime::environment()?)
        .map_err(unreadable)?
        .with_intra_threads(1)
        .map_err(unreadable)?;
    builder.with_deterministic_compute(true).map_err(unreadable)?.commit_from_memory(file).map_err(unreadable)
}

fn unreadable(why: impl fmt::Display) -> Error {
    Error::configuration(format!("cannot read the network: {why}"))
}

fn failed(why: impl fmt::Display) -> Error {
    Error::new(ErrorKind::Program, format!("cannot run the network: {why}"))
}
