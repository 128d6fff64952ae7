//! Functions that combine two values. Those that Python only names run without the interpreter.

use std::cmp::Ordering;

use millpond::datum::Token;
use millpond::{Datum, Error, ErrorKind, Result};
use pyo3::prelude::*;

use crate::arguments::Arguments;
use crate::details;
use crate::function::{Function, failed, or_fail};
use crate::gil::attach;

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
        if fits { value } else { or_fail(self.first_of_other_type(value)) }
    }

    fn first_of_other_type(&self, value: Datum) -> Result<Datum> {
        match (self, value.reader().token()?) {
            (_, Token::Record("decimal")) | (Reducer::Min | Reducer::Max, Token::Null | Token::Record("int")) => {
                Ok(value)
            }
            _ => details::inner(&value)
                .map(|plain| self.first(plain))
                .ok_or_else(|| self.refuse(format!("take {value:?}"))),
        }
    }

    /// Combines two results. Fails the task if they do not fit.
    #[inline]
    pub(crate) fn reduce(&self, one: Datum, other: Datum) -> Datum {
        or_fail(match self {
            Reducer::Count | Reducer::Sum => self.add(&one, &other),
            Reducer::Min => self.choose(one, other, Ordering::Less),
            Reducer::Max => self.choose(one, other, Ordering::Greater),
            Reducer::Python(function) => function.of_values(["first", "second"], [&one, &other]),
        })
    }

    #[inline]
    fn add(&self, one: &Datum, other: &Datum) -> Result<Datum> {
        let sum = match one.as_i64().zip(other.as_i64()) {
            Some((one, other)) => one.checked_add(other).map(Datum::from),
            None => one.as_f64().zip(other.as_f64()).map(|(one, other)| Datum::from(one + other)),
        };
        sum.map_or_else(|| self.in_python(one, other, || format!("add {one:?} and {other:?} within 64 bits")), Ok)
    }

    /// Every other value wins against NaN, and NaN against None, so the order of the values does not matter.
    #[inline]
    fn choose(&self, one: Datum, other: Datum, wanted: Ordering) -> Result<Datum> {
        let integers = || Some(other.as_i64()?.cmp(&one.as_i64()?));
        let floats = || {
            let (one, other) = (one.as_f64()?, other.as_f64()?);
            Some(if one.is_nan() { wanted } else { other.partial_cmp(&one).unwrap_or(Ordering::Equal) })
        };
        let texts = || Some(other.as_str()?.cmp(one.as_str()?));
        match integers().or_else(floats).or_else(texts) {
            Some(order) => Ok(if order == wanted { other } else { one }),
            None if one.is_null() => Ok(other),
            None if other.is_null() => Ok(one),
            None => self.in_python(&one, &other, || format!("compare {one:?} and {other:?}")),
        }
    }

    /// Combines decimals and long integers. `what` says what is impossible for other values.
    fn in_python(&self, one: &Datum, other: &Datum, what: impl Fn() -> String) -> Result<Datum> {
        if one.records().chain(other.records()).next().is_none() {
            return Err(self.refuse(what()));
        }
        attach(|py| {
            let function =
                py.import("millpond.aggregations").and_then(|all| all.getattr("_EXACT")?.get_item(self.name()));
            let function = Function::new(function.map_err(|error| failed(py, error, &[]))?.unbind());
            function.of_values(["first", "second"], [one, other])
        })
    }

    fn name(&self) -> &'static str {
        match self {
            Reducer::Min => "min",
            Reducer::Max => "max",
            _ => "sum",
        }
    }

    #[cold]
    fn refuse(&self, what: String) -> Error {
        let name = self.name();
        let takes = if name == "sum" { "floats, decimals and integers of 64 bits" } else { "numbers or texts" };
        let message =
            format!("millpond.{name} cannot {what:.400}. It is for {takes}; for other values, pass a function");
        Error::new(ErrorKind::Program, message)
    }
}
