//! Functions that combine two values. Those that Python only names run without the interpreter.

use std::cmp::Ordering;

use millpond::{Datum, Error, ErrorKind, Result};

use crate::arguments::Arguments;
use crate::function::{Function, or_fail};

#[derive(Clone)]
pub(crate) enum Reducer {
    Count,
    Sum,
    Min,
    Max,
    Python(Function),
}

impl Reducer {
    pub(crate) fn of(node: &Arguments<'_>, name: &str) -> Result<Reducer> {
        Ok(match node.get::<String>(name).as_deref() {
            Ok("count") => Reducer::Count,
            Ok("sum") => Reducer::Sum,
            Ok("min") => Reducer::Min,
            Ok("max") => Reducer::Max,
            _ => Reducer::Python(node.function(name)?),
        })
    }

    /// Returns the result for a single value. Fails the task if the value does not fit.
    #[inline]
    pub(crate) fn first(&self, value: Datum) -> Datum {
        let fits = match self {
            Reducer::Count => return 1.into(),
            Reducer::Sum => value.as_f64().is_some(),
            Reducer::Min | Reducer::Max => value.as_f64().is_some() || value.as_str().is_some(),
            Reducer::Python(_) => true,
        };
        or_fail(if fits { Ok(value) } else { Err(self.refuse(format!("take {value:?}"))) })
    }

    /// Combines two results. Fails the task if they do not fit.
    #[inline]
    pub(crate) fn reduce(&self, one: Datum, other: Datum) -> Datum {
        or_fail(match self {
            Reducer::Count | Reducer::Sum => self.add(&one, &other),
            Reducer::Min => self.compare(&other, &one).map(|order| if order.is_lt() { other } else { one }),
            Reducer::Max => self.compare(&other, &one).map(|order| if order.is_gt() { other } else { one }),
            Reducer::Python(function) => function.of_values(["first", "second"], [&one, &other]),
        })
    }

    #[inline]
    fn add(&self, one: &Datum, other: &Datum) -> Result<Datum> {
        let sum = match one.as_i64().zip(other.as_i64()) {
            Some((one, other)) => one.checked_add(other).map(Datum::from),
            None => one.as_f64().zip(other.as_f64()).map(|(one, other)| Datum::from(one + other)),
        };
        sum.ok_or_else(|| self.refuse(format!("add {one:?} and {other:?} within 64 bits")))
    }

    /// As in Python, NaN is neither less nor greater than a number.
    #[inline]
    fn compare(&self, one: &Datum, other: &Datum) -> Result<Ordering> {
        let integers = || Some(one.as_i64()?.cmp(&other.as_i64()?));
        let floats = || Some(one.as_f64()?.partial_cmp(&other.as_f64()?).unwrap_or(Ordering::Equal));
        let texts = || Some(one.as_str()?.cmp(other.as_str()?));
        integers().or_else(floats).or_else(texts).ok_or_else(|| self.refuse(format!("compare {one:?} and {other:?}")))
    }

    #[cold]
    fn refuse(&self, what: String) -> Error {
        let (name, takes) = match self {
            Reducer::Min => ("min", "numbers or texts"),
            Reducer::Max => ("max", "numbers or texts"),
            _ => ("sum", "floats and integers of 64 bits"),
        };
        let message =
            format!("millpond.{name} cannot {what:.400}. It is for {takes}; for other values, pass a function");
        Error::new(ErrorKind::Program, message)
    }
}
