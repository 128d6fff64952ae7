//! The dictionaries in which Python describes nodes, connectors and settings.

use std::collections::BTreeMap;
use std::time::Duration;

use millpond::source::DataLoss;
use millpond::{Error, Result};
use pyo3::prelude::*;
use pyo3::types::PyDict;

use crate::function::Function;

pub(crate) struct Arguments<'py>(pub(crate) Bound<'py, PyDict>);

impl<'py> Arguments<'py> {
    /// Returns an argument, unless it is missing or `None`.
    pub(crate) fn optional<T: FromPyObjectOwned<'py>>(&self, name: &str) -> Result<Option<T>> {
        let value = self.0.get_item(name).ok().flatten().filter(|value| !value.is_none());
        value.map(|value| value.extract().map_err(|error: T::Error| invalid(name, &value, &error.into()))).transpose()
    }

    pub(crate) fn get<T: FromPyObjectOwned<'py>>(&self, name: &str) -> Result<T> {
        self.optional(name)?.ok_or_else(|| Error::configuration(format!("the argument `{name}` must not be None")))
    }

    pub(crate) fn text(&self, name: &str) -> Result<String> {
        self.get(name)
    }

    pub(crate) fn flag(&self, name: &str) -> Result<bool> {
        Ok(self.optional(name)?.unwrap_or(false))
    }

    /// Python passes durations in milliseconds.
    pub(crate) fn duration(&self, name: &str) -> Result<Duration> {
        self.get(name).map(Duration::from_millis)
    }

    pub(crate) fn function(&self, name: &str) -> Result<Function> {
        self.get::<Bound<'py, PyAny>>(name).map(|function| Function::new(function.unbind()))
    }

    pub(crate) fn part(&self, name: &str) -> Result<Option<Arguments<'py>>> {
        Ok(self.optional(name)?.map(Arguments))
    }

    /// Calls a method of a builder, if the argument is given.
    pub(crate) fn set<B, T: FromPyObjectOwned<'py>>(
        &self,
        builder: B,
        name: &str,
        set: impl FnOnce(B, T) -> B,
    ) -> Result<B> {
        Ok(match self.optional(name)? {
            Some(value) => set(builder, value),
            None => builder,
        })
    }

    pub(crate) fn set_duration<B>(&self, builder: B, name: &str, set: impl FnOnce(B, Duration) -> B) -> Result<B> {
        self.set(builder, name, |builder, ms| set(builder, Duration::from_millis(ms)))
    }

    pub(crate) fn set_flag<B>(&self, builder: B, name: &str, set: impl FnOnce(B) -> B) -> Result<B> {
        Ok(if self.flag(name)? { set(builder) } else { builder })
    }

    pub(crate) fn set_data_loss<B>(&self, builder: B, name: &str, set: impl FnOnce(B, DataLoss) -> B) -> Result<B> {
        self.set(builder, name, |builder, policy: String| {
            set(builder, if policy == "skip" { DataLoss::Skip } else { DataLoss::Stop })
        })
    }

    /// Passes each entry of the argument `settings` to a builder.
    pub(crate) fn set_settings<B>(&self, builder: B, set: impl Fn(B, String, String) -> B) -> Result<B> {
        self.set_each(builder, "settings", set)
    }

    /// Passes each entry of a dictionary of texts to a builder.
    pub(crate) fn set_each<B>(&self, builder: B, name: &str, set: impl Fn(B, String, String) -> B) -> Result<B> {
        let settings: BTreeMap<String, String> = self.optional(name)?.unwrap_or_default();
        Ok(settings.into_iter().fold(builder, |builder, (key, value)| set(builder, key, value)))
    }
}

/// The message leaves out the value, which may be a password.
fn invalid(name: &str, value: &Bound<'_, PyAny>, error: &PyErr) -> Error {
    Error::configuration(format!("the argument `{name}` is invalid: {}", error.value(value.py())))
}

/// The error for a description that the Python half of this package does not make.
pub(crate) fn unknown(what: &str) -> Error {
    Error::configuration(format!("the two halves of the package millpond disagree about `{what}`: install it again"))
}
