//! Turns rows into the inputs of a network, and its outputs into rows.

use millpond::BoxError;
use millpond_ml::Input;
use ort::value::{DynValue, DynValueTypeMarker, Outlet, Tensor, TensorElementType as Type, ValueType};

/// An input of a network. For a data frame, that is one column.
#[derive(Debug, PartialEq)]
pub(crate) struct Column {
    pub(crate) name: String,
    pub(crate) of: Type,
    /// A dimension that is not fixed is -1.
    pub(crate) shape: Vec<i64>,
}

impl Column {
    pub(crate) fn of(input: &Outlet) -> Result<Column, String> {
        match input.dtype() {
            ValueType::Tensor {
                ty: of @ (Type::Float32 | Type::Float64 | Type::Int32 | Type::Int64 | Type::Bool | Type::String),
                shape,
                ..
            } => Ok(Column { name: input.name().to_owned(), of: *of, shape: shape.to_vec() }),
            other => Err(format!(
                "its input `{}` is {other}, and must be a tensor of float, double, int32, int64, bool or string",
                input.name()
            )),
        }
    }

    /// Returns the number of its values in a row, or 0 if that is not fixed.
    pub(crate) fn width(&self) -> usize {
        self.shape.iter().skip(1).fold(1_usize, |count, size| count.saturating_mul((*size).max(0) as usize))
    }

    pub(crate) fn tensor<'a>(
        &self,
        rows: usize,
        values: impl Iterator<Item = Input<'a>>,
    ) -> Result<DynValue, BoxError> {
        let shape = [&[rows as i64], &self.shape[1..]].concat();
        let unfit = || format!("a value does not fit the input `{}`, which has the type {}", self.name, self.of);
        let number = |value| if let Input::Number(number) = value { Some(number) } else { None };
        let whole = |value| {
            number(value)
                .filter(|number| number.fract() == 0.0 && number.abs() <= 2_f64.powi(53))
                .map(|number| number as i64)
        };
        macro_rules! tensor {
            ($convert:expr) => {
                Tensor::from_array((shape, values.map($convert).collect::<Option<Vec<_>>>().ok_or_else(unfit)?))?
                    .into_dyn()
            };
        }
        Ok(match self.of {
            Type::Float32 => tensor!(|value| number(value).map(|number| number as f32)),
            Type::Float64 => tensor!(number),
            Type::Int32 => tensor!(|value| i32::try_from(whole(value)?).ok()),
            Type::Int64 => tensor!(whole),
            Type::Bool => {
                tensor!(|value| whole(value).filter(|number| matches!(number, 0 | 1)).map(|number| number == 1))
            }
            _ => {
                let texts: Option<Vec<String>> = values
                    .map(|value| if let Input::Text(text) = value { Some(text.to_owned()) } else { None })
                    .collect();
                Tensor::from_string_array((shape, &*texts.ok_or_else(unfit)?))?.into_dyn()
            }
        })
    }
}

/// Returns the output with the numbers, and that with the label.
pub(crate) fn outputs(all: &[Outlet]) -> [Option<usize>; 2] {
    let find =
        |types: &[Type]| all.iter().position(|one| one.dtype().tensor_type().is_some_and(|of| types.contains(&of)));
    let maps = all
        .iter()
        .position(|one| matches!(one.dtype(), ValueType::Sequence(inner) if matches!(**inner, ValueType::Map { .. })));
    [
        find(&[Type::Float32]).or(find(&[Type::Float64])).or(maps).or(find(&[Type::Int64])),
        find(&[Type::Int64, Type::String]),
    ]
}

/// Returns the numbers of each row. Those of a `ZipMap` are in the order of their classes, as in scikit-learn.
pub(crate) fn numbers(output: &DynValue, rows: usize) -> Result<Vec<Vec<f64>>, BoxError> {
    fn sorted<K: Ord>(mut pairs: Vec<(K, f32)>) -> Vec<f64> {
        pairs.sort_by(|one, other| one.0.cmp(&other.0));
        pairs.into_iter().map(|(_, value)| value.into()).collect()
    }
    let values: Vec<f64> = match output.dtype().tensor_type() {
        Some(Type::Float32) => output.try_extract_tensor::<f32>()?.1.iter().map(|value| f64::from(*value)).collect(),
        Some(Type::Float64) => output.try_extract_tensor::<f64>()?.1.to_vec(),
        Some(_) => output.try_extract_tensor::<i64>()?.1.iter().map(|value| *value as f64).collect(),
        None => {
            let maps = output.try_extract_sequence::<DynValueTypeMarker>()?;
            if maps.len() != rows {
                return Err(format!("the output for {rows} rows has {} maps", maps.len()).into());
            }
            let rows = maps.iter().map(|map| {
                map.try_extract_key_values::<i64, f32>()
                    .map(sorted)
                    .or_else(|_| map.try_extract_key_values::<String, f32>().map(sorted))
            });
            return Ok(rows.collect::<Result<_, _>>()?);
        }
    };
    match output.dtype().tensor_shape().filter(|shape| shape.first() != Some(&(rows as i64)) || values.is_empty()) {
        Some(shape) => Err(format!("the output for {rows} rows has the shape {shape}").into()),
        None => Ok(values.chunks(values.len() / rows).map(<[f64]>::to_vec).collect()),
    }
}

pub(crate) fn labels(output: &DynValue) -> Result<Vec<String>, BoxError> {
    let of_numbers =
        output.try_extract_tensor::<i64>().map(|(_, numbers)| numbers.iter().map(i64::to_string).collect());
    Ok(of_numbers.or_else(|_| output.try_extract_strings().map(|(_, texts)| texts))?)
}
