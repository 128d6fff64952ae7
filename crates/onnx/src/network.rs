//! [`Network`]: rows of features in, rows of numbers out.

use std::fmt;
use std::sync::{Mutex, PoisonError};

use millpond::{Error, ErrorKind, Result};
use millpond_ml::{Deployable, Features};
use ort::session::Session;
use ort::value::{Outlet, Tensor, TensorElementType};

/// Maximum number of values in a row, and in the input of one run.
const MAX_VALUES: usize = 1 << 22;

/// An ONNX model with one input of `float`, whose first dimension is the rows: any number, or exactly 1.
///
/// The other dimensions must be fixed, and a row fills them in row-major order. The result is the first output of `float`.
/// Its last bits can differ between CPUs (ML8).
pub struct Network {
    file: Vec<u8>,
    /// A session serves one task at a time, so there are at most as many as the context has threads.
    idle: Mutex<Vec<Session>>,
    row_shape: Vec<i64>,
    feature_count: usize,
    rows_per_run: usize,
    output: usize,
    output_count: usize,
}

impl Network {
    /// Returns the output for each row. Features are rounded to `f32`.
    ///
    /// # Errors
    /// A row has another length than the input, or the runtime fails.
    pub fn predict(&self, rows: &[impl Features]) -> Result<Vec<Vec<f32>>> {
        let idle = || self.idle.lock().unwrap_or_else(PoisonError::into_inner);
        let session = idle().pop();
        let mut session = session.map_or_else(|| open(&self.file), Ok)?;
        let rows: Vec<&[f64]> = rows.iter().map(Features::features).collect();
        let runs: Result<Vec<_>> = rows.chunks(self.rows_per_run).map(|rows| self.run(&mut session, rows)).collect();
        idle().push(session);
        Ok(runs?.into_iter().flatten().collect())
    }

    fn run(&self, session: &mut Session, rows: &[&[f64]]) -> Result<Vec<Vec<f32>>> {
        if let Some(row) = rows.iter().find(|row| row.len() != self.feature_count) {
            return Err(failed(format!("a row has {} features instead of {}", row.len(), self.feature_count)));
        }
        let values: Vec<f32> = rows.iter().copied().flatten().map(|value| *value as f32).collect();
        let input =
            Tensor::from_array(([&[rows.len() as i64], &self.row_shape[..]].concat(), values)).map_err(failed)?;
        let outputs = session.run(ort::inputs![input]).map_err(failed)?;
        let (shape, values) = outputs[self.output].try_extract_tensor::<f32>().map_err(failed)?;
        if shape.first() != Some(&(rows.len() as i64)) || values.is_empty() {
            return Err(failed(format!("the output for {} rows has the shape {shape}", rows.len())));
        }
        Ok(values.chunks(values.len() / rows.len()).map(<[f32]>::to_vec).collect())
    }
}

impl Deployable for Network {
    const IS_MACHINE_DEPENDENT: bool = true;

    fn parse(file: &[u8]) -> Result<Self> {
        crate::runtime::check_loaded()?;
        let session = open(file)?;
        let is_float = |outlet: &Outlet| outlet.dtype().tensor_type() == Some(TensorElementType::Float32);
        let shape = match session.inputs() {
            [input] if is_float(input) => input.dtype().tensor_shape().map(|shape| shape.to_vec()).unwrap_or_default(),
            _ => return Err(unreadable("it must have exactly one input, a tensor of float")),
        };
        let output = session.outputs().iter().position(is_float);
        let output = output.ok_or_else(|| unreadable("no output is a tensor of float"))?;
        // A dimension that is not fixed is -1.
        let feature_count =
            shape.iter().skip(1).fold(1_usize, |count, size| count.saturating_mul((*size).max(0) as usize));
        let rows_per_run = match (shape.first(), feature_count) {
            (Some(1), 1..=MAX_VALUES) => 1,
            (Some(-1), 1..=MAX_VALUES) => MAX_VALUES / feature_count,
            _ => {
                return Err(unreadable(format!(
                    "its input has the shape {shape:?}. The first dimension must be dynamic or 1, and the others fixed, with up to {MAX_VALUES} values"
                )));
            }
        };
        let (file, idle, row_shape) = (file.to_vec(), Mutex::new(vec![session]), shape[1..].to_vec());
        let network = Network { file, idle, row_shape, feature_count, rows_per_run, output, output_count: 0 };
        // A network that fails must be refused before it is in a plan.
        let tried = network.predict(&vec![vec![0.0; feature_count]; 2]).map_err(unreadable)?;
        Ok(Network { output_count: tried[0].len(), ..network })
    }

    fn check_replaces(&self, initial: &Self) -> Result<()> {
        if (self.feature_count, self.output_count) == (initial.feature_count, initial.output_count) {
            return Ok(());
        }
        Err(Error::configuration(format!("it is {self:?}, but the program was written for {initial:?}")))
    }
}

impl fmt::Debug for Network {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Network({} features, {} outputs)", self.feature_count, self.output_count)
    }
}

/// Opens a session with one thread: tasks run in parallel already, and more threads would regroup sums (ML8).
fn open(file: &[u8]) -> Result<Session> {
    let builder = Session::builder().map_err(unreadable)?.with_intra_threads(1).map_err(unreadable)?;
    builder.with_deterministic_compute(true).map_err(unreadable)?.commit_from_memory(file).map_err(unreadable)
}

fn unreadable(why: impl fmt::Display) -> Error {
    Error::configuration(format!("cannot read the network: {why}"))
}

fn failed(why: impl fmt::Display) -> Error {
    Error::new(ErrorKind::Program, format!("cannot run the network: {why}"))
}
